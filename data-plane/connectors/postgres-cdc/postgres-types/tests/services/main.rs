//! Tests the descriptions and values of columns against a real server.

#[cfg(test)]
mod catalog;
#[cfg(test)]
mod database;
#[cfg(test)]
mod random;
#[cfg(test)]
mod recorded;
