//! Tests of the verdict, of the leader's memory of findings, and of the messages made from traces.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use towpath_state::{
    Assignment, Change, Connector, Expect, PlacementError, Registration, Replaces, Task, UnitStatus,
};
use towpath_types::{ConnectorKind, Epoch, SessionId, TargetState, UnitState};
use v1::Severity::{Degraded, Failing, Notice};

use super::observations::{MAX_FINDINGS, MAX_TEXT_BYTES};
use super::text::causes;
use super::verdict::MAX_REASONS;
use super::*;

const TRACE: &str = "org.apache.kafka.connect.errors.ConnectException: login rejected\n";
/// Indexes into the units of a [`Case`].
const INSTANCE: usize = 0;
const TASK_0: usize = 1;
const TASK_1: usize = 2;

fn name() -> ConnectorName {
    ConnectorName::new("c").unwrap()
}

/// Returns a state in which the instance of connector `c` is assigned to worker `w`.
pub(super) fn assigned() -> ClusterState {
    let changes = [
        Change::RegisterWorker(Registration {
            worker: WorkerId::new("w"),
            session: SessionId::new("s"),
            resumes: None,
            process: None,
            replaces: Replaces::default(),
            address: "w:8083".to_owned(),
            version: String::new(),
            labels: BTreeMap::new(),
            plugins: Vec::new(),
            held: Vec::new(),
        }),
        Change::PutConnector {
            name: name(),
            config: Arc::default(),
            kind: ConnectorKind::Source,
            expect: Expect::Any,
            initial_state: TargetState::Running,
            implementation: None,
            user_state: None,
            difference: None,
        },
        Change::AssignUnits {
            assignments: vec![Assignment {
                unit: UnitId::Connector(name()),
                worker: WorkerId::new("w"),
            }],
        },
    ];

    let mut state = ClusterState::new();
    for change in changes {
        state.apply(&change).unwrap();
    }
    state
}

fn finding(code: &str, severity: v1::Severity) -> v1::HealthReason {
    v1::HealthReason {
        code: code.to_owned(),
        severity: severity.into(),
        ..v1::HealthReason::default()
    }
}

/// A connector, and what the leader knows of it.
struct Case {
    name: ConnectorName,
    connector: Connector,
    observed: Vec<Observed>,
    placement_error: Option<PlacementError>,
    without_kafka: WithoutKafka,
    conflicts: Vec<v1::HealthReason>,
    awaits_resync_report: bool,
    overdue_since_ms: Option<u64>,
    now: Instant,
}

impl Case {
    /// Creates a connector whose units are RUNNING and have reported no findings.
    fn running(tasks: usize) -> Self {
        let mut connector = assigned().connector("c").unwrap().clone();
        let task = Task {
            config: Arc::default(),
            unit: connector.unit.clone(),
        };
        connector.tasks = vec![task; tasks];
        connector.tasks_made_from = Some(connector.config_revision);
        let mut case = Self {
            name: name(),
            connector,
            observed: vec![Observed::default(); tasks + 1],
            placement_error: None,
            without_kafka: WithoutKafka::new(),
            conflicts: Vec::new(),
            awaits_resync_report: false,
            overdue_since_ms: None,
            now: Instant::now(),
        };
        for unit in 0..=tasks {
            case.report(unit, UnitState::Running, None).find(unit, []);
        }
        case
    }

    fn unit(&mut self, unit: usize) -> &mut Unit {
        match unit {
            INSTANCE => &mut self.connector.unit,
            task => &mut self.connector.tasks[task - 1].unit,
        }
    }

    fn report(&mut self, unit: usize, state: UnitState, trace: Option<&str>) -> &mut Self {
        self.unit(unit).status = Some(UnitStatus {
            state,
            worker_id: "w:8083".into(),
            version: None,
            trace: trace.map(Into::into),
        });
        self.observed[unit].note_state(state, trace, self.now);
        self
    }

    fn fail(&mut self, unit: usize) -> &mut Self {
        self.report(unit, UnitState::Failed, Some(TRACE))
    }

    fn find<const N: usize>(&mut self, unit: usize, findings: [v1::HealthReason; N]) -> &mut Self {
        self.observed[unit].note_findings(findings.into(), self.connector.config_revision);
        self
    }

    /// Drops the unit's observations, as a new leader or a new epoch does.
    fn forget(&mut self, unit: usize) -> &mut Self {
        self.observed[unit] = Observed::default();
        self
    }

    /// Restarts a unit that has reported an outage. The new epoch is RUNNING, and has no findings yet.
    fn restart_during_outage(&mut self, unit: usize) -> &mut Self {
        self.find(unit, [finding("unavailable", Failing)]);
        self.observed[unit] = self.observed[unit].for_next_epoch();
        self.report(unit, UnitState::Running, None).find(unit, [])
    }

    fn without_findings(&mut self, unit: usize) -> &mut Self {
        self.observed[unit].findings = None;
        self
    }

    fn unassign(&mut self, unit: usize) -> &mut Self {
        self.unit(unit).holder = None;
        self.report(unit, UnitState::Unassigned, None).forget(unit)
    }

    fn without_workers(&mut self) -> &mut Self {
        self.placement_error = Some(PlacementError::NoWorker { draining: 0 });
        self
    }

    fn without_kafka(&mut self) -> &mut Self {
        self.without_kafka
            .insert(WorkerId::new("w"), "refused".to_owned());
        self
    }

    fn conflict(&mut self) -> &mut Self {
        self.conflicts.push(finding("conflict", Degraded));
        self
    }

    fn resync(&mut self) -> &mut Self {
        self.awaits_resync_report = true;
        self
    }

    fn overdue(&mut self) -> &mut Self {
        self.overdue_since_ms = Some(1);
        self
    }

    fn target(&mut self, target: TargetState) -> &mut Self {
        self.connector.target = target;
        self
    }

    fn edit(&mut self) -> &mut Self {
        self.connector.tasks_made_from = None;
        self
    }

    fn wait(&mut self, seconds: u64) -> &mut Self {
        self.now += Duration::from_secs(seconds);
        self
    }

    /// Stops the connector after runs with these outcomes and numbers of skipped records.
    fn ran(&mut self, results: &[(&str, u64)]) -> &mut Self {
        let runs = results.iter().zip(1..).map(|((outcome, skipped), number)| {
            let result = json!({"outcome": outcome, "reason": "no file", "records_read": 9,
                "records_written": 5, "records_skipped": skipped});
            json!({"number": number, "started_ms": 1, "ended_ms": 2, "result": result})
        });
        let mut connector = serde_json::to_value(&self.connector).unwrap();
        connector["runs"] = json!({"recent": runs.collect::<Vec<_>>()});
        self.connector = serde_json::from_str(&connector.to_string()).unwrap();
        self.target(TargetState::Stopped)
    }

    fn health(&self) -> v1::ConnectorHealth {
        let evidence = |unit, index: usize| UnitEvidence {
            unit,
            observed: self.observed[index].clone(),
        };
        let tasks = self.connector.tasks.iter().zip(TASK_0..);
        verdict(Evidence {
            uses_local_log: false,
            name: &self.name,
            connector: &self.connector,
            instance: evidence(&self.connector.unit, INSTANCE),
            tasks: tasks.map(|(task, index)| evidence(&task.unit, index)).collect(),
            placement_error: self.placement_error.clone(),
            without_kafka: &self.without_kafka,
            conflicts: self.conflicts.clone(),
            stored: Vec::new(),
            awaits_resync_report: self.awaits_resync_report,
            overdue_since_ms: self.overdue_since_ms,
            now: self.now,
        })
    }

    /// Formats the verdict, the codes with their tasks, and whether the verdict is partial.
    fn summary(&self) -> String {
        let health = self.health();
        let mut summary = format!("{:?}", health.verdict());
        for reason in &health.reasons {
            summary += &format!(" {}{:?}", reason.code, reason.tasks).replace("[]", "");
        }
        summary + if health.is_partial { " partial" } else { "" }
    }
}

type Row = (&'static str, fn(&mut Case) -> &mut Case);

#[track_caller]
fn check(tasks: usize, rows: &[Row]) {
    for (index, (expected, change)) in rows.iter().enumerate() {
        assert_eq!(
            change(&mut Case::running(tasks)).summary(),
            *expected,
            "row {index}"
        );
    }
}

#[test]
fn verdict_follows_unit_states_and_placement() {
    use TargetState::{Paused, Stopped};
    let rows: &[Row] = &[
        ("Healthy", |c| c),
        ("Failing failed", |c| c.fail(INSTANCE)),
        ("Failing failed[0, 1]", |c| c.fail(TASK_0).fail(TASK_1)),
        ("Failing failed[1] partial", |c| c.fail(TASK_1).forget(TASK_1)),
        ("Failing failed[0]", |c| c.fail(TASK_0).target(Paused)),
        ("Healthy", |c| c.fail(INSTANCE).target(Stopped)),
        // An automatic restart has not got past its start.
        ("Failing failed[0]", |c| {
            c.fail(TASK_0)
                .report(TASK_0, UnitState::Restarting, None)
                .wait(60)
        }),
        // An ordinary start or move.
        ("Healthy partial", |c| c.unassign(TASK_0)),
        ("Healthy partial", |c| {
            c.report(TASK_0, UnitState::Restarting, None)
        }),
        ("Failing unassigned[0]", |c| c.unassign(TASK_0).without_workers()),
        ("Failing unassigned", |c| {
            c.unassign(INSTANCE).unassign(TASK_0).without_workers()
        }),
        ("Healthy unassigned", |c| {
            c.unassign(INSTANCE).without_workers().target(Paused)
        }),
        ("Failing unavailable[0, 1]", Case::without_kafka),
        ("Healthy", |c| c.without_kafka().target(Paused)),
        // The tasks still have the previous configuration.
        ("Failing failed[0] partial", |c| c.fail(TASK_0).edit()),
        ("Healthy", |c| c.edit().wait(10)),
    ];
    check(2, rows);
}

#[test]
fn missing_evidence_expires_into_a_reason() {
    let rows: &[Row] = &[
        ("Healthy", Case::overdue),
        ("Degraded no-progress[0] partial", |c| {
            c.unassign(TASK_0).overdue()
        }),
        ("Degraded no-progress[0, 1] partial", |c| {
            c.forget(TASK_0).forget(TASK_1).overdue()
        }),
        ("Degraded no-progress partial", |c| {
            c.edit().forget(INSTANCE).overdue()
        }),
        ("Degraded no-progress[1] partial", |c| {
            c.report(TASK_1, UnitState::Restarting, None).overdue()
        }),
        ("Healthy partial", Case::resync),
        ("Degraded no-progress partial", |c| c.resync().overdue()),
        ("Healthy no-progress[0] partial", |c| {
            c.forget(TASK_0).target(TargetState::Paused).overdue()
        }),
        // A known problem explains the missing evidence.
        ("Failing failed[1] partial", |c| {
            c.fail(TASK_1).forget(TASK_1).overdue()
        }),
        ("Failing failed[1]", |c| c.fail(TASK_1).resync().overdue()),
    ];
    check(2, rows);
}

#[test]
fn commands_in_fixes_quote_the_name_for_a_shell() {
    let mut case = Case::running(0);
    case.name = ConnectorName::new("it's $(id)").unwrap();
    let without_tasks = case.edit().wait(10).health();
    for health in [without_tasks, case.fail(INSTANCE).health()] {
        let fix = &health.reasons[0].fix;
        assert!(fix.contains(r" 'it'\''s $(id)'"), "{fix}");
    }
}

#[test]
fn findings_are_merged_and_sorted_with_causes_first() {
    let rows: &[Row] = &[
        ("Healthy setting", |c| {
            c.find(INSTANCE, [finding("setting", Notice)])
        }),
        ("Degraded conflict", Case::conflict),
        ("Degraded unresolved-reference", |c| {
            c.find(INSTANCE, [finding("unresolved-reference", Degraded)])
        }),
        ("Degraded retained-log[0, 1]", |c| {
            let retained = || [finding("retained-log", Degraded)];
            c.find(TASK_0, retained()).find(TASK_1, retained())
        }),
        ("Failing no-progress[1] conflict setting", |c| {
            c.conflict().find(INSTANCE, [finding("setting", Notice)]);
            c.find(TASK_1, [finding("no-progress", Failing)])
        }),
        ("Failing unresolved-reference[0] failed", |c| {
            c.fail(INSTANCE)
                .find(TASK_0, [finding("unresolved-reference", Degraded)])
        }),
    ];
    check(2, rows);
}

#[test]
fn trace_is_a_reason_only_without_findings() {
    use UnitState::{Restarting, Running};
    let rows: &[Row] = &[
        ("Healthy partial", |c| c.without_findings(TASK_0)),
        ("Failing unavailable[0] partial", |c| {
            c.report(TASK_0, Running, Some(TRACE)).without_findings(TASK_0)
        }),
        ("Failing unavailable[0] partial", |c| {
            c.report(TASK_0, Restarting, Some(TRACE)).without_findings(TASK_0)
        }),
        // A user has restarted a failed task, whose status keeps the trace.
        ("Healthy partial", |c| {
            c.report(TASK_0, Restarting, Some(TRACE)).forget(TASK_0)
        }),
        ("Degraded skipped-records[0]", |c| {
            c.report(TASK_0, Running, Some(TRACE))
                .find(TASK_0, [finding("skipped-records", Degraded)])
        }),
    ];
    check(1, rows);
}

#[test]
fn connector_without_tasks_is_judged_by_its_instance_and_last_run() {
    let rows: &[Row] = &[
        ("Healthy partial", |c| c.wait(9)),
        ("Degraded missing-input", |c| c.wait(10)),
        ("Failing unavailable", |c| {
            c.find(INSTANCE, [finding("unavailable", Failing)])
        }),
        ("Healthy", |c| c.wait(10).target(TargetState::Paused)),
        ("Healthy", |c| c.ran(&[("FAILED", 0), ("SUCCEEDED", 0)])),
        ("Failing run-failed", |c| {
            c.ran(&[("SUCCEEDED", 0), ("TIMED_OUT", 0)])
        }),
        ("Failing run-failed", |c| {
            c.ran(&[("FAILED", 0), ("CANCELLED", 0)])
        }),
        ("Degraded run-failed", |c| c.ran(&[("SUCCEEDED", 4)])),
        ("Healthy partial", |c| {
            c.ran(&[("FAILED", 0)]).target(TargetState::Running)
        }),
    ];
    check(0, rows);
}

#[test]
fn crash_loop_stays_failing_until_a_restart_outlasts_the_previous_one() {
    let mut case = Case::running(1);
    let failed = case.fail(TASK_0).health();
    assert_eq!(failed.reasons[0].message, "the task failed: login rejected");
    for attempt in [2, 4, 4] {
        case.wait(10).report(TASK_0, UnitState::Running, None);
        assert_eq!(case.wait(attempt).health(), failed);
        assert_eq!(case.fail(TASK_0).health(), failed);
    }
    case.wait(10).report(TASK_0, UnitState::Running, None);
    assert_eq!(case.wait(7).summary(), "Healthy");
    // A much later failure is a new one, so the next restart need not last as long.
    case.wait(600)
        .fail(TASK_0)
        .report(TASK_0, UnitState::Running, None);
    assert_eq!(case.wait(3).summary(), "Healthy");
}

#[test]
fn outage_outlasts_a_restart_until_the_unit_could_have_reported_it_again() {
    let rows: &[Row] = &[
        ("Failing unavailable[0]", |c| {
            c.restart_during_outage(TASK_0).wait(9)
        }),
        ("Healthy", |c| c.restart_during_outage(TASK_0).wait(10)),
        ("Healthy", |c| {
            c.restart_during_outage(TASK_0).target(TargetState::Paused)
        }),
        ("Failing failed[0]", |c| {
            c.restart_during_outage(TASK_0).fail(TASK_0)
        }),
        // The new epoch has reported the outage, and then its end.
        ("Healthy", |c| {
            c.restart_during_outage(TASK_0);
            c.find(TASK_0, [finding("unavailable", Failing)]).find(TASK_0, [])
        }),
        // A pause does not revive an outage that is over.
        ("Healthy", |c| {
            c.restart_during_outage(TASK_0).wait(10);
            c.report(TASK_0, UnitState::Paused, None)
                .report(TASK_0, UnitState::Running, None)
        }),
    ];
    check(1, rows);
}

#[test]
fn reasons_of_many_tasks_are_limited() {
    let mut case = Case::running(2 * MAX_REASONS);
    for task in TASK_0..=2 * MAX_REASONS {
        case.report(task, UnitState::Failed, Some(&format!("error {task}")));
    }
    assert_eq!(case.health().reasons.len(), MAX_REASONS);
}

#[test]
fn findings_are_bounded_and_kept_only_for_the_current_assignment() {
    let state = assigned();
    let unit = UnitId::Connector(name());
    let epoch = state.unit(&unit).unwrap().epoch;
    let observations = Observations::default();

    let note = |worker: &str, Epoch(epoch)| {
        let mut findings = vec![finding("setting", Notice); 2 * MAX_FINDINGS];
        findings.push(v1::HealthReason {
            severity: 99,
            message: "é".repeat(MAX_TEXT_BYTES),
            ..v1::HealthReason::default()
        });
        let units = vec![v1::UnitHealth {
            unit: Some((&unit).into()),
            epoch,
            findings,
        }];
        observations.note_findings(&state, &WorkerId::new(worker), v1::HealthReports { units });
        observations.get(&unit, Epoch(epoch))?.findings
    };

    assert!(note("other", epoch).is_none());
    assert!(note("w", Epoch(0)).is_none());

    let kept = note("w", epoch).unwrap();
    assert_eq!((kept.len(), kept[0].severity()), (MAX_FINDINGS, Degraded));
    assert_eq!(kept[0].message.len(), MAX_TEXT_BYTES + '…'.len_utf8());

    observations.retain(|_| false);
    assert!(observations.get(&unit, epoch).is_none());
}

#[test]
fn message_of_a_trace_has_the_root_cause_and_no_frames() {
    let cases = [
        (
            "CE: Tolerance exceeded in error handler\nCaused by: CE: Unknown magic byte!\n",
            "Unknown magic byte!",
        ),
        (
            "CE: Tolerance exceeded in error handler",
            "Tolerance exceeded in error handler",
        ),
        (
            "CE: Cannot connect.\n\tat a.B.c(B.java:1)\nCaused by: CE: a.PoolException: exhausted\n\
             Caused by: java.sql.SQLException: attempt failed\n\t... 17 more\n\
             Caused by: CE: java.net.UnknownHostException: db\n\tat a.B.d(B.java:2)\n",
            "Cannot connect: SQLException: attempt failed: UnknownHostException: db",
        ),
        (
            "CE: java.sql.SQLException: Exception chain:\na.PSQLException: duplicate key\n  Detail: (id)=(7)\n\
             Caused by: java.sql.SQLException: Exception chain:\na.PSQLException: duplicate key\n",
            "SQLException: Exception chain: PSQLException: duplicate key",
        ),
        ("", "the worker reported no cause"),
    ];
    for (trace, expected) in cases {
        let trace = trace.replace("CE", "org.apache.kafka.connect.errors.ConnectException");
        assert_eq!(causes(&trace), expected);
    }
}
