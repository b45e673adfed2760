//! The reasons for known loss in a verdict. A task knows only its own connector, so the leader adds the commands that
//! name both ends of a copy.

use std::collections::BTreeSet;
use std::sync::OnceLock;

use towpath_rest::shell_word;
use towpath_state::{ClusterState, Connector, Loss};
use towpath_types::debezium::native_connector;
use towpath_types::{ConnectorKind, ConnectorName};
use towpath_wire::v1::{HealthReason, Severity};

use super::holds::{held_tables, holding_loss};
use crate::copies::{Named, connectors};

/// The limit in an advised repair. With more extra keys, `kcctl verify` deletes none and prints the command that would.
const MAX_DELETES: u32 = 10_000;
/// The most sinks for which a fix has a command.
const MAX_SINKS: usize = 5;

/// Finds the other end of a connector's copy.
pub(crate) struct Pipelines<'a> {
    state: &'a ClusterState,
    /// The native CDC sources. They are listed only if a loss needs them.
    sources: OnceLock<Vec<Named<'a>>>,
}

impl<'a> Pipelines<'a> {
    pub(crate) fn new(state: &'a ClusterState) -> Self {
        Self {
            state,
            sources: OnceLock::new(),
        }
    }

    /// Returns one reason for each cause. A fix names another connector only if `may_view` allows it.
    pub(crate) fn reasons(
        &self,
        (name, connector): Named<'_>,
        may_view: &dyn Fn(&str) -> bool,
    ) -> Vec<HealthReason> {
        let reason = |loss: &Loss| {
            let gaps = || loss.open_gaps().map(|(_, gap)| gap);
            let tasks: BTreeSet<_> = gaps().filter_map(|gap| Some(gap.task?.get())).collect();
            let exists = |task: &u32| (*task as usize) < connector.tasks.len();
            let mut reason = HealthReason {
                code: loss.text.code.clone(),
                severity: Severity::Degraded.into(),
                message: super::message(loss),
                fix: self.fix((name, connector), loss, may_view),
                key: loss.text.key.clone(),
                tasks: tasks.into_iter().filter(exists).collect(),
                since_ms: gaps().map(|gap| gap.since_ms.cast_signed()).min(),
            };

            if holding_loss(connector) == Some(loss) {
                reason.severity = Severity::Failing.into();
                reason.fix = self.hold_fix((name, connector), loss, may_view);
            }
            reason
        };
        connector.losses.open().map(reason).collect()
    }

    fn fix(&self, own: Named<'_>, loss: &Loss, may_view: &dyn Fn(&str) -> bool) -> String {
        if !loss.text.needs_resync && loss.open_gaps().all(|(_, gap)| gap.is_tracked) {
            return loss.text.fix.clone();
        }
        let acknowledge = acknowledge_command(own.0);
        let reported = match loss.text.fix.as_str() {
            "" => String::new(),
            fix => format!(". Also: {fix}"),
        };
        match self.repair(own, loss, may_view) {
            Some(repair) => format!("{repair}{reported}. To accept the loss instead, run {acknowledge}"),
            None => format!(
                "copy the missing data again from its source, including deletions, or accept the loss; then run \
                 {acknowledge}{reported}"
            ),
        }
    }

    /// Names the command that applies a truncation, and the one that keeps the rows.
    fn hold_fix(&self, (name, sink): Named<'_>, loss: &Loss, may_view: &dyn Fn(&str) -> bool) -> String {
        let acknowledge = acknowledge_command(name);
        // Name the tables, because the sink may be unable to catch up with others that refer to their rows.
        let tables = held_tables(sink, loss)
            .into_iter()
            .map(|table| format!(" {}", shell_word(table)));
        let options = repair_options() + &tables.collect::<String>();
        let apply = match self.source_of(sink, loss, may_view) {
            // The repair's deletes follow the held records, which can wait for a row that the old rows block.
            Some((source, _)) => format!(
                "run {}. If a foreign key keeps the sink from catching up, delete the old rows yourself and repeat that \
                 command",
                verify_command(source, Some(name), &options)
            ),
            None => format!("delete them yourself, and run {acknowledge}"),
        };
        format!(
            "to delete the old rows in the target too, {apply}. To keep them, run {acknowledge}; a foreign key can \
             then block the deletes of rows that they refer to. Also: {}",
            loss.text.fix
        )
    }

    fn repair(
        &self,
        (name, connector): Named<'_>,
        loss: &Loss,
        may_view: &dyn Fn(&str) -> bool,
    ) -> Option<String> {
        if connector.config.is_ordered_copy() {
            return Some(SWITCHED_FIX.to_owned());
        }

        if is_cdc_source(connector) {
            let sinks = copy_sinks(self.state, connector).filter(|sink| may_view(sink.as_str()));
            return Some(repair_commands(
                (name, connector),
                &sinks.take(MAX_SINKS).collect::<Vec<_>>(),
            ));
        }

        let source = self.source_of(connector, loss, may_view)?;
        Some(repair_commands(source, &[name]))
    }

    /// Returns the CDC source of the topic in which a sink has a loss.
    fn source_of(&self, sink: &Connector, loss: &Loss, may_view: &dyn Fn(&str) -> bool) -> Option<Named<'a>> {
        let (scope, _) = loss.open_gaps().next().filter(|_| is_copy_sink(sink))?;
        let topic = Some(&scope.name).filter(|name| !name.is_empty());
        let topic = topic.or_else(|| sink.topics.first())?;

        let sources = self.sources.get_or_init(|| {
            connectors(self.state)
                .filter(|(_, connector)| is_cdc_source(connector))
                .collect()
        });
        let writers = sources
            .iter()
            .filter(|(name, source)| writes_topic(source, topic) && may_view(name.as_str()));
        // Prefer a source that has tasks, because a source that was replaced may still exist without any.
        writers
            .min_by_key(|(_, source)| (source.tasks.is_empty(), !source.topics.contains(topic)))
            .copied()
    }
}

/// The fix for a loss on an ordered copy. An ordered copy records no losses, so the loss dates from when it used the
/// default format.
const SWITCHED_FIX: &str = "the switch to the ordered format reloads every table; once all are live, clear the loss \
    with `kcctl verify SOURCE --sink SINK`";

/// Describes how to repair the copies. A backfill is not enough, because it sends no deletes.
fn repair_commands((name, source): Named<'_>, sinks: &[&ConnectorName]) -> String {
    let verify = |options: &str| {
        let with_sink = |sink: &&ConnectorName| verify_command(name, Some(sink), options);
        match sinks {
            [] => verify_command(name, None, options),
            _ => sinks.iter().map(with_sink).collect::<Vec<_>>().join(" and "),
        }
    };

    let name = shell_word(name.as_str());
    let repair = verify(&repair_options());
    let otherwise = if source.reloads_tables() {
        let is_postgres = source.class().contains("Postgres");
        let truncate =
            is_postgres.then(|| format!("`kcctl patch connector {name} --set snapshot.truncate=true`, "));
        format!(
            "empty and refill them in every sink of this source: run `kcctl stop connector {name}`, \
             {}`kcctl delete offsets {name}` and `kcctl resume connector {name}`, and after the snapshot {}",
            truncate.unwrap_or_default(),
            verify("")
        )
    } else {
        "empty the copies of the tables that differ, backfill those tables, and repeat it".to_owned()
    };
    format!(
        "run {repair}. If that does not end equal, and only if nothing else writes to the target tables, {otherwise}"
    )
}

fn verify_command(source: &ConnectorName, sink: Option<&ConnectorName>, options: &str) -> String {
    let sink = sink.map(|sink| format!(" --sink {}", shell_word(sink.as_str())));
    let source = shell_word(source.as_str());
    format!("`kcctl verify {source}{}{options}`", sink.unwrap_or_default())
}

fn repair_options() -> String {
    format!(" --repair --delete-extra --max-deletes {MAX_DELETES}")
}

pub(super) fn acknowledge_command(name: &ConnectorName) -> String {
    format!("`kcctl acknowledge {}`", shell_word(name.as_str()))
}

/// Returns the sinks that read a source's topics, and whose targets a verification can compare.
pub(super) fn copy_sinks<'a>(
    state: &'a ClusterState,
    source: &'a Connector,
) -> impl Iterator<Item = &'a ConnectorName> {
    let reads = move |sink: &Connector| sink.topics.iter().any(|topic| writes_topic(source, topic));
    connectors(state)
        .filter(move |(_, sink)| is_copy_sink(sink) && reads(sink))
        .map(|(name, _)| name)
}

/// Whether the source writes the topic. The prefix counts too, because active topics can be reset.
pub(super) fn writes_topic(source: &Connector, topic: &str) -> bool {
    let prefix = source.config.get("topic.prefix");
    let rest = prefix.and_then(|prefix| topic.strip_prefix(prefix.trim()));
    source.topics.contains(topic) || rest.is_some_and(|rest| rest.starts_with('.'))
}

/// Whether the connector is a CDC source. Excludes ordered copies, which detect and repair their losses themselves.
pub(super) fn is_cdc_source(connector: &Connector) -> bool {
    !connector.runs_in_java()
        && native_connector(connector.class()).is_some()
        && !connector.config.is_ordered_copy()
}

pub(super) fn is_copy_sink(connector: &Connector) -> bool {
    let is_comparable = ["JdbcSink", "searchSink", "SearchSink"]
        .iter()
        .any(|part| connector.class().contains(part));
    connector.kind == ConnectorKind::Sink
        && !connector.runs_in_java()
        && is_comparable
        && !connector.config.is_ordered_copy()
}
