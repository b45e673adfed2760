//! Decides which gaps a verification clears: those that are older than it, and whose tables it has found equal.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use towpath_state::{ClusterState, Connector, GapScope, Loss, LossChange, LossStep, LossText, Verification};
use towpath_types::ConnectorName;
use towpath_wire::v1;

use super::advice::{copy_sinks, writes_topic};
use super::omissions;

const EQUAL: &str = "EQUAL";

/// Returns the changes to log together with the verification's end.
pub(crate) fn cleared_by_verification(
    state: &ClusterState,
    source_name: &ConnectorName,
    verification: &Verification,
    result: &v1::VerificationResult,
) -> Vec<LossChange> {
    let Some(source) = state
        .connector(source_name.as_str())
        .filter(|_| result.state != "FAILED")
    else {
        return Vec::new();
    };

    let request = &verification.request;
    // This covers the gaps of the whole connector, and those of tables that the source no longer captures.
    let is_all_equal = result.state == EQUAL && request.tables.is_empty();

    let mut tables = HashMap::new();
    let mut topics = HashMap::new();
    for table in &result.tables {
        tables.insert(table.table.as_str(), table.state == EQUAL);
        if !table.topic.is_empty() {
            *topics.entry(table.topic.as_str()).or_insert(true) &= table.state == EQUAL;
        }
    }

    let change = |name: &str, is_covered: &dyn Fn(&GapScope, &Loss) -> bool| {
        let mut ids = BTreeSet::new();
        for loss in state.connector(name)?.losses.all() {
            let older = loss
                .open_gaps()
                .filter(|(_, gap)| gap.since_ms < verification.started_ms);
            ids.extend(
                older
                    .filter(|(scope, _)| is_covered(scope, loss))
                    .map(|(_, gap)| gap.id),
            );
        }
        let connector = state.connector_info(name)?.name.clone();
        let verification = Some(verification.id.clone());
        (!ids.is_empty()).then_some(LossChange {
            connector,
            step: LossStep::Clear { ids, verification },
        })
    };

    let is_equal = |table: &str| *tables.get(table).unwrap_or(&is_all_equal);
    // Keep a gap that needs a resync if no sink was compared, because a row whose delete was missed stays in a copy
    // even after it has expired from the topic.
    let omits_copy = request.sink.is_none() && copy_sinks(state, source).next().is_some();
    let of_source = change(source_name.as_str(), &|scope, loss| {
        !(loss.text.needs_resync && omits_copy) && is_equal(&scope.name)
    });

    let of_sink = request.sink.as_deref().and_then(|sink| {
        let read = &state.connector(sink)?.topics;
        change(sink, &|scope, _| match topics.get(scope.name.as_str()) {
            Some(is_equal) => *is_equal,
            None if scope.name.is_empty() => {
                is_all_equal && read.iter().all(|topic| writes_topic(source, topic))
            }
            None => is_all_equal && writes_topic(source, &scope.name),
        })
    });

    let mut changes = Vec::new();
    if let Some(LossStep::Clear { ids, .. }) = of_source.as_ref().map(|change| &change.step) {
        let others = copy_sinks(state, source).filter(|sink| Some(sink.as_str()) != request.sink.as_deref());
        changes.extend(others.filter_map(|sink| unverified_copy(state, source, sink, ids, result)));
    }
    changes.extend(of_source.into_iter().chain(of_sink));

    let notes = omissions::verified(source, verification, is_equal);
    changes.extend((!notes.is_empty()).then(|| LossChange {
        connector: source_name.clone(),
        step: LossStep::SetNotes(notes),
    }));
    changes
}

/// Passes a source's `cleared` gaps on to a sink that was not compared, because its copy may still have deleted rows.
fn unverified_copy(
    state: &ClusterState,
    source: &Connector,
    sink: &ConnectorName,
    cleared: &BTreeSet<u64>,
    result: &v1::VerificationResult,
) -> Option<LossChange> {
    let gaps = source
        .losses
        .all()
        .filter(|loss| loss.text.needs_resync)
        .flat_map(Loss::open_gaps);
    let ids: HashMap<&str, u64> = gaps
        .filter(|(_, gap)| cleared.contains(&gap.id))
        .map(|(scope, gap)| (scope.name.as_str(), gap.id))
        .collect();
    let by_topic: BTreeMap<&str, u64> = result
        .tables
        .iter()
        .filter_map(|table| Some((table.topic.as_str(), *ids.get(table.table.as_str())?)))
        .collect();

    let mut gaps = Vec::new();
    for (index, topic) in (0_u64..).zip(&state.connector(sink.as_str())?.topics) {
        let of_all = ids.get("").filter(|_| writes_topic(source, topic));
        if let Some(id) = by_topic.get(topic.as_str()).or(of_all) {
            let name = topic.clone();
            gaps.push((
                GapScope {
                    name,
                    partition: None,
                },
                id.wrapping_add(index),
            ));
        }
    }

    (!gaps.is_empty()).then(|| LossChange {
        connector: sink.clone(),
        step: LossStep::Open {
            cause: "source-loss".to_owned(),
            text: LossText {
                code: "incomplete-copy".to_owned(),
                message: "the source has missed changes, and only another copy has been verified since"
                    .to_owned(),
                needs_resync: true,
                ..LossText::default()
            },
            task: None,
            is_tracked: false,
            gaps,
        },
    })
}
