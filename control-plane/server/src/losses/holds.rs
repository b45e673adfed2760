//! Decides which topics a sink must not read. After a truncation that has no record, the table's later rows would mix
//! with the old ones in a mirror. Only the user knows whether the target should lose or keep the old rows.

use std::collections::BTreeSet;

use towpath_state::{ClusterState, Connector, Loss};

/// The cause of the gaps that a CDC source reports for skipped truncations.
pub(super) const TRUNCATION: &str = "truncation";

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Hold {
    pub(crate) topics: Vec<String>,
    /// Whether a repair is in progress, for which the sink must catch up and apply the deletes.
    pub(crate) is_suspended: bool,
}

/// Returns the loss for which the sink holds topics, if it has open gaps.
pub(super) fn holding_loss(sink: &Connector) -> Option<&Loss> {
    let loss = sink.losses.get(TRUNCATION)?;
    loss.open_gaps().next().map(|_| loss)
}

pub(crate) fn hold_of(state: &ClusterState, sink: &str) -> Option<Hold> {
    let loss = holding_loss(state.connector(sink)?)?;
    let mut running = state
        .all_verifications()
        .filter_map(|(_, verifications)| Some(&verifications.in_progress()?.request));

    Some(Hold {
        topics: loss.open_gaps().map(|(scope, _)| scope.name.clone()).collect(),
        is_suspended: running.any(|request| request.delete_extra && request.sink.as_deref() == Some(sink)),
    })
}

/// The key of a sink's note that a topic has all rows of a truncated table. Its value is the table's name.
pub(super) fn table_note(topic: &str, table: &str) -> String {
    format!("truncated/{topic}/{table}")
}

/// Returns the truncated tables, or none if those of a held topic are unknown.
pub(super) fn held_tables<'c>(sink: &'c Connector, loss: &Loss) -> BTreeSet<&'c str> {
    let mut tables = BTreeSet::new();
    for (scope, _) in loss.open_gaps() {
        let prefix = table_note(&scope.name, "");
        let mut notes = sink
            .notes
            .iter()
            .filter(|(key, _)| key.starts_with(&prefix))
            .peekable();
        if notes.peek().is_none() {
            return BTreeSet::new();
        }
        tables.extend(notes.map(|(_, table)| table.as_str()));
    }
    tables
}
