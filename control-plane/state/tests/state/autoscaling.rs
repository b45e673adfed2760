//! The autoscaler, against a model of a sink whose tasks each deliver 1,000 records per second.

use towpath_state::{Autoscaler, Autoscaling, Change, Expect, LagSample};
use towpath_types::{ConnectorKind, TargetState};

use crate::cluster::{Cluster, SOURCE, config, instance, name};

const SETTINGS: Autoscaling = Autoscaling {
    min_tasks: 1,
    max_tasks: 16,
    max_lag: 10_000,
    window_ms: 60_000,
};

#[derive(Default)]
struct Sink {
    autoscaler: Autoscaler,
    seconds: u64,
    tasks: u32,
    partitions: u32,
    lag: u64,
    is_stuck: bool,
}

impl Sink {
    fn new(tasks: u32, partitions: u32) -> Self {
        Self {
            tasks,
            partitions,
            ..Self::default()
        }
    }

    /// Runs with this many records arriving per second. Returns each new number of tasks.
    fn run(&mut self, minutes: u32, input: u64) -> Vec<u32> {
        let mut counts = Vec::new();
        for _ in 0..minutes * 6 {
            self.seconds += 10;
            self.lag += input * 10;
            let capacity = if self.is_stuck {
                0
            } else {
                u64::from(self.tasks.min(self.partitions)) * 10_000
            };
            let delivered = self.lag.min(capacity);
            self.lag -= delivered;
            let sample = LagSample {
                at_ms: self.seconds * 1_000,
                tasks: self.tasks,
                partitions: self.partitions,
                lag: self.lag,
                records_per_second: delivered as f64 / 10.0,
            };
            if let Some(scaling) = self.autoscaler.observe(SETTINGS, sample) {
                assert!(scaling.reason.starts_with(&format!("from {} to", self.tasks)));
                self.tasks = scaling.tasks;
                counts.push(scaling.tasks);
            }
        }
        counts
    }
}

#[test]
fn task_count_scales_with_the_input_rate_without_oscillating() {
    for input in [500, 1_050, 1_990, 3_000, 4_500, 9_900] {
        let mut sink = Sink::new(1, 32);
        sink.run(60, input);
        assert!(sink.lag <= SETTINGS.max_lag, "{input}: {}", sink.lag);
        assert!(
            u64::from(sink.tasks) <= input / 750 + 1,
            "{input}: {}",
            sink.tasks
        );
        assert_eq!(sink.run(240, input), [0; 0], "{input}");
        sink.run(40, 100);
        assert_eq!(sink.tasks, 1, "{input}");
    }
}

#[test]
fn autoscaler_on_a_new_leader_undershoots_only_once() {
    let mut sink = Sink::new(6, 32);
    let counts = sink.run(300, 4_500);
    assert_eq!(counts.iter().filter(|tasks| **tasks < 5).count(), 1, "{counts:?}");
    assert!(counts.len() <= 4 && sink.lag == 0, "{counts:?}");
}

#[test]
fn task_count_is_capped_by_partition_count_and_tasks_max() {
    assert_eq!(Sink::new(1, 6).run(60, 50_000), [2, 4, 6]);
    assert_eq!(Sink::new(1, 32).run(60, 50_000), [2, 4, 8, 16]);
    assert_eq!(Sink::new(8, 3).run(60, 50_000), [3]);
}

#[test]
fn a_short_burst_or_a_stuck_sink_adds_no_task() {
    let mut sink = Sink::new(1, 32);
    sink.lag = 40_000;
    assert_eq!(sink.run(30, 100), [0; 0]);
    sink.is_stuck = true;
    assert_eq!(sink.run(30, 5_000), [0; 0]);
}

#[test]
fn connector_instance_receives_the_current_task_count() {
    let mut cluster = Cluster::with_workers(1);
    let put = |max| Change::PutConnector {
        name: name("s"),
        config: config(&[
            ("connector.class", SOURCE),
            ("tasks.max", max),
            ("autoscale.min.tasks", "2"),
        ]),
        kind: ConnectorKind::Sink,
        expect: Expect::Any,
        initial_state: TargetState::Running,
        implementation: None,
        user_state: None,
        difference: None,
    };
    let count = |cluster: &Cluster| {
        let desired = cluster.state.desired_units(&"w1".into());
        desired
            .iter()
            .find(|desired| desired.unit == instance("s"))
            .unwrap()
            .task_count
    };
    cluster.must(put("8"));
    cluster.reconcile();
    assert_eq!(count(&cluster), Some(2));
    cluster.put_tasks("s", vec![config(&[]); 5]).unwrap();
    assert_eq!(count(&cluster), Some(5));
    cluster.must(put("3"));
    assert_eq!(count(&cluster), Some(3));
}
