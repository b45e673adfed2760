//! A fake gRPC service for logs and load. When followed, the log stream of `orders` is interrupted twice, as in a
//! leader change; then the connector is deleted.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::monitoring_server::Monitoring;

use crate::grpc_server::Fake;

type Answer<T> = Result<Response<T>, Status>;
type Lines = Vec<Result<v1::LogLines, Status>>;

pub(crate) struct FakeMonitoring {
    fake: Fake,
}

impl FakeMonitoring {
    pub(crate) fn new(fake: Fake) -> Self {
        Self { fake }
    }
}

/// Returns the log line with this sequence number.
fn line(sequence: u64) -> v1::LogLine {
    let field = |(name, value): (&str, &str)| v1::LogField {
        name: name.to_owned(),
        value: value.to_owned(),
    };
    let (level, task, message) = match sequence {
        1 => ("INFO", None, "connector started"),
        2 => ("WARN", Some(0), "the database\u{1b}[2J is away"),
        _ => ("ERROR", Some(0), "a.B: no\n\tat x"),
    };
    v1::LogLine {
        sequence,
        time_ms: 1_700_000_000_000 + i64::try_from(sequence).unwrap(),
        task,
        level: level.to_owned(),
        target: "towpath_jdbc".to_owned(),
        message: message.to_owned(),
        fields: vec![field(("retry_ms", "500"))],
        worker: "w1:8083".to_owned(),
    }
}

/// Returns the unread lines up to sequence number `last`.
fn lines(read: &[v1::LogPosition], last: u64) -> v1::LogLines {
    let first = read.first().map_or(1, |position| position.sequence + 1);
    v1::LogLines {
        lines: (first..=last).map(line).collect(),
        read: vec![v1::LogPosition {
            worker: "w1:8083".to_owned(),
            log: "f00".to_owned(),
            sequence: last,
        }],
        missing: vec![v1::MissingLines {
            worker: "w2:8083".to_owned(),
            reason: "it is older".to_owned(),
        }],
    }
}

#[tonic::async_trait]
impl Monitoring for FakeMonitoring {
    type ReadLogsStream = tokio_stream::Iter<std::vec::IntoIter<Result<v1::LogLines, Status>>>;

    async fn read_logs(&self, request: Request<v1::ReadLogsRequest>) -> Answer<Self::ReadLogsStream> {
        let v1::ReadLogsRequest {
            connector,
            task,
            tail,
            max_age_ms,
            follow,
            read,
        } = request.get_ref().clone();
        let read_to = read.first().map(|position| position.sequence);
        let age = max_age_ms.filter(|_| read.is_empty());
        self.fake.note(
            &format!("logs {connector} task {task:?} tail {tail:?} age {age:?} after {read_to:?}"),
            &request,
        );
        if connector != "orders" || read_to == Some(3) {
            return Err(Status::not_found(format!("Connector {connector} not found")));
        }
        let stream: Lines = if follow {
            let elsewhere = Status::unavailable("another node leads");
            vec![
                Ok(lines(&read, read_to.map_or(1, |last| last + 1))),
                Err(elsewhere),
            ]
        } else {
            vec![Ok(lines(&read, 3))]
        };
        Ok(Response::new(tokio_stream::iter(stream)))
    }

    async fn get_load(&self, _request: Request<v1::GetLoadRequest>) -> Answer<v1::Load> {
        let task = |task, load| v1::ConnectorTask {
            task,
            state: v1::UnitState::Running.into(),
            worker: "w1:8083".to_owned(),
            load,
            ..v1::ConnectorTask::default()
        };
        let busy = v1::TaskLoad {
            records_in: 5_000,
            records_out: 4_990,
            in_per_second: 1_234.5,
            out_per_second: 12.34,
            errors: 2,
            retries: 1,
            lag: None,
            ..v1::TaskLoad::default()
        };
        let orders = v1::ConnectorLoad {
            name: "orders".to_owned(),
            kind: v1::ConnectorKind::Source.into(),
            state: v1::UnitState::Running.into(),
            worker: "w1:8083".to_owned(),
            tasks: vec![task(0, Some(busy)), task(1, None)],
            ..v1::ConnectorLoad::default()
        };
        let worker = v1::WorkerLoad {
            name: "w1:8083".to_owned(),
            version: "0.1.0".to_owned(),
            state: v1::WorkerState::Live.into(),
            unit_count: 3,
            process: Some(v1::ProcessLoad {
                uptime_ms: 10_000,
                memory_bytes: Some(61_234_567),
                cpu_ms: Some(1_000),
                ..v1::ProcessLoad::default()
            }),
            problem: None,
        };
        Ok(Response::new(v1::Load {
            connectors: vec![orders],
            workers: vec![worker],
        }))
    }
}
