//! Sends each row of the source through the pipelines, and spills what the topics and the targets should contain.

use std::collections::BTreeMap;

use towpath_connect::verify::{RowKey, SourceRow};

use super::alterations::Alterations;
use super::entries::RowEntry;
use crate::context::{Context, Outcome, Pacer, Stop};
use crate::digest::{Digester, column_id};
use crate::effect::{Effect, Key, View, digest_row, row_value};
use crate::plan::Plan;
use crate::readers::{Source, Target};
use crate::render::Predictor;
use crate::spill::Spill;

/// The number of rows converted at a time. It is small because serialization can make a row 100 times larger.
const BATCH_ROWS: usize = 500;

/// The [`RowEntry`]s of the source.
pub(crate) struct Expected {
    pub(crate) in_topics: Spill,
    pub(crate) in_targets: Spill,
    /// The size of each table's largest record.
    pub(crate) record_bytes: BTreeMap<usize, usize>,
}

pub(super) struct SourceScan<'s, 'a> {
    context: &'a Context<'a>,
    plan: &'s Plan,
    predictor: &'s mut Predictor,
    target: Option<&'s mut Target<'a>>,
    digester: Digester,
    expected: Expected,
}

/// The altered columns and rejected rows that the scan of one table has found.
#[derive(Default)]
struct Remarks {
    alterations: Alterations,
    rejected_rows: u64,
    first_rejection: Option<String>,
}

impl<'s, 'a> SourceScan<'s, 'a> {
    pub(super) fn new(
        context: &'a Context<'a>,
        plan: &'s Plan,
        predictor: &'s mut Predictor,
        target: Option<&'s mut Target<'a>>,
    ) -> Outcome<Self> {
        let expected = Expected {
            in_topics: Spill::new(context)?,
            in_targets: Spill::new(context)?,
            record_bytes: BTreeMap::new(),
        };
        Ok(Self {
            context,
            plan,
            predictor,
            target,
            digester: Digester::default(),
            expected,
        })
    }

    pub(super) fn run(mut self, source: &mut Source<'_>) -> Outcome<Expected> {
        for index in self.plan.tables.keys() {
            let scanned = self.scan_table(source, *index);
            self.context.isolate(&[*index], scanned)?;
        }
        Ok(self.expected)
    }

    fn scan_table(&mut self, source: &mut Source<'_>, index: usize) -> Outcome<()> {
        let table = &self.plan.tables[&index];
        let progress = self.context.progress;
        let mut remarks = Remarks::default();
        let mut pacer = Pacer::new(self.context);
        loop {
            let mut rows = source.scan(&table.name)?.into_iter();
            if rows.len() == 0 {
                break;
            }
            while rows.len() > 0 {
                let count = rows.len().min(BATCH_ROWS);
                self.add_rows(index, rows.by_ref().take(count), &mut remarks)?;
                progress.update(index, |table| table.counts.source_rows += count as u64);
                pacer.after_batch(count)?;
            }
        }

        for note in remarks.alterations.notes(&table.columns) {
            progress.note(index, &note);
        }
        if let Some((target, name)) = self.target.as_ref().zip(table.target.as_ref()) {
            for (column, fix) in target.rounded_columns(name) {
                if self.plan.targets[name].columns.contains_key(&column_id(&column)) {
                    progress.gap(
                        index,
                        &format!("the digits that the target's column {column} rounds off; {fix}"),
                    );
                }
            }
        }

        if let Some(reason) = remarks.first_rejection {
            let rows = remarks.rejected_rows;
            progress.gap(
                index,
                &format!("the pipeline rejects {rows} rows, the first because: {reason}"),
            );
            progress.update(index, |table| table.has_unknown_keys = true);
        }
        Ok(())
    }

    fn add_rows(
        &mut self,
        table: usize,
        rows: impl Iterator<Item = SourceRow>,
        remarks: &mut Remarks,
    ) -> Outcome<()> {
        let mut originals = Vec::new();
        let mut records = Vec::new();
        let mut largest = 0_usize;

        for SourceRow { key, event } in rows {
            let original = digest_row(
                row_value(&event.value),
                self.context.notation(),
                &mut self.digester,
            );
            let record = self.predictor.encode(event)?;
            let decoded = self.predictor.decode_for_topic(&record)?;
            let has_schema = decoded
                .as_ref()
                .is_ok_and(|read| read.record.value_schema.is_some());
            let effect = self.predictor.topic.effect_of_decoded(decoded);
            remarks.alterations.compare(&original, &effect, has_schema);

            let is_invalid = matches!(effect, Effect::Invalid(_));
            self.add(View::Topic, table, key.clone(), effect, remarks)?;
            if let Ok(record) = record
                && !is_invalid
            {
                largest = largest.max(record.value.as_ref().map_or(0, bytes::Bytes::len));
                originals.push((key, original));
                records.push(Ok(record));
            }
        }

        let known = self.expected.record_bytes.entry(table).or_default();
        *known = largest.max(*known);

        let effects = self.predictor.on_target(self.target.as_deref_mut(), &records)?;
        for ((key, original), effect) in originals.into_iter().zip(effects) {
            remarks.alterations.compare(&original, &effect, false);
            self.add(View::Target, table, key, effect, remarks)?;
        }
        Ok(())
    }

    fn add(
        &mut self,
        view: View,
        table: usize,
        source_key: RowKey,
        effect: Effect,
        remarks: &mut Remarks,
    ) -> Outcome<()> {
        let update = match effect {
            Effect::Update(update) => update,
            Effect::Invalid(reason) => {
                remarks.rejected_rows += 1;
                remarks.first_rejection.get_or_insert(reason);
                return Ok(());
            }
            Effect::Truncate(_) | Effect::Nothing => return Ok(()),
        };

        let destination = self.plan.destination(view, table);
        if update.destination != destination.name {
            return Err(Stop::Reader(format!(
                "the table cannot be compared, because its rows go to both {} and {}",
                destination.name, update.destination
            )));
        }

        let Some(row) = update.row else { return Ok(()) };
        let (spill, target_key) = match update.key {
            Key::Topic(_) => (&mut self.expected.in_topics, Vec::new()),
            Key::Target(key) => (&mut self.expected.in_targets, key),
        };
        let entry = RowEntry {
            digest: update.digest,
            sum: destination.expected_sum(&row),
            table,
            source_key,
            target_key,
        };
        spill.push(entry.digest, |out| entry.write(out))
    }
}
