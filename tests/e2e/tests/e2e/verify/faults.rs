//! Plants missing, changed and extra rows in a topic or a target, and checks that `kcctl verify` finds and repairs them.

use std::ops::RangeInclusive;

use towpath_testkit::topics::{Message as _, OwnedMessage};
use towpath_wire::v1;

use super::database::{insert, label};
use super::pipeline::Pipeline;
use crate::cdc::Load;
use crate::cluster::Cluster;

/// Added to an ID to get one that the source has never had.
const UNUSED_IDS: u32 = 1_000_000;
pub(super) const KINDS: [Kind; 3] = [Kind::Missing, Kind::Changed, Kind::Extra];
pub(super) const STAGES: [Stage; 2] = [Stage::Source, Stage::Sink];

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Missing,
    Changed,
    Extra,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The fault is in the topic, and the sink copies it.
    Source,
    Sink,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Fault {
    /// An idle row that no other fault has used.
    pub(super) id: u32,
    pub(super) kind: Kind,
    pub(super) stage: Stage,
}

impl Fault {
    /// The ID of the key that differs.
    fn reported_id(self) -> u32 {
        match (self.kind, self.stage) {
            (Kind::Extra, Stage::Sink) => self.id + UNUSED_IDS,
            _ => self.id,
        }
    }

    /// The fault in the form of [`reported`].
    fn expected(self) -> String {
        let columns = if self.kind == Kind::Changed { "label" } else { "" };
        format!(
            "{} {:?} {:?} [{columns}]",
            self.reported_id(),
            self.kind,
            self.stage
        )
        .to_lowercase()
    }
}

fn reported(difference: &v1::RowDifference) -> String {
    // The ID is the only number in a key.
    let id: String = difference.key.chars().filter(char::is_ascii_digit).collect();
    let columns = difference.columns.join(",").replace("title", "label");
    format!("{id} {} {} [{columns}]", difference.kind, difference.stage).to_lowercase()
}

pub(super) fn one_of_each(ids: RangeInclusive<u32>) -> Vec<Fault> {
    let pairs = STAGES
        .into_iter()
        .flat_map(|stage| KINDS.map(|kind| (kind, stage)));
    pairs
        .zip(ids)
        .map(|((kind, stage), id)| Fault { id, kind, stage })
        .collect()
}

/// No load may be running. A fault in the topic is a copy of a key's last event but one, so it works in any format.
pub(super) async fn plant(pipeline: &Pipeline<'_>, faults: &[Fault]) {
    let (in_topic, in_target): (Vec<Fault>, Vec<Fault>) =
        faults.iter().partition(|fault| fault.stage == Stage::Source);
    for &Fault { id, kind, .. } in &in_topic {
        let delete = format!("DELETE FROM items WHERE id = {id}");
        let statements = match kind {
            Kind::Missing => vec![delete, insert([id], 1)],
            Kind::Changed => vec![format!(
                "UPDATE items SET label = '{}' WHERE id = {id}",
                label(id, 1)
            )],
            Kind::Extra => vec![delete],
        };
        for sql in statements {
            pipeline.source.execute(&sql).await;
        }
    }
    pipeline.await_equal().await;
    let topics = pipeline.services.topics();
    let records = topics.read(vec![pipeline.topic.clone()]).await.unwrap();
    let stale: Vec<_> = in_topic
        .iter()
        .map(|fault| previous_event(&records, fault.id))
        .collect();
    topics.append_copies(&stale).await.unwrap();
    for fault in in_target {
        pipeline.target.damage(fault.reported_id(), fault.kind).await;
    }
}

fn previous_event(records: &[OwnedMessage], id: u32) -> &OwnedMessage {
    let label = label(id, 0);
    let has_label = |record: &&OwnedMessage| {
        String::from_utf8_lossy(record.payload().unwrap_or_default()).contains(&label)
    };
    let key = records
        .iter()
        .find(has_label)
        .expect("the snapshot has the row")
        .key();
    let mut newest_first = records.iter().rev().filter(|record| record.key() == key);
    newest_first.nth(1).expect("the row has changed")
}

/// Asserts that exactly these faults are reported and then repaired under the load, which it stops.
pub(super) async fn find_and_repair(
    pipeline: &Pipeline<'_>,
    cluster: &Cluster,
    faults: &[Fault],
    load: Load,
) {
    let mut expected: Vec<String> = faults.iter().copied().map(Fault::expected).collect();
    expected.sort();
    let repair = ["--repair", "--delete-extra"];
    for (options, state) in [(&repair[..0], "DIFFERENT"), (&repair[..], "EQUAL")] {
        let result = pipeline.verify(cluster, options).await;
        let mut found: Vec<String> = result.differences.iter().map(reported).collect();
        found.sort();
        assert_eq!((result.state.as_str(), &found), (state, &expected), "{result:#?}");
        let is_repair = !options.is_empty();
        assert!(
            result
                .differences
                .iter()
                .all(|difference| difference.is_repaired == is_repair),
            "{result:#?}"
        );
    }
    load.stop().await;
    pipeline.await_equal().await;
}
