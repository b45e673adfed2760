//! Rechecks the keys whose digests did not match. Each round reads their rows from the source, waits until the
//! connectors have caught up, reads the target, and then reads the events since the last round.
//!
//! Two rounds are enough even for a key that is written constantly: in the second round, the source's row must equal
//! one of the events that were read.

mod suspect;

use std::collections::BTreeMap;
use std::sync::Arc;

use foldhash::HashMap;
use towpath_connect::verify::RowKey;
use towpath_connect::{TopicPartition, TopicPartitionOffsets};
use towpath_kafka_api::ConsumedRecord;

pub(crate) use self::suspect::{Mismatch, Suspect};
use crate::context::{Outcome, Pacer};
use crate::digest::{Digester, KeyDigest};
use crate::effect::{Effect, Update, View};
use crate::host::Origin;
use crate::render::{TargetView, TopicView};
use crate::session::Session;

const ROUNDS: usize = 2;
const FETCH_KEYS: usize = 500;
const FETCH_BYTES: usize = 8 << 20;

pub(crate) type Suspects = HashMap<KeyDigest, Suspect>;

pub(crate) struct Recheck<'r> {
    pub(crate) view: View,
    /// The size of each table's largest record.
    pub(crate) record_bytes: &'r BTreeMap<usize, usize>,
}

impl Recheck<'_> {
    /// Keeps only the suspects that really differ. `start` has the offsets at which the scan of the topics ended.
    pub(crate) fn confirm(
        &self,
        session: &mut Session<'_>,
        suspects: &mut Suspects,
        start: &TopicPartitionOffsets,
    ) -> Outcome<()> {
        let mut from = start.clone();
        for _ in 0..ROUNDS {
            self.round(session, suspects, &mut from)?;
        }
        Ok(())
    }

    /// Removes the suspects that now match or whose table was abandoned. Advances `from` past the events that were
    /// read.
    pub(crate) fn round(
        &self,
        session: &mut Session<'_>,
        suspects: &mut Suspects,
        from: &mut TopicPartitionOffsets,
    ) -> Outcome<()> {
        if suspects.is_empty() {
            return Ok(());
        }

        let view = self.view;
        let progress = session.context.progress;
        progress.begin(format!("checking {} keys again", suspects.len()));
        suspects.values_mut().for_each(Suspect::begin_round);

        session.source.await_visibility()?;
        let keys = by_table(suspects, |suspect| suspect.source_key.clone());
        self.fetch(session, keys, |session, table, keys| {
            read_source(session, view, table, keys, suspects)
        })?;

        let applied = session.catch_up(view)?;
        let mut to = applied.clone();
        if view == View::Target {
            let keys = by_table(suspects, |suspect| Some(suspect.target_key.clone()));
            self.fetch(session, keys, |session, table, keys| {
                read_target(session, table, keys, suspects)
            })?;
            to = session.topics.ends()?;
        }

        for suspect in suspects.values_mut() {
            suspect.compare_with_last(session.plan.destination(view, suspect.table), true);
        }
        read_events(session, view, [from, &applied, &to], suspects)?;
        *from = to;

        suspects.retain(|_, suspect| {
            let destination = session.plan.destination(view, suspect.table);
            if suspect.has_vanished(destination) {
                let gap =
                    "some rows could not be read again by their key, and no event deletes them; run it again";
                progress.gap(suspect.table, gap);
                return false;
            }
            let is_explained = suspect.is_explained(view, destination);
            if is_explained && view == View::Topic && suspect.is_incomplete() {
                progress.update(suspect.table, |table| table.counts.not_retained += 1);
            }
            !is_explained && !progress.is_abandoned(suspect.table)
        });
        Ok(())
    }

    /// Calls `read` with groups of keys whose rows fit in memory.
    pub(crate) fn fetch<'a>(
        &self,
        session: &mut Session<'a>,
        keys: BTreeMap<usize, Vec<RowKey>>,
        mut read: impl FnMut(&mut Session<'a>, usize, &[RowKey]) -> Outcome<()>,
    ) -> Outcome<()> {
        let context = session.context;
        let mut pacer = Pacer::new(context);
        for (table, keys) in keys {
            let bytes = self.record_bytes.get(&table).copied();
            let count = (FETCH_BYTES / bytes.unwrap_or(0).max(1)).clamp(1, FETCH_KEYS);
            for keys in keys.chunks(count) {
                if context.isolate(&[table], read(session, table, keys))?.is_none() {
                    break;
                }
                pacer.after_batch(keys.len())?;
            }
        }
        Ok(())
    }
}

fn by_table(
    suspects: &Suspects,
    key_of: impl Fn(&Suspect) -> Option<RowKey>,
) -> BTreeMap<usize, Vec<RowKey>> {
    let mut keys: BTreeMap<usize, Vec<RowKey>> = BTreeMap::new();
    for suspect in suspects.values() {
        if let Some(key) = key_of(suspect) {
            keys.entry(suspect.table).or_default().push(key);
        }
    }
    keys
}

/// Rereads the suspects' source rows. Matches them by digest, because a case-insensitive lookup can return other keys.
fn read_source(
    session: &mut Session<'_>,
    view: View,
    table: usize,
    keys: &[RowKey],
    suspects: &mut Suspects,
) -> Outcome<()> {
    let rows = session.source.fetch(&session.plan.tables[&table].name, keys)?;
    let records = session
        .predictor
        .encode_all(rows.into_iter().map(|row| row.event))?;
    let in_topic = session.predictor.on_topic(&records)?;
    let effects = match view {
        View::Topic => in_topic.clone(),
        View::Target => session.predictor.on_target(session.target.as_mut(), &records)?,
    };

    for (effect, in_topic) in effects.into_iter().zip(in_topic) {
        match (effect, in_topic) {
            (Effect::Update(update), Effect::Update(in_topic)) => {
                if let Some(suspect) = suspects.get_mut(&update.digest) {
                    suspect.set_expected(update.row);
                    suspect.topic_key = Some((in_topic.digest, in_topic.key));
                }
            }
            (Effect::Invalid(reason), _) | (_, Effect::Invalid(reason)) => {
                let reason =
                    format!("the pipeline rejects a row that was written during the verification: {reason}");
                session.context.progress.abandon(table, reason);
            }
            _ => {}
        }
    }
    Ok(())
}

fn read_target(
    session: &mut Session<'_>,
    table: usize,
    keys: &[RowKey],
    suspects: &mut Suspects,
) -> Outcome<()> {
    let Some(target) = &mut session.target else {
        return Ok(());
    };
    let name = &session.plan.destination(View::Target, table).name;
    let mut digester = Digester::default();
    for row in target.fetch(name, keys)? {
        let stored = Update::in_target(Arc::clone(name), row, &mut digester);
        if let Some(suspect) = suspects.get_mut(&stored.digest) {
            suspect.set_stored(stored.row);
        }
    }
    Ok(())
}

/// Applies the events between `from` and `to` to the suspects. `applied` has offsets that the sink has committed.
fn read_events(
    session: &mut Session<'_>,
    view: View,
    [from, applied, to]: [&TopicPartitionOffsets; 3],
    suspects: &mut Suspects,
) -> Outcome<()> {
    let context = session.context;
    let plan = &session.plan;
    let mut topic_view = TopicView::new(context, Origin::Topic)?;
    let target = session.target.as_mut().filter(|_| view == View::Target);
    let mut sink = match target {
        Some(target) => Some((TargetView::new(context, Origin::Topic)?, target)),
        None => None,
    };

    session.topics.read_all(from, to, |batch| {
        for records in batch.chunk_by(|one, next| one.topic == next.topic) {
            let effects = match &mut sink {
                Some((sink, target)) => sink.effects(target, records.iter().map(Ok)),
                None => records.iter().map(|record| topic_view.effect(record)).collect(),
            };
            let tables = &plan.tables_by_topic[&records[0].topic];
            let effects = context.isolate(tables, effects)?.unwrap_or_default();
            for (record, effect) in records.iter().zip(effects) {
                match effect {
                    Effect::Update(update) => {
                        if let Some(suspect) = suspects.get_mut(&update.digest) {
                            suspect.add_event(update.row);
                            suspect.compare_with_last(
                                plan.destination(view, suspect.table),
                                precedes(record, applied),
                            );
                        }
                    }
                    Effect::Truncate(destination) => {
                        let reason = "the table was truncated during the verification; run it again";
                        for table in plan
                            .destinations(view)
                            .get(&destination)
                            .into_iter()
                            .flat_map(|destination| &destination.tables)
                        {
                            context.progress.abandon(*table, reason.to_owned());
                        }
                    }
                    Effect::Nothing | Effect::Invalid(_) => {}
                }
            }
        }
        Ok(())
    })
}

fn precedes(record: &ConsumedRecord, offsets: &TopicPartitionOffsets) -> bool {
    let partition = TopicPartition {
        topic: Arc::clone(&record.topic),
        partition: record.partition,
    };
    offsets
        .get(&partition)
        .is_some_and(|offset| record.offset < *offset)
}
