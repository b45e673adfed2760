//! Tests the schemas and values of columns, without a server and against real ones.

#[cfg(test)]
mod cells;
#[cfg(test)]
mod random;
#[cfg(test)]
mod schemas;
#[cfg(test)]
mod servers;
#[cfg(test)]
mod table;
