//! Schedules against the real state machine, with a simulated clock and simulated leader changes.

use towpath_state::{Change, Expect, Origin, RunOutcome, Runs};
use towpath_types::{ConnectorConfig, ConnectorKind, TargetState};

use super::*;

const MINUTE: u64 = 60_000;
const HOUR: u64 = 60 * MINUTE;

fn ms(time: &str) -> u64 {
    let time = chrono::DateTime::parse_from_rfc3339(time).unwrap();
    time.timestamp_millis().cast_unsigned()
}

struct Cluster {
    state: ClusterState,
    name: ConnectorName,
    now_ms: u64,
    /// Whether `configure` sets `run.ignore.repeated.requests`.
    ignores_repeated_requests: bool,
}

impl Cluster {
    fn new(schedule: &str, now: &str) -> Self {
        let mut cluster = Self {
            state: ClusterState::new(),
            name: ConnectorName::new("orders").unwrap(),
            now_ms: ms(now),
            ignores_repeated_requests: false,
        };
        cluster.configure(schedule);
        cluster
    }

    fn configure(&mut self, schedule: &str) {
        let mut config = ConnectorConfig::new();
        config.insert("run.schedule", schedule);
        config.insert("run.time.zone", "Europe/Berlin");
        config.insert("run.timeout.ms", "9000000");
        if self.ignores_repeated_requests {
            config.insert("run.ignore.repeated.requests", "true");
        }
        let change = Change::PutConnector {
            name: self.name.clone(),
            config: Arc::new(config),
            kind: ConnectorKind::Source,
            expect: Expect::Any,
            initial_state: TargetState::Stopped,
            implementation: None,
            user_state: None,
            difference: None,
        };
        self.apply(&change);
        self.settle(None);
    }

    fn origin(&self) -> Origin {
        Origin {
            at_ms: self.now_ms,
            by: None,
        }
    }

    fn apply(&mut self, change: &Change) {
        let origin = self.origin();
        self.state.apply_from(change, Some(&origin)).unwrap();
    }

    fn set_target(&mut self, target: TargetState) {
        self.request(target, Repetition::Forced);
    }

    fn request(&mut self, requested: TargetState, repetition: Repetition) {
        if let Some(change) = TargetChange::by_user(self.connector(), requested, repetition) {
            let update = change.into_update(self.name.clone(), Vec::new());
            self.apply(&Change::SetTargetState(update));
        }
        self.settle(None);
    }

    /// Lets an hourly run start and succeed, while a tool repeats its request before and during the run.
    fn run_while_enforcing(&mut self, state: TargetState) {
        self.request(state, Repetition::AsConfigured);
        self.advance(HOUR, None);
        self.request(state, Repetition::AsConfigured);
        self.settle(Some(RunOutcome::Succeeded));
    }

    fn connector(&self) -> &Connector {
        self.state.connector(self.name.as_str()).unwrap()
    }

    /// Acts until nothing is left to do. Every proposal is logged twice, as after a lost response, and then a new
    /// leader takes over from a snapshot.
    fn settle(&mut self, outcome: Option<RunOutcome>) {
        let progress = Progress {
            outcome,
            ..Progress::default()
        };
        while let Some(decision) = decide::decide(&self.state, &self.name, &progress, self.now_ms) {
            let change = decision.into_change();
            self.apply(&change);
            self.apply(&change);
            self.state = ClusterState::decode(&self.state.encode()).unwrap();
        }
    }

    fn advance(&mut self, duration_ms: u64, outcome: Option<RunOutcome>) {
        self.now_ms += duration_ms;
        self.settle(outcome);
    }

    fn runs(&self) -> &Runs {
        self.state.connector("orders").unwrap().runs().unwrap()
    }

    fn outcomes(&self) -> Vec<Option<RunOutcome>> {
        let runs = self.runs().recent.iter();
        runs.map(|run| Some(run.result.as_ref()?.outcome)).collect()
    }
}

#[test]
fn a_run_starts_exactly_once_across_leader_changes_and_daylight_saving_changes() {
    for (from, expected) in [
        (
            "2026-03-28T00:00:00Z",
            [
                "2026-03-28T01:30:00Z",
                "2026-03-29T01:00:00Z",
                "2026-03-30T00:30:00Z",
            ],
        ),
        (
            "2026-10-24T00:00:00Z",
            [
                "2026-10-24T00:30:00Z",
                "2026-10-25T00:30:00Z",
                "2026-10-26T01:30:00Z",
            ],
        ),
    ] {
        let mut cluster = Cluster::new("30 2 * * *", from);
        for _ in 0..3 * 24 * 6 {
            cluster.advance(10 * MINUTE, Some(RunOutcome::Succeeded));
            // The next leader's clock is behind.
            cluster.now_ms -= 5 * MINUTE;
            cluster.settle(Some(RunOutcome::Succeeded));
            cluster.now_ms += 5 * MINUTE;
        }

        let started: Vec<_> = cluster.runs().recent.iter().map(|run| run.started_ms).collect();
        assert_eq!(started, expected.map(ms));
        assert_eq!((cluster.runs().succeeded, cluster.runs().missed), (3, 0));
    }
}

#[test]
fn connector_that_is_restored_as_stopped_ends_its_run_and_starts_none_until_it_is_resumed() {
    let mut cluster = Cluster::new("*/10 * * * *", "2026-01-01T00:05:00Z");
    cluster.advance(10 * MINUTE, None);
    assert_eq!(cluster.connector().target, TargetState::Running);

    let origin = cluster.origin();
    cluster.state = cluster.state.into_restored();
    stop_until_resumed(&mut cluster.state, &cluster.name, &origin);
    cluster.advance(HOUR, Some(RunOutcome::Succeeded));
    let results = cluster
        .runs()
        .recent
        .iter()
        .map(|run| run.result.as_ref().unwrap().outcome);
    assert_eq!(Vec::from_iter(results), [RunOutcome::Cancelled]);
    assert_eq!(cluster.connector().target, TargetState::Paused);

    cluster.set_target(TargetState::Running);
    cluster.advance(HOUR, Some(RunOutcome::Succeeded));
    assert!(cluster.runs().succeeded > 0);
}

#[test]
fn missed_runs_collapse_into_one_run_that_a_restore_does_not_repeat() {
    let mut cluster = Cluster::new("*/10 * * * *", "2026-01-01T00:05:00Z");
    cluster.advance(10 * 24 * HOUR, Some(RunOutcome::Succeeded));
    assert_eq!(
        (cluster.runs().succeeded, cluster.runs().missed),
        (1, 10 * 24 * 6 - 1)
    );
    assert_eq!(
        cluster.runs().recent[0].scheduled_ms,
        Some(ms("2026-01-11T00:00:00Z"))
    );

    let restored = ClusterState::from_backup(&cluster.state.to_backup())
        .unwrap()
        .into_restored();
    assert_eq!(
        &**restored.connector("orders").unwrap().runs().unwrap(),
        cluster.runs()
    );
    assert_eq!(
        decide::decide(&restored, &cluster.name, &Progress::default(), cluster.now_ms),
        None
    );
}

#[test]
fn long_run_causes_missed_runs_and_then_times_out() {
    let mut cluster = Cluster::new("@hourly", "2026-01-01T00:00:00Z");
    for _ in 0..7 {
        cluster.advance(HOUR / 2, None);
    }
    assert_eq!(cluster.outcomes(), [Some(RunOutcome::TimedOut)]);
    assert_eq!((cluster.runs().failed, cluster.runs().missed), (1, 2));
    let events = cluster.state.events();
    let kinds: Vec<_> = events.iter().map(|event| event.kind_name()).collect();
    assert_eq!(kinds, ["CREATED", "RUN_STARTED", "RUN_MISSED", "RUN_TIMED_OUT"]);
}

#[test]
fn scheduled_runs_follow_the_connector_target_state() {
    let cancelled = Some(RunOutcome::Cancelled);
    let mut cluster = Cluster::new("@hourly", "2026-01-01T00:00:00Z");
    cluster.advance(HOUR, None);
    cluster.set_target(TargetState::Stopped);
    cluster.advance(HOUR, None);
    assert_eq!(cluster.outcomes(), [cancelled, None]);
    cluster.set_target(TargetState::Paused);
    cluster.advance(5 * HOUR, None);
    assert_eq!(cluster.outcomes(), [cancelled, cancelled]);
    cluster.set_target(TargetState::Running);
    cluster.advance(MINUTE, Some(RunOutcome::Failed));
    assert_eq!(
        cluster.outcomes(),
        [cancelled, cancelled, Some(RunOutcome::Failed)]
    );
    assert_eq!(cluster.runs().missed, 0);
}

#[test]
fn new_schedule_does_not_trigger_past_runs() {
    let mut cluster = Cluster::new("@daily", "2026-01-01T00:00:00Z");
    cluster.advance(5 * HOUR, None);
    cluster.configure("@hourly");
    cluster.configure("");
    cluster.advance(5 * HOUR, None);
    cluster.configure("@hourly");
    assert_eq!((cluster.runs().recent.len(), cluster.runs().missed), (0, 0));
}

#[test]
fn repeated_requests_neither_start_nor_cancel_a_run_if_the_connector_ignores_them() {
    let succeeded = Some(RunOutcome::Succeeded);
    for state in [TargetState::Running, TargetState::Stopped] {
        let mut cluster = Cluster::new("", "2026-01-01T00:00:00Z");
        cluster.set_target(state);
        cluster.ignores_repeated_requests = true;
        cluster.configure("@hourly");
        cluster.settle(succeeded);
        let mut expected = cluster.outcomes();
        for _ in 0..2 {
            cluster.run_while_enforcing(state);
            expected.push(succeeded);
            assert_eq!(cluster.outcomes(), expected, "{state}");
            assert_eq!(cluster.connector().user_state(), state);
        }
    }
}

#[test]
fn repeated_requests_start_and_cancel_runs_by_default_and_when_forced() {
    for (has_key, repetition) in [(false, Repetition::AsConfigured), (true, Repetition::Forced)] {
        let mut cluster = Cluster::new("", "2026-01-01T00:00:00Z");
        cluster.ignores_repeated_requests = has_key;
        cluster.configure("@hourly");
        for _ in 0..2 {
            cluster.advance(HOUR, None);
            cluster.request(TargetState::Stopped, repetition);
        }
        for _ in 0..2 {
            cluster.request(TargetState::Running, repetition);
            cluster.settle(Some(RunOutcome::Succeeded));
        }
        let expected = [RunOutcome::Cancelled, RunOutcome::Succeeded].map(|outcome| [Some(outcome); 2]);
        assert_eq!(cluster.outcomes(), expected.concat(), "{repetition:?}");
    }
}

#[test]
fn resume_during_a_manual_run_does_not_keep_the_connector_running() {
    let mut cluster = Cluster::new("", "2026-01-01T00:00:00Z");
    let start = Decision {
        connector: cluster.name.clone(),
        target: Some(TargetChange::by_run(cluster.connector(), TargetState::Running)),
        steps: vec![towpath_state::RunStep::Start { scheduled_ms: None }],
    };
    cluster.apply(&start.into_change());
    cluster.request(TargetState::Running, Repetition::AsConfigured);
    cluster.settle(Some(RunOutcome::Succeeded));
    assert_eq!(cluster.outcomes(), [Some(RunOutcome::Succeeded)]);
    assert_eq!(cluster.connector().target, TargetState::Stopped);
}

#[test]
fn connector_returns_to_the_users_state_when_its_schedule_is_removed() {
    for state in [TargetState::Running, TargetState::Stopped] {
        for is_removed_during_the_run in [false, true] {
            let mut cluster = Cluster::new("", "2026-01-01T00:00:00Z");
            cluster.set_target(state);
            cluster.configure("@hourly");
            cluster.advance(HOUR, None);
            if is_removed_during_the_run {
                cluster.configure("");
            }
            cluster.settle(Some(RunOutcome::Succeeded));
            cluster.configure("");
            assert_eq!(cluster.outcomes(), [Some(RunOutcome::Succeeded)]);
            let connector = cluster.connector();
            assert_eq!((connector.target, connector.recorded_user_state), (state, None));
        }
    }
}

#[test]
fn stop_under_an_earlier_leader_is_not_undone_by_a_stale_user_state() {
    let mut cluster = Cluster::new("@hourly", "2026-01-01T00:00:00Z");
    cluster.set_target(TargetState::Running);
    let name = cluster.name.clone();
    let target = TargetState::Stopped;
    cluster.apply(&Change::set_target(name, target));
    cluster.configure("");
    assert_eq!(cluster.connector().target, TargetState::Stopped);
}

/// The backup is from a version that recorded no user's state. Its hourly connector is in its second run.
#[test]
fn stored_run_of_an_earlier_version_continues_and_so_does_its_schedule() {
    let stored = ClusterState::from_backup(include_bytes!("../../tests/golden/run-in-progress-v1.towpath"));
    let state = stored.unwrap().into_restored();
    let mut cluster = Cluster {
        now_ms: state
            .connector("orders")
            .unwrap()
            .run_in_progress()
            .unwrap()
            .started_ms,
        name: ConnectorName::new("orders").unwrap(),
        state,
        ignores_repeated_requests: true,
    };
    let succeeded = Some(RunOutcome::Succeeded);
    cluster.settle(None);
    assert_eq!(cluster.outcomes(), [succeeded, None]);
    // `apply` therefore sends no request for a file with `state: stopped`.
    assert_eq!(cluster.connector().user_state(), TargetState::Stopped);
    cluster.settle(succeeded);
    cluster.advance(HOUR, None);

    // Even with the key, the first stop is not a repetition, so it cancels the run.
    let schedule = cluster.connector().config.get("run.schedule").unwrap().to_owned();
    cluster.configure(&schedule);
    cluster.request(TargetState::Stopped, Repetition::AsConfigured);
    cluster.run_while_enforcing(TargetState::Stopped);
    assert_eq!(
        cluster.outcomes(),
        [succeeded, succeeded, Some(RunOutcome::Cancelled), succeeded]
    );
}

/// Returns the change with which a leader in this state saves a copy.
fn save(cluster: &Cluster) -> Change {
    let topic = towpath_state::SavedTopic {
        topic: "orders".to_owned(),
        id: "1".to_owned(),
        offsets: vec![(0, 100)],
    };
    let offsets = towpath_state::SavedOffsets {
        as_of_ms: saved_offsets::as_of_ms(cluster.connector()),
        group: None,
        topics: vec![topic],
    };
    Change::SaveOffsets(towpath_state::SaveOffsets {
        connector: cluster.name.clone(),
        offsets: Arc::new(offsets),
    })
}

fn has_saved_offsets(state: &ClusterState) -> bool {
    !saved_offsets::saved_offsets(state.connector("orders").unwrap()).is_empty()
}

fn reset_change(cluster: &Cluster) -> Change {
    Change::AlterSinkOffsets {
        connector: cluster.name.clone(),
        save: None,
        losses: Vec::new(),
    }
}

#[test]
fn saved_offsets_that_were_read_before_a_reset_are_not_stored() {
    let mut cluster = Cluster::new("@hourly", "2026-01-15T00:00:00Z");
    cluster.advance(HOUR, Some(RunOutcome::Succeeded));
    cluster.apply(&save(&cluster));
    assert!(has_saved_offsets(&cluster.state));

    // The read starts after the reset is proposed, but before it is applied.
    cluster.advance(MINUTE, None);
    let proposed = cluster.origin();
    cluster.advance(1, None);
    let outdated = save(&cluster);
    let reset = reset_change(&cluster);
    cluster.state.apply_from(&reset, Some(&proposed)).unwrap();
    cluster.apply(&outdated);
    assert!(!has_saved_offsets(&cluster.state));

    cluster.apply(&save(&cluster));
    assert!(has_saved_offsets(&cluster.state));
}

#[test]
fn saved_offsets_are_stored_by_a_follower_that_recorded_a_reset_which_the_leader_did_not() {
    let mut leader = Cluster::new("@hourly", "2026-01-15T00:00:00Z");
    let mut follower = Cluster::new("@hourly", "2026-01-15T00:00:00Z");
    for node in [&mut leader, &mut follower] {
        node.advance(HOUR, Some(RunOutcome::Succeeded));
        node.advance(MINUTE, None);
    }
    // The leader applied the reset while it ran an earlier release, which leaves the copy untouched.
    let reset = reset_change(&leader);
    follower.apply(&reset);
    for node in [&mut leader, &mut follower] {
        node.advance(HOUR, Some(RunOutcome::Succeeded));
    }

    let save = save(&leader);
    for node in [&mut leader, &mut follower] {
        node.apply(&save);
        assert!(has_saved_offsets(&node.state));
    }
}
