//! What the JDBC and CDC connectors share to connect to a database: the properties of the Java drivers, sockets, TLS,
//! and the classification of connection errors. This is not a stable API.

mod client_error;
mod cursor;
pub mod debezium;
pub mod iam;
pub mod lookup;
pub mod mysql;
pub mod postgres;
pub mod properties;
pub mod socket;
pub mod tls;

pub use client_error::ClientError;
