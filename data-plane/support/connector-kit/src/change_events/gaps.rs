//! Collects the targets of a sink that lack rows for the same cause, and reports them as one finding that the cluster
//! stores.

use std::collections::BTreeMap;

use towpath_connect::{Finding, FindingKind, Gap, GapScope, Severity, Topic};

/// The maximum number of gap descriptions in one message. The verdict names the remaining topics.
const MAX_DESCRIBED: usize = 3;

/// The description and the [`Gap::occurrence`] of each topic's latest gap.
#[derive(Debug, Default)]
pub struct TopicGaps(BTreeMap<Topic, (String, String)>);

impl TopicGaps {
    /// Records a topic's latest gap. `topic` is the name in Kafka, before any transform.
    pub fn add(&mut self, topic: &Topic, description: String, occurrence: impl ToString) {
        self.0
            .insert(topic.clone(), (description, occurrence.to_string()));
    }

    /// Returns the finding for the gaps, if there are any. The verdict puts the repair commands before `fix`.
    pub fn finding(&self, cause: &'static str, fix: &str) -> Option<Finding> {
        if self.0.is_empty() {
            return None;
        }
        let described = self.0.iter().take(MAX_DESCRIBED);
        let described =
            described.map(|(topic, (description, _))| format!("{description} (topic \"{topic}\")"));
        let message = described.collect::<Vec<_>>().join("; ");
        let gaps = self.0.iter();
        let gaps =
            gaps.map(|(topic, (_, occurrence))| Gap::new(GapScope::Topic(topic.to_string()), occurrence));
        Some(
            Finding::new(FindingKind::NeedsBackfill, Severity::Degraded, message, fix).with_gaps(cause, gaps),
        )
    }
}
