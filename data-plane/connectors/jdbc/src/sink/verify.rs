//! The sink's reader for `kcctl verify`. It plans records as a task does, but creates and alters nothing. `table` reads a
//! table's rows and `expected` converts a record's, both through each database's `session`. `values` has the canonical
//! forms that the databases share.

mod expected;
pub(crate) mod session;
mod table;
pub(crate) mod values;

use std::collections::hash_map::Entry;
use std::sync::Arc;

use async_trait::async_trait;
use foldhash::HashMap;
use tokio::time::timeout;
use towpath_connect::verify::{RowKey, TargetChange, TargetReader, TargetRow};
use towpath_connect::{ConnectorError, Result, SinkRecord};
use towpath_connector_kit::change_events;
use towpath_sql_client::connection::OPEN_TIMEOUT;
use towpath_sql_client::error::DbError;

use super::cell::Cell;
use super::plan::{self, MAX_PLANS, Plan, Plans, RejectionReason};
use super::settings::{InsertMode, KeyMode, SinkSettings};
use super::source_types::Arrival;
use super::store::{Action, Target};
use super::{batch, naming};
use expected::{Binding, Expected};
use session::TargetSession;
use table::ComparedTable;
use values::Rounding;

const ROUNDING_FIX: &str = "give the column a more precise type and repair the table, or accept that with `change.events.rounding=allow`";

pub(super) struct Reader<S: TargetSession> {
    settings: SinkSettings,
    link: Link<S>,
    has_exact_text: bool,
    plans: Plans,
    /// The bindings of the targets in `plans`, by [`address`]. Each keeps its target alive, so no address is reused.
    bindings: HashMap<usize, Arc<Binding<S::Type>>>,
    tables: HashMap<String, ComparedTable<S>>,
    /// The `tables` that the current batch has added.
    newly_described: Vec<String>,
}

/// A connection that is reopened when needed.
struct Link<S>(Option<S>);

/// Fails if the sink keeps no copy by key, which a comparison needs.
pub(super) fn require_keyed_copy(settings: &SinkSettings) -> Result<()> {
    let problem = match (settings.mode, settings.fields.key_mode) {
        (InsertMode::Insert, _) => {
            "its `insert.mode` adds a row for each record instead of keeping a copy; set `insert.mode` to `upsert`"
        }
        (_, KeyMode::None | KeyMode::Kafka) => {
            "its rows do not have the keys of their source; set `pk.mode` to `record_key` or `record_value`"
        }
        (_, KeyMode::RecordKey | KeyMode::RecordValue) => return Ok(()),
    };
    Err(ConnectorError::config(format!(
        "the sink's tables cannot be compared: {}",
        settings.reword(problem)
    )))
}

#[async_trait]
impl<S: TargetSession> TargetReader for Reader<S> {
    fn compare_text_exactly(&mut self) {
        self.has_exact_text = true;
    }

    async fn changes(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>> {
        let changes = self.map_for_current_tables(records).await;
        self.finish(changes, "could not map records to the sink's tables")
            .await
    }

    fn omitted_columns(&self, target: &str) -> Vec<(String, String)> {
        let table = self.tables.get(target);
        table.map(|table| table.omitted.clone()).unwrap_or_default()
    }

    fn definition(&self, target: &str) -> Vec<(String, String)> {
        let table = self.tables.get(target);
        table.map(ComparedTable::definition).unwrap_or_default()
    }

    fn rounded_columns(&self, target: &str) -> Vec<(String, String)> {
        let is_accepted = self.settings.events.rounding == super::rounding::Rounding::Allow;
        let names = self
            .tables
            .get(target)
            .filter(|_| !is_accepted)
            .into_iter()
            .flat_map(|table| &table.rounded);
        names
            .map(|name| (name.to_string(), ROUNDING_FIX.to_owned()))
            .collect()
    }

    async fn scan(&mut self, target: &str) -> Result<Vec<TargetRow>> {
        let rows = self.read(target, None).await;
        self.finish(rows, &format!("could not scan table \"{target}\""))
            .await
    }

    async fn fetch(&mut self, target: &str, keys: &[RowKey]) -> Result<Vec<TargetRow>> {
        let rows = self.read(target, Some(keys)).await;
        self.finish(rows, &format!("could not read table \"{target}\""))
            .await
    }

    async fn close(&mut self) {
        self.link.close().await;
    }
}

impl<S: TargetSession> Reader<S> {
    pub(super) async fn open(settings: SinkSettings) -> Result<Box<dyn TargetReader>> {
        let mut link: Link<S> = Link(None);
        if let Err(error) = link.session(&settings).await {
            return Err(error.during("could not read the sink's tables"));
        }
        let reader: Box<dyn TargetReader> = Box::new(Self {
            settings,
            link,
            has_exact_text: false,
            plans: Plans::default(),
            bindings: HashMap::default(),
            tables: HashMap::default(),
            newly_described: Vec::new(),
        });
        Ok(reader)
    }

    /// Discards the connection after an error, because it may be in the middle of a transaction or a result.
    async fn finish<T>(&mut self, result: Result<T, DbError>, attempt: &str) -> Result<T> {
        let error = match result {
            Ok(value) => return Ok(value),
            Err(DbError::Setting(message)) => DbError::Setting(self.settings.reword(&message)),
            Err(error) => error,
        };
        self.link.close().await;
        Err(error.during(attempt))
    }

    /// Reads the rows with these keys, or else the next rows of the scan.
    async fn read(&mut self, target: &str, keys: Option<&[RowKey]>) -> Result<Vec<TargetRow>, DbError> {
        let Some(table) = self.tables.get_mut(target).filter(|table| table.has_key()) else {
            return Err(DbError::Setting(
                "its key is unknown, because no record writes or deletes one of its rows".to_owned(),
            ));
        };
        let session = self.link.session(&self.settings).await?;
        match keys {
            Some(keys) => table.fetch(session, keys).await,
            None => table.scan(session).await,
        }
    }

    /// Maps the records to changes. The sink alters a table only when it writes a row, so the copy of an empty table
    /// can have an outdated key or type. If the first records do not fit an empty table, it is compared as if it did
    /// not exist yet.
    async fn map_for_current_tables(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>, DbError> {
        let changes = self.map_records(records).await;
        let described = std::mem::take(&mut self.newly_described);
        let is_rejected = match &changes {
            Ok(changes) => changes
                .iter()
                .any(|change| matches!(change, TargetChange::Reject(_))),
            Err(error) => matches!(error, DbError::Setting(_)),
        };
        if !is_rejected || !self.settings.events.evolves || described.is_empty() {
            return changes;
        }
        let session = self.link.session(&self.settings).await?;
        for name in described {
            if let Some(table) = self.tables.get_mut(&name) {
                table.ignore_if_empty(session).await?;
            }
        }
        self.plans.forget();
        self.bindings.clear();
        self.map_records(records).await
    }

    async fn map_records(&mut self, records: &[SinkRecord]) -> Result<Vec<TargetChange>, DbError> {
        let mut expected = Expected::with_capacity(records.len());
        let mut cells = Vec::new();
        for record in records {
            let plan = match self.plans.look_up(&record.record, &self.settings) {
                Some(plan) => plan,
                None => Ok(Box::pin(self.plan(record)).await?),
            };
            if let Err(problem) = plan.and_then(|plan| self.add(&mut expected, record, &plan, &mut cells)) {
                expected.push(expected::rejection(&self.settings.reword(&problem)));
            }
        }

        if expected.needs_casts() {
            let session = self.link.session(&self.settings).await?;
            expected.cast(session).await?;
        }
        for (table, column) in std::mem::take(&mut expected.rounded) {
            if let Some(table) = self.tables.get_mut(&*table) {
                table.rounded.insert(column);
            }
        }
        Ok(expected.into_changes())
    }

    /// Adds the record's change, unless it is rejected. `cells` is a reused buffer.
    fn add(
        &self,
        expected: &mut Expected<S::Type>,
        record: &SinkRecord,
        plan: &Plan,
        cells: &mut Vec<Cell>,
    ) -> Result<(), RejectionReason> {
        match batch::decide(record, plan, &self.settings, cells)? {
            None => expected.push(TargetChange::Nothing),
            Some(decision) if decision.action == Action::Truncate => {
                expected.push(TargetChange::Truncate(plan.table.to_string().into()));
            }
            Some(decision) => {
                let binding = self.bindings.get(&address(decision.target));
                let binding = binding.expect("the targets of a plan that writes or deletes are bound");
                expected.push_row(binding, &decision, cells)?;
            }
        }
        Ok(())
    }

    /// Plans the records of a new schema for their table as it is, which may lack columns or not exist.
    async fn plan(&mut self, sink_record: &SinkRecord) -> Result<Arc<Plan>, DbError> {
        let record = &sink_record.record;
        let settings = &self.settings;
        let (mut layout, is_event) = plan::layout_of(sink_record, settings)?;
        let session = self.link.session(settings).await?;
        let id = plan::table_of(record, session.store(), settings).await?;
        naming::check_cut_columns(session.store(), &id, &layout).await?;

        if layout.is_event && settings.events.keeps_source_types {
            let facts = session.store().describe(&id).await?;
            let arrival = Arrival {
                facts: facts.as_ref(),
                record,
                table: &id,
                unique_keys: None,
                is_ordered: false,
            };
            let types = &mut self.plans.types;
            types
                .choose(session.store(), settings, arrival, &mut layout)
                .await?;
        }

        let table = match self.tables.entry(id.to_string()) {
            Entry::Occupied(entry) => entry.into_mut(),
            Entry::Vacant(entry) => {
                self.newly_described.push(id.to_string());
                entry.insert(ComparedTable::describe(session, id.clone()).await?)
            }
        };
        table.has_exact_text = self.has_exact_text;

        let rows = table.target(settings, &layout);
        let keys = table.target(settings, &layout.only_keys());
        let plan = Arc::new(Plan {
            is_event,
            table: id,
            precondition: None,
            rows: (!record.value.is_null()).then(|| Arc::clone(&rows)),
            keys: Some(Arc::clone(&keys)),
        });

        if !(is_event && change_events::is_truncation(record)) {
            table.set_key(session, &keys)?;
            table.add_columns(session, &layout, &rows);
            if self.bindings.len() >= MAX_PLANS {
                self.plans.forget();
                self.bindings.clear();
            }

            let mut checks = rows.columns.iter().filter_map(|column| column.check.as_ref());
            let rounding = if rows.has_source_rows && !checks.any(|check| check.may_round) {
                Rounding::Exact
            } else {
                Rounding::AsColumn
            };
            for target in [&rows, &keys] {
                let binding = table.binding(target, rounding);
                self.bindings.insert(address(target), Arc::new(binding));
            }
        }

        self.plans.insert(sink_record, settings, &plan);
        Ok(plan)
    }
}

impl<S: TargetSession> Link<S> {
    async fn session(&mut self, settings: &SinkSettings) -> Result<&mut S, DbError> {
        // The server may have closed the connection while the verification waited.
        if let Some(session) = &mut self.0
            && session.store().read("SELECT 1").await.is_err()
        {
            self.close().await;
        }
        let session = match self.0.take() {
            Some(session) => session,
            None => {
                let opened = timeout(OPEN_TIMEOUT, S::open(settings)).await;
                opened.map_err(|error| DbError::timed_out(&settings.connection.url, error))??
            }
        };
        Ok(self.0.insert(session))
    }

    async fn close(&mut self) {
        if let Some(session) = self.0.take() {
            session.close().await;
        }
    }
}

fn address(target: &Arc<Target>) -> usize {
    Arc::as_ptr(target).addr()
}
