//! `events`: lists past events and who triggered them. With `--follow`, also streams new events.

use std::time::Duration;

use clap::Args;
use tokio::time::sleep;
use towpath_rest::events::{Caller, Event, KeyChange};

use super::pipelines::connectors_of;
use crate::api::EventQuery;
use crate::args::{OutputArgs, durations};
use crate::failure::CommandError;
use crate::output::{self, Documents, Format};
use crate::session::Session;
use crate::style::Style;
use crate::untrusted_text::sanitize_line;

/// The long-polling timeout of each request.
const WAIT: Duration = Duration::from_secs(20);
/// The delay before retrying after a lost connection. A new leader is elected within a second.
const PAUSE: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct EventsArgs {
    /// Name of an existing or deleted connector, or of a pipeline [default: all connectors and workers]
    #[arg(value_name = "CONNECTOR OR PIPELINE")]
    pub(crate) name: Option<String>,
    /// Keep printing new events
    #[arg(short, long)]
    pub(crate) follow: bool,
    /// Only events of this task
    #[arg(long, value_name = "NUMBER", requires = "name")]
    pub(crate) task: Option<u32>,
    /// Only events newer than this: 90s, 10m
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    pub(crate) since: Option<Duration>,
    #[command(flatten)]
    pub(crate) output: OutputArgs,
}

pub(super) async fn run(session: &Session<'_>, args: &EventsArgs) -> Result<(), CommandError> {
    let members = match &args.name {
        Some(name) => session.resolve_pipeline(name).await?.map(connectors_of),
        None => None,
    };
    let is_shown = |event: &Event| match &members {
        Some(members) => event
            .connector
            .as_ref()
            .is_some_and(|name| members.contains(name)),
        None => true,
    };

    let query = EventQuery {
        connector: args.name.as_deref().filter(|_| members.is_none()),
        task: args.task,
        max_age: args.since,
        ..EventQuery::default()
    };
    let format = args.output.format();
    if args.follow {
        return follow(session, query, format, is_shown).await;
    }

    let mut listed = session.cluster.events(&query).await?;
    listed.events.retain(is_shown);
    match format {
        Format::Table => print_lines(session, &listed.events, &mut 0),
        format => output::print(session.printer, format, &listed.events),
    }
    Ok(())
}

/// Streams events until standard output is closed. Keeps retrying while the cluster is unavailable.
async fn follow(
    session: &Session<'_>,
    mut query: EventQuery<'_>,
    format: Format,
    is_shown: impl Fn(&Event) -> bool,
) -> Result<(), CommandError> {
    let printer = session.printer;
    let mut width = 0;
    let mut is_lost = false;
    let mut documents = Documents::new(printer, format);
    while !printer.is_closed() {
        let mut listed = match session.cluster.events(&query).await {
            Ok(listed) => listed,
            Err(error) if !query.wait.is_zero() && error.is_transient() => {
                if !std::mem::replace(&mut is_lost, true) {
                    let error = sanitize_line(&error.to_string());
                    printer.warning(&format!("{error}; retrying until the cluster is available"));
                }
                sleep(PAUSE).await;
                continue;
            }
            Err(error) => return Err(error.into()),
        };

        is_lost = false;
        listed.events.retain(&is_shown);
        match format {
            Format::Table => print_lines(session, &listed.events, &mut width),
            // Print JSON Lines, so that programs can read the stream.
            Format::Json => listed.events.iter().for_each(|event| {
                let json = serde_json::to_string(event).expect("an event has a JSON form");
                printer.line(&json);
            }),
            Format::Yaml => listed.events.iter().for_each(|event| documents.print(event)),
        }

        query.after = listed.after;
        query.wait = WAIT.min(session.timeout / 2);
        // Suppress the progress message: waiting for events is normal here.
        printer.waiting_for("");
    }
    Ok(())
}

/// Prints events as aligned lines. `width` is the widest subject so far, which keeps later batches aligned with earlier
/// ones.
fn print_lines(session: &Session<'_>, events: &[Event], width: &mut usize) {
    let subjects: Vec<String> = events.iter().map(subject).collect();
    let widest = subjects.iter().map(|subject| subject.chars().count()).max();
    *width = (*width).max(widest.unwrap_or_default());
    let style = session.printer.style();
    for (event, subject) in events.iter().zip(&subjects) {
        let time = event.time.as_deref().unwrap_or_default();
        let padding = " ".repeat(width.saturating_sub(subject.chars().count()));
        let line = format!("{time}  {subject}{padding}  {}", sentence(event, style));
        session.printer.line(&line);
        for change in &event.changes {
            session.printer.line(&format!("    {}", difference(change)));
        }
        if event.more_changes > 0 {
            session
                .printer
                .line(&format!("    … and {} more keys", event.more_changes));
        }
    }
}

/// Formats the subject of an event: `orders`, `orders/0`, `orders/0-2,5`, or a worker name.
fn subject(event: &Event) -> String {
    let name = event.connector.as_ref().or(event.worker.as_ref());
    let name = sanitize_line(name.map_or("", String::as_str));
    if event.tasks.is_empty() {
        name
    } else {
        format!("{name}/{}", ranges(&event.tasks))
    }
}

fn ranges(tasks: &[u32]) -> String {
    let runs = tasks.chunk_by(|one, next| one.checked_add(1) == Some(*next));
    let runs = runs.filter_map(|run| match run {
        [] => None,
        [one] => Some(one.to_string()),
        [first, .., last] => Some(format!("{first}-{last}")),
    });
    runs.collect::<Vec<_>>().join(",")
}

fn sentence(event: &Event, style: Style) -> String {
    let mut text = match event.kind.as_str() {
        "FAILED" => style.red("failed"),
        "CHANGED" if event.changes.is_empty() && event.reason.is_none() => {
            "submitted again without a change".to_owned()
        }
        "OFFSETS_ALTERED" => "offsets altered".to_owned(),
        "OFFSETS_RESET" => "offsets reset".to_owned(),
        "WORKER_JOINED" => "worker joined".to_owned(),
        "WORKER_LEFT" => "worker stopped".to_owned(),
        "WORKER_LOST" => {
            "worker lost: its process died, or it was silent for longer than its lease".to_owned()
        }
        "WORKER_DRAINING" => "worker is drained".to_owned(),
        "WORKER_UNDRAINED" => "worker takes units again".to_owned(),
        other => sanitize_line(other).to_lowercase().replace('_', " "),
    };

    if let (Some(worker), Some(_)) = (&event.worker, &event.connector) {
        text += &match &event.from_worker {
            Some(from) => format!(" from {} to {}", sanitize_line(from), sanitize_line(worker)),
            None => format!(" on {}", sanitize_line(worker)),
        };
    }
    if let Some(by) = event.by.as_ref().map(caller).filter(|by| !by.is_empty()) {
        text += &format!(" by {by}");
    }
    if let Some(first) = &event.first_time {
        text += &format!(" ({} times since {first})", event.times);
    }
    if let Some(reason) = &event.reason {
        text += &format!(": {}", sanitize_line(reason));
    }
    text
}

/// Formats a caller like `alice with kcctl/0.1.0 from 10.0.0.9`, omitting unknown parts.
pub(super) fn caller(by: &Caller) -> String {
    let mut text = by.user.as_deref().map(sanitize_line).unwrap_or_default();
    for (word, part) in [("with", &by.client), ("from", &by.address)] {
        let Some(part) = part else { continue };
        if !text.is_empty() {
            text += &format!(" {word} ");
        }
        text += &sanitize_line(part);
    }
    text
}

pub(super) fn difference(KeyChange { key, before, after }: &KeyChange) -> String {
    let key = sanitize_line(key);
    let text = |value: &Option<String>| value.as_deref().map(sanitize_line).unwrap_or_default();
    match (before, after) {
        (Some(_), Some(_)) => format!("~ {key}: {} → {}", text(before), text(after)),
        (None, _) => format!("+ {key}: {}", text(after)),
        (Some(_), None) => format!("- {key}: {}", text(before)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_task_ids_are_formatted_as_a_range() {
        assert_eq!(ranges(&[0, 1, 2, 5, 7, 8]), "0-2,5,7-8");
        assert_eq!(ranges(&[4]), "4");
    }
}
