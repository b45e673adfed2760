//! Connections to MySQL, MariaDB and PostgreSQL from a JDBC URL, for the JDBC connectors and the SQL targets of ordered
//! copies: settings, TLS, logins and errors. Log lines name the logger `towpath_jdbc`, whose level users set.

pub mod connection;
pub mod database;
pub mod error;
pub mod keys;
pub mod locks;
pub mod mysql;
pub mod postgres;
pub mod read_only;
pub mod silence;
pub mod stored;
pub mod table;
pub mod url;
pub mod validation;
pub mod watchdog;
