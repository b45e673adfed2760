//! Reads the copy for `kcctl verify`. It reads the views, to verify what users see.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{ConfigMap, Result};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::Table;
use towpath_copy::translation::Translator;
use towpath_copy::verify::{
    ColumnMismatch, RowConsumer, SinkState, SnapshotReader, TargetReader, TargetTable, recycle,
};

use crate::catalog::{Catalog, Columns};
use crate::client::Client;
use crate::names::view_name;
use crate::rows::Rows;
use crate::server;
use crate::state::State;
use crate::storage::scales::can_show;
use crate::types::column_type;

struct Reader {
    client: Arc<Client>,
    translator: Translator,
    scan: Option<Rows>,
}

pub(crate) async fn open(config: &ConfigMap) -> Result<Box<dyn TargetReader>> {
    let client = Client::from_config(config)?;
    Ok(Box::new(Reader {
        translator: Translator::from_config(server::probe(&client).await?, config)?,
        client,
        scan: None,
    }))
}

#[async_trait]
impl SnapshotReader for Reader {
    async fn open(&mut self, table: &Table) -> Result<()> {
        self.scan = None;
        let columns: Vec<_> = table
            .columns
            .iter()
            .map(|column| {
                (
                    quote_identifier(&column.name),
                    column_type(column).scalar.nullable(),
                )
            })
            .collect();
        let view = self.client.view(view_name(table));
        self.scan = Some(Rows::select(&self.client, &columns, &view).await?);
        Ok(())
    }

    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        let scan = self.scan.as_mut().expect("a table is opened before it is read");
        let mut spare = Vec::new();
        for count in 0..limit {
            let Some(row) = scan.next_cells().await? else {
                return Ok(count);
            };
            let mut cells = spare;
            cells.extend(Cells::new(row).map(Cell::value));
            consumer.take(&cells);
            spare = recycle(cells);
        }
        Ok(limit)
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        Ok(false)
    }

    async fn end(&mut self) -> Result<()> {
        self.scan = None;
        Ok(())
    }

    async fn close(&mut self) {
        self.scan = None;
    }
}

#[async_trait]
impl TargetReader for Reader {
    async fn begin(&mut self) -> Result<Option<SinkState>> {
        let state = State::read(&self.client).await?;
        // Report no state until the last commit's DDL has run, because the views may show outdated tables until then.
        if !state.switches().is_empty() {
            return Ok(None);
        }

        let stored = state.to_stored()?;
        let decoded = stored.decode()?;
        self.translator = self
            .translator
            .clone()
            .with_stored_revisions(&decoded.stream, &decoded.tables);
        SinkState::from_stored(&stored)
    }

    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>> {
        let catalog = Catalog::read(&self.client).await?;
        let columns = Columns::read(&self.client, &self.client.database).await?;
        let found = tables.iter().filter_map(|table| {
            let name = view_name(table);
            let compared = TargetTable {
                // Identify the storage by the view's UUID, which changes because each switch recreates the view.
                storage: catalog.views.get(name)?.uuid.clone(),
                mismatches: self.compare(table, columns.0.get(name)?.clone()),
            };
            Some((table.id, compared))
        });
        Ok(found.collect())
    }

    fn translator(&self) -> Translator {
        self.translator.clone()
    }

    fn has_snapshots(&self) -> bool {
        false
    }
}

impl Reader {
    fn compare(
        &self,
        table: &Table,
        mut types: BTreeMap<String, String>,
    ) -> BTreeMap<String, ColumnMismatch> {
        let mut mismatches = BTreeMap::new();
        for column in &table.columns {
            let expected = column_type(column);
            // Also accept the nullable type, because a column that becomes NOT NULL stays nullable until the next load.
            let is_accepted = |found: &str| {
                can_show(expected.scalar, found) && (!expected.is_nullable || found.starts_with("Nullable("))
            };
            let mismatch = match types.remove(&column.name) {
                Some(found) if is_accepted(&found) => continue,
                Some(found) => ColumnMismatch::Changed(format!("has the type {found} only in the target")),
                None => ColumnMismatch::Missing,
            };
            mismatches.insert(column.name.clone(), mismatch);
        }

        // Advise dropping the view, because the sink recreates a missing view.
        let fix = format!("DROP VIEW {}", self.client.view(view_name(table)));
        mismatches.extend(
            types
                .into_keys()
                .map(|name| (name, ColumnMismatch::Extra(fix.clone()))),
        );
        mismatches
    }
}
