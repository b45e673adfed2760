//! Tests of what interrupts a verification, and of what resolves the differences that one has found.

use std::sync::Arc;

use towpath_state::VerificationOutcome::{Different, Equal, Inconclusive};
use towpath_state::{
    Change, ClusterState, Expect, Origin, VerificationChange, VerificationCounts, VerificationOutcome,
    VerificationRequest, VerificationResult, VerificationStep, Verifications, VerifiedTables,
};
use towpath_types::{ConnectorConfig, ConnectorKind, ConnectorName, TargetState};

fn name(text: &str) -> ConnectorName {
    ConnectorName::new(text).unwrap()
}

fn put(connector: &str, value: &str) -> Change {
    Change::PutConnector {
        name: name(connector),
        config: Arc::new(ConnectorConfig::from_iter([("key", value)])),
        kind: ConnectorKind::Source,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    }
}

fn apply(state: &mut ClusterState, change: &Change) {
    state.apply_from(change, Some(&Origin::default())).unwrap();
}

fn cluster() -> ClusterState {
    let mut state = ClusterState::new();
    for connector in ["source", "sink", "other"] {
        apply(&mut state, &put(connector, "1"));
    }
    state
}

/// Applies the step twice, as after a lost response.
fn log(state: &mut ClusterState, step: VerificationStep) {
    let connector = name("source");
    let changes = vec![VerificationChange { connector, step }; 2];
    let losses = Vec::new();
    apply(state, &Change::Verifications { changes, losses });
}

fn start(state: &mut ClusterState, tables: &[&str], sink: Option<&str>) -> String {
    let id = state.last_event().to_string();
    let request = Arc::new(VerificationRequest {
        tables: tables.iter().copied().map(str::to_owned).collect(),
        sink: sink.map(str::to_owned),
        ..VerificationRequest::default()
    });
    log(
        state,
        VerificationStep::Start {
            id: id.clone(),
            request,
        },
    );
    id
}

fn end(state: &mut ClusterState, id: String, outcome: VerificationOutcome) -> &Verifications {
    let result = VerificationResult {
        outcome,
        reason: None,
        counts: VerificationCounts::default(),
        tables: VerifiedTables::default(),
    };
    log(state, VerificationStep::End { id, result });
    state.verifications("source").unwrap()
}

#[test]
fn verification_cannot_end_equal_after_its_source_or_sink_has_changed() {
    let stop = |connector: &str| Change::set_target(name(connector), TargetState::Stopped);
    for (change, expected) in [
        (put("source", "2"), Inconclusive),
        (put("sink", "2"), Inconclusive),
        (stop("source"), Inconclusive),
        (stop("sink"), Inconclusive),
        (Change::delete(name("sink")), Inconclusive),
        (put("source", "1"), Equal),
        (put("other", "2"), Equal),
    ] {
        let mut state = cluster();
        let id = start(&mut state, &[], Some("sink"));
        apply(&mut state, &change);
        let recent = &end(&mut state, id, Equal).recent;
        assert_eq!(recent.len(), 1);
        assert_eq!(recent[0].result.as_ref().unwrap().outcome, expected, "{change:?}");
    }
}

#[test]
fn differences_are_resolved_only_by_a_verification_of_the_same_tables_and_sink() {
    let mut state = cluster();
    let mut verify = |tables: &[&str], sink: Option<&str>, outcome: VerificationOutcome| {
        let id = start(&mut state, tables, sink);
        end(&mut state, id, outcome).unresolved.len()
    };
    assert_eq!(verify(&["a", "b"], Some("sink"), Different), 1);
    assert_eq!(verify(&["a"], Some("sink"), Equal), 1);
    assert_eq!(verify(&[], None, Equal), 1);
    assert_eq!(verify(&[], Some("other"), Equal), 1);
    for _ in 0..20 {
        assert_eq!(verify(&[], Some("sink"), Inconclusive), 1);
    }
    assert_eq!(verify(&[], Some("sink"), Different), 1);
    assert_eq!(verify(&["a", "b"], Some("sink"), Equal), 1);
    assert_eq!(verify(&[], Some("sink"), Equal), 0);
}

#[test]
fn verifications_end_at_a_restore_and_are_deleted_with_their_source() {
    let mut state = cluster();
    start(&mut state, &[], None);
    let mut state = ClusterState::from_backup(&state.to_backup())
        .unwrap()
        .into_restored();
    assert_eq!(state.verifications("source").unwrap().in_progress(), None);
    apply(&mut state, &Change::delete(name("source")));
    assert_eq!(state.verifications("source"), None);
}
