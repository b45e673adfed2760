//! `migrate shadow`: runs connectors of Kafka Connect in Towpath, and reports how their results differ. Workers do the
//! comparing.

mod options;
mod report;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use tokio::signal::ctrl_c;
use tokio::time::{Instant, sleep};
use towpath_types::secrets::HIDDEN;
use towpath_wire::v1;

use super::debezium;
use super::sides::Sides;
use crate::args::{OutputArgs, durations};
use crate::commands::patch::key_and_value;
use crate::failure::{CommandError, MigrateError, Side};
use crate::output::{self, Format};

const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How often progress is printed without a terminal.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(60);
const CONVERTERS: [&str; 3] = ["key.converter", "value.converter", "header.converter"];

pub(super) const EXAMPLES: &str = "\
Examples:
  kcctl migrate shadow --connect http://connect:8083 --for 1h
          Compare all connectors for an hour
  kcctl migrate shadow orders-sink --connect prod --scratch connection.url=jdbc:postgresql://db/scratch
          Let a sink write to another database, and compare its tables with production's
  kcctl migrate shadow orders --connect prod --ignore value.loaded_at -o json
          Leave out a field that differs between any two runs";

#[derive(Debug, Args)]
pub(crate) struct ShadowArgs {
    /// The connectors [default: all connectors in Kafka Connect]
    #[arg(value_name = "NAME")]
    pub(super) names: Vec<String>,
    /// The Kafka Connect cluster: http(s)://HOST:PORT, or the name of a context
    #[arg(long, value_name = "URL|CONTEXT")]
    pub(super) connect: String,
    /// How long to compare new records [default: 10m]
    #[arg(long = "for", value_name = "DURATION", value_parser = durations::parse)]
    duration: Option<Duration>,
    /// Let each sink write to a scratch target, which this key selects. Can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    scratch: Vec<(String, String)>,
    /// Change a key for the shadow only, as you would before the move. Can be repeated
    #[arg(long, value_name = "KEY=VALUE", value_parser = key_and_value)]
    set: Vec<(String, String)>,
    /// Do not compare this field or its subfields, named as in the result. Can be repeated
    #[arg(long, value_name = "FIELD", value_parser = options::field)]
    ignore: Vec<String>,
    /// The fewest records or rows that count as the same [default: 10]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..))]
    min_records: Option<u32>,
    /// How long either runtime may take to catch up with the other [default: 1m]
    #[arg(long, value_name = "DURATION", value_parser = durations::parse)]
    lag_timeout: Option<Duration>,
    /// Run plugins that Towpath does not know. Pass this only if their input can be read twice
    #[arg(long)]
    allow_unknown_plugins: bool,
    #[command(flatten)]
    output: OutputArgs,
}

struct Shadows<'a> {
    sides: &'a Sides<'a>,
    args: &'a ShadowArgs,
    /// The latest state of each connector's shadow.
    latest: RefCell<Vec<v1::Shadow>>,
}

pub(super) async fn run(sides: &Sides<'_>, names: &[String], args: &ShadowArgs) -> Result<(), CommandError> {
    let printer = sides.towpath.printer;
    let unstarted = |name: &String| v1::Shadow {
        connector: name.clone(),
        state: report::RUNNING.to_owned(),
        ..v1::Shadow::default()
    };
    let shadows = Shadows {
        sides,
        args,
        latest: RefCell::new(names.iter().map(unstarted).collect()),
    };
    Box::pin(options::check_keys(&shadows, names)).await?;

    let all = |cancel| {
        let shadows = &shadows;
        join_all((0..names.len()).map(move |index| shadows.run_one(index, cancel)))
    };
    tokio::select! {
        _ = all(false) => {}
        () = shadows.show_progress() => {}
        Ok(()) = ctrl_c() => {
            printer.status("Cancelling; press Ctrl-C again to leave at once");
            tokio::select! {
                _ = all(true) => {}
                Ok(()) = ctrl_c() => {}
            }
        }
    }
    printer.waiting_for("");

    let shadows = shadows.latest.into_inner();
    match args.output.format() {
        Format::Table => printer.lines(&report::lines(&shadows, printer.style())),
        format => output::print(printer, format, &shadows),
    }
    report::exit(&shadows)
}

impl Shadows<'_> {
    /// Follows a shadow to its end. A failure becomes its state, so that the other shadows continue.
    async fn run_one(&self, index: usize, cancel: bool) {
        if let Err(failure) = self.follow(index, cancel).await {
            let shadow = &mut self.latest.borrow_mut()[index];
            shadow.state = report::FAILED.to_owned();
            shadow.reason = Some(match failure.hint() {
                Some(hint) => format!("{}; {hint}", failure.message()),
                None => failure.message(),
            });
        }
    }

    async fn follow(&self, index: usize, mut cancel: bool) -> Result<(), CommandError> {
        let towpath = self.sides.towpath;
        let mut shadow = self.latest.borrow()[index].clone();
        let publish = |shadow: &v1::Shadow| self.latest.borrow_mut()[index] = shadow.clone();
        if shadow.state != report::RUNNING || (cancel && shadow.id.is_empty()) {
            return Ok(());
        }

        if shadow.id.is_empty() {
            let request = self.request(&shadow.connector).await?;
            shadow = towpath
                .with_worker(async || towpath.cluster.start_shadow(&request).await)
                .await?;
            publish(&shadow);
        }

        // `--timeout` limits only an outage of the cluster.
        let mut answered_at = Instant::now();
        while shadow.state == report::RUNNING {
            if !cancel {
                sleep(POLL_INTERVAL).await;
            }
            match towpath.cluster.shadow(&shadow, cancel).await {
                Ok(current) => {
                    shadow = current;
                    cancel = false;
                    answered_at = Instant::now();
                    publish(&shadow);
                }
                Err(error) if error.is_transient() && !cancel && answered_at.elapsed() < towpath.timeout => {}
                Err(error) => return Err(error.into()),
            }
        }

        self.check_new_topics(&mut shadow).await;
        if let Ok(Some(state)) = self.idle_state(&shadow.connector).await {
            blame_connect(&mut shadow, &state);
        }
        publish(&shadow);
        Ok(())
    }

    /// Returns the state of the connector or of one of its tasks in Kafka Connect, unless all are running.
    async fn idle_state(&self, name: &str) -> Result<Option<String>, CommandError> {
        let status = self.sides.connect.cluster.status(name).await?;
        let tasks = status.tasks.into_iter().map(|task| task.status.state);
        let mut states = std::iter::once(status.connector.state).chain(tasks);
        Ok(states.find(|state| state != "RUNNING"))
    }

    async fn request(&self, name: &str) -> Result<v1::StartShadowRequest, CommandError> {
        let args = self.args;
        let connect = &self.sides.connect.cluster;
        if let Some(state) = self.idle_state(name).await? {
            return Err(MigrateError::NothingToShadow(state).into());
        }

        let connector = connect.connector(name).await?;
        if connector.config.iter().any(|(_, value)| value == Some(HIDDEN)) {
            return Err(MigrateError::Hidden(Side::Connect).into());
        }
        let config = debezium::with_version(self.sides, name, &connector.config).await?;
        let config = config.into_iter().filter_map(|(key, value)| Some((key, value?)));

        let millis = |duration: Duration| u64::try_from(duration.as_millis()).unwrap_or(u64::MAX);
        let mut request = v1::StartShadowRequest {
            connector: name.to_owned(),
            config: config.chain(args.set.iter().cloned()).collect(),
            duration_ms: args.duration.map(millis),
            lag_timeout_ms: args
                .lag_timeout
                .map(|timeout| u32::try_from(millis(timeout)).unwrap_or(u32::MAX)),
            min_records: args.min_records,
            ignore: args.ignore.clone(),
            allow_unknown_plugins: args.allow_unknown_plugins,
            ..v1::StartShadowRequest::default()
        };
        if let Some((key, converter)) = ineffective_key(&args.set, &request.config) {
            return Err(MigrateError::InheritedConverter { key, converter }.into());
        }

        if connector.kind == "sink" {
            request.scratch = args.scratch.iter().cloned().collect();
        } else {
            // Without topic tracking, the shadow learns the topics from its own records.
            request.topics = connect.topics(name).await.unwrap_or_default();
            let offsets = connect.offsets(name).await?.offsets.into_iter();
            let offsets = offsets.filter(|stored| stored.partition.is_object() && stored.offset.is_object());
            request.offsets.extend(offsets.map(|stored| v1::ShadowOffset {
                partition_json: stored.partition.to_string(),
                offset_json: stored.offset.to_string(),
            }));
        }
        Ok(request)
    }

    /// Withdraws the verdict "same" if a topic that the shadow has not read is new in Kafka Connect.
    async fn check_new_topics(&self, shadow: &mut v1::Shadow) {
        if shadow.state != report::SAME || shadow.compares_rows {
            return;
        }
        let Ok(mut topics) = self.sides.connect.cluster.topics(&shadow.connector).await else {
            let note = "Kafka Connect does not list the connector's topics, so only those that Towpath writes were compared";
            return shadow.notes.push(note.to_owned());
        };

        topics.retain(|topic| !shadow.topics.contains(topic));
        if !topics.is_empty() {
            shadow.state = report::NOT_ENOUGH_RECORDS.to_owned();
            shadow.reason = Some(format!(
                "Kafka Connect has begun to write to `{}`, which the shadow has not compared; run it again",
                topics.join("`, `")
            ));
        }
    }

    /// Never returns.
    async fn show_progress(&self) {
        let began = Instant::now();
        let mut printed = (began, String::new());
        loop {
            sleep(POLL_INTERVAL).await;
            let shadows = self.latest.borrow();
            let phase = report::phase(&shadows);
            let is_due = printed.0.elapsed() >= PROGRESS_INTERVAL || printed.1 != phase;
            if is_due {
                printed = (Instant::now(), phase);
            }
            let progress = report::progress(&shadows, began.elapsed());
            self.sides.towpath.printer.state(progress, is_due);
        }
    }
}

/// Returns a key of `--set` and its converter, if the connector takes that converter and its keys from the worker.
fn ineffective_key(
    set: &[(String, String)],
    config: &BTreeMap<String, String>,
) -> Option<(String, &'static str)> {
    let mut inherited = CONVERTERS
        .into_iter()
        .filter(|converter| !config.contains_key(*converter));
    inherited.find_map(|converter| {
        let prefix = format!("{converter}.");
        let (key, _) = set.iter().find(|(key, _)| key.starts_with(&prefix))?;
        Some((key.clone(), converter))
    })
}

/// Withdraws the findings that only show that the connector has stopped running in Kafka Connect.
fn blame_connect(shadow: &mut v1::Shadow, state: &str) {
    if ![report::DIFFERS, report::NOT_ENOUGH_RECORDS].contains(&shadow.state.as_str()) {
        return;
    }

    let cause = format!("it has become {state} in Kafka Connect");
    // A sink's row is extra only if Kafka Connect has committed its record.
    let is_source = !shadow.compares_rows;
    shadow
        .differences
        .retain(|difference| !(is_source && difference.field == "extra"));
    if shadow.differences.is_empty() {
        shadow.state = report::NOT_ENOUGH_RECORDS.to_owned();
        shadow.reason = Some(format!("{cause}; resume or restart it there"));
        shadow.notes.clear();
    } else {
        shadow
            .notes
            .push(format!("{cause}, so its later records were not compared"));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_of_a_converter_is_ineffective_unless_the_connector_names_the_class() {
        let key = "value.converter.replace.null.with.default";
        let set = [(key.to_owned(), "true".to_owned())];
        let config = |converter: &str| BTreeMap::from([(converter.to_owned(), "JsonConverter".to_owned())]);

        assert_eq!(
            ineffective_key(&set, &config("key.converter")),
            Some((key.to_owned(), "value.converter"))
        );
        assert_eq!(ineffective_key(&set, &config("value.converter")), None);
    }

    #[test]
    fn records_that_a_paused_source_has_not_sent_are_not_extra() {
        for (fields, state, left) in [
            (&["extra"][..], report::NOT_ENOUGH_RECORDS, 0),
            (&["extra", "value.total"], report::DIFFERS, 1),
        ] {
            let difference = |field: &&str| v1::ShadowDifference {
                field: (*field).to_owned(),
                ..v1::ShadowDifference::default()
            };
            let mut shadow = v1::Shadow {
                state: report::DIFFERS.to_owned(),
                differences: fields.iter().map(difference).collect(),
                ..v1::Shadow::default()
            };

            blame_connect(&mut shadow, "PAUSED");

            assert_eq!((shadow.state.as_str(), shadow.differences.len()), (state, left));
        }
    }
}
