//! Detects that an index was deleted or restored after the connector wrote to it. An index stores no offsets to resume
//! from, so the loss is only reported. The cluster stores the watched indexes for later tasks. This module sends no
//! requests.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use serde_json::json;
use towpath_connect::{Finding, SinkTaskContext, TopicPartition};
use towpath_connector_kit::change_events::TopicGaps;
use tracing::warn;

use super::index::Index;

/// The maximum size of a partition's note. Indexes that do not fit in it are watched only by the current task.
const MAX_NOTE_BYTES: usize = 2_000;

/// The indexes of one partition, by name. Later releases read its JSON.
type Note = BTreeMap<String, Watched>;

#[derive(Debug)]
pub(super) struct Watch {
    context: SinkTaskContext,
    partitions: HashMap<TopicPartition, Note>,
    gaps: TopicGaps,
}

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Watched {
    identity: String,
    generation: i64,
}

impl Watched {
    fn from_index(index: &Index) -> Self {
        Self {
            identity: index.identity.clone(),
            generation: index.meta.generation(),
        }
    }

    /// Whether `found` is the same index, or a later generation of it. A later generation counts because a task may
    /// have recreated the index and crashed before its note was stored.
    fn is_continued_by(&self, found: Option<&Self>) -> bool {
        found.is_some_and(|found| found.identity == self.identity || found.generation > self.generation)
    }
}

impl Watch {
    pub(super) fn new(context: &SinkTaskContext) -> Self {
        Self {
            context: context.clone(),
            partitions: HashMap::new(),
            gaps: TopicGaps::default(),
        }
    }

    pub(super) fn add(&mut self, index: &Index, partition: &TopicPartition) {
        let note = self.partitions.entry(partition.clone()).or_default();
        let watched = Watched::from_index(index);
        if note.insert(index.name.to_string(), watched.clone()) != Some(watched) {
            self.context.set_target_note(partition, encode(note));
        }
    }

    /// Stops watching an index that the sink itself empties or deletes.
    pub(super) fn remove(&mut self, name: &str) {
        self.remove_older(name, i64::MAX);
    }

    /// Stops watching an index that a task has deleted in order to create this generation.
    pub(super) fn remove_older(&mut self, name: &str, generation: i64) {
        for (partition, note) in &mut self.partitions {
            if note
                .get(name)
                .is_some_and(|watched| watched.generation < generation)
            {
                note.remove(name);
                self.context.set_target_note(partition, encode(note));
            }
        }
    }

    pub(super) fn open(&mut self, partitions: &[TopicPartition]) {
        let empty = partitions
            .iter()
            .map(|partition| (partition.clone(), Note::new()));
        self.partitions.extend(empty);
        self.load();
    }

    /// Reads the notes of earlier tasks. If the cluster has no leader during `open`, they arrive later.
    pub(super) fn load(&mut self) {
        for (partition, note) in self.partitions.iter_mut().filter(|(_, note)| note.is_empty()) {
            let text = self.context.target_note(partition).unwrap_or_default();
            *note = serde_json::from_str(&text).unwrap_or_default();
        }
    }

    pub(super) fn close(&mut self, partitions: &[TopicPartition]) {
        for partition in partitions {
            self.partitions.remove(partition);
        }
    }

    /// The name and [`Index::identity`] of each index of the selected partitions.
    pub(super) fn expected(&self, is_selected: impl Fn(&TopicPartition) -> bool) -> Vec<(Arc<str>, String)> {
        let selected = self
            .partitions
            .iter()
            .filter(|(partition, _)| is_selected(partition));
        let mut expected: Vec<(Arc<str>, String)> = selected
            .flat_map(|(_, note)| note)
            .map(|(name, watched)| (name.as_str().into(), watched.identity.clone()))
            .collect();
        expected.sort_unstable();
        expected.dedup();
        expected
    }

    /// Whether [`Self::observe`] would report a loss.
    pub(super) fn is_lost(&self, name: &str, found: Option<&Index>) -> bool {
        let found = found.map(Watched::from_index);
        let mut watched = self.partitions.values().filter_map(|note| note.get(name));
        watched.any(|watched| !watched.is_continued_by(found.as_ref()))
    }

    /// Compares the index `found` under `name` with the one that was written to, and watches `found` from now on.
    pub(super) fn observe(&mut self, name: &str, found: Option<&Index>) {
        let found = found.map(Watched::from_index);
        for (partition, note) in &mut self.partitions {
            let Some(watched) = note.get(name).filter(|watched| Some(*watched) != found.as_ref()) else {
                continue;
            };
            if !watched.is_continued_by(found.as_ref()) {
                warn!(
                    index = name,
                    "index was deleted, restored or replaced; it may lack documents"
                );
                let description =
                    format!("index \"{name}\" was deleted, restored or replaced, so it may lack documents");
                self.gaps.add(&partition.topic, description, &watched.identity);
            }
            match &found {
                Some(found) => note.insert(name.to_owned(), found.clone()),
                None => note.remove(name),
            };
            self.context.set_target_note(partition, encode(note));
        }
    }

    pub(super) fn finding(&self) -> Option<Finding> {
        self.gaps.finding("replaced-index", "")
    }
}

fn encode(note: &Note) -> String {
    let mut bytes = 0;
    let fitting = note.iter().take_while(|entry| {
        bytes += json!(entry).to_string().len();
        bytes <= MAX_NOTE_BYTES
    });
    let fitting: BTreeMap<_, _> = fitting.collect();
    json!(fitting).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stored_note_accepts_only_its_index_or_one_that_a_task_recreated_later() {
        let partitions = [TopicPartition {
            topic: "t".into(),
            partition: 0,
        }];
        for (uuid, meta, is_lost) in [
            ("a", json!({ "generation": 5 }), false),
            ("b", json!({ "generation": 6 }), false),
            ("b", json!({ "generation": 5, "assigned_at_ms": 9 }), true),
            // An older worker stores no generation.
            ("b", json!({ "assigned_at_ms": 9 }), false),
            ("b", json!({ "assigned_at_ms": 5 }), true),
        ] {
            let context = SinkTaskContext::new("search", 0);
            context.set_target_note(
                &partitions[0],
                r#"{"t":{"identity":"a","generation":5}}"#.to_owned(),
            );

            let settings = json!({ "index": { "uuid": uuid } });
            let response =
                json!({ "t": { "settings": settings, "mappings": { "_meta": { "towpath": meta } } } });
            let index = Index::from_response(&"t".into(), &response).unwrap();

            // The second task does not report the loss again.
            for is_reported in [is_lost, false] {
                let mut watch = Watch::new(&context);
                watch.open(&partitions);
                watch.observe("t", Some(&index));
                assert_eq!(watch.finding().is_some(), is_reported, "{response}");
            }
        }
    }
}
