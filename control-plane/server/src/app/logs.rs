//! Reads a connector's log lines from the workers, which store them. A reader asks each worker for the lines after its
//! last position and merges the responses by time.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::{BoxFuture, join_all};
use futures::stream::FuturesUnordered;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::Instant;
use towpath_raft::{ClusterStore, Reads as _};
use towpath_types::{SessionId, WorkerId};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;
use towpath_wire::v1::worker_request::Request;

use super::App;
use super::asking::error_from_answer;
use crate::error::ApiError;
use crate::leader;
use crate::sessions::{AskError, Directory, LiveSession};

/// How long a worker waits for a new line before it sends an empty response.
const WAIT: Duration = Duration::from_secs(10);
/// Timeout for a worker's response, in addition to `WAIT`. It is short because the worker keeps the lines in memory.
const DEADLINE: Duration = Duration::from_secs(5);
/// How long to wait for registered workers to reconnect, for example after a leader change.
const RECONNECT: Duration = Duration::from_secs(1);
/// Maximum lines in one response. The newest are kept.
const MAX_LINES: u32 = 10_000;
/// Lines that arrive from different workers within this window are sorted together.
const MERGE_WINDOW: Duration = Duration::from_millis(50);
/// Delay before retrying a busy worker.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Reads the lines of a connector from all workers, each line once.
#[derive(Debug)]
pub(crate) struct LogReader {
    store: Arc<dyn ClusterStore>,
    directory: Arc<Directory>,
    query: v1::ReadLogsRequest,
    began: Instant,
    /// Each worker's log ID and the last sequence number read, by worker name.
    read: BTreeMap<String, (String, u64)>,
}

/// Follows the logs as new lines arrive. Dropping it cancels the in-flight requests.
pub(crate) struct LogFollower {
    reader: LogReader,
    changes: watch::Receiver<()>,
    asked: FuturesUnordered<BoxFuture<'static, Asked>>,
    /// Sessions that have a pending request or can no longer respond.
    busy: BTreeSet<SessionId>,
    _slot: OwnedSemaphorePermit,
}

/// A session and its answer.
type Asked = (Arc<LiveSession>, Result<Answer, AskError>);

impl App {
    pub(crate) async fn log_reader(&self, query: v1::ReadLogsRequest) -> Result<LogReader, ApiError> {
        self.leader_only()?;
        let is_known = self
            .read(|state| state.connector(&query.connector).is_some())
            .await?;
        if !is_known {
            return Err(ApiError::ConnectorNotFound(query.connector));
        }
        if query.read.is_empty() {
            self.await_all_workers().await;
        }
        let read = query.read.iter().cloned();
        Ok(LogReader {
            store: Arc::clone(&self.node.store),
            directory: Arc::clone(&self.node.directory),
            read: read.map(|at| (at.worker, (at.log, at.sequence))).collect(),
            query,
            began: Instant::now(),
        })
    }

    pub(crate) fn follow_log(&self, reader: LogReader) -> Result<LogFollower, ApiError> {
        let slot = Arc::<Semaphore>::clone(&self.node.log_followers).try_acquire_owned();
        Ok(LogFollower {
            changes: reader.directory.changes(),
            reader,
            asked: FuturesUnordered::new(),
            busy: BTreeSet::new(),
            _slot: slot.map_err(|_| ApiError::Overloaded)?,
        })
    }

    /// Waits briefly for all registered workers to connect. The wait is bounded, because a dead worker never will.
    async fn await_all_workers(&self) {
        let mut changes = self.node.directory.changes();
        let connected = async {
            while !silent(&*self.node.store, &self.node.directory).is_empty()
                && changes.changed().await.is_ok()
            {}
        };
        // A timeout is fine: the response names the missing workers.
        let _all_there = tokio::time::timeout(RECONNECT, connected).await.is_ok();
    }
}

/// Returns the workers that are registered but not connected.
fn silent(store: &dyn ClusterStore, directory: &Directory) -> Vec<WorkerId> {
    let live = directory.live_workers();
    store.read_local(|state| {
        let workers = state.workers().keys();
        workers.filter(|id| !live.contains(id)).cloned().collect()
    })
}

impl LogReader {
    /// Reads all lines that are currently available.
    pub(crate) async fn read_all(&mut self) -> v1::LogLines {
        let sessions = self.directory.sessions();
        let asked = join_all(sessions.iter().map(|session| self.read_worker(session))).await;

        let mut lines = Vec::new();
        let mut missing = Vec::new();
        for (session, (read, problem)) in sessions.iter().zip(asked) {
            let worker = session.reporter.worker.as_str();
            missing.extend(problem.map(|reason| missing_lines(worker, reason)));
            if read.iter().any(|read| read.has_gap) {
                missing.push(gap(worker));
            }
            for read in read {
                lines.extend(self.take(worker, read));
            }
        }

        if self.query.read.is_empty() {
            // Report disconnected workers only on the first read. A resuming client gets their lines when they
            // reconnect.
            let reason = "it is not connected to the control plane";
            let silent = silent(&*self.store, &self.directory);
            missing.extend(
                silent
                    .iter()
                    .map(|worker| missing_lines(worker.as_str(), reason.to_owned())),
            );
        }

        sort(&mut lines);
        if self.query.read.is_empty() {
            let tail = usize::try_from(self.tail()).unwrap_or(usize::MAX);
            lines.drain(..lines.len().saturating_sub(tail));
        }

        self.answer(lines, missing)
    }

    /// Reads one worker's lines page by page. Also returns the error if the read is incomplete.
    async fn read_worker(&self, session: &LiveSession) -> (Vec<v1::LogRead>, Option<String>) {
        let mut question = self.question(session.reporter.worker.as_str(), Duration::ZERO);
        let mut parts = Vec::new();
        loop {
            let read = match session.ask(Request::ReadLog(question.clone()), DEADLINE).await {
                Ok(Answer::LogRead(read)) => read,
                Ok(other) => return (parts, Some(error_from_answer(other).to_string())),
                Err(error) => return (parts, Some(error.to_string())),
            };
            question.log.clone_from(&read.log);
            question.after = read.read_to;
            let more = read.more;
            parts.push(read);
            if !more {
                return (parts, None);
            }
        }
    }

    fn question(&self, worker: &str, wait: Duration) -> v1::ReadLog {
        let (log, after) = self.read.get(worker).cloned().unwrap_or_default();
        let is_first = self.read.is_empty();
        // Set the age limit so that a late-connecting worker returns all lines logged since the read began, but none
        // older than requested. A resuming client has seen none of that worker's lines.
        let max_age = match self.query.max_age_ms.map(Duration::from_millis) {
            None if is_first || !self.query.read.is_empty() => None,
            age => Some(age.unwrap_or_default() + self.began.elapsed()),
        };
        v1::ReadLog {
            connector: self.query.connector.clone(),
            task: self.query.task,
            log,
            after,
            max_age_ms: max_age.map(|age| u64::try_from(age.as_millis()).unwrap_or(u64::MAX)),
            tail: is_first.then(|| self.tail()),
            wait_ms: u32::try_from(wait.as_millis()).unwrap_or(u32::MAX),
        }
    }

    fn tail(&self) -> u32 {
        self.query.tail.unwrap_or(MAX_LINES).min(MAX_LINES)
    }

    /// Records the worker's new read position and returns its lines, tagged with the worker's name.
    fn take(&mut self, worker: &str, read: v1::LogRead) -> Vec<v1::LogLine> {
        self.read.insert(worker.to_owned(), (read.log, read.read_to));
        let mut lines = read.lines;
        for line in &mut lines {
            worker.clone_into(&mut line.worker);
        }
        lines
    }

    fn answer(&self, lines: Vec<v1::LogLine>, missing: Vec<v1::MissingLines>) -> v1::LogLines {
        let position = |(worker, (log, sequence)): (&String, &(String, u64))| v1::LogPosition {
            worker: worker.clone(),
            log: log.clone(),
            sequence: *sequence,
        };
        v1::LogLines {
            lines,
            read: self.read.iter().map(position).collect(),
            missing,
        }
    }
}

impl LogFollower {
    /// Waits until `end` for new lines. Not cancel-safe: dropping the future loses lines.
    ///
    /// # Errors
    /// Fails if this node is no longer the leader. The client can resume from the last response on the new leader.
    pub(crate) async fn next(&mut self, mut end: Instant) -> Result<v1::LogLines, ApiError> {
        let mut lines = Vec::new();
        let mut missing = Vec::new();
        let mut is_empty = true;
        loop {
            if !self.reader.directory.is_leading() {
                return Err(leader::elsewhere(&*self.reader.store));
            }

            self.ask();
            tokio::select! {
                Some((session, answer)) = self.asked.next() => {
                    let worker = session.reporter.worker.as_str();
                    match answer {
                        Ok(Answer::LogRead(read)) => {
                            self.busy.remove(&session.reporter.session);
                            if read.has_gap {
                                missing.push(gap(worker));
                            }
                            lines.extend(self.reader.take(worker, read));
                        }
                        // The session stays in `busy`, so it is not asked again.
                        Ok(other) => missing.push(missing_lines(worker, error_from_answer(other).to_string())),
                        Err(AskError::Gone) => {}
                        Err(AskError::Busy | AskError::TimedOut) => {
                            self.busy.remove(&session.reporter.session);
                        }
                    }
                }
                Ok(()) = self.changes.changed() => {}
                () = tokio::time::sleep_until(end) => break,
            }

            if is_empty && !(lines.is_empty() && missing.is_empty()) {
                is_empty = false;
                end = end.min(Instant::now() + MERGE_WINDOW);
            }
        }

        sort(&mut lines);
        Ok(self.reader.answer(lines, missing))
    }

    /// Sends a request to every connected worker that has none pending.
    fn ask(&mut self) {
        let sessions = self.reader.directory.sessions();
        let is_open = |id: &SessionId| sessions.iter().any(|session| session.reporter.session == *id);
        self.busy.retain(is_open);
        for session in sessions {
            if self.busy.insert(session.reporter.session.clone()) {
                let question = self.reader.question(session.reporter.worker.as_str(), WAIT);
                self.asked.push(Box::pin(ask(session, question)));
            }
        }
    }
}

async fn ask(session: Arc<LiveSession>, question: v1::ReadLog) -> Asked {
    let answer = session.ask(Request::ReadLog(question), WAIT + DEADLINE).await;
    if matches!(answer, Err(AskError::Busy | AskError::TimedOut)) {
        tokio::time::sleep(RETRY_DELAY).await;
    }
    (session, answer)
}

/// Sorts lines by time. Each worker's lines keep their order, even if its clock was set back.
fn sort(lines: &mut Vec<v1::LogLine>) {
    let mut latest: HashMap<String, i64> = HashMap::new();
    let mut timed: Vec<(i64, v1::LogLine)> = Vec::with_capacity(lines.len());
    for line in lines.drain(..) {
        let time = latest.entry(line.worker.clone()).or_insert(line.time_ms);
        *time = line.time_ms.max(*time);
        timed.push((*time, line));
    }
    timed.sort_by_key(|(time, _)| *time);
    lines.extend(timed.into_iter().map(|(_, line)| line));
}

fn gap(worker: &str) -> v1::MissingLines {
    missing_lines(worker, "it logs more than it keeps".to_owned())
}

fn missing_lines(worker: &str, reason: String) -> v1::MissingLines {
    v1::MissingLines {
        worker: worker.to_owned(),
        reason,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_lines_are_sorted_by_time_preserving_per_worker_order() {
        let line = |(worker, time_ms, message): (&str, i64, &str)| v1::LogLine {
            worker: worker.to_owned(),
            time_ms,
            message: message.to_owned(),
            ..v1::LogLine::default()
        };
        // The clock of `a` was set back after its second line.
        let lines = [
            ("a", 1, "1"),
            ("a", 9, "4"),
            ("a", 2, "5"),
            ("b", 3, "2"),
            ("b", 5, "3"),
            ("b", 10, "6"),
        ];
        let mut lines: Vec<_> = lines.map(line).into();
        sort(&mut lines);
        let order: Vec<&str> = lines.iter().map(|line| line.message.as_str()).collect();
        assert_eq!(order, ["1", "2", "3", "4", "5", "6"]);
    }
}
