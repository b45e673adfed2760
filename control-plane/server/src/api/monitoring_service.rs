//! The `towpath.v1.Monitoring` service. Its methods are declared in `logs` and `load`.

use std::collections::HashMap;
use std::time::Duration;

use tokio::sync::mpsc;
use tokio::time::Instant;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Request, Response, Status};
use towpath_wire::parts::parts;
use towpath_wire::v1;
use towpath_wire::v1::monitoring_server::Monitoring;

use crate::app::{App, LogReader};
use crate::error::ApiError;
use crate::grpc::{GrpcApi, GrpcResult};

/// Maximum responses buffered for a client. While the client is slow, further lines stay on the workers.
const MAX_UNREAD: usize = 4;

/// A following client receives a message at least this often, so that it can detect a dead connection.
const KEEPALIVE_INTERVAL: Duration = Duration::from_secs(10);

type Sender = mpsc::Sender<Result<v1::LogLines, Status>>;

#[tonic::async_trait]
impl Monitoring for GrpcApi {
    type ReadLogsStream = ReceiverStream<Result<v1::LogLines, Status>>;

    async fn read_logs(&self, request: Request<v1::ReadLogsRequest>) -> GrpcResult<Self::ReadLogsStream> {
        let app = self.app_for(&request)?;
        let request = request.into_inner();
        let follow = request.follow;
        let reader = app.log_reader(request).await?;
        let (sender, lines) = mpsc::channel(MAX_UNREAD);
        let stop = self.stop.clone();
        self.tracker.spawn(async move {
            tokio::select! {
                ended = send_lines(&app, reader, follow, &sender) => {
                    if let Err(error) = ended {
                        // If the client has disconnected or its buffer is full, the stream just ends.
                        let _told = sender.try_send(Err(error.into())).is_ok();
                    }
                }
                () = sender.closed() => {}
                () = stop.cancelled() => {}
            }
        });
        Ok(Response::new(ReceiverStream::new(lines)))
    }

    async fn get_load(&self, request: Request<v1::GetLoadRequest>) -> GrpcResult<v1::Load> {
        let app = self.app_for(&request)?;
        Ok(Response::new(app.load().await?))
    }
}

/// Sends the existing lines. With `follow`, continues with new lines until the client disconnects.
async fn send_lines(app: &App, mut reader: LogReader, follow: bool, sender: &Sender) -> Result<(), ApiError> {
    send(sender, reader.read_all().await).await;
    if !follow {
        return Ok(());
    }
    let mut follower = app.follow_log(reader)?;
    loop {
        let end = Instant::now() + KEEPALIVE_INTERVAL;
        send(sender, follower.next(end).await?).await;
    }
}

async fn send(sender: &Sender, answer: v1::LogLines) {
    for part in in_parts(answer) {
        // Ignore the error: the calling task detects a disconnected client.
        let _is_there = sender.send(Ok(part)).await.is_ok();
    }
}

fn bytes_of(line: &v1::LogLine) -> usize {
    let fields = line
        .fields
        .iter()
        .map(|field| field.name.len() + field.value.len());
    line.worker.len() + line.target.len() + line.message.len() + fields.sum::<usize>()
}

/// Splits a response into messages of limited size. Each carries its own read positions, so that a client can resume
/// after any of them.
fn in_parts(answer: v1::LogLines) -> Vec<v1::LogLines> {
    let v1::LogLines {
        lines,
        read,
        mut missing,
    } = answer;
    let mut parts = parts(lines, bytes_of);
    if parts.is_empty() {
        parts.push(Vec::new());
    }

    // For each worker, the first sequence number in the later messages.
    let mut unread: HashMap<String, u64> = HashMap::new();
    let mut messages: Vec<v1::LogLines> = Vec::new();
    for lines in parts.into_iter().rev() {
        let mut read = read.clone();
        for position in &mut read {
            if let Some(first) = unread.get(&position.worker) {
                position.sequence = first.saturating_sub(1);
            }
        }
        for line in lines.iter().rev() {
            unread.insert(line.worker.clone(), line.sequence);
        }
        messages.push(v1::LogLines {
            lines,
            read,
            missing: std::mem::take(&mut missing),
        });
    }

    messages.reverse();
    messages
}

#[cfg(test)]
mod tests {
    use towpath_wire::parts::PART_BYTES;

    use super::*;

    #[test]
    fn every_log_chunk_carries_a_resume_position() {
        let line = |(worker, sequence): (&str, u64)| v1::LogLine {
            worker: worker.to_owned(),
            sequence,
            message: "x".repeat(PART_BYTES / 2),
            ..v1::LogLine::default()
        };
        let position = |(worker, sequence): (&str, u64)| v1::LogPosition {
            worker: worker.to_owned(),
            log: "l".to_owned(),
            sequence,
        };

        let messages = in_parts(v1::LogLines {
            lines: [("a", 5), ("b", 7), ("a", 6)].map(line).into(),
            read: [("a", 9), ("b", 8), ("c", 1)].map(position).into(),
            missing: Vec::new(),
        });

        let read: Vec<Vec<u64>> = messages
            .iter()
            .map(|message| message.read.iter().map(|at| at.sequence).collect())
            .collect();
        assert_eq!(read, [[5, 6, 1], [5, 8, 1], [9, 8, 1]]);
        assert_eq!(
            in_parts(v1::LogLines::default()).len(),
            1,
            "also an empty one is told"
        );
    }
}
