//! The parts that are specific to MySQL and MariaDB, and independent of the client library.

pub mod codes;
pub mod options;
pub mod rsa;
