//! Where each table is copied to, and what can be compared there.

mod expressions;
mod probe;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::{HashMap, HashSet};
use towpath_connect::SinkRecord;

pub(crate) use self::expressions::Unpredictable;
pub(crate) use self::probe::Prober;
use self::probe::{Route, Routes};
use crate::Tables;
use crate::context::{Context, Outcome, Stop};
use crate::digest::{ColumnId, NULL, Row, UNKNOWN};
use crate::effect::View;

/// Where rows are copied to: a topic, one table's events in a shared topic, or a sink's table or index.
#[derive(Debug)]
pub(crate) struct Destination {
    pub(crate) name: Arc<str>,
    /// The tables that are copied here. Counts for the whole destination are reported under the first table.
    pub(crate) tables: Vec<usize>,
    /// The columns to compare. Columns that vary with an event's time, offset or operation are in `unstable`.
    pub(crate) columns: HashMap<ColumnId, Arc<str>>,
    unstable: HashSet<ColumnId>,
    /// Whether a row that is deleted from the source is deleted here.
    pub(crate) applies_deletes: bool,
}

impl Destination {
    pub(crate) fn expected_sum(&self, row: &Row) -> u64 {
        row.sum(|column| !self.unstable.contains(&column))
    }

    /// Returns the digest of a copied row, ignoring the columns that the source does not have.
    pub(crate) fn actual_sum(&self, row: &Row) -> u64 {
        row.sum(|column| self.columns.contains_key(&column))
    }

    pub(crate) fn differences<'r>(
        &'r self,
        expected: &'r Row,
        actual: &'r Row,
    ) -> impl Iterator<Item = ColumnId> + 'r {
        // A column that `expected` lacks must be null in `actual`, unless several tables share this destination.
        let mut find = expected.finder();
        let unexpected = actual.0.iter().filter(move |(column, cell)| {
            self.tables.len() == 1
                && !matches!(*cell, NULL | UNKNOWN)
                && self.columns.contains_key(column)
                && find(*column).is_none()
        });
        expected
            .differences(actual)
            .filter(|column| !self.unstable.contains(column))
            .chain(unexpected.map(|(column, _)| *column))
    }

    /// Whether the row has a value in a column that the pipeline did not write for any example event.
    pub(crate) fn has_foreign_value(&self, row: &Row) -> bool {
        let is_known =
            |column: &ColumnId| self.columns.contains_key(column) || self.unstable.contains(column);
        row.0
            .iter()
            .any(|(column, cell)| *cell != NULL && !is_known(column))
    }

    /// Whether the rows are equal. `None` means that the row does not exist.
    pub(crate) fn matches(&self, expected: Option<&Row>, actual: Option<&Row>) -> bool {
        match (expected, actual) {
            (Some(expected), Some(actual)) => self.differences(expected, actual).next().is_none(),
            (expected, actual) => expected.is_none() && actual.is_none(),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Table {
    pub(crate) name: String,
    pub(crate) topic: Arc<str>,
    /// The table's key in [`Plan::topics`].
    pub(crate) destination_in_topic: Arc<str>,
    pub(crate) target: Option<Arc<str>>,
    pub(crate) has_masked_key: bool,
    /// The names of the columns in the source's events.
    pub(crate) columns: Vec<Arc<str>>,
    /// An example record, which tells a newly opened target reader the table's key and columns.
    pub(crate) sink_example: Option<SinkRecord>,
    /// Why the pipeline can make any row appear to differ. Such differences are neither reported nor repaired.
    pub(crate) doubts: BTreeSet<String>,
}

#[derive(Debug, Default)]
pub(crate) struct Plan {
    /// The tables that are compared, by their index in `Progress`.
    pub(crate) tables: BTreeMap<usize, Table>,
    pub(crate) tables_by_topic: BTreeMap<Arc<str>, Vec<usize>>,
    pub(crate) topics: BTreeMap<Arc<str>, Destination>,
    pub(crate) targets: BTreeMap<Arc<str>, Destination>,
    /// The captured tables that the request does not name, or that cannot be compared.
    pub(crate) others: Vec<String>,
    /// All requested tables, including those that cannot be compared.
    pub(crate) examined: Tables,
    /// The topics of the tables whose targets cannot be compared.
    pub(crate) unfit_topics: BTreeSet<Arc<str>>,
}

impl Plan {
    pub(crate) fn new(
        context: &Context<'_>,
        prober: &mut Prober<'_, '_>,
        again: Option<&Tables>,
    ) -> Outcome<Self> {
        let captured = prober.source.tables()?;
        let named = &context.request.tables;
        let known: BTreeSet<&String> = captured.iter().collect();
        if let Some(name) = named.iter().find(|name| !known.contains(name)) {
            return Err(unknown_table(name, captured.first()));
        }

        for (_, index) in again
            .into_iter()
            .flatten()
            .filter(|(name, _)| !known.contains(name))
        {
            context
                .progress
                .abandon(*index, "the source no longer captures it".to_owned());
        }

        let mut plan = Self::default();
        for name in captured {
            let index = match again {
                Some(again) => again
                    .get(&name)
                    .copied()
                    .inspect(|index| context.progress.restart(*index)),
                None => {
                    (named.is_empty() || named.contains(&name)).then(|| context.progress.add_table(&name))
                }
            };
            let Some(index) = index else {
                plan.others.push(name);
                continue;
            };

            plan.examined.insert(name.clone(), index);
            match context.isolate(&[index], prober.probe_noting(&name, &mut plan.unfit_topics))? {
                Some(routes) => plan.add(context, index, name, routes),
                None => plan.others.push(name),
            }
        }

        if named.is_empty() && again.is_none() {
            for (name, reason) in prober.source.hidden_tables()? {
                // `db.*` means that missing privileges may hide tables in `db`. If any table there is visible, the
                // restriction is probably deliberate, so add a note instead of reporting `db.*` as unverified.
                let sibling = name.strip_suffix('*').and_then(|database| {
                    plan.examined
                        .iter()
                        .find(|(table, _)| table.starts_with(database))
                });
                match sibling {
                    Some((_, index)) => context.progress.note(*index, &reason),
                    None => context
                        .progress
                        .abandon(context.progress.add_table(&name), reason),
                }
            }
        }

        Ok(plan)
    }

    pub(crate) fn destinations(&self, view: View) -> &BTreeMap<Arc<str>, Destination> {
        match view {
            View::Topic => &self.topics,
            View::Target => &self.targets,
        }
    }

    /// Returns the topic or the target of `table`, as `view` selects. Panics if the table is not compared there.
    pub(crate) fn destination(&self, view: View, table: usize) -> &Destination {
        let table = &self.tables[&table];
        let name = match view {
            View::Topic => &*table.destination_in_topic,
            View::Target => table.target.as_deref().unwrap_or_default(),
        };
        &self.destinations(view)[name]
    }

    fn add(&mut self, context: &Context<'_>, index: usize, name: String, routes: Routes) {
        let progress = context.progress;
        routes.notes.iter().for_each(|note| progress.note(index, note));
        routes.gaps.iter().for_each(|gap| progress.gap(index, gap));
        if let Some(reason) = &routes.not_copied {
            // If the user asked for this table by name, skipping it must make the result inconclusive.
            if context.request.tables.is_empty() {
                progress.note(index, reason);
                progress.update(index, |table| table.is_skipped = true);
            } else {
                progress.gap(index, reason);
            }
        }

        let Some(topic) = routes.topic.filter(|_| routes.not_copied.is_none()) else {
            return;
        };
        let table = Table {
            name,
            topic: routes.topic_name,
            destination_in_topic: add_route(&mut self.topics, index, topic),
            target: routes
                .target
                .map(|route| add_route(&mut self.targets, index, route)),
            has_masked_key: routes.has_masked_key,
            columns: routes.columns,
            sink_example: routes.sink_example,
            doubts: routes.doubts,
        };

        progress.update(index, |shown| {
            shown.topic = table.topic.to_string();
            shown.target = table.target.as_deref().unwrap_or_default().to_owned();
        });
        self.tables_by_topic
            .entry(Arc::clone(&table.topic))
            .or_default()
            .push(index);
        self.tables.insert(index, table);
    }
}

pub(crate) fn unknown_table(name: &str, example: Option<&String>) -> Stop {
    let example = example.map_or("schema.table", String::as_str);
    Stop::Reader(format!(
        "the source captures no table {name}; write the name like `{example}`, and check `table.include.list` and the \
         database user's privileges"
    ))
}

/// Adds a table's route to `destinations`, and returns the name of its destination.
fn add_route(destinations: &mut BTreeMap<Arc<str>, Destination>, table: usize, route: Route) -> Arc<str> {
    let destination = destinations
        .entry(Arc::clone(&route.destination))
        .or_insert_with(|| Destination {
            name: Arc::clone(&route.destination),
            tables: Vec::new(),
            columns: HashMap::default(),
            unstable: HashSet::default(),
            applies_deletes: true,
        });
    destination.tables.push(table);
    destination.applies_deletes &= route.applies_deletes;
    destination.unstable.extend(route.unstable.into_keys());
    destination.columns.extend(route.columns);
    destination
        .columns
        .retain(|column, _| !destination.unstable.contains(column));
    route.destination
}
