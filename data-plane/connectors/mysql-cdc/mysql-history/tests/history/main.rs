//! Tests the schema history through files, and against real servers.

#[cfg(test)]
mod format;
#[cfg(test)]
mod ordering;
#[cfg(test)]
mod server;
#[cfg(test)]
mod support;
