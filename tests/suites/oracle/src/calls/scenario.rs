//! A scenario: a scripted connector, and what its user does to it. The same seed gives the same scenario everywhere.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::{Value as Json, json};

const STRING_CONVERTER: &str = "org.apache.kafka.connect.storage.StringConverter";
const EXCEPTIONS: [&str; 3] = ["retriable", "client", "fatal"];

#[derive(Debug)]
pub(super) struct Scenario {
    pub(super) seed: u64,
    pub(super) kind: Kind,
    /// `errors.tolerance=all`.
    pub(super) tolerates_errors: bool,
    /// The steps, in the notation of `Script.java`.
    script: Vec<String>,
    /// Each action, with the milliseconds to wait before it.
    pub(super) actions: Vec<(u64, Action)>,
}

#[derive(Debug)]
pub(super) enum Kind {
    Source(Source),
    Sink(Sink),
}

#[derive(Debug)]
pub(super) struct Source {
    /// `transaction.boundary`, or `None` without exactly-once.
    pub(super) boundary: Option<Boundary>,
    /// Whether the task overrides `commit` and `commitRecord`.
    pub(super) acknowledges: bool,
    poll_ms: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Boundary {
    Poll,
    Interval,
    Connector,
}

#[derive(Debug)]
pub(super) struct Sink {
    pub(super) variant: Variant,
    is_cooperative: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variant {
    Plain,
    /// The DLQ takes the reported records, and those that a transform rejects.
    DeadLetters,
    /// The DLQ rejects every record.
    FullDeadLetters,
    /// `auto.offset.reset=latest`.
    Latest,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Pause,
    /// Pauses the connector, and restarts a task before resuming it.
    RestartPaused,
    /// Restarts the last task. With two tasks, that is a rebalance for the first.
    Restart,
    Reconfigure,
    /// Changes the number of tasks from one to two, or back.
    Scale,
    Stop,
}

impl Scenario {
    pub(super) fn from_seed(seed: u64) -> Self {
        let rng = &mut StdRng::seed_from_u64(seed);
        let (kind, mut script) = if rng.random_bool(0.5) {
            source(rng)
        } else {
            sink(rng)
        };
        let variant = match &kind {
            Kind::Sink(sink) => Some(sink.variant),
            Kind::Source(_) => None,
        };
        if variant != Some(Variant::Latest) && rng.random_bool(0.3) {
            script.push(connector_step(rng));
        }

        let mut choices = vec![
            Action::Pause,
            Action::RestartPaused,
            Action::Restart,
            Action::Reconfigure,
            Action::Stop,
        ];
        // With `latest`, Kafka Connect commits nothing for a task that has only the quiet partition.
        if variant.is_some_and(|variant| variant != Variant::Latest) {
            choices.extend([Action::Scale, Action::Scale, Action::Restart]);
        }
        let mut actions: Vec<_> = (0..4)
            .map(|_| (rng.random_range(0..800), pick(rng, &choices)))
            .collect();
        if variant == Some(Variant::Latest) {
            actions[1].1 = Action::Stop;
        }

        Self {
            seed,
            kind,
            tolerates_errors: match variant {
                None => rng.random_bool(0.4),
                Some(Variant::DeadLetters | Variant::FullDeadLetters) => true,
                Some(Variant::Plain | Variant::Latest) => false,
            },
            script,
            actions,
        }
    }

    pub(super) fn is_exactly_once(&self) -> bool {
        matches!(&self.kind, Kind::Source(source) if source.boundary.is_some())
    }

    pub(super) fn has_action(&self, action: Action) -> bool {
        self.actions.iter().any(|(_, own)| *own == action)
    }

    /// Returns the configuration of a connector, whose topic has the same name.
    pub(super) fn config(&self, name: &str) -> Json {
        let mut config = json!({
            "name": name,
            "oracle.script": self.script.join(" "),
            "key.converter": STRING_CONVERTER,
            "value.converter": STRING_CONVERTER,
            "errors.tolerance": if self.tolerates_errors { "all" } else { "none" },
            // Disable automatic restarts. The scenario restarts failed tasks itself, because Kafka Connect does not.
            "restart.policy": "none",
            // Towpath runs Kafka's transforms natively. A Java transform would keep it from polling ahead.
            "transforms": "drop,cast",
            "transforms.drop.type": "org.apache.kafka.connect.transforms.Filter",
            "transforms.drop.predicate": "tombstone",
            "transforms.cast.type": "org.apache.kafka.connect.transforms.Cast$Value",
            "transforms.cast.spec": "int32",
            "predicates": "tombstone",
            "predicates.tombstone.type": "org.apache.kafka.connect.transforms.predicates.RecordIsTombstone",
        });

        match &self.kind {
            Kind::Source(source) => source.configure(&mut config, name),
            Kind::Sink(sink) => sink.configure(&mut config, name),
        }
        config
    }
}

impl Source {
    fn configure(&self, config: &mut Json, name: &str) {
        config["connector.class"] = json!("towpath.scripted.ScriptedSource");
        config["oracle.acknowledges"] = json!(self.acknowledges.to_string());
        config["oracle.poll.ms"] = json!(self.poll_ms.to_string());
        if let Some(boundary) = self.boundary {
            config["transaction.boundary"] = json!(format!("{boundary:?}").to_lowercase());
            config["transaction.boundary.interval.ms"] = json!("700");
            // Use a separate offsets topic, because in a shared one another scenario's open transaction would block
            // this task's start.
            config["offsets.storage.topic"] = json!(format!("{name}-offsets"));
        }
    }
}

impl Sink {
    /// Whether the record at this offset fails a transform, and so goes to the DLQ instead of the task.
    pub(super) fn is_invalid(&self, offset: i64) -> bool {
        self.variant == Variant::DeadLetters && offset % 7 == 5
    }

    pub(super) fn has_dead_letters(&self) -> bool {
        matches!(self.variant, Variant::DeadLetters | Variant::FullDeadLetters)
    }

    fn configure(&self, config: &mut Json, name: &str) {
        config["connector.class"] = json!("towpath.scripted.ScriptedSink");
        config["topics"] = json!(name);
        config["consumer.override.heartbeat.interval.ms"] = json!("300");
        if self.is_cooperative {
            config["consumer.override.partition.assignment.strategy"] =
                json!("org.apache.kafka.clients.consumer.CooperativeStickyAssignor");
        }
        if self.variant == Variant::Latest {
            config["consumer.override.auto.offset.reset"] = json!("latest");
        }
        if self.has_dead_letters() {
            config["errors.deadletterqueue.topic.name"] = json!(format!("{name}-dead"));
            config["errors.deadletterqueue.context.headers.enable"] = json!("true");
            config["transforms"] = json!("drop,cast,rename");
            config["transforms.rename.type"] = json!("org.apache.kafka.connect.transforms.RegexRouter");
            config["transforms.rename.regex"] = json!(".+");
            config["transforms.rename.replacement"] = json!("renamed");
        }
    }
}

fn pick<T: Copy>(rng: &mut StdRng, choices: &[T]) -> T {
    *choices.choose(rng).expect("there are choices")
}

/// Returns a step for one of the first `among` calls of this name.
fn step(rng: &mut StdRng, call: &str, among: u32, choices: &[&str]) -> String {
    let number = rng.random_range(1..=among);
    format!("{call}#{number}-{number}={}", pick(rng, choices))
}

fn connector_step(rng: &mut StdRng) -> String {
    match rng.random_range(0..4) {
        0 => step(rng, "connectorStart", 3, &EXCEPTIONS),
        1 => step(rng, "connectorStart", 2, &["reconfigure", "raise"]),
        2 => step(rng, "taskConfigs", 3, &EXCEPTIONS),
        _ => step(rng, "connectorStop", 2, &EXCEPTIONS),
    }
}

fn source(rng: &mut StdRng) -> (Kind, Vec<String>) {
    let boundaries = [Boundary::Poll, Boundary::Interval, Boundary::Connector];
    let source = Source {
        boundary: rng.random_bool(0.5).then(|| pick(rng, &boundaries)),
        acknowledges: rng.random_bool(0.7),
        poll_ms: pick(rng, &[40, 150, 400, 1200]),
    };

    let polls = 6000 / source.poll_ms;
    let mut script = Vec::new();
    for _ in 0..rng.random_range(0..5) {
        script.push(match rng.random_range(0..9) {
            0 | 1 => step(rng, "poll", polls, &["invalid", "dropped", "slow"]),
            2 | 3 => step(rng, "poll", polls, &EXCEPTIONS),
            4 => step(rng, "start", 3, &["retriable", "client", "fatal", "slow"]),
            5 => step(rng, "commit", 6, &["retriable", "client", "fatal", "slow"]),
            6 => step(rng, "commitRecord", polls, &EXCEPTIONS),
            7 => step(rng, "stop", 3, &["retriable", "client", "fatal", "slow"]),
            _ if source.boundary == Some(Boundary::Connector) => step(rng, "poll", polls, &["last", "abort"]),
            _ => step(rng, "poll", polls, &["invalid"]),
        });
    }

    // Keep only one step per call, because steps can conflict, such as taking a record and then throwing.
    script.sort();
    script.dedup_by(|one, other| one.split('=').next() == other.split('=').next());
    (Kind::Source(source), script)
}

fn sink(rng: &mut StdRng) -> (Kind, Vec<String>) {
    use Variant::{DeadLetters, FullDeadLetters, Latest, Plain};
    let sink = Sink {
        variant: pick(
            rng,
            &[
                Plain,
                Plain,
                Plain,
                DeadLetters,
                DeadLetters,
                FullDeadLetters,
                Latest,
            ],
        ),
        is_cooperative: rng.random_bool(0.4),
    };

    let mut script = Vec::new();
    match sink.variant {
        Latest => return (Kind::Sink(sink), script),
        FullDeadLetters => return (Kind::Sink(sink), vec![step(rng, "put", 3, &["awaitReport"])]),
        DeadLetters => {
            let reports = ["report", "awaitReport", "awaitOldReport", "awaitRebuiltReport"];
            script.push(step(rng, "put", 5, &reports));
        }
        Plain => {}
    }

    // Kafka Connect can commit past unwritten records if `preCommit` fails while a `put` is being retried.
    let retries_puts = rng.random_bool(0.6);
    for _ in 0..rng.random_range(1..4) {
        script.push(sink_step(rng, retries_puts));
    }
    (Kind::Sink(sink), script)
}

fn sink_step(rng: &mut StdRng, retries_puts: bool) -> String {
    let requests = [
        "seek",
        "pause",
        "timeout",
        "requestCommit",
        "requestCommitLater",
        "slow",
    ];
    match rng.random_range(0..10) {
        0..=2 if retries_puts => {
            let first = rng.random_range(1..=4);
            let steps = pick(rng, &["retriable", "timeout+retriable", "seek+retriable"]);
            format!("put#{first}-{}={steps}", first + pick(rng, &[0, 3]))
        }
        0..=2 => step(rng, "preCommit", 8, &EXCEPTIONS),
        3 => step(rng, "put", 4, &["client", "fatal"]),
        4 => step(rng, "put", 4, &requests),
        5 => step(rng, "open", 3, &[&EXCEPTIONS[..], &requests].concat()),
        6 => step(
            rng,
            "close",
            3,
            &["retriable", "client", "fatal", "requestCommit", "slow"],
        ),
        7 => "preCommit#1-1000000=requestCommit".to_owned(),
        8 => step(rng, "preCommit", 8, &["pause", "timeout", "slow"]),
        _ => {
            let call = pick(rng, &["start", "stop"]);
            step(rng, call, 3, &EXCEPTIONS)
        }
    }
}
