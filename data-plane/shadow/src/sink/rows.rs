//! Compares the rows that Kafka Connect's sink has written with those of the shadow, while both keep writing.
//!
//! The newest record of each key is *tracked* until its row is equal on both sides. An unequal row is only a *suspect*,
//! because either side may be ahead. It is a difference if both had committed the record before the rows were read, and
//! the topics then had no newer record with that key.

mod targets;
mod unwritten;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use foldhash::HashMap;
use serde_json::Value as Json;
use towpath_connect::verify::{RowKey, TargetChange};
use towpath_connect::{ErrorKind, Result, SinkRecord, TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::ConsumedRecord;
use towpath_runtime::blocking::Caller;
use towpath_runtime::pipeline::{Plugins, SinkPipeline};

use self::targets::Targets;
use crate::differences::{Differences, Mismatch, Origin};
use crate::plan::{Plan, SinkPlan};
use crate::report::Evidence;
use crate::topics::{partition_of, size_of_record};

/// The memory for tracked records. Further keys are left out, which also limits the queries to production's target.
const MAX_TRACKED_BYTES: usize = 32 << 20;
/// The memory of a converted record for each byte in Kafka.
const CONVERTED_BYTES_PER_BYTE: usize = 3;
/// The most records that are mapped to rows, or fetched, at once.
const BATCH_RECORDS: usize = 1_000;
/// In how many comparisons in a row a busy row must have the same mismatch to prevent the verdict "same".
const LASTING_COMPARISONS: u32 = 3;

/// The offsets that the two runtimes have committed.
pub(super) struct Progress<'a> {
    pub(super) connect: &'a TopicPartitionOffsets,
    pub(super) towpath: &'a TopicPartitionOffsets,
}

/// A table and a key. A record that Towpath rejects has no row, and uses its topic and position instead.
type RowId = (Arc<str>, RowKey);

pub(super) struct Rows<'a> {
    caller: &'a Caller,
    pipeline: SinkPipeline,
    targets: Targets<'a>,
    tracked: HashMap<RowId, Tracked>,
    bytes: usize,
    /// The records before these offsets have been tracked.
    positions: TopicPartitionOffsets,
    tables: BTreeMap<Arc<str>, Counts>,
    left_out: u64,
    /// The records for which Towpath writes nothing, so that they have no row to compare.
    dropped: u64,
    /// Why the rows that were not compared make the verdict uncertain.
    doubt: Option<String>,
    differences: Differences,
}

struct Tracked {
    record: SinkRecord,
    bytes: usize,
    checks: u32,
    streak: Streak,
    /// The differences of a suspect, and the ends of the topics after its rows were read.
    suspicion: Option<(Vec<Mismatch>, Arc<TopicPartitionOffsets>)>,
}

/// The mismatches that a row has had in every comparison so far, whichever record was its newest.
#[derive(Default)]
struct Streak {
    comparisons: u32,
    mismatches: Vec<Mismatch>,
}

impl Streak {
    fn add(&mut self, mismatches: &[Mismatch]) {
        self.mismatches.retain(|known| mismatches.contains(known));
        if self.mismatches.is_empty() {
            self.comparisons = 0;
            self.mismatches = mismatches.to_vec();
        }
        self.comparisons += 1;
    }

    /// Returns a field that lag does not explain, because both of its values have stayed the same.
    fn lasting_field(&self) -> Option<&str> {
        let mismatch = self
            .mismatches
            .first()
            .filter(|_| self.comparisons >= LASTING_COMPARISONS)?;
        Some(&mismatch.field)
    }
}

#[derive(Default)]
struct Counts {
    compared: u64,
    /// The rows that changed again after the shadow's time was over.
    restless: u64,
}

impl Tracked {
    fn is_before(&self, offsets: &TopicPartitionOffsets) -> bool {
        let place = self.record.place();
        let partition = TopicPartition {
            topic: Arc::clone(&place.topic),
            partition: place.partition,
        };
        offsets
            .get(&partition)
            .is_some_and(|offset| place.offset < *offset)
    }
}

impl<'a> Rows<'a> {
    /// Connects to the targets. The inner error says why this sink's target cannot be compared.
    pub(super) fn open(
        plan: &'a Plan,
        sink: &'a SinkPlan,
        plugins: &Plugins,
        caller: &'a Caller,
    ) -> Result<Result<Self, String>> {
        let targets = match Targets::open(plan, sink, caller)? {
            Ok(targets) => targets,
            Err(reason) => return Ok(Err(reason)),
        };
        Ok(Ok(Self {
            caller,
            pipeline: plugins.sink_pipeline(&plan.original.config)?,
            targets,
            tracked: HashMap::default(),
            bytes: 0,
            positions: TopicPartitionOffsets::new(),
            tables: BTreeMap::new(),
            left_out: 0,
            dropped: 0,
            doubt: None,
            differences: Differences::new(&plan.ignored),
        }))
    }

    /// Tracks the records that were read up to `positions`. Unless `is_collecting`, they only outdate tracked ones.
    ///
    /// # Errors
    /// If a record would be written to a scratch table that could be production's. The task must not get the records then.
    pub(super) fn track(
        &mut self,
        consumed: &[ConsumedRecord],
        positions: &TopicPartitionOffsets,
        is_collecting: bool,
    ) -> Result<()> {
        for consumed in consumed.chunks(BATCH_RECORDS) {
            let mut records = Vec::new();
            let mut sizes = Vec::new();
            for record in consumed {
                // The task has sought back to a record before these positions.
                if self
                    .positions
                    .get(&partition_of(record))
                    .is_some_and(|position| record.offset < *position)
                {
                    continue;
                }
                match self.caller.convert(&mut self.pipeline, record) {
                    Ok(Some(converted)) => records.push(converted),
                    Ok(None) => self.dropped += 1,
                    // The task meets the same error, and reports it.
                    Err(error) if error.kind() == ErrorKind::Data => {}
                    Err(error) => return Err(error),
                }
                sizes.resize(records.len(), size_of_record(record) * CONVERTED_BYTES_PER_BYTE);
            }

            self.targets.require_own_scratch(&records)?;
            let changes = self.targets.changes(&records)?;
            for ((record, bytes), change) in records.into_iter().zip(sizes).zip(changes) {
                self.track_change(record, bytes, change, is_collecting);
            }
        }

        for (partition, &offset) in positions {
            let position = self.positions.entry(partition.clone()).or_insert(offset);
            *position = offset.max(*position);
        }
        Ok(())
    }

    fn track_change(&mut self, record: SinkRecord, bytes: usize, change: TargetChange, is_collecting: bool) {
        let id = match change {
            TargetChange::Write(table, row) => (table, row.key),
            TargetChange::Delete(table, key) => (table, key),
            TargetChange::Reject(_) => {
                let place = record.place();
                (
                    Arc::clone(&place.topic),
                    vec![format!("{}:{}", place.partition, place.offset)],
                )
            }
            TargetChange::Truncate(table) => {
                let truncated = self.tracked.extract_if(|(own, _), _| *own == table);
                self.bytes -= truncated.map(|(_, tracked)| tracked.bytes).sum::<usize>();
                return;
            }
            // A tombstone after a delete event is no loss.
            TargetChange::Nothing => return self.dropped += u64::from(!record.record.value.is_null()),
        };

        let streak = self.take(&id).map(|tracked| tracked.streak);
        let was_tracked = streak.is_some();
        if !is_collecting {
            if let Some(field) = streak.as_ref().and_then(Streak::lasting_field) {
                self.doubt = Some(format!(
                    "`{field}` differed whenever one row of `{}` was read, but that row changes too often to be sure; \
                     run the shadow at a quieter time",
                    id.0
                ));
            }
            self.tables.entry(id.0).or_default().restless += u64::from(was_tracked);
        } else if was_tracked || self.bytes < MAX_TRACKED_BYTES {
            self.bytes += bytes;
            let tracked = Tracked {
                record,
                bytes,
                checks: 0,
                streak: streak.unwrap_or_default(),
                suspicion: None,
            };
            self.tracked.insert(id, tracked);
        } else {
            self.left_out += 1;
        }
    }

    fn take(&mut self, id: &RowId) -> Option<Tracked> {
        let tracked = self.tracked.remove(id)?;
        self.bytes -= tracked.bytes;
        Some(tracked)
    }

    /// Compares the rows that are due. `ends` returns the current ends of the topics.
    pub(super) fn check(
        &mut self,
        progress: &Progress<'_>,
        ends: impl FnOnce() -> Result<TopicPartitionOffsets>,
    ) -> Result<()> {
        self.confirm_suspects();

        // Check less and less often while Kafka Connect has not committed the record.
        let mut due = Vec::new();
        for (id, tracked) in &mut self.tracked {
            if tracked.suspicion.is_none() && tracked.is_before(progress.towpath) {
                tracked.checks += 1;
                if tracked.checks.is_power_of_two() || tracked.is_before(progress.connect) {
                    due.push((id.clone(), tracked.record.clone()));
                }
            }
        }
        if due.is_empty() {
            return Ok(());
        }

        // A reader keeps the definitions of its tables, which either sink may have changed.
        self.targets.reopen()?;
        let mut suspects = Vec::new();
        for due in due.chunks(BATCH_RECORDS) {
            let records = Vec::from_iter(due.iter().map(|(_, record)| record.clone()));
            for ((id, _), mismatches) in due.iter().zip(self.targets.compare(&records)?) {
                match mismatches {
                    Some(mismatches) if mismatches.is_empty() => {
                        self.take(id);
                        self.tables.entry(Arc::clone(&id.0)).or_default().compared += 1;
                    }
                    Some(mismatches) => suspects.push((id, mismatches)),
                    None => {}
                }
            }
        }

        let ends = Arc::new(ends()?);
        for (id, mismatches) in suspects {
            let Some(tracked) = self.tracked.get_mut(id) else {
                continue;
            };
            tracked.streak.add(&mismatches);
            if tracked.is_before(progress.connect) {
                tracked.suspicion = Some((mismatches, Arc::clone(&ends)));
            }
        }
        self.confirm_suspects();
        Ok(())
    }

    /// Reports the suspects that no record has outdated.
    fn confirm_suspects(&mut self) {
        let positions = &self.positions;
        let mut verdicts = HashMap::default();
        let is_confirmed = |_: &RowId, tracked: &mut Tracked| {
            tracked.suspicion.as_ref().is_some_and(|(_, ends)| {
                let is_read = || {
                    ends.iter()
                        .all(|(partition, end)| positions.get(partition) >= Some(end))
                };
                *verdicts.entry(Arc::as_ptr(ends)).or_insert_with(is_read)
            })
        };

        for ((table, key), tracked) in self.tracked.extract_if(is_confirmed) {
            self.bytes -= tracked.bytes;
            let key = Json::from(key.join(", "));
            let origin = Origin {
                place: &table,
                position: None,
                key: Some(&key),
            };
            let mismatches = tracked.suspicion.map(|(mismatches, _)| mismatches);
            self.differences.add(&origin, mismatches.unwrap_or_default());
            self.tables.entry(table).or_default().compared += 1;
        }
    }

    pub(super) fn is_settled(&self) -> bool {
        self.tracked.is_empty()
    }

    pub(super) fn compared(&self) -> u64 {
        self.tables.values().map(|counts| counts.compared).sum()
    }

    pub(super) fn evidence(&self) -> Evidence {
        let mut tables = self.tables.iter();
        match tables.find(|(_, counts)| counts.compared == 0 && counts.restless > 0) {
            Some((table, _)) => Evidence::Incomplete(format!(
                "no row of `{table}` was equal, and each changed again before Kafka Connect had committed it; run the \
                 shadow at a quieter time"
            )),
            None => self
                .doubt
                .clone()
                .map_or(Evidence::Complete, Evidence::Incomplete),
        }
    }

    /// Returns the differences of the rows and of the tables' definitions.
    pub(super) fn differences(&self) -> Differences {
        let mut differences = self.differences.clone();
        for (table, mismatches) in self.targets.definitions() {
            let origin = Origin {
                place: &table,
                position: None,
                key: None,
            };
            differences.add(&origin, mismatches);
        }
        differences
    }

    pub(super) fn notes(&self) -> Vec<String> {
        let restless: u64 = self.tables.values().map(|counts| counts.restless).sum();
        let counts = [
            (restless, "rows changed again before they could be compared"),
            (
                self.dropped,
                "records were not compared, because Towpath drops them; check that Kafka Connect does too",
            ),
            (
                self.left_out,
                "records were not compared, because too many rows were waiting",
            ),
        ];
        let counts = counts.into_iter().filter(|(count, _)| *count > 0);
        let others: BTreeSet<String> = self.targets.notes();
        counts
            .map(|(count, what)| format!("{count} {what}"))
            .chain(others)
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_mismatch_with_unchanged_values_outlasts_lag() {
        let mismatch = |field, connect: u32, towpath: u32| {
            Mismatch::new(field, Some(connect.into()), Some(towpath.into()))
        };
        let [mut lagging, mut wrong] = [(); 2].map(|()| Streak::default());

        for count in 0..5 {
            lagging.add(&[mismatch("row.count", count, count + 1)]);
            wrong.add(&[
                mismatch("row.count", count, count + 1),
                mismatch("row.price", 1, 2),
            ]);
        }

        assert_eq!(
            [lagging.lasting_field(), wrong.lasting_field()],
            [None, Some("row.price")]
        );
    }
}
