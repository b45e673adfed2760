//! Reads the copy for `kcctl verify`. It looks up tables and columns by name, so that it sees what applications see.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::Arc;

use async_trait::async_trait;
use futures::{FutureExt, TryStreamExt};
use tokio_postgres::SimpleQueryMessage;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::messages::{Column, Name, Table};
use towpath_copy::translation::Translator;
use towpath_copy::verify::{
    ColumnMismatch, RowConsumer, SinkState, SnapshotReader, TargetReader, TargetTable, fetch_statements,
    recycle,
};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::read_error;
use towpath_sql_target::names::{joined, present};

use crate::link::Link;
use crate::sql::{qualified, quoted, text_array};
use crate::{OrderedSettings, PostgresDialect, state};

/// The timeouts of the reader's transaction. The idle timeout releases the locks of a worker that has frozen.
const TIMEOUTS: &str = "SET LOCAL lock_timeout = '2s'; SET LOCAL idle_in_transaction_session_timeout = '30s'";
const IS_BLOCKING: &str = "SELECT 1 FROM pg_locks WHERE CASE WHEN NOT granted THEN pg_backend_pid() = ANY (pg_blocking_pids(pid)) END";
/// SQL for a column's comma-separated type modifiers. `a` is the column, and `t` is its type or array element type.
const MODIFIERS: &str = "CASE WHEN a.atttypmod < 0 THEN '' \
    WHEN t.oid = 'interval'::regtype THEN concat_ws(',', a.atttypmod >> 16, NULLIF(a.atttypmod & 65535, 65535)) \
    ELSE replace(substring(format_type(a.atttypid, a.atttypmod) FROM '[(]([^()]*)[)][^()]*$'), ' ', '') END";

struct Reader {
    /// `None` once the reader is closed.
    link: Option<Link>,
    /// The sink's own schema.
    schema: String,
    translator: Translator,
}

/// A column as the catalog has it.
struct FoundColumn {
    /// The type as the server prints it.
    declared: String,
    /// The column's type, or the element type for an array.
    type_name: Name,
    /// The source's ID for the type, if the sink recorded one. It identifies a type that has another name in the
    /// target.
    source_type: Option<u64>,
    modifiers: String,
    is_array: bool,
    collation: Name,
    has_default_collation: bool,
    is_generated: bool,
}

pub(crate) async fn open(settings: OrderedSettings, config: &ConfigMap) -> Result<Box<dyn TargetReader>> {
    Ok(Box::new(Reader {
        translator: Translator::from_config(Arc::new(PostgresDialect), config)?,
        link: Some(Link::open(&settings.connection).await.map_err(read_error)?),
        schema: settings.schema,
    }))
}

impl Reader {
    fn link(&self) -> &Link {
        self.link.as_ref().expect("a closed reader is not used")
    }

    async fn run(&self, sql: &str) -> Result<()> {
        self.link().run(sql).await.map_err(read_error)
    }

    async fn fetch(&self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize, DbError> {
        let link = self.link();
        let sql = fetch_statements("verified", limit);

        let mut count = 0;
        let mut spare = Vec::new();
        let mut messages = pin!(link.wait(link.client().simple_query_raw(&sql)).await?);
        loop {
            // Most rows are already buffered, so poll once before setting up a timeout.
            let message = match messages.try_next().now_or_never() {
                Some(message) => message.map_err(|error| link.error(error))?,
                None => link.wait(messages.try_next()).await?,
            };

            match message {
                Some(SimpleQueryMessage::Row(row)) => {
                    let mut cells = spare;
                    for index in 0..row.len() {
                        let cell = row.try_get(index).map_err(|error| link.error(error))?;
                        cells.push(cell.map(str::as_bytes));
                    }
                    consumer.take(&cells);
                    spare = recycle(cells);
                    count += 1;
                }
                Some(_) => {}
                None => return Ok(count),
            }
        }
    }

    /// Returns a catalog query with one row per column, or one row for a table without columns. It takes no table
    /// locks.
    fn columns_query(&self, tables: &[&Table]) -> String {
        let names = || tables.iter().map(|table| present(&table.name));
        format!(
            "SELECT w.n - 1, concat_ws(' ', c.oid, c.relfilenode), a.attname, format_type(a.atttypid, a.atttypmod), \
             (SELECT nspname FROM pg_namespace WHERE oid = t.typnamespace), t.typname, \
             (SELECT max(id) FROM {}.types WHERE type = t.oid), {MODIFIERS}, t.oid <> y.oid, \
             (SELECT nspname FROM pg_namespace WHERE oid = o.collnamespace), o.collname, \
             a.attcollation = y.typcollation, a.attgenerated <> '' \
             FROM unnest({}, {}) WITH ORDINALITY w(schema, name, n) JOIN pg_namespace s ON s.nspname = w.schema \
             JOIN pg_class c ON c.relnamespace = s.oid AND c.relname = w.name AND c.relkind = 'r' \
             LEFT JOIN pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped \
             LEFT JOIN pg_type y ON y.oid = a.atttypid LEFT JOIN pg_type e ON e.oid = y.typelem AND e.typarray = y.oid \
             LEFT JOIN pg_type t ON t.oid = COALESCE(e.oid, y.oid) LEFT JOIN pg_collation o ON o.oid = a.attcollation",
            quoted(&self.schema),
            text_array(names().map(|name| name.schema.as_str())),
            text_array(names().map(|name| name.name.as_str()))
        )
    }
}

#[async_trait]
impl SnapshotReader for Reader {
    async fn open(&mut self, table: &Table) -> Result<()> {
        // The rollback releases the previous table's lock, but keeps the snapshot.
        let sql = format!(
            "ROLLBACK TO unlocked; DECLARE verified NO SCROLL CURSOR FOR SELECT {} FROM {}",
            joined(table.columns.iter().map(|column| quoted(&column.name)), ", "),
            qualified(present(&table.name))
        );
        self.run(&sql).await
    }

    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        self.fetch(limit, consumer).await.map_err(read_error)
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        Ok(self
            .link()
            .value(IS_BLOCKING)
            .await
            .map_err(read_error)?
            .is_some())
    }

    async fn end(&mut self) -> Result<()> {
        self.run("ROLLBACK").await
    }

    async fn close(&mut self) {
        if let Some(link) = self.link.take() {
            link.close().await;
        }
    }
}

#[async_trait]
impl TargetReader for Reader {
    fn translator(&self) -> Translator {
        self.translator.clone()
    }

    async fn begin(&mut self) -> Result<Option<SinkState>> {
        let settings = self.link().settings();
        let sends = self.link().limit_sends();
        let sql = format!(
            "BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY; {settings}; {TIMEOUTS}; {sends}SAVEPOINT unlocked"
        );
        self.run(&sql).await?;
        SinkState::from_stored(&state::read(self.link(), &self.schema).await.map_err(read_error)?)
    }

    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>> {
        let mut found = BTreeMap::new();
        for row in self
            .link()
            .rows::<13>(&self.columns_query(tables))
            .await
            .map_err(read_error)?
        {
            let [index, storage, name, column @ ..] = row;
            let table = index.parse().ok().and_then(|index: usize| tables.get(index));
            let table = table.ok_or_else(|| ConnectorError::bug("the target described another table"))?;

            let TargetTable { mismatches, .. } = found.entry(table.id).or_insert_with(|| {
                let missing = table
                    .columns
                    .iter()
                    .map(|column| (column.name.clone(), ColumnMismatch::Missing));
                TargetTable {
                    storage,
                    mismatches: missing.collect(),
                }
            });

            match FoundColumn::from_row(column)
                .mismatch(table, &name)
                .filter(|_| !name.is_empty())
            {
                Some(mismatch) => mismatches.insert(name, mismatch),
                None => mismatches.remove(&name),
            };
        }
        Ok(found)
    }
}

impl FoundColumn {
    fn from_row(row: [String; 10]) -> Self {
        let [declared, schema, name, source_type, modifiers, rest @ ..] = row;
        let [is_array, collation_schema, collation, is_default, is_generated] = rest;
        Self {
            declared,
            type_name: Name { schema, name },
            source_type: source_type.parse().ok(),
            modifiers,
            is_array: is_array == "t",
            collation: Name::new(collation_schema, collation),
            has_default_collation: is_default == "t",
            is_generated: is_generated == "t",
        }
    }

    fn mismatch(&self, table: &Table, name: &str) -> Option<ColumnMismatch> {
        match table.columns.iter().find(|column| column.name == name) {
            Some(wanted) => self.difference(table, wanted).map(ColumnMismatch::Changed),
            None if self.is_generated => Some(ColumnMismatch::Tolerated),
            None => {
                let table = qualified(present(&table.name));
                Some(ColumnMismatch::Extra(format!(
                    "ALTER TABLE {table} DROP {}",
                    quoted(name)
                )))
            }
        }
    }

    fn difference(&self, table: &Table, wanted: &Column) -> Option<String> {
        let kind = wanted.r#type.as_ref()?;
        let name = present(&kind.name);

        // Compare an extension's type without its schema, because an extension can be installed in any schema.
        let has_name = self.type_name == *name
            || table
                .types
                .iter()
                .any(|own| own.name == kind.name && Some(own.id) == self.source_type)
            || (!kind.extension.is_empty() && self.type_name.name == name.name);
        let has_collation = wanted
            .collation
            .as_ref()
            .map_or(self.has_default_collation, |own| *own == self.collation);

        if !has_name || self.is_array != kind.is_array || self.modifiers != kind.modifiers.join(",") {
            Some(format!("has the type {} only in the target", self.declared))
        } else if !has_collation {
            Some(format!(
                "has the collation \"{}\" only in the target",
                self.collation.name
            ))
        } else {
            (self.is_generated == wanted.expression.is_empty())
                .then(|| "is generated at only one end".to_owned())
        }
    }
}
