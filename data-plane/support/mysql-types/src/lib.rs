//! Maps the columns of MySQL and MariaDB tables to Debezium's schemas and values.
