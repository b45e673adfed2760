//! Recognizes a source's table topics by their records. This is needed because a source's active topics omit those that
//! it first wrote while stopping, and omit all topics if topic tracking is disabled or was reset.

use std::collections::BTreeSet;

use tokio::time::{Instant, timeout_at};
use towpath_raft::Reads as _;
use towpath_types::ConnectorConfig;
use towpath_wire::v1;
use towpath_wire::v1::records_question::Wanted;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::{Deletion, STEP_TIMEOUT};

/// The header that has the `topic.prefix` of the source that wrote the record.
const WRITER_HEADER: &str = "__debezium.context.connectorLogicalName";
const TOPICS_PER_TAP: usize = 250;
const RECORDS_PER_TAP: u32 = 500;

impl Deletion<'_> {
    /// Returns the untracked topics that the sink subscribes to, and whose newest records all have the pipeline's name.
    /// A topic that cannot be read in time is omitted.
    pub(super) async fn recognize_topics(
        &self,
        listed: &[String],
        tracked: &BTreeSet<String>,
    ) -> BTreeSet<String> {
        let deadline = self.deadline.min(Instant::now() + STEP_TIMEOUT);
        let prefix = format!("{}.", self.members.name);
        let is_table = |topic: &str| topic.strip_prefix(&prefix).is_some_and(|rest| rest.contains('.'));
        let untracked = listed.iter().map(String::as_str);
        let untracked: Vec<_> = untracked
            .filter(|topic| is_table(topic) && !tracked.contains(*topic))
            .collect();

        let mut own = BTreeSet::new();
        let mut foreign = BTreeSet::new();
        for batch in untracked.chunks(TOPICS_PER_TAP) {
            let mut unread = batch.to_vec();
            // Repeat for the topics that are still unread, because a few busy topics can fill a response.
            while !unread.is_empty() && Instant::now() < deadline {
                let records = timeout_at(deadline, self.newest_records(&unread)).await;
                let Some(records) = records.ok().flatten().filter(|records| !records.is_empty()) else {
                    break;
                };
                for record in records {
                    unread.retain(|topic| *topic != record.topic);
                    if writer(&record) == Some(self.members.name.as_str()) {
                        own.insert(record.topic);
                    } else {
                        foreign.insert(record.topic);
                    }
                }
            }
        }

        &own - &foreign
    }

    /// Reads the topics' newest records with the credentials of the pipeline's default-format sink. Returns `None` if
    /// there is no such sink, because the topics may then be another cluster's CDC topics.
    async fn newest_records(&self, topics: &[&str]) -> Option<Vec<v1::ShownRecord>> {
        let app = self.app;
        let sink = self.members.sinks.first()?;
        let store = &app.node.store;
        let mut config =
            store.read_local(|state| Some(ConnectorConfig::clone(&state.connector(sink)?.config)))?;
        if config.is_ordered_copy() {
            return None;
        }

        config.remove("topics.regex");
        config.insert("topics", topics.join(","));
        let request = Request::Records(v1::RecordsQuestion {
            connector: sink.clone(),
            config: Some((&config).into()),
            kind: v1::ConnectorKind::Sink.into(),
            used_topics: Vec::new(),
            wanted: Some(Wanted::Tap(v1::TapRequest {
                limit: Some(RECORDS_PER_TAP),
                ..Default::default()
            })),
        });

        let workers = app.connected_workers().await.ok()?;
        let workers = app.chosen_first(workers, config.get("worker.selector").unwrap_or_default());
        match app.ask_first(&workers, &request).await.ok()? {
            Answer::Tapped(tapped) => Some(tapped.records),
            _ => None,
        }
    }
}

fn writer(record: &v1::ShownRecord) -> Option<&str> {
    let header = record
        .headers
        .iter()
        .find(|header| header.name == WRITER_HEADER)?;
    Some(header.value.as_ref()?.text.trim_matches('"'))
}
