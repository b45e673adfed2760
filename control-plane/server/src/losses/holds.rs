//! Decides which topics a sink must not read. After a truncation that has no record, the table's later rows would mix
//! with the old ones in a mirror. Only the user knows whether the target should lose or keep the old rows.

use towpath_state::{ClusterState, Connector, Loss};

/// The cause of the gaps that a CDC source reports for skipped truncations.
const TRUNCATION: &str = "truncation";

/// Returns the loss for which the sink holds topics, if it has open gaps.
pub(super) fn holding_loss(sink: &Connector) -> Option<&Loss> {
    let loss = sink.losses.get(TRUNCATION)?;
    loss.open_gaps().next().map(|_| loss)
}

/// Returns the held topics. There are none during a repair, because the sink must then catch up and apply the deletes.
pub(crate) fn held_topics(state: &ClusterState, name: &str) -> Vec<String> {
    let Some(loss) = state.connector(name).and_then(holding_loss) else {
        return Vec::new();
    };

    let is_being_repaired = state
        .all_verifications()
        .filter_map(|(_, verifications)| verifications.in_progress())
        .any(|running| running.request.delete_extra && running.request.sink.as_deref() == Some(name));
    if is_being_repaired {
        return Vec::new();
    }
    loss.open_gaps().map(|(scope, _)| scope.name.clone()).collect()
}
