//! The schemas of MySQL and MariaDB tables at a binlog position, kept in Debezium's schema history.
