//! What the JDBC and CDC connectors share to connect to a database: the properties of the Java drivers, TLS, and the
//! classification of connection errors. This is not a stable API.

pub mod lookup;
pub mod postgres;
pub mod properties;
pub mod tls;
