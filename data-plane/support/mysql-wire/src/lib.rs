//! A MySQL and MariaDB client for text queries and replication, with a binlog decoder.
