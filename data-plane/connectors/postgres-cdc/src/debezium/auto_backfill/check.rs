//! One check of the catalog: surveys it, and acts on the differences when the stream has reached the survey.

use std::cell::LazyCell;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use towpath_cdc::requests::Requests;
use towpath_connect::{ConnectorError, Finding, Result};
use towpath_postgres_wire::Lsn;

use super::baseline::{Baseline, TableKey};
use super::flaws::flaw;
use super::probes::{empty_partitions, intact_relations};
use crate::catalog::comparison::{Comparison, Verdict};
use crate::catalog::fingerprint::{Fingerprint, Reaction};
use crate::catalog::inheritance::Children;
use crate::catalog::publishing::update_publication;
use crate::catalog::survey::{CatalogSnapshot, Surveyed};
use crate::debezium::records::Records;
use crate::server::database::{BEGIN_CHECK, Database, parsed};
use crate::server::slot::{FLUSHED_WAL_END, await_flush};
use crate::settings::Settings;

/// How long to wait for the server to flush its log. By default, it flushes an asynchronous commit within 600 ms.
const FLUSH_TIMEOUT: Duration = Duration::from_millis(700);
const AWAITS_COMMIT: &str =
    "it is reloaded after the next offset commit; a lower `offset.flush.interval.ms` shortens the wait";

pub(crate) struct Check {
    /// The position that the stream must reach first, or `None` if nothing has changed.
    pub(crate) position: Option<Lsn>,
    survey: CatalogSnapshot,
    oldest_xid: u32,
    /// See [`Comparison::intact`].
    intact: BTreeSet<u64>,
    /// The partitions without rows.
    empty: BTreeSet<u64>,
    inheritance: Option<Finding>,
}

enum Action {
    Withhold(String),
    React(Verdict),
}

impl Check {
    pub(crate) async fn begin(
        database: &mut Database,
        baseline: &Baseline,
        requests: &Requests,
    ) -> Result<Self> {
        let (mut survey, mut position, mut oldest_xid) = read_survey(database).await?;
        if update_publication(database, &survey).await? {
            (survey, position, oldest_xid) = read_survey(database).await?;
        }

        let mut check = Self {
            position: None,
            intact: intact_relations(database, baseline, &survey).await?,
            empty: empty_partitions(database, baseline, &survey, requests).await?,
            inheritance: Children::read(&database.connection)
                .await?
                .finding(&survey, &database.settings),
            survey,
            oldest_xid,
        };

        let successors = baseline.successors(&check.survey, &check.empty);
        let actions = check.actions(baseline, &successors, requests, &database.settings);
        let has_changed = successors != baseline.tables || !actions.is_empty();
        let is_detaching = |(table, action): &(&Surveyed, Action)| {
            table.own.is_partitioned && matches!(action, Action::React((Reaction::Reload, _)))
        };
        if actions.iter().any(is_detaching) {
            // Wait for the flush and use the later position. Otherwise the stream would send the last rows of a
            // detached partition after the truncate event.
            position = await_flush(database, FLUSH_TIMEOUT).await?.flushed.max(position);
        }

        check.position = has_changed.then_some(position);
        Ok(check)
    }

    /// Acts on the differences that the check found. Call it between two transactions, at [`Self::position`].
    pub(crate) fn finish(self, settings: &Settings, records: &mut Records) {
        let (Some(baseline), requests) = (&mut records.baseline, &mut records.common.requests) else {
            return;
        };

        let successors = baseline.successors(&self.survey, &self.empty);
        for (Surveyed { name, .. }, action) in self.actions(baseline, &successors, requests, settings) {
            match action {
                Action::Withhold(flaw) => requests.withhold(name, &flaw),
                Action::React((Reaction::Reload, reason)) => requests.schedule_reload(name, reason),
                Action::React((Reaction::Backfill, reason)) => requests.backfill(name, reason),
                Action::React((Reaction::OneRow, _)) => requests.send_one_row(name),
                Action::React((Reaction::Nothing, _)) => {}
            }
        }

        for name in requests.names().into_iter().chain(requests.withheld_tables()) {
            if !successors.contains_key(&TableKey::new(&name)) {
                requests.forget(&name);
            }
        }

        let names = self.survey.tables.iter().map(|table| table.name.clone());
        records.common.metrics.set_tables(names);
        baseline.replace(successors);
        baseline.truncations.clear();
        baseline.inheritance = self.inheritance;
        baseline.oldest_xid = Some(self.oldest_xid);
        baseline.may_be_replay = false;
    }

    /// Decides the action for each table. A complete backfill must follow a truncate event, even after a crash. So if a
    /// restarted task might not find the reason for a reload again, the table is first withheld until a committed
    /// offset records that.
    fn actions(
        &self,
        baseline: &Baseline,
        successors: &BTreeMap<TableKey, Fingerprint>,
        requests: &Requests,
        settings: &Settings,
    ) -> Vec<(&Surveyed, Action)> {
        let durable = LazyCell::new(|| baseline.durable_tables());
        let action = |table: &Surveyed| {
            let key = TableKey::new(&table.name);
            let name = &table.name;
            if let Some(flaw) = flaw(&self.survey, table, settings) {
                return (requests.withheld_reason(name) != Some(flaw.as_str()))
                    .then_some(Action::Withhold(flaw));
            }

            let prints = baseline.tables.get(&key).zip(successors.get(&key));
            let comparison = prints.map(|(old, new)| Comparison {
                old,
                new,
                table,
                intact: &self.intact,
                truncation: baseline.truncations.get(&key).copied(),
                may_be_replay: baseline.may_be_replay,
            });
            // Reload a new table, because a copy can already have rows under its name: from a dropped table, or from a
            // task that crashed.
            let verdict = comparison
                .as_ref()
                .map_or((Reaction::Reload, "it is new"), Comparison::verdict);
            let is_repeated = |durable: &BTreeMap<TableKey, Fingerprint>| {
                let pair = comparison.as_ref().zip(durable.get(&key));
                pair.is_none_or(|(comparison, stored)| {
                    comparison.is_reload_repeated(stored, &baseline.streamed)
                })
            };

            if verdict.0 == Reaction::Reload && durable.as_ref().is_some_and(is_repeated) {
                return Some(Action::React(verdict));
            }
            if requests.is_withheld(name) {
                let interval = settings.common.auto_backfill.unwrap_or_default();
                let is_due =
                    baseline.durably_withheld.contains(name) && requests.is_retry_due(name, interval);
                return is_due.then_some(Action::React((Reaction::Reload, "it can be copied again")));
            }
            if verdict.0 == Reaction::Reload {
                return Some(Action::Withhold(format!("{}; {AWAITS_COMMIT}", verdict.1)));
            }
            (verdict.0 != Reaction::Nothing).then_some(Action::React(verdict))
        };

        let tables = self.survey.tables.iter();
        tables.filter_map(|table| Some((table, action(table)?))).collect()
    }
}

/// Surveys the catalog. Also returns the end of the log and the oldest running transaction at the time of the survey.
pub(super) async fn read_survey(database: &mut Database) -> Result<(CatalogSnapshot, Lsn, u32)> {
    let sql = format!(
        "{BEGIN_CHECK}; SET LOCAL jit = off; SELECT {FLUSHED_WAL_END}, \
         pg_catalog.txid_snapshot_xmin(pg_catalog.txid_current_snapshot()) % 4294967296"
    );
    let row = database.connection.query(&sql).await?.pop();
    let Some((position, oldest_xid)) = row.and_then(|row| parsed(&row, 0).zip(parsed(&row, 1))) else {
        return Err(ConnectorError::external(
            "the server returned an invalid transaction snapshot",
        ));
    };
    let survey = CatalogSnapshot::read(&database.connection, &database.settings).await?;
    database.connection.query("COMMIT").await?;
    Ok((survey, position, oldest_xid))
}
