//! What a statement did to the catalog.

use std::sync::Arc;

use towpath_cdc::TableId;

use crate::TableDef;

/// One change to the catalog. A table definition in an effect is the one right after this change, whereas Debezium's
/// events show the definition after the whole statement. The two differ when `RENAME TABLE` swaps tables.
#[derive(Clone, Debug, PartialEq)]
pub enum Effect {
    Created(Arc<TableDef>),
    /// `previous` is set if the table was renamed.
    Altered {
        table: Arc<TableDef>,
        previous: Option<TableId>,
    },
    /// A table was dropped. Also reported for a table that the catalog does not have.
    Dropped(TableId),
    Truncated(TableId),
    /// A database was created, altered or dropped. Its tables are dropped without effects of their own.
    Database(String),
    /// The table is now [`Known::Unknown`](crate::Known::Unknown).
    Lost {
        table: TableId,
        reason: Arc<str>,
    },
    /// `CREATE UNIQUE INDEX` on a table without a key. The index may have become the table's key. Debezium reports an
    /// `ALTER`.
    Indexed(Arc<TableDef>),
    /// A view was created or altered, or a table that the catalog does not have was renamed from `previous`.
    /// Debezium reports a `CREATE` or an `ALTER` without a definition.
    Undefined {
        table: TableId,
        previous: Option<TableId>,
        is_created: bool,
    },
    /// `USE`, with the database.
    Used(String),
    /// `SET` of a system variable. Debezium reports it for the session's database.
    Set,
}

/// An effect, and how Debezium's parser reports it.
#[derive(Clone, Debug, PartialEq)]
pub struct Event {
    pub effect: Effect,
    /// The statement as Debezium shows it: without surrounding comments, and rewritten for each table of `DROP TABLE`
    /// and `RENAME TABLE`. `None` if Debezium has no event for the effect, as for `ALTER DATABASE`.
    pub text: Option<String>,
}
