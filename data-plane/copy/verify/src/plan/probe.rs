//! Sends example events for one row through the pipelines, to find the row's destination and the fields to compare. A
//! field that differs between the examples, such as a timestamp, cannot be compared.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use towpath_connect::verify::{SourceTable, TargetChange};
use towpath_connect::{ConnectRecord, SinkRecord, Value};
use towpath_kafka_api::ConsumedRecord;

use super::expressions::Unpredictable;
use crate::context::{Context, Outcome, Stop};
use crate::digest::{ColumnId, Row, column_id};
use crate::effect::{Effect, View, for_each_column, row_value};
use crate::host::Side;
use crate::readers::{Source, Target};
use crate::render::{Predictor, Staged};

/// The time between example events: over a year, a month and a day, so that their timestamps differ in any format.
const TIME_STEP_MS: i64 = 397 * 86_400_000 + 3_661_001;

const VARIES: &str = "whose values differ between the source's snapshots and changes; \
                      see `lossy.type.handling.mode`, or `auto.backfill` for a generated column";

type Columns = BTreeMap<ColumnId, Arc<str>>;

/// How a table is copied to one destination.
#[derive(Debug)]
pub(crate) struct Route {
    pub(crate) destination: Arc<str>,
    pub(super) columns: Columns,
    pub(super) unstable: Columns,
    pub(super) applies_deletes: bool,
}

#[derive(Debug, Default)]
pub(crate) struct Routes {
    pub(super) topic_name: Arc<str>,
    pub(crate) topic: Option<Route>,
    pub(crate) target: Option<Route>,
    /// Why the pipeline does not copy the table, if it does not.
    pub(super) not_copied: Option<String>,
    pub(super) has_masked_key: bool,
    pub(super) columns: Vec<Arc<str>>,
    /// The columns that change events omit, or format differently than snapshot events do.
    varying: Vec<Arc<str>>,
    pub(super) sink_example: Option<SinkRecord>,
    pub(super) notes: Vec<String>,
    pub(super) gaps: Vec<String>,
    pub(super) doubts: BTreeSet<String>,
}

pub(crate) struct Prober<'p, 'a> {
    pub(crate) context: &'a Context<'a>,
    pub(crate) source: &'p mut Source<'a>,
    pub(crate) target: Option<&'p mut Target<'a>>,
    pub(crate) predictor: &'p mut Predictor,
}

/// A table's example events, as the source's transforms and converters output them.
struct Examples {
    writes: Vec<Staged<ConsumedRecord>>,
    deletion: Vec<Staged<ConsumedRecord>>,
}

impl Prober<'_, '_> {
    /// # Errors
    /// `Stop::Reader` if the table cannot be compared.
    pub(crate) fn probe(&mut self, name: &str) -> Outcome<Routes> {
        self.probe_noting(name, &mut BTreeSet::new())
    }

    /// Like [`Self::probe`], but also adds the table's topic to `unfit` if probing the target fails.
    pub(super) fn probe_noting(&mut self, name: &str, unfit: &mut BTreeSet<Arc<str>>) -> Outcome<Routes> {
        let described = self.source.describe(name)?;
        let first = described.writes.first().map(|event| &event.value);
        let mut routes = Routes {
            has_masked_key: described.has_masked_key,
            columns: first.map(column_names).unwrap_or_default(),
            varying: varying_columns(&described.writes),
            doubts: self.context.unpredictable.doubts.iter().cloned().collect(),
            ..Routes::default()
        };

        let examples = self.encode(described)?;
        let mut names = Vec::new();
        for record in &examples.writes {
            let decoded = self.predictor.decode_for_topic(record)?;
            names.extend(decoded.iter().flat_map(|read| column_names(&read.record.value)));
        }

        let writes = self.predictor.on_topic(&examples.writes)?;
        let deletion = self.predictor.on_topic(&examples.deletion)?;
        let topic = routes.route(
            View::Topic,
            &writes,
            &deletion,
            names,
            &self.context.unpredictable,
        )?;
        if let Some(record) = examples.writes.iter().flatten().next() {
            routes.topic_name = Arc::clone(&record.topic);
        }

        let sink = &self.context.request.sink;
        if !sink.is_empty() && !self.context.host.sink_reads(&routes.topic_name)? {
            routes.not_copied = Some(format!(
                "the sink {sink} does not read the topic {}",
                routes.topic_name
            ));
        } else if self.target.is_some() {
            self.probe_target(&examples, &mut routes).inspect_err(|_| {
                unfit.insert(Arc::clone(&routes.topic_name));
            })?;
        } else if !sink.is_empty() {
            let gap = format!("only the topic was compared, because the sink {sink} cannot read its target");
            routes.gaps.push(gap);
        }

        routes.topic = Some(topic);
        Ok(routes)
    }

    fn encode(&mut self, table: SourceTable) -> Outcome<Examples> {
        let writes = table.writes.into_iter().zip(1..).map(|(mut event, step)| {
            event.timestamp = Some(step * TIME_STEP_MS);
            event
        });
        Ok(Examples {
            writes: self.predictor.encode_all(writes)?,
            deletion: self.predictor.encode_all(table.deletion)?,
        })
    }

    fn probe_target(&mut self, examples: &Examples, routes: &mut Routes) -> Outcome<()> {
        let Some((view, target)) = self.predictor.target.as_mut().zip(self.target.as_deref_mut()) else {
            return Ok(());
        };

        let mut records = Vec::new();
        for record in examples.writes.iter().flatten() {
            records.extend(view.decode(record)?);
        }

        let mut names = Vec::new();
        for change in target.changes(&records)? {
            if let TargetChange::Write(_, row) = change {
                names.extend(row.cells.into_iter().map(|(name, _)| name));
            }
        }
        routes.sink_example = records.into_iter().next();

        let writes = self.predictor.on_target(Some(&mut *target), &examples.writes)?;
        let deletion = self.predictor.on_target(Some(&mut *target), &examples.deletion)?;
        routes.target = Some(routes.route(
            View::Target,
            &writes,
            &deletion,
            names,
            &self.context.unpredictable,
        )?);

        if let Some(route) = &routes.target {
            for (column, reason) in target.omitted_columns(&route.destination) {
                routes
                    .gaps
                    .push(format!("the target's column {column} was not compared: {reason}"));
            }
        }
        Ok(())
    }
}

impl Routes {
    fn route(
        &mut self,
        view: View,
        writes: &[Effect],
        deletion: &[Effect],
        names: Vec<Arc<str>>,
        unpredictable: &Unpredictable,
    ) -> Outcome<Route> {
        let (stage, destination) = match view {
            View::Topic => ("source", "topic"),
            View::Target => ("sink", "target"),
        };
        let refuse = |reason: &str| {
            Err(Stop::Reader(format!(
                "the {destination} cannot be compared: {reason}"
            )))
        };

        if let Some(Effect::Invalid(reason)) =
            writes.iter().find(|effect| matches!(effect, Effect::Invalid(_)))
        {
            return refuse(&format!("the {stage} rejects an example row: {reason}"));
        }

        let updates: Vec<_> = writes.iter().filter_map(Effect::update).collect();
        // A filter may turn the update of a row that it rejects into a delete.
        let Some(first) = updates.iter().find(|update| update.row.is_some()) else {
            // Fail instead of skipping the table, because a filter on values may let its other rows through.
            return refuse(&format!(
                "the {stage} drops an example row; name only the other tables"
            ));
        };

        let rows: Vec<&Row> = updates.iter().filter_map(|update| update.row.as_ref()).collect();
        if rows.len() < writes.len() {
            return refuse(&format!("the {stage} drops some kinds of writes"));
        }
        if updates.iter().any(|update| update.digest != first.digest) {
            let reason = "a row's destination or key depends on the time, offset or operation of its record";
            if self.varying.is_empty() {
                return refuse(reason);
            }
            let names = self.varying.join(", ");
            return refuse(&format!("{reason}, or on one of the columns {names}, {VARIES}"));
        }

        let assigned = self.assigned_columns(view, &names, unpredictable);
        let is_unstable = |column: &ColumnId| {
            let cell = |row: &Row| row.finder()(*column);
            assigned.contains(column) || rows.iter().any(|row| cell(row) != cell(rows[0]))
        };
        let named = names.into_iter().map(|name| (column_id(&name), name));
        let (unstable, columns): (Columns, Columns) = named.partition(|(column, _)| is_unstable(column));
        if columns.is_empty() {
            return refuse(
                "it has no field that depends only on the row; use a converter that keeps the fields",
            );
        }

        let deleted = deletion
            .iter()
            .filter_map(Effect::update)
            .rfind(|update| update.destination == first.destination);
        let route = Route {
            destination: Arc::clone(&first.destination),
            applies_deletes: deleted.is_some_and(|last| last.digest == first.digest && last.row.is_none()),
            columns,
            unstable,
        };
        self.describe(destination, &route);
        Ok(route)
    }

    /// Returns those of `names` that unpredictable expressions assign, and adds a doubt for each that is missing.
    fn assigned_columns(
        &mut self,
        view: View,
        names: &[Arc<str>],
        unpredictable: &Unpredictable,
    ) -> Vec<ColumnId> {
        let mut assigned = Vec::new();
        let columns = unpredictable.columns.iter();
        for column in columns.filter(|column| column.side == Side::Source || view == View::Target) {
            if names.iter().any(|name| **name == *column.name) {
                assigned.push(column_id(&column.name));
            } else {
                self.doubts.insert(column.doubt.clone());
            }
        }
        assigned
    }

    fn describe(&mut self, destination: &str, route: &Route) {
        let list = |names: Vec<&Arc<str>>| {
            names
                .into_iter()
                .map(|name| &**name)
                .collect::<Vec<_>>()
                .join(", ")
        };

        if !route.unstable.is_empty() {
            let names = list(route.unstable.values().collect());
            let note = format!(
                "these fields of the {destination} differ from event to event, and are ignored: {names}"
            );
            self.notes.push(note);
            // A transform may have renamed an ignored column, so test for absence from the compared columns.
            let is_ignored = |name: &&Arc<str>| !route.columns.contains_key(&column_id(name));
            for name in self.varying.iter().filter(is_ignored) {
                self.gaps.push(format!("the column {name}, {VARIES}"));
            }
        }

        // Report absent columns only if the copy has fewer columns than the source. Otherwise, assume a rename.
        let is_absent = |name: &&Arc<str>| {
            let column = column_id(name);
            !route.columns.contains_key(&column) && !route.unstable.contains_key(&column)
        };
        let absent: Vec<&Arc<str>> = self.columns.iter().filter(is_absent).collect();
        if route.columns.len() < self.columns.len() && !absent.is_empty() {
            let names = list(absent);
            self.notes
                .push(format!("the {destination} has no column of these names: {names}"));
        }

        if !route.applies_deletes {
            let note =
                format!("deletes do not reach the {destination}, so extra rows in it are not differences");
            self.notes.push(note);
        }
    }
}

fn column_names(value: &Value) -> Vec<Arc<str>> {
    let mut names = Vec::new();
    for_each_column(row_value(value), |name, _| names.push(name.into()));
    names
}

/// Returns the columns of the first event that another event lacks, or has with another value.
fn varying_columns(events: &[ConnectRecord]) -> Vec<Arc<str>> {
    let cells = |event: &ConnectRecord| {
        let mut cells = Vec::new();
        for_each_column(row_value(&event.value), |name, value| {
            // Compare the debug text, so that NaN equals itself.
            cells.push((Arc::<str>::from(name), format!("{value:?}")));
        });
        cells
    };
    let mut rows = events.iter().map(cells);
    let mut first = rows.next().unwrap_or_default();
    let others: Vec<_> = rows.collect();
    first.retain(|cell| others.iter().any(|row| !row.contains(cell)));
    first.into_iter().map(|(name, _)| name).collect()
}
