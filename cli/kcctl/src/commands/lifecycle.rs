//! `pause`, `resume`, `stop`, `delete` and `restart`. Connectors are processed in order, stopping at the first failure.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use clap::{Args, Subcommand};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::selection::{self, Selection};
use crate::api::{ApiError, Change, RestartTasks};
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::Outcomes;
use crate::session::Session;
use crate::version::{Feature, Version, require};

/// The `connector` subcommand of `pause`, `resume` and `delete`.
#[derive(Debug, Subcommand)]
pub(crate) enum ConnectorNoun {
    /// Applies the command to the named connectors
    #[command(alias = "connectors")]
    Connector {
        #[command(flatten)]
        selection: Selection,
        #[command(flatten)]
        output: OutputArgs,
    },
}

#[derive(Debug, Args)]
pub(crate) struct StopArgs {
    #[command(flatten)]
    pub(crate) selection: Selection,
    /// Do not wait for the tasks to stop; by default the command waits up to `--timeout`
    #[arg(long)]
    pub(crate) no_wait: bool,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RestartArgs {
    #[command(flatten)]
    pub(crate) selection: Selection,
    /// Restart tasks too
    #[arg(short, long, ignore_case = true)]
    pub(crate) tasks: Option<RestartTasks>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

#[derive(Debug, Args)]
pub(crate) struct RestartTaskArgs {
    /// Tasks, as my-connector/0
    #[arg(value_name = "NAME/ID", required = true)]
    pub(crate) tasks: Vec<TaskId>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

/// A task written as `connector/number`. The connector name may itself contain slashes.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct TaskId {
    pub(crate) connector: String,
    pub(crate) number: u32,
}

#[derive(Debug, thiserror::Error)]
#[error("Invalid connector/task name, expecting format 'connector-name/task-id'")]
pub(crate) struct NoTaskId;

impl FromStr for TaskId {
    type Err = NoTaskId;

    fn from_str(text: &str) -> Result<Self, NoTaskId> {
        let (connector, number) = text.rsplit_once('/').ok_or(NoTaskId)?;
        let number = number.parse().map_err(|_| NoTaskId)?;
        Ok(Self {
            connector: connector.to_owned(),
            number,
        })
    }
}

impl fmt::Display for TaskId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.connector, self.number)
    }
}

/// A state change and the words that describe it in the output.
#[derive(Clone, Copy)]
pub(super) struct Verb {
    change: Change,
    /// The capitalized past tense, for the start of a sentence.
    past: &'static str,
    /// The lowercase past tense.
    word: &'static str,
}

pub(super) const PAUSE: Verb = Verb {
    change: Change::Pause,
    past: "Paused",
    word: "paused",
};
pub(super) const RESUME: Verb = Verb {
    change: Change::Resume,
    past: "Resumed",
    word: "resumed",
};
pub(super) const DELETE: Verb = Verb {
    change: Change::Delete,
    past: "Deleted",
    word: "deleted",
};

const STOPPING: Feature = Feature::new("Stopping connectors", Version::new(3, 5));
/// How often to poll the status of a stopping connector.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

const RESTARTING_TASKS: Feature = Feature {
    what: "Restarting tasks en masse",
    since: Version::new(3, 0),
    hint: Some("restart single tasks with `kcctl restart task NAME/ID`"),
};

pub(super) async fn change(
    session: &Session<'_>,
    verb: Verb,
    noun: ConnectorNoun,
) -> Result<(), CommandError> {
    let ConnectorNoun::Connector { selection, output } = noun;
    let names = selection::names(session, &selection).await?;
    one_by_one(session, &names, verb.word, output, async |name| {
        session.cluster.change(name, verb.change).await?;
        if matches!(verb.change, Change::Delete) {
            super::delete::warn_of_leftovers(session, name).await;
        }
        Ok((
            format!("{} connector {name}", verb.past),
            json!({"name": name, "action": verb.word}),
        ))
    })
    .await
}

/// Sends the stop request to all connectors before waiting for any of them.
pub(super) async fn stop(session: &Session<'_>, args: &StopArgs) -> Result<(), CommandError> {
    require(&session.cluster, STOPPING).await?;
    let names = selection::names(session, &args.selection).await?;

    let mut stopping = names.as_slice();
    let mut refused = Ok(());
    for (index, name) in names.iter().enumerate() {
        if let Err(error) = session.cluster.change(name, Change::Stop).await {
            stopping = names.get(..index).unwrap_or_default();
            refused = Err(CommandError::not_done(&names, index, "stopped", error.into()));
            break;
        }
    }

    one_by_one(session, stopping, "stopped", args.output, async |name| {
        if !args.no_wait {
            await_stopped(session, name).await?;
        }
        Ok((
            format!("Stopped connector {name}"),
            json!({"name": name, "action": "stopped"}),
        ))
    })
    .await?;
    refused
}

/// Waits until the connector's tasks have stopped and committed their offsets.
pub(super) async fn await_stopped(session: &Session<'_>, name: &str) -> Result<(), ApiError> {
    let end = Instant::now() + session.timeout;
    loop {
        let status = match session.cluster.status(name).await {
            Ok(status) => status,
            // The connector has no status, so it never ran.
            Err(error) if error.is_not_found() => return Ok(()),
            Err(error) => return Err(error),
        };
        let connector = &status.connector;
        match (status.tasks.len(), connector.state.as_str()) {
            (0, "STOPPED" | "FAILED") => break,
            // No worker runs the connector; the trace has the reason.
            (0, "UNASSIGNED") if connector.trace.is_some() => return Ok(()),
            (tasks, _) if Instant::now() + POLL_INTERVAL > end => {
                return Err(ApiError::StillRunning {
                    tasks,
                    after: session.timeout,
                });
            }
            _ => sleep(POLL_INTERVAL).await,
        }
    }

    // Towpath's status can list no tasks while the last ones are still committing, but it answers readiness and offsets
    // requests only after they have finished. Try readiness first, because reading offsets may need Kafka. Kafka Connect
    // lacks that route, and a proxy may forbid it.
    if session.cluster.readiness(name).await?.is_some() {
        return Ok(());
    }
    session.cluster.offsets(name).await.map(drop)
}

pub(super) async fn restart(session: &Session<'_>, args: &RestartArgs) -> Result<(), CommandError> {
    if args.tasks.is_some() {
        require(&session.cluster, RESTARTING_TASKS).await?;
    }

    let names = selection::names(session, &args.selection).await?;
    one_by_one(session, &names, "restarted", args.output, async |name| {
        let status = session.cluster.restart(name, args.tasks).await?;
        let restarting = status.map(|status| {
            let tasks = status.tasks.iter();
            tasks.filter(|task| task.status.state == "RESTARTING").count()
        });
        Ok(match restarting {
            Some(count) => (
                format!("Restarted connector {name} and {count} task(s)"),
                json!({"name": name, "action": "restarted", "tasks": count}),
            ),
            None => (
                format!("Restarted connector {name}"),
                json!({"name": name, "action": "restarted"}),
            ),
        })
    })
    .await
}

pub(super) async fn restart_tasks(session: &Session<'_>, args: &RestartTaskArgs) -> Result<(), CommandError> {
    let mut outcomes = Outcomes::new(session.printer, args.output.format());
    let mut result = Ok(());
    for task in &args.tasks {
        result = session.cluster.restart_task(&task.connector, task.number).await;
        if result.is_err() {
            break;
        }
        outcomes.add(
            &format!("Restarted task {task}"),
            json!({"name": task.connector, "task": task.number, "action": "restarted"}),
        );
    }
    outcomes.finish();
    Ok(result?)
}

/// The output for one processed connector: a sentence for table format and an object for JSON or YAML.
type Done = (String, Value);

/// Runs `act` for each connector in order, and stops at the first failure. `word` is the action in the past tense.
pub(super) async fn one_by_one(
    session: &Session<'_>,
    names: &[String],
    word: &'static str,
    output: OutputArgs,
    act: impl AsyncFn(&str) -> Result<Done, ApiError>,
) -> Result<(), CommandError> {
    let mut outcomes = Outcomes::new(session.printer, output.format());
    for (index, name) in names.iter().enumerate() {
        match act(name).await {
            Ok((sentence, outcome)) => outcomes.add(&sentence, outcome),
            Err(error) => {
                outcomes.finish();
                return Err(CommandError::not_done(names, index, word, error.into()));
            }
        }
    }
    outcomes.finish();
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_last_slash_separates_connector_and_task() {
        let task: TaskId = "a/b/3".parse().unwrap();
        assert_eq!(
            task,
            TaskId {
                connector: "a/b".into(),
                number: 3
            }
        );
        assert_eq!(task.to_string(), "a/b/3");
        assert!("orders".parse::<TaskId>().is_err());
        assert!("orders/x".parse::<TaskId>().is_err());
    }
}
