//! Change data capture for MySQL and MariaDB, compatible with Debezium.
