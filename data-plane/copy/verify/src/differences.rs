//! Merges the keys that differ in the topics and in the targets, and names the stage at fault.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;

use foldhash::HashMap;
use towpath_connect::TopicPartition;
use towpath_connect::verify::Doubt;
use towpath_kafka_api::OffsetRanges;
use towpath_wire::v1;

use crate::context::{Outcome, Stop};
use crate::digest::{KeyDigest, column_id};
use crate::effect::{Effect, Key, View};
use crate::host::Origin;
use crate::join::{Confirmed, latest_records};
use crate::plan::Plan;
use crate::recheck::{Mismatch, Suspect, Suspects};
use crate::render::{TargetView, TopicView};
use crate::scan::Scans;
use crate::session::Session;
use crate::spill::bucket_of;

/// The largest gap between wanted offsets within one read. For a larger gap, starting another read is faster.
const MAX_SKIPPED_RECORDS: i64 = 5_000;

#[derive(Debug)]
pub(crate) struct Difference {
    /// Where the key differs: in the topic or in the target. If it differs in both, this is the topic.
    pub(crate) view: View,
    pub(crate) suspect: Suspect,
    /// The key's suspect in the target. Set only if the key differs in both the topic and the target.
    pub(crate) in_target: Option<Suspect>,
    pub(crate) mismatch: Mismatch,
    /// Whether the key could be compared in the topic.
    is_stage_known: bool,
    pub(crate) is_repaired: bool,
}

impl Difference {
    fn new(plan: &Plan, view: View, suspect: Suspect) -> Self {
        Self {
            view,
            mismatch: suspect.mismatch(view, plan.destination(view, suspect.table)),
            suspect,
            in_target: None,
            is_stage_known: true,
            is_repaired: false,
        }
    }

    /// Creates the difference for a valid target row that a repair will delete as a side effect.
    pub(crate) fn displaced(plan: &Plan, suspect: Suspect) -> Self {
        Self {
            mismatch: Mismatch::Missing,
            ..Self::new(plan, View::Target, suspect)
        }
    }

    fn is_explained_by(&self, doubts: &[Doubt]) -> bool {
        let is_doubted = |column| {
            doubts
                .iter()
                .any(|doubt| doubt.column.as_deref().map(column_id) == column)
        };
        is_doubted(None)
            || matches!(&self.mismatch, Mismatch::Changed(columns) if columns.iter().all(|column| is_doubted(Some(*column))))
    }

    pub(crate) fn key(&self) -> Option<Key> {
        let in_topic = self.suspect.topic_key.as_ref().map(|(_, key)| key.clone());
        let in_target = || (self.view == View::Target).then(|| Key::Target(self.suspect.target_key.clone()));
        in_topic.or_else(in_target)
    }
}

pub(crate) fn attribute(
    session: &mut Session<'_>,
    scans: &Scans,
    mut in_topics: Confirmed,
    mut in_targets: Confirmed,
) -> Outcome<Vec<Difference>> {
    drop_keys_of_other_tables(session, [&mut in_topics.keys, &mut in_targets.keys])?;
    let links = identify_extra_records(session, &mut in_topics.keys)?;

    let plan = &session.plan;
    let by_row = in_targets
        .keys
        .values()
        .filter_map(|suspect| Some(((suspect.table, suspect.source_key.clone()?), suspect.digest)));
    let by_row: HashMap<_, _> = by_row.collect();

    let mut differences = Vec::new();
    for suspect in in_topics.keys.into_values() {
        let row = suspect
            .source_key
            .clone()
            .and_then(|key| by_row.get(&(suspect.table, key)));
        let in_target = row
            .or(links.get(&suspect.digest))
            .and_then(|digest| in_targets.keys.remove(digest));
        differences.push(Difference {
            in_target,
            ..Difference::new(plan, View::Topic, suspect)
        });
    }

    let retained = retained_keys(plan, scans, &in_targets.keys)?;
    for suspect in in_targets.keys.into_values() {
        let has_expired = scans.history.expired.contains(&plan.tables[&suspect.table].topic);
        let is_retained = suspect
            .topic_key
            .as_ref()
            .is_some_and(|(digest, _)| retained.contains(digest));
        differences.push(Difference {
            is_stage_known: !in_topics.is_partial && (is_retained || !has_expired),
            ..Difference::new(plan, View::Target, suspect)
        });
    }

    drop_doubtful(session, &mut differences);
    Ok(differences)
}

/// Removes the differences that may be false positives, and reports them as not compared.
fn drop_doubtful(session: &Session<'_>, differences: &mut Vec<Difference>) {
    differences.retain(|difference| {
        let table = difference.suspect.table;
        let planned = &session.plan.tables[&table];
        let mut doubts = session.source.doubts(&planned.name);
        doubts.extend(planned.doubts.iter().map(|reason| Doubt {
            column: None,
            reason: reason.clone(),
        }));
        if doubts.is_empty() || !difference.is_explained_by(&doubts) {
            return true;
        }
        for Doubt { reason, .. } in doubts {
            session
                .context
                .progress
                .gap(table, &format!("rows that appear to differ, because {reason}"));
        }
        false
    });
}

pub(crate) fn report(differences: &[Difference], plan: &Plan) -> Vec<(usize, v1::RowDifference)> {
    let describe = |difference: &Difference| {
        let index = difference.suspect.table;
        let view = difference.view;
        let table = &plan.tables[&index];
        let destination = plan.destination(view, index);

        let (kind, columns) = match &difference.mismatch {
            Mismatch::Missing => ("MISSING", &[][..]),
            Mismatch::Extra => ("EXTRA", &[][..]),
            Mismatch::Changed(columns) => ("CHANGED", &columns[..]),
        };
        let stage = match view {
            View::Topic => "SOURCE",
            View::Target if difference.is_stage_known => "SINK",
            View::Target => "UNKNOWN",
        };
        let key = match difference.key() {
            _ if destination
                .tables
                .iter()
                .any(|table| plan.tables[table].has_masked_key) =>
            {
                "[masked]".to_owned()
            }
            Some(key) => key.text(),
            None => "[no longer in the topic]".to_owned(),
        };

        let names = columns
            .iter()
            .filter_map(|column| destination.columns.get(column));
        let difference = v1::RowDifference {
            table: table.name.clone(),
            key,
            kind: kind.to_owned(),
            stage: stage.to_owned(),
            columns: names.map(ToString::to_string).collect(),
            is_in_target: view == View::Target || difference.in_target.is_some(),
            is_repaired: difference.is_repaired,
        };
        (index, difference)
    };
    differences.iter().map(describe).collect()
}

/// Removes the extra keys that may come from a table that was not scanned. Such tables are probed only if there are
/// extra keys, because a source can have thousands of tables.
fn drop_keys_of_other_tables(session: &mut Session<'_>, suspects: [&mut Suspects; 2]) -> Outcome<()> {
    let is_extra = |suspect: &Suspect| suspect.source_key.is_none();
    if !suspects.iter().any(|keys| keys.values().any(is_extra)) {
        return Ok(());
    }

    let mut shared: [BTreeMap<Arc<str>, String>; 2] = Default::default();
    for name in session.plan.others.clone() {
        let probed = session.prober().probe(&name);
        match probed {
            Ok(routes) => {
                shared[0].extend(routes.topic.map(|route| (route.destination, name.clone())));
                shared[1].extend(routes.target.map(|route| (route.destination, name.clone())));
            }
            // The probe failed, so assume that `name` may write to any destination not named after a compared table.
            Err(Stop::Reader(_)) => {
                for table in session.plan.tables.values() {
                    for (destination, shared) in [Some(&table.destination_in_topic), table.target.as_ref()]
                        .into_iter()
                        .zip(&mut shared)
                    {
                        let destination = destination
                            .filter(|destination| !is_named_after(destination, &table.name, &name));
                        shared.extend(destination.map(|destination| (Arc::clone(destination), name.clone())));
                    }
                }
            }
            Err(stop) => return Err(stop),
        }
    }

    for ((view, suspects), shared) in [View::Topic, View::Target].into_iter().zip(suspects).zip(shared) {
        suspects.retain(|_, suspect| {
            let destination = &session.plan.destination(view, suspect.table).name;
            let Some(other) = shared.get(destination).filter(|_| is_extra(suspect)) else {
                return true;
            };
            let gap = format!(
                "extra keys cannot be found, because {other} may be copied to {destination} too; verify both tables together"
            );
            session.context.progress.gap(suspect.table, &gap);
            false
        });
    }
    Ok(())
}

/// Whether the destination's name contains a part of the table's qualified name that `other` does not have.
fn is_named_after(destination: &str, table: &str, other: &str) -> bool {
    let is_distinctive = |part: &str| other.split('.').all(|own| own != part);
    let destination = destination.to_lowercase();
    table
        .split('.')
        .any(|part| is_distinctive(part) && destination.contains(&part.to_lowercase()))
}

/// Finds the values of the topics' extra keys by rereading their records, because the scan kept only digests. Returns a
/// map from each key's digest in the topic to its digest in the target.
fn identify_extra_records(
    session: &mut Session<'_>,
    suspects: &mut Suspects,
) -> Outcome<HashMap<KeyDigest, KeyDigest>> {
    let context = session.context;
    let mut links = HashMap::default();
    let mut wanted: BTreeMap<TopicPartition, BTreeSet<i64>> = BTreeMap::new();
    for suspect in suspects.values().filter(|suspect| suspect.topic_key.is_none()) {
        if let Some(position) = suspect.position {
            let topic = Arc::clone(&session.plan.tables[&suspect.table].topic);
            let partition = position.partition;
            wanted
                .entry(TopicPartition { topic, partition })
                .or_default()
                .insert(position.offset);
        }
    }

    let mut topic_view = TopicView::new(context, Origin::Topic)?;
    let sink_view = session
        .target
        .as_ref()
        .map(|_| TargetView::new(context, Origin::Topic));
    let mut sink = sink_view.transpose()?.zip(session.target.as_mut());

    for (partition, offsets) in wanted {
        let tables = &session.plan.tables_by_topic[&partition.topic];
        for range in covering_ranges(&offsets) {
            session
                .topics
                .read(OffsetRanges::from([(partition.clone(), range)]), |batch| {
                    for record in batch.iter().filter(|record| offsets.contains(&record.offset)) {
                        let Effect::Update(update) = topic_view.effect(record)? else {
                            continue;
                        };
                        let Some(suspect) = suspects.get_mut(&update.digest) else {
                            continue;
                        };
                        if let Some((view, target)) = &mut sink {
                            let effects =
                                context.isolate(tables, view.effects(target, [Ok(record)].into_iter()))?;
                            if let Some(stored) = effects.iter().flatten().find_map(Effect::update)
                                && let Key::Target(key) = &stored.key
                            {
                                links.insert(update.digest, stored.digest);
                                suspect.target_key.clone_from(key);
                            }
                        }
                        suspect.topic_key = Some((update.digest, update.key));
                    }
                    Ok(())
                })?;
        }
    }
    Ok(links)
}

fn covering_ranges(offsets: &BTreeSet<i64>) -> Vec<Range<i64>> {
    let mut ranges: Vec<Range<i64>> = Vec::new();
    for &offset in offsets {
        match ranges.last_mut() {
            Some(last) if offset - last.end <= MAX_SKIPPED_RECORDS => last.end = offset + 1,
            _ => ranges.push(offset..offset + 1),
        }
    }
    ranges
}

/// Returns the key digests of the suspects that still have a record in a topic that retention has trimmed.
fn retained_keys(plan: &Plan, scans: &Scans, suspects: &Suspects) -> Outcome<BTreeSet<KeyDigest>> {
    let mut by_bucket: BTreeMap<usize, Vec<KeyDigest>> = BTreeMap::new();
    for suspect in suspects.values() {
        if let Some((digest, _)) = suspect.topic_key
            && scans.history.expired.contains(&plan.tables[&suspect.table].topic)
        {
            by_bucket.entry(bucket_of(digest)).or_default().push(digest);
        }
    }
    let mut retained = BTreeSet::new();
    for (bucket, digests) in by_bucket {
        let records = latest_records(&scans.history, bucket)?;
        retained.extend(digests.into_iter().filter(|digest| records.contains_key(digest)));
    }
    Ok(retained)
}
