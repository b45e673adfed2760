//! JDBC source and sink connectors for MySQL, MariaDB, PostgreSQL and SQLite. The source copies tables or query results
//! to topics, including rows added later; the sink writes records to tables. Configuration keys, offsets and records
//! match the Java JDBC connectors, but each database is accessed through a native client, without JDBC or a JVM.
//!
//! `source` and `sink` do not import each other. The other modules hold what both need, and import neither.

mod decimal;
mod engines;
mod keys;
mod sink;
mod source;
mod table_list;

use towpath_connect::Plugin;

/// The connectors of this crate.
pub fn plugins() -> Vec<Plugin> {
    let mut all = source::plugins();
    all.extend(sink::plugins());
    all
}
