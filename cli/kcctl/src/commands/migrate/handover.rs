//! Moves one connector between Kafka Connect and Towpath. Every step is idempotent, and the journal records the target
//! cluster as the owner before the connector starts there. A resumed move therefore never overwrites newer offsets.

use std::time::Duration;

use towpath_rest::shell_word;
use towpath_types::debezium::native_connector;
use towpath_types::{ConnectorConfig, TargetState};

use super::args::{AcceptedRisks, OffsetsFrom};
use super::journal::{Entry, Journal, checksum};
use super::sides::Sides;
use super::{debezium, fit, offsets, place, watch};
use crate::api::{Change, NewConnector};
use crate::commands::lifecycle::await_stopped;
use crate::failure::{CommandError, MigrateError, Side};
use crate::untrusted_text::sanitize_line;

pub(super) struct Handover<'a> {
    pub(super) sides: &'a Sides<'a>,
    pub(super) journal: &'a mut Journal,
    pub(super) name: &'a str,
    pub(super) watch: Duration,
    pub(super) offsets_from: Option<OffsetsFrom>,
    pub(super) accepted: AcceptedRisks,
    /// Whether this command has determined which cluster has the connector. Until then the journal may be out of date.
    pub(super) is_located: bool,
}

impl Handover<'_> {
    pub(super) async fn move_to(&mut self, to: Side) -> Result<(), CommandError> {
        let recorded = self.journal.get(self.name);
        let mut entry = place::locate(self.sides, self.name, recorded).await?;
        // Update the journal if it disagrees with the clusters, because the connector may have been moved manually
        // since the entry was written.
        if recorded.is_some_and(|recorded| {
            recorded.owner != entry.owner || recorded.is_finished != entry.is_finished
        }) {
            self.journal.record(self.name, entry)?;
        }

        if !entry.is_finished {
            self.say(&format!(
                "continuing an unfinished move; {} has the newest offsets",
                entry.owner
            ));
        } else if entry.owner == to {
            self.say(&format!("already in {to}"));
            return Ok(());
        }

        self.is_located = true;
        if entry.owner != to {
            entry.config = Some(self.prepare(entry).await?);
            if to == Side::Towpath && entry.state != TargetState::Stopped {
                // Ignore a failure, because a JVM that is not started yet only lengthens the pause.
                drop(self.sides.towpath.cluster.prepare_workers(self.name).await);
            }
            entry = self.change_owner(entry).await?;
        }

        self.start(entry).await?;
        self.warn_of_record_errors(to).await;
        if to == Side::Towpath && self.is_verifiable().await {
            self.say(&format!(
                "to check that no change was lost, run `kcctl verify {}`",
                sanitize_line(&shell_word(self.name))
            ));
        }
        Ok(())
    }

    /// Returns the journal entry if the move failed after it began stopping the connector, and so needs recovery.
    pub(super) fn to_recover(&self) -> Option<Entry> {
        self.journal.unfinished(self.name).filter(|_| self.is_located)
    }

    /// Undoes a failed move to `to`. A rollback that has already reached Kafka Connect is not undone, because the user
    /// wants to leave Towpath.
    pub(super) async fn recover(&mut self, mut entry: Entry, to: Side) -> Result<(), CommandError> {
        if entry.owner == Side::Connect && to == Side::Connect {
            return Ok(());
        }
        self.say(&format!("going back to {}", to.other()));
        // Default to Kafka Connect's offsets, because stopping to ask the user would leave the connector stopped in
        // both clusters. This move stopped the connector in Kafka Connect, so any new offsets there come from a shared
        // topic.
        self.offsets_from.get_or_insert(OffsetsFrom::Connect);
        if entry.owner == to {
            entry = self.change_owner(entry).await?;
        }
        self.start(entry).await
    }

    /// Creates or updates a stopped copy of the connector in the target cluster while the original is still running.
    /// Returns the checksum of the configuration.
    async fn prepare(&mut self, entry: Entry) -> Result<u32, CommandError> {
        let to = entry.owner.other();
        let configs = place::configs(self.sides, self.name, entry.owner, self.journal.get(self.name)).await?;
        let shared = checksum(configs.current.iter());
        let mut config = configs.current;

        if to == Side::Towpath {
            config = debezium::with_version(self.sides, self.name, &config).await?;
            let fit = fit::check(self.sides, self.name, &config, entry.state, self.accepted).await?;
            if !fit.problems.is_empty() {
                return Err(MigrateError::Unfit(fit.problems).into());
            }
            for warning in fit.differences.iter().chain(&fit.warnings) {
                self.warn(warning);
            }
            if let Some(sample) = fit.sample {
                self.say(&sanitize_line(&sample));
            }
        }

        self.journal.record(self.name, entry)?;
        let cluster = &self.sides.session(to).cluster;
        let Some(other) = configs.other else {
            let connector = NewConnector {
                name: self.name.to_owned(),
                config,
                initial_state: Some(TargetState::Stopped),
            };
            self.sides.session(to).warn_of_operator().await;
            cluster.create(&connector).await?;
            return Ok(shared);
        };

        // Stop the copy explicitly: a failed or unassigned connector could start at any time.
        self.stop(to).await?;
        if other != config {
            self.say(&format!("updating its configuration in {to}"));
            cluster.put_config(self.name, &config).await?;
        }
        Ok(shared)
    }

    async fn change_owner(&mut self, mut entry: Entry) -> Result<Entry, CommandError> {
        entry.is_finished = false;
        self.journal.record(self.name, entry)?;
        self.say(&format!("stopping in {}", entry.owner));
        self.stop(entry.owner).await?;
        entry.owner = entry.owner.other();
        self.say("handing over offsets");
        entry.offsets = offsets::copy(self.sides, self.name, entry, self.offsets_from).await?;
        self.journal.record(self.name, entry)?;
        Ok(entry)
    }

    async fn stop(&self, side: Side) -> Result<(), CommandError> {
        let session = self.sides.session(side);
        session.cluster.change(self.name, Change::Stop).await?;
        Ok(await_stopped(session, self.name).await?)
    }

    async fn start(&mut self, entry: Entry) -> Result<(), CommandError> {
        let session = self.sides.session(entry.owner);
        let change = match entry.state {
            TargetState::Running => Some(Change::Resume),
            TargetState::Paused => Some(Change::Pause),
            TargetState::Stopped => None,
        };
        if let Some(change) = change {
            session.cluster.change(self.name, change).await?;
            if entry.had_failed && entry.owner == Side::Connect {
                self.warn("it had failed in Kafka Connect before the move, and may fail there again");
            } else {
                self.say(&format!("watching in {}", entry.owner));
                watch::until_steady(session, self.name, entry, self.watch).await?;
            }
        }

        self.journal.record(
            self.name,
            Entry {
                is_finished: true,
                ..entry
            },
        )?;
        self.say(&format!("{} in {}", entry.state, entry.owner));
        Ok(())
    }

    /// Warns about record errors. With `errors.tolerance=all`, a task that skips every record still looks healthy.
    async fn warn_of_record_errors(&self, side: Side) {
        match self.sides.session(side).cluster.diagnostics(self.name).await {
            Ok(found) => {
                let units = found.iter().flat_map(|found| &found.units);
                let count: u64 = units.map(|unit| unit.record_error_count).sum();
                if count > 0 {
                    self.warn(&format!(
                        "{count} record(s) could not be processed; `kcctl describe connector` shows why"
                    ));
                }
            }
            Err(error) => self.warn(&format!("could not check for skipped records: {error}")),
        }
    }

    /// Whether the connector is a native CDC source whose topics should equal its tables. Returns `false` instead of an
    /// error if that is unknown, because the move has already succeeded.
    async fn is_verifiable(&self) -> bool {
        let cluster = &self.sides.towpath.cluster;
        let Ok(connector) = cluster.connector(self.name).await else {
            return false;
        };
        let class = connector.config.get("connector.class").unwrap_or_default();
        let is_native = |chosen: String| chosen.eq_ignore_ascii_case("native");
        native_connector(class).is_some()
            && sends_every_row(&connector.config)
            && cluster
                .status(self.name)
                .await
                .is_ok_and(|status| status.implementation.is_none_or(is_native))
    }

    fn say(&self, text: &str) {
        let printer = self.sides.towpath.printer;
        let name = sanitize_line(self.name);
        printer.note(&format!("{name}: {text}"));
        printer.waiting_for(name);
    }

    fn warn(&self, text: &str) {
        self.sides
            .towpath
            .printer
            .warning(&sanitize_line(&format!("{}: {text}", self.name)));
    }
}

/// Whether a CDC source is sure to send all rows and all their changes. A transform, such as the outbox router, may drop
/// some.
fn sends_every_row(config: &ConnectorConfig) -> bool {
    let is_one_of = |key: &str, values: &[&str]| {
        let value = config.get(key).unwrap_or_default().trim();
        value.is_empty() || values.iter().any(|known| known.eq_ignore_ascii_case(value))
    };
    is_one_of("transforms", &[])
        && is_one_of("snapshot.mode", &["initial", "always", "when_needed"])
        && is_one_of("skipped.operations", &["none", "t"])
}
