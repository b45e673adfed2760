//! Joins the spilled digests bucket by bucket, and rechecks the keys that do not match.

use std::collections::hash_map::Entry;

use foldhash::HashMap;
use towpath_connect::TopicPartitionOffsets;

use crate::context::{Context, Outcome};
use crate::digest::KeyDigest;
use crate::effect::View;
use crate::plan::Destination;
use crate::recheck::{Recheck, Suspect, Suspects};
use crate::scan::entries::{RecordEntry, RowEntry};
use crate::scan::{History, Scans};
use crate::session::Session;
use crate::spill::{BUCKETS, Spill};

/// The approximate memory limit for suspects that are rechecked together. Each recheck must wait for the connectors.
const MAX_SUSPECT_BYTES: usize = 32 << 20;
/// A batch ends once it has at least this many confirmed differences.
const BATCH_DIFFERENCES: usize = 10_000;

/// The keys that a recheck has confirmed to differ, either in the topics or in the targets.
pub(crate) struct Confirmed {
    pub(crate) keys: Suspects,
    /// Whether later batches may have more keys.
    pub(crate) is_partial: bool,
}

/// The join of the source's rows with either the topics or the targets.
pub(crate) struct Join<'s> {
    pub(crate) view: View,
    scans: &'s Scans,
    start: &'s TopicPartitionOffsets,
    next_bucket: usize,
}

/// The keys of one bucket that do not match.
#[derive(Default)]
struct Unmatched {
    suspects: Vec<Suspect>,
    /// One table index for each source row whose records have expired from the topic.
    not_retained: Vec<usize>,
}

impl<'s> Join<'s> {
    pub(crate) fn new(view: View, scans: &'s Scans, start: &'s TopicPartitionOffsets) -> Self {
        Self {
            view,
            scans,
            start,
            next_bucket: 0,
        }
    }

    pub(crate) fn is_finished(&self) -> bool {
        self.next_bucket == BUCKETS
    }

    pub(crate) fn next_batch(&mut self, session: &mut Session<'_>) -> Outcome<Confirmed> {
        let view = self.view;
        let record_bytes = &self.scans.expected.record_bytes;
        let mut keys = Suspects::default();
        let mut pending = Suspects::default();
        let mut bytes = 0;
        session.context.progress.begin("comparing");
        while !self.is_finished() && keys.len() < BATCH_DIFFERENCES {
            for suspect in self.advance(session)? {
                bytes += Suspect::bytes(session.plan.destination(view, suspect.table));
                pending.insert(suspect.digest, suspect);
            }
            if bytes >= MAX_SUSPECT_BYTES || self.is_finished() {
                Recheck { view, record_bytes }.confirm(session, &mut pending, self.start)?;
                keys.extend(pending.drain());
                bytes = 0;
            }
        }
        Ok(Confirmed {
            keys,
            is_partial: !self.is_finished(),
        })
    }

    /// The number of keys that later batches may find to be extra.
    pub(crate) fn later_extra_keys(&self, session: &Session<'_>) -> Outcome<usize> {
        let count = |bucket| {
            let suspects = self.unmatched(session, bucket)?.suspects;
            Ok(suspects
                .iter()
                .filter(|suspect| suspect.source_key.is_none())
                .count())
        };
        (self.next_bucket..BUCKETS).map(count).sum()
    }

    /// Counts the remaining suspects as unchecked.
    pub(crate) fn skip_rest(mut self, session: &Session<'_>) -> Outcome<()> {
        let progress = session.context.progress;
        while !self.is_finished() {
            for suspect in self.advance(session)? {
                progress.update(suspect.table, |table| table.counts.unchecked += 1);
            }
        }
        Ok(())
    }

    fn advance(&mut self, session: &Session<'_>) -> Outcome<Vec<Suspect>> {
        let mut unmatched = self.unmatched(session, self.next_bucket)?;
        let progress = session.context.progress;
        self.next_bucket += 1;
        for table in unmatched.not_retained {
            progress.update(table, |table| table.counts.not_retained += 1);
        }
        unmatched
            .suspects
            .retain(|suspect| !progress.is_abandoned(suspect.table));
        Ok(unmatched.suspects)
    }

    fn unmatched(&self, session: &Session<'_>, bucket: usize) -> Outcome<Unmatched> {
        session.context.check_cancellation()?;
        match self.view {
            View::Topic => in_topics(session, self.scans, bucket),
            View::Target => in_targets(session, self.scans, bucket),
        }
    }
}

fn in_topics(session: &Session<'_>, scans: &Scans, bucket: usize) -> Outcome<Unmatched> {
    let context = session.context;
    let plan = &session.plan;
    let mut latest = latest_records(&scans.history, bucket)?;
    let mut unmatched = Unmatched::default();

    for expected in expected_rows(context, &scans.expected.in_topics, bucket, &mut latest)? {
        let destination = plan.destination(View::Topic, expected.table);
        let found = latest.remove(&expected.digest);
        let sum = found
            .as_ref()
            .and_then(|found| found.row.as_ref())
            .map(|row| destination.actual_sum(row));
        if found.is_none()
            && scans
                .history
                .expired
                .contains(&plan.tables[&expected.table].topic)
        {
            unmatched.not_retained.push(expected.table);
        } else if sum != Some(expected.sum) {
            unmatched.suspects.push(Suspect::in_topic(expected, found));
        }
    }

    let extra = latest.into_values().filter(|record| {
        record.row.is_some() && can_have_extra_keys(context, plan.destination(View::Topic, record.table))
    });
    unmatched.suspects.extend(extra.map(Suspect::only_in_topic));
    Ok(unmatched)
}

fn in_targets(session: &Session<'_>, scans: &Scans, bucket: usize) -> Outcome<Unmatched> {
    let context = session.context;
    let plan = &session.plan;
    let mut stored = HashMap::default();
    scans.targets.read(bucket, |input| {
        let row = RowEntry::read(input);
        stored.insert(row.digest, row);
    })?;
    let mut rows = expected_rows(context, &scans.expected.in_targets, bucket, &mut stored)?;
    rows.retain(|expected| {
        stored
            .remove(&expected.digest)
            .is_none_or(|row| row.sum != expected.sum)
    });
    let is_extra = |row: &RowEntry| can_have_extra_keys(context, plan.destination(View::Target, row.table));
    rows.extend(stored.into_values().filter(is_extra));
    Ok(Unmatched {
        suspects: rows.into_iter().map(Suspect::in_target).collect(),
        not_retained: Vec::new(),
    })
}

/// The last state of each key in a bucket of the topics.
pub(crate) fn latest_records(history: &History, bucket: usize) -> Outcome<HashMap<KeyDigest, RecordEntry>> {
    let mut latest: HashMap<KeyDigest, RecordEntry> = HashMap::default();
    history.records.read(bucket, |input| {
        let mut record = RecordEntry::read(input);
        let truncation = history.truncations.get(&record.table);
        if truncation.is_some_and(|truncation| record.position.precedes(*truncation)) {
            record.row = None;
        }
        if let Some(earlier) = latest.get(&record.digest) {
            if record.position.precedes(earlier.position) {
                return;
            }
            if let Some((row, earlier)) = record.row.as_mut().zip(earlier.row.as_ref()) {
                row.fill_from(earlier);
            }
        }
        latest.insert(record.digest, record);
    })?;
    Ok(latest)
}

/// Reads the expected rows of a bucket. If several rows map to one key, the key's correct value is unknown, so the key
/// is removed from both the result and `actual`.
fn expected_rows<T>(
    context: &Context<'_>,
    spill: &Spill,
    bucket: usize,
    actual: &mut HashMap<KeyDigest, T>,
) -> Outcome<Vec<RowEntry>> {
    let mut rows: HashMap<KeyDigest, Option<RowEntry>> = HashMap::default();
    spill.read(bucket, |input| {
        let row = RowEntry::read(input);
        match rows.entry(row.digest) {
            Entry::Vacant(vacant) => drop(vacant.insert(Some(row))),
            Entry::Occupied(mut occupied) => {
                actual.remove(&row.digest);
                for shared in [occupied.insert(None), Some(row)].into_iter().flatten() {
                    let gap = "some rows were not compared, because the pipeline gives them the same key";
                    context.progress.gap(shared.table, gap);
                }
            }
        }
    })?;
    Ok(rows.into_values().flatten().collect())
}

fn can_have_extra_keys(context: &Context<'_>, destination: &Destination) -> bool {
    let progress = context.progress;
    let is_known = |table: &usize| !progress.update(*table, |table| table.has_unknown_keys);
    destination.applies_deletes && destination.tables.iter().all(is_known)
}
