//! Tests of when an outage is reported, and of the states that are shown for it.

use towpath_state::{Change, Reporter, UnitReport, WithoutKafka};
use towpath_types::{SessionId, WorkerId};

use super::*;
use crate::app::StatusView;
use crate::health::tests::assigned;
use crate::health::verdict::reason;

fn failing() -> v1::ConnectorHealth {
    v1::ConnectorHealth {
        verdict: v1::Verdict::Failing.into(),
        reasons: vec![reason("unavailable", v1::Severity::Failing, "refused", "")],
        ..v1::ConnectorHealth::default()
    }
}

#[test]
fn outage_is_reported_after_the_delay_and_outlasts_restarts() {
    // One character per second: failing, healthy, partial (?), and failing while paused or stopped.
    for (verdicts, expected) in [
        ("ffhhhff", "......."),
        ("ffffhhhf", "..FFFF.."),
        ("fff????hhf", "..FFFFFFFF"),
        ("f????hhh", "........"),
        ("fhfhf", "..FFF"),
        ("fffpppfff", "..F.....F"),
        ("fffsss", "..F..."),
    ] {
        let mut connector = assigned().connector("c").unwrap().clone();
        let mut outage = None;
        let mut now = Instant::now();
        let mut shown = String::new();
        for verdict in verdicts.chars() {
            now += INTERVAL;
            connector.target = match verdict {
                'p' => TargetState::Paused,
                's' => TargetState::Stopped,
                _ => TargetState::Running,
            };

            let mut health = failing();
            if matches!(verdict, 'h' | '?') {
                health.set_verdict(v1::Verdict::Healthy);
                health.is_partial = verdict == '?';
            }

            outage = Outage::next(outage, &connector, &health, 2 * INTERVAL, now);
            let is_reported = outage.as_ref().is_some_and(|outage| outage.is_reported);
            shown.push(if is_reported { 'F' } else { '.' });
        }
        assert_eq!(shown, expected, "{verdicts}");
    }
}

#[test]
fn failing_instance_without_tasks_is_shown_as_running_with_a_failed_task() {
    let (name, worker) = (ConnectorName::new("c").unwrap(), WorkerId::new("w"));
    let unit = UnitId::Connector(name.clone());
    for own in [UnitState::Running, UnitState::Restarting, UnitState::Failed] {
        let mut state = assigned();
        let from = Reporter {
            worker: worker.clone(),
            session: SessionId::new("s"),
        };
        let reports = vec![UnitReport {
            unit: unit.clone(),
            epoch: state.unit(&unit).unwrap().epoch,
            state: own,
            trace: None,
            version: None,
        }];
        state.apply(&Change::ReportUnitStates { from, reports }).unwrap();
        let status = StatusView::from_state(&state, "c", &WithoutKafka::new()).unwrap();
        assert_eq!(Overlay::default().apply(status.clone(), &state), status);

        let mut overlay = Overlay {
            is_enabled: true,
            failures: [(
                name.clone(),
                Failure::new(state.connector("c").unwrap(), &failing()),
            )]
            .into(),
            workers: [(worker.clone(), v1::WorkerVerdicts::default())].into(),
            ..Overlay::default()
        };
        let shown = overlay.apply(status, &state);
        let (_, task) = &shown.tasks[0];
        assert_eq!(
            (shown.connector.state, task.state, task.trace.as_deref()),
            (UnitState::Running, UnitState::Failed, Some("refused"))
        );
        assign_metrics(&mut overlay, &state, &name, failing());
        assert_eq!(overlay.workers[&worker].failed, [v1::UnitId::from(&unit)]);
    }
}
