//! Joins the spilled digests bucket by bucket, and has the keys that do not match checked again.

use std::collections::hash_map::Entry;

use foldhash::HashMap;
use towpath_connect::TopicPartitionOffsets;

use crate::context::{Context, Outcome};
use crate::digest::KeyDigest;
use crate::effect::View;
use crate::plan::Place;
use crate::recheck::{Recheck, Suspect, Suspects};
use crate::scan::entries::{RecordEntry, RowEntry};
use crate::scan::{History, Scans};
use crate::session::Session;
use crate::spill::{BUCKETS, Spill};

/// The approximate memory for the suspects that share the waits of one recheck.
const MAX_SUSPECT_BYTES: usize = 32 << 20;
/// After this many differences in one view, the remaining suspects are only counted.
const MAX_DIFFERENCES: usize = 10_000;

/// The keys that differ in one view.
#[derive(Default)]
pub(crate) struct Confirmed {
    pub(crate) keys: Suspects,
    /// Whether some suspects were not checked.
    pub(crate) is_partial: bool,
}

pub(crate) fn topics(
    session: &mut Session<'_>,
    scans: &Scans,
    start: &TopicPartitionOffsets,
) -> Outcome<Confirmed> {
    confirm(session, View::Topic, scans, start, |session, bucket| {
        let (context, plan) = (session.context, &session.plan);
        let mut latest = latest_records(&scans.history, bucket)?;
        let mut suspects = Vec::new();
        for expected in expected_rows(context, &scans.expected.in_topics, bucket, &mut latest)? {
            let place = plan.place(View::Topic, expected.table);
            let found = latest.remove(&expected.digest);
            let sum = found
                .as_ref()
                .and_then(|found| found.row.as_ref())
                .map(|row| place.actual_sum(row));
            if found.is_none() && scans.history.expired.contains(&place.name) {
                context
                    .progress
                    .update(expected.table, |table| table.counts.not_retained += 1);
            } else if sum != Some(expected.sum) {
                suspects.push(Suspect::in_topic(expected, found));
            }
        }
        let extra = latest.into_values().filter(|record| {
            record.row.is_some() && can_have_extra_keys(context, plan.place(View::Topic, record.table))
        });
        suspects.extend(extra.map(Suspect::only_in_topic));
        Ok(suspects)
    })
}

pub(crate) fn targets(
    session: &mut Session<'_>,
    scans: &Scans,
    start: &TopicPartitionOffsets,
) -> Outcome<Confirmed> {
    confirm(session, View::Target, scans, start, |session, bucket| {
        let (context, plan) = (session.context, &session.plan);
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
        let is_extra = |row: &RowEntry| can_have_extra_keys(context, plan.place(View::Target, row.table));
        rows.extend(stored.into_values().filter(is_extra));
        Ok(rows.into_iter().map(Suspect::in_target).collect())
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

/// A key that several rows share has no right value, so it is omitted, and removed from `actual`.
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

fn can_have_extra_keys(context: &Context<'_>, place: &Place) -> bool {
    let progress = context.progress;
    let is_known = |table: &usize| !progress.update(*table, |table| table.has_unknown_keys);
    place.applies_deletes && place.tables.iter().all(is_known)
}

fn confirm(
    session: &mut Session<'_>,
    view: View,
    scans: &Scans,
    start: &TopicPartitionOffsets,
    suspects_in: impl Fn(&Session<'_>, usize) -> Outcome<Vec<Suspect>>,
) -> Outcome<Confirmed> {
    let (progress, record_bytes) = (session.context.progress, &scans.expected.record_bytes);
    let recheck = Recheck { view, record_bytes };
    let (mut confirmed, mut pending, mut bytes) = (Confirmed::default(), Suspects::default(), 0);
    let count_unchecked =
        |suspect: &Suspect| progress.update(suspect.table, |table| table.counts.unchecked += 1);
    progress.begin("comparing");
    for bucket in 0..BUCKETS {
        session.context.check_cancellation()?;
        for suspect in suspects_in(session, bucket)? {
            if confirmed.keys.len() >= MAX_DIFFERENCES {
                confirmed.is_partial = true;
                count_unchecked(&suspect);
            } else if !progress.is_abandoned(suspect.table) {
                bytes += Suspect::bytes(session.plan.place(view, suspect.table));
                pending.insert(suspect.digest, suspect);
            }
        }
        if bytes >= MAX_SUSPECT_BYTES || bucket == BUCKETS - 1 {
            recheck.confirm(session, &mut pending, start)?;
            let room = MAX_DIFFERENCES.saturating_sub(confirmed.keys.len());
            let mut found = pending.drain();
            confirmed.keys.extend(found.by_ref().take(room));
            for (_, suspect) in found {
                confirmed.is_partial = true;
                count_unchecked(&suspect);
            }
            bytes = 0;
        }
    }
    Ok(confirmed)
}
