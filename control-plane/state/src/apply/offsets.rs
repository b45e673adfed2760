//! Source offsets and active topics.

use towpath_types::{ConnectorName, Epoch};

use super::{Effect, Handled};
use crate::{
    ClusterState, Detail, KafkaOffsets, OffsetChange, OffsetCommit, Reporter, SourceOffsets, Stale,
    TaskTopics,
};

impl ClusterState {
    pub(super) fn commit_offsets(&mut self, from: &Reporter, commits: &[OffsetCommit]) -> Handled {
        self.reporting_worker(from)?;
        let mut changed = false;
        let mut stale = Vec::new();
        for commit in commits {
            if let Err(refused) = self.check_run(from, &commit.unit, commit.epoch) {
                stale.push(refused);
            } else if self.store_commit(commit) {
                changed = true;
            }
        }
        Ok(Effect::facts_if(changed).with(detail_of(stale)))
    }

    pub(super) fn alter_offsets(
        &mut self,
        name: &ConnectorName,
        changes: &[OffsetChange],
        in_kafka: &[String],
    ) -> Handled {
        self.check_offsets_can_change(name)?;
        self.note_removed_offset(name, &|own| {
            changes
                .iter()
                .any(|change| change.partition == *own && change.offset.is_none())
        });
        // Use this change's epoch, which is higher than that of every earlier run and lower than that of every later
        // one.
        let (_, epoch) = self.next();
        let noted = self.track_offset_location(name, epoch, changes, in_kafka);
        Ok(Effect::facts_if(self.store_offsets(name, changes) | noted))
    }

    pub(super) fn reset_offsets(&mut self, name: &ConnectorName, in_kafka: &[String]) -> Handled {
        self.check_offsets_can_change(name)?;
        self.note_removed_offset(name, &|_| true);
        let kept = self.tables.offsets.remove(name).unwrap_or_default();
        let noted = if in_kafka.is_empty() {
            let (_, epoch) = self.next();
            let marks = self.tables.in_kafka.get_mut(name);
            marks.is_some_and(|marks| marks.mark_newer_here(kept.keys(), epoch))
        } else {
            let marks = self.tables.in_kafka.entry(name.clone()).or_default();
            marks.set_topics(in_kafka) | !std::mem::take(&mut marks.newer_here).is_empty()
        };
        Ok(Effect::facts_if(noted || !kept.is_empty()))
    }

    fn store_commit(&mut self, commit: &OffsetCommit) -> bool {
        let name = commit.unit.connector_name();
        let mut changed = self.track_offset_location(name, commit.epoch, &commit.offsets, &commit.in_kafka);
        if !commit.in_kafka.is_empty()
            && !commit.without_transactions
            && let (Some(marks), Some(number)) =
                (self.tables.in_kafka.get_mut(name), commit.unit.task_number())
        {
            changed |= marks.record_task(number);
        }

        let has_new_offsets = self.store_offsets(name, &commit.offsets);
        if has_new_offsets {
            self.note_progress(name);
        }
        has_new_offsets || changed
    }

    /// Records whether Kafka has these offsets too. Call this before storing them, because a connector's first commit
    /// to Kafka marks all offsets stored so far as existing only in the control plane.
    fn track_offset_location(
        &mut self,
        name: &ConnectorName,
        epoch: Epoch,
        changes: &[OffsetChange],
        in_kafka: &[String],
    ) -> bool {
        let partitions = changes.iter().map(|change| &change.partition);
        if in_kafka.is_empty() {
            let marks = self.tables.in_kafka.get_mut(name);
            return marks.is_some_and(|marks| marks.mark_newer_here(partitions, epoch));
        }
        let kept = self.tables.offsets.get(name);
        let marks = self
            .tables
            .in_kafka
            .entry(name.clone())
            .or_insert_with(|| KafkaOffsets::begin(kept.into_iter().flat_map(|kept| kept.keys())));
        marks.set_topics(in_kafka) | marks.clear_newer_here(partitions)
    }

    fn store_offsets(&mut self, name: &ConnectorName, changes: &[OffsetChange]) -> bool {
        let offsets = self.tables.offsets.entry(name.clone()).or_default();
        let mut changed = false;
        for change in changes {
            changed |= store_offset(offsets, change);
        }
        if offsets.is_empty() {
            self.tables.offsets.remove(name);
        }
        changed
    }

    pub(super) fn record_topics(&mut self, from: &Reporter, reports: &[TaskTopics]) -> Handled {
        self.reporting_worker(from)?;
        let mut changed = false;
        let mut stale = Vec::new();
        for report in reports {
            if let Err(refused) = self.check_run(from, &report.unit, report.epoch) {
                stale.push(refused);
                continue;
            }
            let Some(connector) = self.tables.connectors.get_mut(report.unit.connector_name()) else {
                continue;
            };
            for topic in &report.topics {
                if !connector.topics.contains(topic) {
                    connector.topics.insert(topic.clone());
                    changed = true;
                }
            }
        }
        Ok(Effect::facts_if(changed).with(detail_of(stale)))
    }

    pub(super) fn reset_topics(&mut self, name: &ConnectorName) -> Effect {
        let topics = self
            .tables
            .connectors
            .get_mut(name)
            .map(|connector| std::mem::take(&mut connector.topics));
        Effect::facts_if(topics.is_some_and(|topics| !topics.is_empty()))
    }
}

fn store_offset(offsets: &mut SourceOffsets, change: &OffsetChange) -> bool {
    let Some(offset) = &change.offset else {
        return offsets.remove(&change.partition).is_some();
    };
    // Update the value in place, which preserves the original text of the key.
    match offsets.get_mut(&change.partition) {
        Some(stored) if stored == offset => false,
        Some(stored) => {
            *stored = offset.clone();
            true
        }
        None => {
            offsets.insert(change.partition.clone(), offset.clone());
            true
        }
    }
}

pub(super) fn detail_of(stale: Vec<Stale>) -> Detail {
    if stale.is_empty() {
        Detail::Done
    } else {
        Detail::PartlyStale(stale)
    }
}
