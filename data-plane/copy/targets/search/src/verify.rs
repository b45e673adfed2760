//! Reads the copy for `kcctl verify`. It reads searchable tables through their aliases, to verify what applications see.

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::cells::{Cell, Cells};
use towpath_copy::messages::Table;
use towpath_copy::sink::{Mark, Role, TableCopy};
use towpath_copy::translation::Translator;
use towpath_copy::verify::{
    ColumnMismatch, OutdatedDocument, RowConsumer, SinkState, SnapshotReader, TargetReader, TargetTable,
};
use towpath_search_client::index::identity;
use towpath_search_client::scroll::{Hit, Scroll};

use crate::cluster::{Cluster, object};
use crate::documents::{DIGESTS, Fields};
use crate::embedding::audit::Audit;
use crate::names::{alias_of, field_name};
use crate::state::{Index, State};

struct Reader {
    cluster: Arc<Cluster>,
    translator: Translator,
    scan: Option<Scan>,
    audit: Option<Audit>,
    /// The tables that embed rows or are embedded, by their source IDs, as of the last `begin`.
    joined: BTreeMap<u64, TableCopy>,
    /// The name of each hidden table's index, by the table's name, as of the last `begin`.
    private_indexes: BTreeMap<String, String>,
    /// The same for the [withdrawn](crate::withdrawals) indexes.
    withdrawn_indexes: BTreeMap<String, String>,
}

struct Scan {
    scroll: Scroll,
    fields: Fields,
    /// The unread documents of the current page.
    hits: Vec<Hit>,
}

pub(crate) fn open(config: &ConfigMap) -> Result<Box<dyn TargetReader>> {
    let cluster = Cluster::from_config(config)?;
    let translator = Translator::from_config(cluster.names.clone(), config)?;
    Ok(Box::new(Reader {
        cluster,
        translator,
        scan: None,
        audit: None,
        joined: BTreeMap::new(),
        private_indexes: BTreeMap::new(),
        withdrawn_indexes: BTreeMap::new(),
    }))
}

impl Reader {
    /// The alias or index from which a table is read.
    fn location<'a>(&'a self, table: &'a Table) -> &'a str {
        let alias = alias_of(table);
        let private = self.private_indexes.get(alias).filter(|_| table.is_hidden);
        private
            .or(self.withdrawn_indexes.get(alias))
            .map_or(alias, String::as_str)
    }

    /// The target's definition of a table that embeds rows or is embedded.
    fn definition(&self, table: u64) -> Option<&Table> {
        self.joined.get(&table)?.wanted.as_deref()
    }
}

#[async_trait]
impl SnapshotReader for Reader {
    async fn open(&mut self, table: &Table) -> Result<()> {
        self.close().await;
        let scroll = Scroll::new(self.cluster.admin.clone(), self.location(table));
        self.scan = Some(Scan {
            scroll,
            fields: Fields::new(table),
            hits: Vec::new(),
        });
        Ok(())
    }

    async fn read(&mut self, limit: usize, consumer: &mut dyn RowConsumer) -> Result<usize> {
        let scan = self.scan.as_mut().expect("a table is opened before it is read");
        for count in 0..limit {
            if scan.hits.is_empty() {
                scan.hits = scan.scroll.next_page().await?;
            }
            let Some(hit) = scan.hits.pop() else {
                return Ok(count);
            };
            let row = scan.fields.read(hit.source.as_deref())?;
            consumer.take(&Vec::from_iter(Cells::new(&row).map(Cell::value)));
        }
        Ok(limit)
    }

    async fn is_blocking(&mut self) -> Result<bool> {
        Ok(false)
    }

    async fn end(&mut self) -> Result<()> {
        self.close().await;
        Ok(())
    }

    async fn close(&mut self) {
        if let Some(scan) = self.scan.take() {
            scan.scroll.close().await;
        }
        if let Some(audit) = self.audit.take() {
            audit.scroll.close().await;
        }
    }
}

#[async_trait]
impl TargetReader for Reader {
    fn translator(&self) -> Translator {
        self.translator.clone()
    }

    fn has_snapshots(&self) -> bool {
        false
    }

    async fn begin(&mut self) -> Result<Option<SinkState>> {
        let mut retries = self.cluster.retry_window();
        let state = loop {
            match State::read(&self.cluster).await {
                Ok(state) => break state,
                Err(error) => retries.wait(error).await?,
            }
        };
        // Return nothing until the last commit's aliases have moved, because they may point to outdated indexes.
        if !state.switches().is_empty() {
            return Ok(None);
        }
        let stored = state.to_stored().await?;
        let tables = stored.decode()?.tables;
        let indexes = tables.iter().filter_map(|table| {
            state.index(Mark {
                number: table.progress.number,
                role: Role::Visible,
            })
        });
        let names = |index: &Index| (index.alias.clone(), index.name.clone());
        let is_withdrawn = |index: &&Index| state.withdrawn_aliases(&index.name).is_some();
        self.withdrawn_indexes = indexes.clone().filter(is_withdrawn).map(names).collect();
        self.private_indexes = indexes.filter(|index| index.is_private).map(names).collect();

        let joined = tables
            .into_iter()
            .filter(|table| table.wanted.as_deref().is_some_and(Table::is_joined));
        self.joined = joined
            .filter_map(|table| Some((table.progress.id?, table)))
            .collect();
        SinkState::from_stored(&stored)
    }

    fn embedded_tables(&self, table: u64) -> Vec<u64> {
        let names: Vec<_> = self
            .definition(table)
            .into_iter()
            .flat_map(Table::embedded_names)
            .collect();
        let embedded = self
            .joined
            .iter()
            .filter(|(_, other)| names.contains(&other.name()));
        embedded.map(|(id, _)| *id).collect()
    }

    async fn open_embedded(&mut self, table: u64, documents: Option<&[String]>) -> Result<()> {
        self.close().await;
        let state = State::read(&self.cluster).await?;
        let audit = self
            .joined
            .get(&table)
            .and_then(|root| Audit::new(&self.cluster, state, root, documents));
        self.audit = Some(audit.ok_or_else(|| ConnectorError::retriable("the table no longer embeds rows"))?);
        Ok(())
    }

    async fn check_embedded(&mut self, outdated: &mut Vec<OutdatedDocument>) -> Result<usize> {
        let audit = self
            .audit
            .as_mut()
            .expect("a table is opened before it is checked");
        audit.check_page(&self.cluster, outdated).await
    }

    async fn inspect(&mut self, tables: &[&Table]) -> Result<BTreeMap<u64, TargetTable>> {
        let mut found = BTreeMap::<u64, TargetTable>::new();
        for table in tables {
            for index in self.cluster.list(self.location(table), "").await?.values() {
                let TargetTable { storage, mismatches } = found.entry(table.id).or_default();
                storage.push_str(&identity(index));

                let mut fields = object(&index["mappings"]["properties"]);
                fields.remove(DIGESTS);
                for embedding in self.definition(table.id).iter().flat_map(|root| &root.embeddings) {
                    fields.remove(&embedding.field);
                }

                let missing = table
                    .columns
                    .iter()
                    .filter(|column| fields.remove(&field_name(&column.name)).is_none());
                mismatches.extend(missing.map(|column| (column.name.clone(), ColumnMismatch::Missing)));
                // Extra fields are tolerated, because templates and ingest pipelines can add them.
                mismatches.extend(
                    fields
                        .into_iter()
                        .map(|(name, _)| (name, ColumnMismatch::Tolerated)),
                );
            }
        }
        Ok(found)
    }
}
