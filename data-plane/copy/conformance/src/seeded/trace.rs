//! Prints a history's events and the target's actions, when a single seed is selected.

use towpath_copy::sink::{Action, Checkpoint, Stored};

use super::History;
use crate::model::Backend;
use crate::model::target::places_of;

impl<T: Backend> History<T> {
    #[expect(clippy::print_stdout, reason = "the test harness captures it")]
    pub(super) fn print(&self, event: &str) {
        if self.is_verbose {
            println!("{event} (source at {})", self.pipeline.database.end());
            let calls = self.pipeline.server().calls.replace(Vec::new());
            for action in calls.unwrap_or_default().concat() {
                println!("  {}", describe(&action));
            }
        }
    }
}

/// Prints the actions that led to a failure.
impl<T: Backend> Drop for History<T> {
    fn drop(&mut self) {
        let atomicity = self.pipeline.server().atomicity;
        let Self {
            kinds,
            references,
            sink_count,
            ..
        } = &*self;
        let scans = self.pipeline.database.scans;
        self.print(&format!(
            "the end: {kinds:?}, atomicity {atomicity:?}, {references:?}, {scans:?}, {sink_count} sinks"
        ));
    }
}

fn describe(action: &Action) -> String {
    match action {
        Action::Begin { .. } => "Begin".to_owned(),
        Action::Append(pages) => format!(
            "Append {:?}",
            pages
                .iter()
                .map(|page| (page.journal, page.offset))
                .collect::<Vec<_>>()
        ),
        Action::Commit(checkpoint) => describe_commit(checkpoint),
        _ => places_of(action)
            .iter()
            .fold(format!("{action:?}"), |text, place| {
                text.replace(
                    &format!("{place:?}"),
                    &format!("{:?} {}", place.role, place.number),
                )
            }),
    }
}

fn describe_commit(checkpoint: &Checkpoint) -> String {
    let stored = Stored {
        stream: checkpoint.stream.clone(),
        tables: checkpoint
            .tables
            .iter()
            .map(|table| table.state.clone())
            .collect(),
        ..Stored::default()
    };
    let state = stored.decode().unwrap();
    let mut lines = vec![format!(
        "Commit at {} {:?}",
        checkpoint.position, state.stream.journals
    )];
    lines.extend(
        state
            .tables
            .iter()
            .map(|table| format!("{} {:?} {:?}", table.name(), table.progress, table.hold)),
    );
    lines.join("\n    ")
}
