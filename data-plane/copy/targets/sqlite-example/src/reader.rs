//! Reads the copy for `kcctl verify`. One read transaction is the snapshot.

use std::collections::BTreeMap;

use async_trait::async_trait;
use rusqlite::Connection;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_connect::{ConnectorError, Result};
use towpath_copy::messages::Table;
use towpath_copy::translation::Translator;
use towpath_copy::verify::{
    ColumnMismatch, RowConsumer, SinkState, SnapshotReader, TargetReader, TargetTable,
};

use crate::database::{Database, target_error};
use crate::dialect::{column_list, type_name, visible_name};
use crate::{rows, state};

pub(crate) struct Reader {
    database: Database,
    translator: Translator,
    table: Table,
    /// The row ID after which the scan of `table` continues. SQLite's row IDs start at 1.
    last_rowid: i64,
}

impl Reader {
    pub(crate) fn new(database: Database, translator: Translator) -> Self {
        Self {
            database,
            translator,
            table: Table::default(),
            last_rowid: 0,
        }
    }

    /// Runs a query without rolling back on an error. A rollback would end the snapshot for the remaining tables.
    async fn query<T: Send + 'static>(
        &mut self,
        query: impl FnOnce(&Connection) -> rusqlite::Result<T> + Send + 'static,
    ) -> Result<T> {
        let result = self.database.run(|db| Ok::<_, ConnectorError>(query(db)));
        result.await?.map_err(target_error)
    }
}

#[async_trait]
impl TargetReader for Reader {
    async fn begin(&mut self) -> Result<Option<SinkState>> {
        self.database.disconnect();
        self.query(|db| db.execute_batch("BEGIN")).await?;
        SinkState::from_stored(&self.query(state::read).await?)
    }

    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>> {
        let mut existing = BTreeMap::new();
        for table in tables {
            let name = visible_name(table).to_owned();
            let types = self.query(move |db| column_types(db, &name)).await?;
            if !types.is_empty() {
                existing.insert(table.id, compare(table, types));
            }
        }
        Ok(existing)
    }

    fn translator(&self) -> Translator {
        self.translator.clone()
    }
}

#[async_trait]
impl SnapshotReader for Reader {
    async fn open(&mut self, table: &Table) -> Result<()> {
        self.table = table.clone();
        self.last_rowid = 0;
        Ok(())
    }

    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        let width = self.table.columns.len();
        let sql = format!(
            "SELECT {}, _rowid_ FROM {} WHERE _rowid_ > {} ORDER BY _rowid_ LIMIT {limit}",
            column_list(&self.table.columns),
            quote_identifier(visible_name(&self.table)),
            self.last_rowid
        );

        let page = self.query(move |db| {
            let mut select = db.prepare(&sql)?;
            let page = select.query_map([], |row| Ok((rows::texts(row, width)?, row.get(width)?)))?;
            page.collect::<rusqlite::Result<Vec<(_, i64)>>>()
        });
        let page = page.await?;

        for (texts, rowid) in &page {
            consumer.take(&texts.iter().map(Option::as_deref).collect::<Vec<_>>());
            self.last_rowid = *rowid;
        }
        Ok(page.len())
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        Ok(false)
    }

    async fn end(&mut self) -> Result<()> {
        self.database.disconnect();
        Ok(())
    }

    async fn close(&mut self) {
        self.database.disconnect();
    }
}

/// Returns the type of each column by name, or nothing if the table does not exist.
fn column_types(db: &Connection, table: &str) -> rusqlite::Result<BTreeMap<String, String>> {
    let mut select = db.prepare("SELECT name, type FROM pragma_table_info(?)")?;
    select.query_map([table], |row| row.try_into())?.collect()
}

fn compare(table: &Table, mut types: BTreeMap<String, String>) -> TargetTable {
    let mut compared = TargetTable::default();
    for column in &table.columns {
        let mismatch = match types.remove(&column.name) {
            Some(found) if found == type_name(column) => continue,
            Some(found) => ColumnMismatch::Changed(format!("has the type {found} only in the target")),
            None => ColumnMismatch::Missing,
        };
        compared.mismatches.insert(column.name.clone(), mismatch);
    }
    for extra in types.into_keys() {
        let fix = format!(
            "ALTER TABLE {} DROP {}",
            quote_identifier(visible_name(table)),
            quote_identifier(&extra)
        );
        compared.mismatches.insert(extra, ColumnMismatch::Extra(fix));
    }
    compared
}
