//! Finds the tables in which a migration has rewritten or renamed a column, which the log does not show. `auto.backfill`
//! has its own, complete check.
//!
//! `ALTER COLUMN ... TYPE` gives a table a new file and changes a row of `pg_attribute`. `VACUUM FULL` and `TRUNCATE` do
//! only the former, and other changes of columns only the latter.

use std::collections::{BTreeSet, HashMap};

use towpath_cdc::TableId;
use towpath_cdc::requests::Requests;
use towpath_connect::{OffsetMap, OffsetValue, Result};
use towpath_postgres_wire::Tuple;

use crate::database::{Database, is_true, parsed};
use crate::partitions::captured_parent;

const FIELD: &str = "towpath_rewrites";
const TABLES: &str = "pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace";
const IS_OF_USER: &str = "c.relpersistence = 'p' AND c.oid >= 16384";

#[derive(Default)]
pub(crate) struct Rewrites {
    /// The last check's oldest running transaction, and then the files that had replaced a table's first one. Empty
    /// before the first check.
    numbers: Vec<u32>,
    field: Option<OffsetValue>,
    /// The names of the captured tables' columns, by table OID and column number. They are too large for the offset, so
    /// a rename is found only while the task runs.
    names: Option<HashMap<(u32, i16), String>>,
}

impl Rewrites {
    /// Treats a malformed field as an absent one.
    pub(crate) fn from_offset(offset: &OffsetMap) -> Self {
        let mut rewrites = Self::default();
        if let Some(OffsetValue::String(text)) = offset.get(FIELD) {
            rewrites.set_numbers(serde_json::from_str(text).unwrap_or_default());
        }
        rewrites
    }

    fn set_numbers(&mut self, numbers: Vec<u32>) {
        self.field = Some(serde_json::json!(numbers).to_string().as_str().into());
        self.numbers = numbers;
    }

    #[inline]
    pub(crate) fn store(&self, offset: &mut OffsetMap) {
        if let Some(value) = &self.field {
            offset.insert_static(FIELD, value.clone());
        }
    }

    pub(crate) fn has_checked(&self) -> bool {
        !self.numbers.is_empty()
    }

    /// Queues a backfill of each table that was changed in this way since the last check.
    pub(crate) async fn check(&mut self, database: &mut Database, requests: &mut Requests) -> Result<()> {
        let oldest = "SELECT pg_catalog.txid_snapshot_xmin(pg_catalog.txid_current_snapshot()) % 4294967296";
        let oldest: u32 = database.value(oldest).await?.unwrap_or_default();
        let since = self.numbers.first().unwrap_or(&oldest);
        let is_recent =
            format!("pg_catalog.age(a.xmin) BETWEEN 0 AND pg_catalog.age('{since}'::pg_catalog.xid)");

        let mut numbers = vec![oldest];
        let mut tables = self.rewritten(database, &is_recent, &mut numbers).await?;
        tables.extend(self.renamed(database, &is_recent).await?);

        for id in tables {
            requests.backfill(&id.to_string(), "a migration has changed a column");
        }
        self.set_numbers(numbers);
        Ok(())
    }

    async fn renamed(&mut self, database: &mut Database, is_recent: &str) -> Result<Vec<TableId>> {
        let condition = if self.names.is_some() { is_recent } else { "true" };
        let sql = format!(
            "SELECT c.oid, a.attnum, n.nspname, c.relname, a.attname FROM {TABLES} \
             JOIN pg_catalog.pg_attribute a ON a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped \
             WHERE c.relkind IN ('r', 'p') AND {IS_OF_USER} AND {condition}"
        );
        let rows = database.connection.query(&sql).await?;

        let names = self.names.get_or_insert_default();
        let mut renamed = Vec::new();
        for row in rows {
            let id = table_id(&row);
            if let (Some(column), Some(name)) =
                (parsed(&row, 0).zip(parsed(&row, 1)), parsed::<String>(&row, 4))
                && database.settings.captures(&id)
                && names.insert(column, name.clone()).is_some_and(|old| old != name)
            {
                renamed.push(id);
            }
        }
        Ok(renamed)
    }

    /// Also adds the current files to `numbers`.
    async fn rewritten(
        &self,
        database: &mut Database,
        is_recent: &str,
        numbers: &mut Vec<u32>,
    ) -> Result<Vec<TableId>> {
        let known: BTreeSet<&u32> = self.numbers.iter().skip(1).collect();
        let sql = format!(
            "SELECT c.relfilenode, c.oid, n.nspname, c.relname, c.relispartition, EXISTS (\
                 SELECT FROM pg_catalog.pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 AND {is_recent}) \
             FROM {TABLES} WHERE c.relkind = 'r' AND c.relfilenode NOT IN (0, c.oid) AND {IS_OF_USER}"
        );

        let mut rewritten = Vec::new();
        for row in database.connection.query(&sql).await? {
            let file = parsed(&row, 0).unwrap_or_default();
            let id = table_id(&row);
            let is_captured = database.settings.captures(&id);
            if !is_captured && (!is_true(&row, 4) || database.settings.excludes(&id)) {
                continue;
            }

            numbers.push(file);
            if !self.has_checked() || known.contains(&file) || !is_true(&row, 5) {
                continue;
            }
            if is_captured {
                rewritten.push(id);
            } else {
                let parent = captured_parent(database, parsed(&row, 1).unwrap_or_default()).await?;
                rewritten.extend(parent.map(|parent| parent.id));
            }
        }
        Ok(rewritten)
    }
}

fn table_id(row: &Tuple) -> TableId {
    TableId {
        namespace: parsed(row, 2).unwrap_or_default(),
        name: parsed(row, 3).unwrap_or_default(),
    }
}
