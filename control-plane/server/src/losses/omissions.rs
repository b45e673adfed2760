//! Remembers the *omissions* of a CDC source: the tables whose topics lack deletes. A mirror that starts to read such a
//! topic later gets the deleted rows too.

use std::collections::BTreeSet;

use towpath_state::{ClusterState, Connector, Verification};
use towpath_wire::v1;

use super::advice::is_cdc_source;
use super::mirrors;
use crate::copies::{Named, connectors};

/// A source's note has the key `omitted/CAUSE/TABLE` and the value `GAP_ID VERIFICATION`. Once the table is verified, only
/// the gap's ID stays, so that another report of that gap has no effect.
const PREFIX: &str = "omitted/";

struct Omission<'c> {
    key: &'c str,
    table: &'c str,
    gap_id: u64,
    /// The verification that was in progress at the time, and so may have missed it. Empty if there was none.
    during: &'c str,
}

fn omissions(source: &Connector) -> impl Iterator<Item = Omission<'_>> {
    source.notes.iter().filter_map(|(key, value)| {
        let (_cause, table) = key.strip_prefix(PREFIX)?.split_once('/')?;
        let (gap_id, during) = value.split_once(' ')?;
        Some(Omission {
            key,
            table,
            gap_id: gap_id.parse().ok()?,
            during,
        })
    })
}

/// Returns the source's notes for the gaps that it passes on to its mirrors.
pub(super) fn notes(state: &ClusterState, (name, source): Named<'_>, group: &v1::GapGroup) -> Vec<v1::Note> {
    let running = state
        .verifications(name.as_str())
        .and_then(|verifications| verifications.in_progress());
    let during = running.map_or("", |verification| &verification.id);

    let note = |gap: &v1::ReportedGap| {
        let key = format!("{PREFIX}{}/{}", group.cause, gap.name);
        let id = gap.id.to_string();
        let is_known = source.notes.get(&key).split(' ').next() == Some(&id);
        let value = format!("{id} {during}");
        (!is_known).then_some(v1::Note { key, value })
    };
    group.gaps.iter().filter_map(note).collect()
}

/// Returns the gaps of a mirror that reads these topics for the first time.
pub(super) fn gaps_in(state: &ClusterState, topics: &BTreeSet<String>) -> v1::GapGroup {
    let mut gaps = Vec::new();
    for (_, source) in connectors(state).filter(|(_, connector)| is_cdc_source(connector)) {
        let of_tables = omissions(source).map(|omission| v1::ReportedGap {
            name: omission.table.to_owned(),
            partition: None,
            id: omission.gap_id,
        });
        gaps.extend(mirrors::gaps_by_topic(
            source,
            topics,
            &of_tables.collect::<Vec<_>>(),
        ));
    }

    v1::GapGroup {
        cause: "earlier-deletes".to_owned(),
        reason: Some(v1::HealthReason {
            code: "incomplete-copy".to_owned(),
            message: "the target may have rows that the source had removed without a record, as by a truncation or a \
                      cascade, before this sink first read their topic"
                .to_owned(),
            ..v1::HealthReason::default()
        }),
        gaps,
        is_being_repaired: false,
        needs_resync: true,
        is_for_mirrors: false,
    }
}

/// Returns the new notes of the tables that a verification has found equal.
pub(super) fn verified(
    source: &Connector,
    verification: &Verification,
    is_equal: impl Fn(&str) -> bool,
) -> Vec<(String, String)> {
    omissions(source)
        .filter(|omission| omission.during != verification.id && is_equal(omission.table))
        .map(|omission| (omission.key.to_owned(), omission.gap_id.to_string()))
        .collect()
}
