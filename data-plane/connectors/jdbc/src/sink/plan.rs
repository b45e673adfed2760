//! Write plans: the target table and columns for a topic and schema, computed once and cached.

use std::collections::BTreeSet;
use std::sync::Arc;

use foldhash::HashMap;
use towpath_connect::{ConnectRecord, Schema, SchemaRef, SinkRecord, Topic};
use towpath_connector_kit::change_events::{self, MERGED_TABLE_FIELD, SourceTable, Sources};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::evolution::KeyMatch;
use super::layout::{Layout, Shapes};
use super::new_columns::NewColumns;
use super::settings::{InsertMode, KeyMode, SinkSettings};
use super::source_types::retyping::Retyping;
use super::source_types::{Arrival, SourceTypes};
use super::sqlite_dates::DateClass;
use super::store::{Store, Target};
use super::tables::{self, Tables, Wanted};
use super::{change, debezium, key_mark, naming};

/// The size of the cache, unless the assigned partitions need more.
pub(crate) const MAX_PLANS: usize = 4096;
/// The plans cached per partition: a table has plans for its snapshot, its changes, its tombstones and its truncations.
const PLANS_PER_PARTITION: usize = 4;

/// The write targets for records with one topic and schema.
#[derive(Clone, Debug, Default)]
pub(crate) struct Plan {
    /// Whether the records are change events.
    pub(crate) is_event: bool,
    pub(crate) table: TableId,
    pub(crate) precondition: Option<Precondition>,
    /// The target for writes; `None` if these records only delete.
    pub(crate) rows: Option<Arc<Target>>,
    /// The target for deletes, with only the key columns; `None` if there is no key or no table.
    pub(crate) keys: Option<Arc<Target>>,
}

/// What the task has to verify or do before it applies a change event.
#[derive(Clone, Debug)]
pub(crate) enum Precondition {
    Truncation,
    /// The table's primary key has to be replaced with this layout's. The plan has no targets.
    NewKey(Layout),
    /// Columns have to follow their source's types. The plan has no targets.
    NewTypes(Retyping),
    /// The events have only a part of the table's key, so they must not delete. This holds the error message.
    PartialKey(String),
    /// The delete is skipped although the user has not chosen that, which has to be reported.
    SkippedDelete,
}

impl Plan {
    /// Whether the records have no usable table yet.
    fn has_no_table(&self) -> bool {
        self.rows.is_none() && self.keys.is_none()
    }
}

/// Why a record is rejected, phrased to follow "the record" in a message.
pub(crate) type RejectionReason = Arc<str>;

struct Entry {
    key: Option<SchemaRef>,
    value: Option<SchemaRef>,
    /// Whether the value is non-null. This is part of the cache key, because a tombstone may still have a value schema.
    has_value: bool,
    truncates: bool,
    /// The source table, if the table's name depends on it.
    source: Option<[Option<String>; 3]>,
    plan: Arc<Plan>,
}

impl Entry {
    fn is_of(&self, record: &ConnectRecord) -> bool {
        let is_same = |one: &Option<SchemaRef>, other: &Option<SchemaRef>| {
            Schema::same_option(one.as_ref(), other.as_ref())
        };
        self.has_value != record.value.is_null()
            && is_same(&self.value, &record.value_schema)
            && is_same(&self.key, &record.key_schema)
            && self.truncates == change_events::is_truncation(record)
            && self.source.as_ref().is_none_or(|parts| {
                let parts = parts.each_ref().map(Option::as_deref);
                SourceTable::from_record(record).is_some_and(|source| source.parts() == parts)
            })
    }
}

#[derive(Default)]
pub(crate) struct Plans {
    /// The sources of each table. Unlike the plans, this is never cleared.
    pub(crate) sources: Sources<TableId>,
    pub(crate) types: SourceTypes,
    /// The added columns whose values in earlier rows are unknown.
    pub(crate) new_columns: NewColumns,
    /// The number of assigned partitions.
    pub(crate) partitions: usize,
    /// The cached plans by topic. Each topic's most recently used entry is kept last, because consecutive records
    /// usually share a schema.
    entries: HashMap<Topic, Vec<Entry>>,
    /// An upper bound on the number of entries.
    made: usize,
    /// The plan that writes nothing.
    skip: Option<Arc<Plan>>,
    /// The plan with [`Precondition::SkippedDelete`].
    skipped_delete: Option<Arc<Plan>>,
}

impl Plans {
    /// Clears the cache, because tables may have changed.
    pub(crate) fn forget(&mut self) {
        (self.entries, self.made) = Default::default();
        self.types.forget();
    }

    fn find(&mut self, record: &ConnectRecord) -> Option<Arc<Plan>> {
        let entries = self.entries.get_mut(&record.topic)?;
        let index = entries.iter().rposition(|entry| entry.is_of(record))?;
        let last = entries.len() - 1;
        entries.swap(index, last);
        if entries[last].plan.has_no_table() {
            // Discard a plan without a table, because another record may have created the table in the meantime.
            entries.pop();
            self.made -= 1;
            return None;
        }
        Some(Arc::clone(&entries[last].plan))
    }

    /// Plans a record that [`Self::look_up`] does not know, and prepares its table. An error concerns every record of
    /// the schema, so it is not a [`RejectionReason`], which would let `errors.tolerance` skip a whole topic.
    pub(crate) async fn add(
        &mut self,
        record: &SinkRecord,
        store: &mut dyn Store,
        tables: &mut Tables,
        settings: &SinkSettings,
    ) -> Result<Arc<Plan>, DbError> {
        let plan = Arc::new(self.make(record, store, tables, settings).await?);
        if plan.is_event && tables.has_column(&plan.table, MERGED_TABLE_FIELD) {
            self.sources.mark_merged(&plan.table);
        }
        self.insert(record, settings, &plan);
        Ok(plan)
    }

    /// Returns the record's plan or the reason to reject it, or `None` if it needs a new plan.
    pub(crate) fn look_up(
        &mut self,
        record: &ConnectRecord,
        settings: &SinkSettings,
    ) -> Option<Result<Arc<Plan>, RejectionReason>> {
        let is_skipped_delete = settings.is_debezium() && debezium::is_skipped_delete(record, settings);
        if is_skipped_delete && settings.reports_skipped_deletes {
            let plan = self.skipped_delete.get_or_insert_with(|| {
                Arc::new(Plan {
                    precondition: Some(Precondition::SkippedDelete),
                    ..Plan::default()
                })
            });
            return Some(Ok(Arc::clone(plan)));
        }

        let is_skipped =
            is_skipped_delete || (settings.is_debezium() && debezium::has_no_table(record, settings));
        if !is_skipped && let Some(refusal) = missing_part(record, settings) {
            return Some(Err(refusal.into()));
        }
        // Also skip a tombstone if table names come from `source`. A tombstone has no `source`, and its delete event
        // has already removed the row.
        if is_skipped || (record.value.is_null() && settings.names.uses_source()) {
            return Some(Ok(Arc::clone(
                self.skip.get_or_insert_with(|| Arc::new(Plan::default())),
            )));
        }
        self.find(record).map(Ok)
    }

    /// Returns the tables of the records that need a new plan.
    pub(crate) fn unplanned_tables(
        &mut self,
        records: &[SinkRecord],
        settings: &SinkSettings,
    ) -> BTreeSet<TableId> {
        let unplanned = records.iter().map(|record| &record.record);
        let mut unplanned: Vec<_> = unplanned
            .filter(|record| self.look_up(record, settings).is_none())
            .collect();
        if !settings.names.uses_source() {
            unplanned.dedup_by_key(|record| &record.topic);
        }
        let named = unplanned.into_iter().map(|record| named_table(record, settings));
        named.flatten().collect()
    }

    /// Caches the plan for the records that have this one's topic and schema.
    pub(crate) fn insert(&mut self, record: &SinkRecord, settings: &SinkSettings, plan: &Arc<Plan>) {
        let source = SourceTable::from_record(&record.record).filter(|_| settings.names.uses_source());
        if self.made >= MAX_PLANS.max(self.partitions * PLANS_PER_PARTITION) {
            (self.entries, self.made) = Default::default();
        }
        self.made += 1;
        self.entries
            .entry(Arc::clone(&record.record.topic))
            .or_default()
            .push(Entry {
                key: record.record.key_schema.clone(),
                value: record.record.value_schema.clone(),
                has_value: !record.record.value.is_null(),
                truncates: change_events::is_truncation(&record.record),
                source: source.map(|source| source.parts().map(|part| part.map(str::to_owned))),
                plan: Arc::clone(plan),
            });
    }

    async fn make(
        &mut self,
        sink_record: &SinkRecord,
        store: &mut dyn Store,
        tables: &mut Tables,
        settings: &SinkSettings,
    ) -> Result<Plan, DbError> {
        let record = &sink_record.record;
        let (mut layout, is_event) = layout_of(sink_record, settings)?;
        let has_value = !record.value.is_null();
        let truncates = is_event && change_events::is_truncation(record);

        let table = table_of(record, store, settings).await?;
        naming::check_cut_columns(store, &table, &layout).await?;
        debezium::replace_postgis_types(store, &mut layout).await?;
        if is_event {
            self.add_source(record, &table, settings)?;
        }

        let is_ordered = is_event
            && self
                .sources
                .verify(sink_record, &table, settings.routing())
                .is_ok();
        // Trust a table's earlier absence only if no other task can have created it, and no removal would be skipped.
        let may_be_absent = is_ordered && has_value && !truncates;
        let prefetched = tables.prefetched.take(&table);
        let prefetched = prefetched.filter(|entry| entry.facts.is_some() || may_be_absent);
        let unique_keys = prefetched.as_ref().and_then(|entry| entry.keys.as_deref());
        if is_ordered && unique_keys.is_none_or(key_mark::may_need_mark) {
            let is_emptied = truncates && settings.events.truncates && !settings.rejects_removals();
            key_mark::adopt(store, settings, &table, is_emptied).await?;
        }

        let facts = match &prefetched {
            Some(entry) => entry.facts.clone(),
            None if layout.is_event || !tables.is_cached(&table) => store.describe(&table).await?,
            None => None,
        };
        let facts = facts.as_ref();
        let arrival = Arrival {
            record,
            table: &table,
            facts,
            unique_keys,
            is_ordered,
        };
        let precondition = if truncates {
            Some(Precondition::Truncation)
        } else if layout.is_event {
            self.prepare_event(store, settings, arrival, &mut layout).await?
        } else {
            None
        };
        let is_key_compared = layout.is_event && settings.fields.key_mode == KeyMode::RecordKey;
        if has_value && !is_key_compared {
            check_upsert_key(store, settings, arrival, &layout).await?;
        }

        // Note the gap first: after an error, the next attempt may find the columns already there.
        self.new_columns
            .note(store, settings, sink_record, arrival, &layout)
            .await?;

        let mut rows = None;
        let mut keys = None;
        if !matches!(
            precondition,
            Some(Precondition::NewKey(_) | Precondition::NewTypes(_))
        ) {
            let wanted = |layout| Wanted {
                table: &table,
                layout,
                for_deletes: !has_value || truncates,
            };
            rows = tables.target(store, settings, wanted(&layout), facts).await?;
            let only_keys = layout.only_keys();
            if !only_keys.keys.is_empty() {
                keys = tables.target(store, settings, wanted(&only_keys), facts).await?;
            }
        }

        Ok(Plan {
            is_event,
            table,
            precondition,
            rows: rows.filter(|_| has_value),
            keys,
        })
    }

    /// Notes where an event comes from. Fails if it would be mixed into the exact copy of another table.
    fn add_source(
        &mut self,
        record: &ConnectRecord,
        table: &TableId,
        settings: &SinkSettings,
    ) -> Result<(), DbError> {
        let name = match SourceTable::from_record(record).filter(|_| settings.names.uses_source()) {
            Some(source) => format!("{:?}", source.parts()),
            None => record
                .value_schema
                .as_ref()
                .and_then(|schema| schema.name())
                .unwrap_or_default()
                .to_owned(),
        };

        self.sources.add_envelope(table, &name);
        if !(settings.events.reloads && self.sources.is_merged(table)) {
            return Ok(());
        }
        Err(DbError::Setting(format!(
            "table \"{table}\" would receive the rows of several source tables, among them those of topic \"{}\"; give \
             each its own table with `table.name.format`, or exclude all but one in the source",
            record.topic
        )))
    }

    /// Completes the layout of an event's row, and compares its key and types with the table's.
    async fn prepare_event(
        &mut self,
        store: &mut dyn Store,
        settings: &SinkSettings,
        arrival: Arrival<'_>,
        layout: &mut Layout,
    ) -> Result<Option<Precondition>, DbError> {
        let events = settings.events;
        let table = arrival.table;
        if events.keeps_source_types || settings.names.uses_source() {
            naming::check_columns(table, layout, settings.database()).map_err(DbError::Setting)?;
        }
        if events.reloads {
            layout.remove_defaults();
        }
        if events.keeps_source_types {
            self.types.choose(store, settings, arrival, layout).await?;
        }

        let mut precondition = None;
        if settings.fields.key_mode == KeyMode::RecordKey {
            precondition = key_precondition(store, settings, arrival, layout).await?;
        }

        let follows_types = events.evolves && layout.fields.iter().any(|field| field.copied.is_some());
        if !follows_types || matches!(precondition, Some(Precondition::NewKey(_))) {
            return Ok(precondition);
        }

        let retyping = self.types.compare(store, arrival, layout).await?;
        if !retyping.columns.is_empty() {
            return Ok(Some(Precondition::NewTypes(retyping)));
        }
        // Drop the table's cached plans when the types change. If the source returned to the earlier types, a cached
        // plan would keep that from being recorded in the history.
        if self.types.history.record(table, &retyping.version) && arrival.is_ordered {
            for entries in self.entries.values_mut() {
                entries.retain(|entry| entry.plan.table != *table);
            }
        }
        Ok(precondition)
    }
}

/// Returns the rejection reason if the record lacks a required value or key. Other records of its topic may be fine.
fn missing_part(record: &ConnectRecord, settings: &SinkSettings) -> Option<&'static str> {
    if record.value.is_null() && !settings.deletes {
        return Some(
            "has no value, which asks to delete a row; set `delete.enabled` to `true`, or drop such records with the \
             transform `Filter` and the predicate `RecordIsTombstone`",
        );
    }
    let lacks_key = settings.fields.key_mode == KeyMode::RecordKey && record.key.is_null();
    let is_event = |schema| change::row_schema(schema, &settings.fields).is_some();
    let truncates =
        || change_events::is_truncation(record) && record.value_schema.as_ref().is_some_and(is_event);
    (lacks_key && !truncates()).then_some(
        "has no key, which `pk.mode` `record_key` needs; check the producer, or use `record_value`",
    )
}

/// Returns the columns of a record, and whether it is a change event.
pub(crate) fn layout_of(
    sink_record: &SinkRecord,
    settings: &SinkSettings,
) -> Result<(Layout, bool), DbError> {
    let record = &sink_record.record;
    let unusable = |problem: &str| {
        DbError::Setting(format!(
            "the record at offset {} of topic \"{}\", partition {}, {problem}",
            sink_record.original_offset(),
            sink_record.original_topic(),
            sink_record.original_partition()
        ))
    };

    let has_value = !record.value.is_null();
    if has_value && record.value_schema.is_none() {
        return Err(unusable(
            "has a value without a schema, so its columns are unknown; use a converter with schemas, such as \
             `AvroConverter`, or `JsonConverter` with `schemas.enable` and records that carry their schema",
        ));
    }

    let schema = record.value_schema.as_ref();
    let in_event = schema.and_then(|schema| change::row_to_unwrap(schema, &settings.fields));
    let shapes = Shapes {
        key: record.key_schema.as_ref(),
        row: in_event.or(schema).filter(|_| has_value),
        is_event: in_event.is_some(),
        is_from_mysql: schema.is_some_and(change_events::is_from_mysql),
    };
    if settings.names.uses_source() && SourceTable::from_record(record).is_none() {
        return Err(unusable(
            "has no `source`, which `table.name.format` refers to; send whole change events, or use `${topic}`",
        ));
    }

    let truncates = shapes.is_event && change_events::is_truncation(record);
    let mut layout = if truncates {
        Layout::default()
    } else {
        let layout = match &settings.fields.debezium {
            Some(columns) => columns.layout(&record.topic, settings, shapes),
            None => Layout::new(&settings.fields, shapes),
        };
        layout.map_err(|problem| unusable(&problem))?
    };
    // Debezium's class is made for change events, so it needs no schema name to tell them.
    layout.has_source_rows =
        shapes.is_event || settings.is_debezium() || change::is_from_source_table(record);
    adapt_to_database(&mut layout, settings);
    Ok((layout, shapes.is_event))
}

fn adapt_to_database(layout: &mut Layout, settings: &SinkSettings) {
    if settings.names.are_folded {
        layout.fold_names();
    }
    if settings.database() != Database::Postgres {
        layout.write_arrays_as_json();
    } else if settings.events.keeps_source_types || settings.names.uses_source() {
        naming::shorten_postgres_columns(layout);
    }
    if settings.database() == Database::Sqlite {
        layout.write_times_as_instants(DateClass::from_properties(&settings.connection.properties));
    }
}

/// Compares the key of change events with their table's. With another key, MySQL's upsert would silently merge or
/// duplicate rows.
async fn key_precondition(
    store: &mut dyn Store,
    settings: &SinkSettings,
    Arrival {
        table,
        facts,
        unique_keys,
        ..
    }: Arrival<'_>,
    layout: &Layout,
) -> Result<Option<Precondition>, DbError> {
    let key = layout.key_names().collect::<Vec<_>>().join(", ");
    match (
        tables::match_key(store, table, facts, unique_keys, layout).await?,
        settings.mode,
    ) {
        (KeyMatch::Same, _) | (KeyMatch::Different, InsertMode::Insert | InsertMode::Update) => Ok(None),
        (_, InsertMode::Upsert) if settings.events.evolves => Ok(Some(Precondition::NewKey(layout.clone()))),
        (_, InsertMode::Upsert) => Err(DbError::Setting(format!(
            "table \"{table}\" has no primary key or unique index on exactly ({key}), the key of its change events; \
             correct the key of the source or of the table, list the columns of the table's key in `pk.fields`, or set \
             `change.events.evolve` to `true`"
        ))),
        (KeyMatch::Partial, _) => Ok(Some(Precondition::PartialKey(format!(
            "a delete event has the key ({key}), which is only a part of the primary key of table \"{table}\", so it \
             could delete other rows; correct the key of the source or of the table"
        )))),
    }
}

/// Fails if no unique index of a MySQL table is within the records' key, because each upsert would add a row. The other
/// databases reject such a statement themselves.
async fn check_upsert_key(
    store: &mut dyn Store,
    settings: &SinkSettings,
    Arrival {
        table, unique_keys, ..
    }: Arrival<'_>,
    layout: &Layout,
) -> Result<(), DbError> {
    if settings.database() != Database::MySql || settings.mode != InsertMode::Upsert || layout.keys.is_empty()
    {
        return Ok(());
    }
    let keys = match unique_keys {
        Some(keys) => keys.to_vec(),
        None => store.unique_keys(table).await?.unwrap_or_default(),
    };

    let is_in_key = |column: &String| {
        layout
            .key_names()
            .any(|name| name.to_lowercase() == column.to_lowercase())
    };
    if keys.iter().any(|key| key.columns.iter().all(is_in_key)) {
        return Ok(());
    }
    // A missing table has no keys yet, and those of a view are unknown.
    if store.describe(table).await?.is_none_or(|facts| facts.is_view()) {
        return Ok(());
    }

    let key = layout.key_names().collect::<Vec<_>>().join(", ");
    Err(DbError::Setting(format!(
        "table \"{table}\" has no primary key or unique index on ({key}), so each upsert would add a row; create one, or \
         set `insert.mode` to `insert`"
    )))
}

/// The table that the settings name for a record. [`table_of`] may add a schema.
pub(crate) fn named_table(record: &ConnectRecord, settings: &SinkSettings) -> Result<TableId, DbError> {
    let connection = &settings.connection;
    let database = settings.database();
    let source = SourceTable::from_record(record).filter(|_| settings.names.uses_source());
    let table = settings
        .names
        .table(&record.topic, source, database, connection.url.name.as_deref());
    let table = table.map_err(DbError::Setting)?;
    if source.is_some() || settings.events.reloads || settings.is_debezium() {
        naming::check_table(&table, database).map_err(DbError::Setting)?;
    }
    Ok(table)
}

pub(crate) async fn table_of(
    record: &ConnectRecord,
    store: &mut dyn Store,
    settings: &SinkSettings,
) -> Result<TableId, DbError> {
    let connection = &settings.connection;
    let database = settings.database();
    let mut table = named_table(record, settings)?;
    if settings.is_debezium() {
        debezium::search_path::check(store, database, &table).await?;
        return Ok(table);
    }

    // With `auto.create`, use the first schema in `currentSchema`, even if a later one has a table of that name.
    let schemas = connection.properties.get("currentSchema").unwrap_or_default();
    if database == Database::Postgres
        && settings.creates
        && table.container.is_none()
        && schemas.contains(',')
    {
        let rows = store.read("SELECT current_schema()").await?;
        table.container = rows.into_iter().flatten().find(|schema| !schema.is_empty());
    }
    Ok(table)
}
