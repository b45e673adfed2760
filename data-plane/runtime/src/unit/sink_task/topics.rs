//! Reports the topics that a sink task consumes, for `GET /connectors/{name}/topics`.

use foldhash::HashSet;
use towpath_connect::{Topic, TopicPartitionOffsets};

use crate::unit::supervise::UnitContext;

#[derive(Default)]
pub(super) struct ActiveTopics {
    reported: HashSet<Topic>,
    /// The value of `Reports::topic_resets` when `reported` was filled.
    resets: u64,
}

impl ActiveTopics {
    /// Reports the topics in `offsets` that have not been reported yet.
    pub(super) fn report(&mut self, offsets: &TopicPartitionOffsets, context: &UnitContext) {
        let environment = &context.environment;
        if !environment.settings.topic_tracking {
            return;
        }

        let resets = environment.reports.topic_resets();
        if std::mem::replace(&mut self.resets, resets) != resets {
            self.reported.clear();
        }

        let topics = offsets.keys().map(|partition| partition.topic.clone());
        let new: Vec<_> = topics
            .filter(|topic| self.reported.insert(topic.clone()))
            .collect();
        if !new.is_empty() {
            environment.reports.topics(&context.spec.unit, new);
        }
    }
}
