//! Reports the results of a command that changes many connectors and continues after a failure.

use std::collections::BTreeMap;

use futures::{StreamExt, stream};
use serde_json::json;
use towpath_types::TargetState;

use crate::api::{Change, if_found};
use crate::failure::{ApplyError, CommandError};
use crate::output::{Format, Outcomes};
use crate::session::{CONCURRENT_REQUESTS, Session};

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Action {
    Created,
    Updated,
    Paused,
    Stopped,
    Resumed,
    Deleted,
    Unchanged,
    /// The connector to delete did not exist.
    Absent,
}

impl Action {
    fn word(self) -> &'static str {
        match self {
            Self::Created => "created",
            Self::Updated => "updated",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
            Self::Resumed => "resumed",
            Self::Deleted => "deleted",
            Self::Unchanged => "unchanged",
            Self::Absent => "absent",
        }
    }

    fn sentence(self, name: &str) -> String {
        match self {
            Self::Unchanged => format!("Connector {name} is unchanged"),
            Self::Absent => format!("Connector {name} does not exist"),
            _ => format!("{self:?} connector {name}"),
        }
    }
}

impl From<TargetState> for Action {
    fn from(state: TargetState) -> Self {
        match state {
            TargetState::Running => Self::Resumed,
            TargetState::Paused => Self::Paused,
            TargetState::Stopped => Self::Stopped,
        }
    }
}

pub(super) struct Batch<'a> {
    session: &'a Session<'a>,
    outcomes: Outcomes<'a>,
    /// The number of connectors in the batch.
    total: usize,
    counts: BTreeMap<Action, usize>,
    failed: Vec<String>,
    /// The error of a batch with one connector, which is returned without a summary.
    only_error: Option<CommandError>,
}

impl<'a> Batch<'a> {
    pub(super) fn new(session: &'a Session<'a>, format: Format, total: usize) -> Self {
        Self {
            session,
            outcomes: Outcomes::new(session.printer, format),
            total,
            counts: BTreeMap::new(),
            failed: Vec::new(),
            only_error: None,
        }
    }

    pub(super) fn done(&mut self, name: &str, actions: &[Action]) {
        for action in actions {
            *self.counts.entry(*action).or_default() += 1;
            let outcome = json!({"name": name, "action": action.word()});
            self.outcomes.add(&action.sentence(name), outcome);
        }
    }

    /// Reports that a connector "was not `past`".
    pub(super) fn failed(&mut self, name: &str, past: &'static str, source: CommandError) {
        let error = CommandError::not_done(&[name.to_owned()], 0, past, source);
        self.failed.push(name.to_owned());
        if self.total == 1 {
            self.only_error = Some(error);
        } else {
            error.print(self.session.printer);
        }
    }

    pub(super) fn has_failures(&self) -> bool {
        !self.failed.is_empty()
    }

    pub(super) fn has_failed(&self, name: &str) -> bool {
        self.failed.iter().any(|failed| failed == name)
    }

    pub(super) async fn delete(&mut self, names: &[String]) {
        let session = self.session;
        let results = stream::iter(names).map(|name| async move {
            let result = if_found(session.cluster.change(name, Change::Delete).await);
            if matches!(result, Ok(Some(()))) {
                super::delete::warn_of_leftovers(session, name).await;
            }
            (name, result)
        });
        let mut results = std::pin::pin!(results.buffered(CONCURRENT_REQUESTS));
        while let Some((name, result)) = results.next().await {
            match result {
                Ok(Some(())) => self.done(name, &[Action::Deleted]),
                Ok(None) => self.done(name, &[Action::Absent]),
                Err(error) => self.failed(name, "deleted", error.into()),
            }
        }
    }

    /// Prints the collected results, and returns a summary as the error if a connector failed.
    pub(super) fn finish(self) -> Result<(), CommandError> {
        self.outcomes.finish();
        if let Some(error) = self.only_error {
            return Err(error);
        }
        if self.failed.is_empty() {
            return Ok(());
        }
        let counts = self.counts.iter();
        let counts: Vec<_> = counts
            .map(|(action, count)| format!("{count} {}", action.word()))
            .collect();
        Err(ApplyError::Summary {
            failed: self.failed,
            total: self.total,
            done: counts.join(", "),
        }
        .into())
    }
}
