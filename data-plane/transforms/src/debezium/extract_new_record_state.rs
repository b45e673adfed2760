//! ExtractNewRecordState: replaces a change event with the new state of its row.

mod config;
mod deletes;
mod dropped_fields;
mod plan;
mod reference;

use std::sync::Arc;

use towpath_builtins::transforms::{SchemaCache, require_struct};
use towpath_connect::transform::{RecordOrigin, Transform};
use towpath_connect::{
    ConfigMap, ConnectRecord, Headers, NullDefaults, Result, Schema, Struct, Topic, Type, Value,
};

use self::deletes::{Delete, Deletes};
use self::dropped_fields::DroppedFields;
use self::plan::{Plan, Row};
use self::reference::Reference;
use super::{envelope, release};

pub(super) use self::config::config_def;

/// Unwraps the row from a change event's envelope.
#[derive(Debug)]
pub(super) struct ExtractNewRecordState {
    deletes: Deletes,
    /// Whether nulls are replaced with their fields' defaults when `__deleted` is added.
    null_defaults: NullDefaults,
    /// The field whose value becomes the topic.
    route_by_field: Option<String>,
    additions: Additions,
    dropped_fields: Option<DroppedFields>,
    plans: SchemaCache<Arc<Plan>>,
    /// The key and headers of the latest delete event in a source, until its tombstone arrives.
    last_delete: Option<(Value, Headers)>,
    has_warned: bool,
    has_dropped_delete: bool,
}

/// The envelope fields to copy into the output record, as fields or as headers.
#[derive(Debug)]
struct Additions {
    fields: Vec<Reference>,
    headers: Vec<Reference>,
}

impl ExtractNewRecordState {
    pub(super) fn new(config: &ConfigMap) -> Result<Self> {
        config::parse(config)
    }

    /// Handles the tombstone that Debezium sends after each delete event so that log compaction removes the key.
    fn tombstone(&mut self, mut record: ConnectRecord) -> Option<ConnectRecord> {
        if !self.deletes.keeps_tombstones {
            return None;
        }

        if let Some((_, headers)) = self.last_delete.take().filter(|(key, _)| *key == record.key) {
            record.headers = headers;
        }
        for reference in self.additions.headers.iter().filter(|r| r.is_operation()) {
            let schema = Schema::required(Type::String);
            let header = Arc::clone(&reference.new_name);
            record.headers.add(header, Some(schema), envelope::DELETE.into());
        }
        Some(record)
    }

    /// Whether a source's tombstones get the headers that were added to their delete events. They do in Debezium's
    /// connectors, where both records share one list of headers.
    fn shares_headers(&self) -> bool {
        self.deletes.keeps_tombstones && !self.additions.headers.is_empty()
    }

    fn row(
        &self,
        row: &Row,
        value: Value,
        event: &Event<'_>,
        mut record: ConnectRecord,
    ) -> Result<ConnectRecord> {
        let mut values = require_struct(value, "source field insertion")?.into_values();
        if let Some(deleted) = event.deleted {
            self.null_defaults.replace(row.schema.fields(), &mut values);
            values.push(deleted.into());
        }
        values.extend(event.added.iter().cloned());
        let value = Struct::of(Arc::clone(&row.schema), values)?;
        if let Some(field) = &self.route_by_field {
            route(&mut record, &value, field)?;
        }
        record.value_schema = Some(Arc::clone(&row.schema));
        record.value = Value::Struct(value);
        Ok(record)
    }

    /// Drops a delete whose release does so by default, unless a key decides. Returns whether it is dropped.
    fn drop_old_delete(&mut self, event: &Struct, topic: &Topic) -> bool {
        let is_old = |source| release::is_source_before(source, 3, 2) == Some(true);
        let is_dropped = self.deletes.follows_event && event.get(envelope::SOURCE).is_ok_and(is_old);

        if is_dropped && !std::mem::replace(&mut self.has_dropped_delete, true) {
            tracing::warn!(%topic, "deletes from Debezium 3.1 or earlier are dropped, as in that release; to pass them on, set `delete.tombstone.handling.mode=tombstone`");
        }
        is_dropped
    }

    /// Builds the output record for a delete event, according to the configured mode.
    fn record_for_delete(
        &self,
        plan: &Plan,
        before: Value,
        event: &Event<'_>,
        mut record: ConnectRecord,
    ) -> Result<Option<ConnectRecord>> {
        record.value_schema = match self.deletes.delete {
            Delete::Drop => return Ok(None),
            Delete::Rewrite => return self.row(&plan.before, before, event, record).map(Some),
            Delete::Null => Some(Arc::clone(&plan.after.stored)),
            Delete::Tombstone => None,
        };
        if let (Some(field), Some(row)) = (&self.route_by_field, before.as_struct()) {
            route(&mut record, row, field)?;
        }
        Ok(Some(record))
    }
}

/// The values to append to a row.
struct Event<'a> {
    /// The value of the `__deleted` field, if it is added.
    deleted: Option<&'static str>,
    added: &'a [Value],
}

impl Transform for ExtractNewRecordState {
    fn apply(&mut self, mut record: ConnectRecord, origin: RecordOrigin) -> Result<Option<ConnectRecord>> {
        if record.value.is_null() {
            return Ok(self.tombstone(record));
        }
        if !envelope::is_change_event(&record) {
            if !self.has_warned && envelope::lacks_its_schema(&record) {
                self.has_warned = true;
                tracing::warn!(topic = %record.topic, "change events without a schema pass unchanged, and deletes delete nothing: set `schemas.enable=true` for the converters that write and read them, or use a schema registry");
            }
            return Ok(Some(record));
        }
        let Some(schema) = record.value_schema.take() else {
            return Ok(Some(record));
        };

        let event = require_struct(std::mem::take(&mut record.value), "source field insertion")?;
        let additions = &self.additions;
        let rewrites = self.deletes.delete == Delete::Rewrite;
        let make = |schema: &_| Plan::new(schema, additions, rewrites).map(Arc::new);
        let plan = Arc::clone(self.plans.get_or_make(&schema, make)?);
        if event.values()[plan.after.index].is_null() && self.drop_old_delete(&event, &record.topic) {
            return Ok(None);
        }

        plan.add_headers(&event, &mut record.headers);
        let added: Vec<Value> = plan
            .fields
            .iter()
            .map(|position| position.value(&event))
            .collect();

        let mut values = event.into_values();
        let after = std::mem::take(&mut values[plan.after.index]);
        let before = std::mem::take(&mut values[plan.before.index]);
        let is_deleted = after.is_null();
        if is_deleted && before.is_null() {
            // Drop an event that has no row, such as a truncate event.
            return Ok(None);
        }

        if is_deleted && origin == RecordOrigin::Source && self.shares_headers() {
            self.last_delete = Some((record.key.clone(), record.headers.clone()));
        }

        let event = Event {
            deleted: rewrites.then_some(if is_deleted { "true" } else { "false" }),
            added: &added,
        };
        let record = if is_deleted {
            self.record_for_delete(&plan, before, &event, record)?
        } else {
            Some(self.row(&plan.after, after, &event, record)?)
        };

        match (record, &mut self.dropped_fields) {
            (Some(record), Some(dropped)) => {
                // In a delete event, never drop the fields from `add.fields`: they count as added after the drop.
                let kept: &[Reference] = if is_deleted { &self.additions.fields } else { &[] };
                dropped.drop_from(record, kept, origin).map(Some)
            }
            (record, _) => Ok(record),
        }
    }

    fn is_stateless(&self) -> bool {
        !self.shares_headers()
    }
}

/// Sets the topic to the value of `field`, unless that is null or blank.
fn route(record: &mut ConnectRecord, row: &Struct, field: &str) -> Result<()> {
    if let Some(topic) = envelope::text(row, field)?
        && !topic.trim().is_empty()
        && record.topic.as_ref() != topic
    {
        record.topic = Topic::from(topic);
    }
    Ok(())
}

impl Plan {
    fn add_headers(&self, event: &Struct, headers: &mut Headers) {
        for (name, schema, position) in &self.headers {
            headers.add(Arc::clone(name), Some(Arc::clone(schema)), position.value(event));
        }
    }
}
