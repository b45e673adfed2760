//! Returns this process's buffered log lines for a connector.

use std::time::Duration;

use towpath_clock::now_ms;
use towpath_types::{ConnectorName, TaskNumber};
use towpath_wire::v1;
use towpath_wire::v1::worker_answer::Answer;

use super::error;
use crate::log_lines::{Begin, Wanted, kept};

const NO_LINES: &str =
    "This worker keeps no log lines: the program that embeds it configures its own logging";

pub(super) async fn read(question: v1::ReadLog, deadline: Duration) -> Answer {
    let Some(lines) = kept() else {
        return error(500, NO_LINES.to_owned());
    };
    let connector = match ConnectorName::new(&question.connector) {
        Ok(connector) => connector,
        Err(cause) => return error(400, format!("The name of the connector cannot be used: {cause}")),
    };

    let begin = if question.log == lines.id() {
        Begin::After(question.after)
    } else {
        let age = question
            .max_age_ms
            .map(|age| i64::try_from(age).unwrap_or(i64::MAX));
        Begin::Newest {
            since_ms: age.map_or(i64::MIN, |age| now_ms().saturating_sub(age)),
            tail: question
                .tail
                .map_or(usize::MAX, |tail| usize::try_from(tail).unwrap_or(usize::MAX)),
        }
    };

    let wanted = Wanted {
        connector,
        task: question.task.map(TaskNumber),
        begin,
    };
    let wait = Duration::from_millis(u64::from(question.wait_ms)).min(deadline);
    Answer::LogRead(lines.read(&wanted, wait).await)
}
