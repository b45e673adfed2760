//! The task's connection for catalog queries and other short statements.

use std::str::FromStr;
use std::sync::Arc;

use futures::join;
use towpath_cdc::TableId;
use towpath_connect::Result;
use towpath_connect::sql::postgres::quote_identifier;
use towpath_postgres_types::{Catalog, Described, ListedTable, list_tables};
use towpath_postgres_wire::{Connection, Relation, Tuple};

use crate::settings::Settings;

pub(crate) const UNDEFINED_TABLE: &str = "42P01";
pub(crate) const UNDEFINED_OBJECT: &str = "42704";
pub(crate) const LOCK_NOT_AVAILABLE: &str = "55P03";
/// A timeout for a transaction of one query whose rows are read at once. If the worker freezes and the rows exceed the
/// socket buffers, the server closes the connection, which releases the locks.
pub(crate) const LIMIT_UNREAD: &str = "SET LOCAL tcp_user_timeout = '3s'";
/// Begins a check of the catalog. The check locks no table, but it needs an idle timeout, because `CREATE INDEX
/// CONCURRENTLY` would otherwise wait for a frozen worker's transaction.
pub(crate) const BEGIN_CHECK: &str =
    "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; SET LOCAL idle_in_transaction_session_timeout = '4s'";

pub(crate) struct Database {
    pub(crate) connection: Connection,
    pub(crate) catalog: Catalog,
    pub(crate) settings: Arc<Settings>,
    /// An idle replication connection, which saves the next step of a start its own login.
    pub(crate) spare: Option<Connection>,
}

impl Database {
    pub(crate) async fn open(settings: &Arc<Settings>) -> Result<Self> {
        Ok(Self {
            connection: Connection::open(&settings.connection).await?,
            catalog: settings.new_catalog(),
            settings: Arc::clone(settings),
            spare: None,
        })
    }

    /// Also opens a spare connection, concurrently. If that fails, the step that needs it logs in again, and reports the
    /// error.
    pub(crate) async fn open_with_spare(settings: &Arc<Settings>) -> Result<Self> {
        let (database, spare) = join!(
            Self::open(settings),
            Connection::open_replication(&settings.connection)
        );
        match (database, spare) {
            (Ok(database), spare) => Ok(Self {
                spare: spare.ok(),
                ..database
            }),
            // The spare may have taken the last connection that the role may open.
            (Err(_), Ok(spare)) => {
                spare.close().await;
                Self::open(settings).await
            }
            (Err(error), Err(_)) => Err(error),
        }
    }

    /// Returns the spare connection, or else a new replication connection.
    pub(crate) async fn take_replication(&mut self) -> Result<Connection> {
        match self.spare.take() {
            Some(connection) => Ok(connection),
            None => Ok(Connection::open_replication(&self.settings.connection).await?),
        }
    }

    pub(crate) async fn close_spare(&mut self) {
        if let Some(connection) = self.spare.take() {
            connection.close().await;
        }
    }

    /// Returns the first column of the first row, or `None` if there is no row or the value is null.
    pub(crate) async fn value<T: FromStr>(&mut self, sql: &str) -> Result<Option<T>> {
        Ok(self
            .connection
            .query(sql)
            .await?
            .first()
            .and_then(|row| parsed(row, 0)))
    }

    pub(crate) async fn describe(&mut self, relation: &Relation) -> Result<Described> {
        self.catalog
            .describe_relation(&mut self.connection, relation)
            .await
    }

    /// The tables that the filters select, by name.
    pub(crate) async fn captured_tables(&self) -> Result<Vec<ListedTable>> {
        let mut tables = list_tables(&self.connection).await?;
        tables.retain(|table| self.settings.captures(&table.id));
        tables.sort_by(|a, b| a.id.cmp(&b.id));
        Ok(tables)
    }
}

pub(crate) fn parsed<T: FromStr>(row: &Tuple, index: usize) -> Option<T> {
    row.text(index)?.parse().ok()
}

pub(crate) fn is_true(row: &Tuple, index: usize) -> bool {
    row.text(index) == Some("t")
}

pub(crate) fn quoted(id: &TableId) -> String {
    format!(
        "{}.{}",
        quote_identifier(&id.namespace),
        quote_identifier(&id.name)
    )
}

/// The table in a `FROM` clause. With `auto.backfill`, the rows of inheriting tables are excluded, because their changes
/// have another table's name.
pub(crate) fn rows_of(table: &ListedTable, settings: &Settings) -> String {
    if settings.common.auto_backfill.is_some() && !table.is_partitioned {
        format!("ONLY {}", quoted(&table.id))
    } else {
        quoted(&table.id)
    }
}

/// Joins items with commas, for a list in SQL.
pub(crate) fn joined(items: impl Iterator<Item = String>) -> String {
    items.collect::<Vec<_>>().join(", ")
}

/// For an ordered copy, sets the remaining session settings that affect the text of values and expressions. Also makes
/// row security fail a query instead of hiding rows.
pub(crate) async fn prepare_ordered_session(connection: &mut Connection) -> Result<()> {
    let settings = [
        "search_path = pg_catalog",
        "lc_monetary = 'C'",
        "quote_all_identifiers = off",
        "row_security = off",
        "jit = off",
    ];
    Ok(connection.set(&settings).await?)
}
