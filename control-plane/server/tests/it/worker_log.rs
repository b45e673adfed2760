//! The log of a scripted worker: the lines that a test adds, and the pending read requests.

use std::sync::Mutex;
use std::time::Instant;

use towpath_types::UnitId;
use towpath_wire::v1;

/// A line with this message simulates a gap: earlier lines were evicted.
pub(crate) const PUSHES_OUT: &str = "pushes out";

pub(crate) struct ScriptedLog {
    id: String,
    state: Mutex<State>,
}

struct Logged {
    connector: String,
    line: v1::LogLine,
    at: Instant,
}

#[derive(Default)]
struct State {
    lines: Vec<Logged>,
    /// Pending read requests, with their IDs.
    waiting: Vec<(u64, v1::ReadLog)>,
}

impl ScriptedLog {
    /// Creates a log whose ID is unique to the process.
    pub(crate) fn new(process: &str) -> Self {
        Self {
            id: process.replace(' ', "-"),
            state: Mutex::default(),
        }
    }

    /// Handles a read request. Returns `None` if the request must wait for a line.
    pub(crate) fn asked(&self, id: u64, question: v1::ReadLog) -> Option<v1::LogRead> {
        let mut state = self.state.lock().unwrap();
        let read = self.read(&state.lines, &question);
        if read.lines.is_empty() && question.wait_ms > 0 {
            state.waiting.push((id, question));
            return None;
        }
        Some(read)
    }

    /// Adds a line and returns the responses to the requests that waited for it. The n-th line is timestamped n seconds
    /// after the epoch.
    pub(crate) fn add(&self, unit: &UnitId, message: &str) -> Vec<v1::WorkerAnswer> {
        let mut state = self.state.lock().unwrap();
        let sequence = state.lines.len() as u64 + 1;
        let line = v1::LogLine {
            sequence,
            time_ms: i64::try_from(sequence).unwrap() * 1_000,
            task: unit.task_number().map(towpath_types::TaskNumber::get),
            level: "INFO".to_owned(),
            target: "scripted".to_owned(),
            message: message.to_owned(),
            fields: vec![v1::LogField {
                name: "n".to_owned(),
                value: sequence.to_string(),
            }],
            worker: String::new(),
        };
        state.lines.push(Logged {
            connector: unit.connector_name().as_str().to_owned(),
            line,
            at: Instant::now(),
        });
        let waiting = std::mem::take(&mut state.waiting);
        let (answered, waiting): (Vec<_>, Vec<_>) = waiting
            .into_iter()
            .partition(|(_, question)| !self.read(&state.lines, question).lines.is_empty());
        state.waiting = waiting;
        let answer = |(request_id, question)| v1::WorkerAnswer {
            request_id,
            answer: Some(v1::worker_answer::Answer::LogRead(
                self.read(&state.lines, &question),
            )),
        };
        answered.into_iter().map(answer).collect()
    }

    /// Returns at most two lines, so that readers must page. Reports a gap if one of them is [`PUSHES_OUT`].
    fn read(&self, lines: &[Logged], question: &v1::ReadLog) -> v1::LogRead {
        let is_known = question.log == self.id;
        // A waiting request was sent before the line existed, so the age limit does not apply.
        let max_age = question.max_age_ms.filter(|_| question.wait_ms == 0);
        let is_young = |at: Instant| max_age.is_none_or(|age| at.elapsed().as_millis() <= u128::from(age));
        let wanted = lines.iter().filter(|Logged { connector, line, at }| {
            *connector == question.connector
                && (question.task.is_none() || line.task == question.task)
                && (if is_known {
                    line.sequence > question.after
                } else {
                    is_young(*at)
                })
        });
        let mut wanted: Vec<_> = wanted.map(|logged| logged.line.clone()).collect();
        if let Some(tail) = question.tail.filter(|_| !is_known) {
            wanted.drain(..wanted.len().saturating_sub(tail as usize));
        }
        let more = wanted.len() > 2;
        wanted.truncate(2);
        let newest = lines.len() as u64;
        v1::LogRead {
            log: self.id.clone(),
            read_to: if more { wanted[1].sequence } else { newest },
            has_gap: is_known && wanted.iter().any(|line| line.message == PUSHES_OUT),
            lines: wanted,
            more,
        }
    }
}
