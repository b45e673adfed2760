//! Removes tombstones, and the deleted keys in them. Inspections start one forced merge at a time, which runs
//! concurrently with the stream.
//!
//! A tombstone must outlive every insert with a lower version. Only an earlier session can still have one in flight, and
//! the server ends it within [`MAX_INSERT_TIME`](crate::settings::MAX_INSERT_TIME). A session therefore waits longer than
//! that before its first cleanup.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use tokio::task::JoinSet;
use tokio::time::Instant;
use towpath_connect::sql::clickhouse::quote_identifier;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::sink::{Mark, Role};

use crate::catalog::Catalog;
use crate::client::Client;
use crate::errors::{RequestError, Result};
use crate::sql::literal;
use crate::state::{State, session_start_ms};
use crate::storage::Storage;

/// A partition is cleaned once one in this many of its stored rows is a tombstone. A cleanup rewrites the partition, so
/// this bounds the rows that are rewritten for each deleted one.
const ROWS_PER_TOMBSTONE: u64 = 10;
/// How long fewer tombstones stay.
const MAX_TOMBSTONE_AGE: Duration = Duration::from_secs(7 * 24 * 60 * 60);
const MAX_SURVEYS_PER_INSPECTION: usize = 10;

pub(super) struct Cleanup {
    opened_at: Instant,
    /// By the storage's UUID.
    tables: BTreeMap<String, Record>,
    merge: JoinSet<Result<(), RequestError>>,
}

/// What is known about one storage's tombstones.
#[derive(Default)]
struct Record {
    surveyed_at: Option<Instant>,
    /// When all partitions were last cleaned because of their tombstones' age.
    swept_at: Option<Instant>,
    failure: Option<Finding>,
}

impl Cleanup {
    pub(super) fn new() -> Self {
        Self {
            opened_at: Instant::now(),
            tables: BTreeMap::new(),
            merge: JoinSet::new(),
        }
    }

    /// Finishes or starts a cleanup of one of the visible `tables`. Returns the failures of earlier ones.
    pub(super) async fn clean_up(
        &mut self,
        state: &mut State,
        tables: &[(u64, Arc<Storage>)],
        catalog: &Catalog,
    ) -> Result<Vec<Finding>> {
        let uuids: foldhash::HashSet<_> = state.storages().map(|storage| &storage.uuid).collect();
        self.tables.retain(|uuid, _| uuids.contains(uuid));

        if self.merge.is_empty() {
            self.start_cleanup(state, tables, catalog).await?;
        } else if let Some(joined) = self.merge.try_join_next() {
            self.finish_cleanup(state, joined.ok().and_then(Result::err))
                .await?;
        }

        let records = self.tables.values();
        Ok(records.filter_map(|record| record.failure.clone()).collect())
    }

    async fn start_cleanup(
        &mut self,
        state: &mut State,
        tables: &[(u64, Arc<Storage>)],
        catalog: &Catalog,
    ) -> Result<()> {
        let surveyed_at = |storage: &Storage| {
            let record = self.tables.get(&storage.uuid);
            record
                .and_then(|record| record.surveyed_at)
                .unwrap_or(self.opened_at)
        };
        let mut due: Vec<_> = tables
            .iter()
            .filter(|(_, storage)| catalog.find(storage).is_some_and(|table| table.rows != Some(0)))
            .filter(|(_, storage)| surveyed_at(storage).elapsed() >= state.client.settings.cleanup_delay)
            .collect();
        due.sort_by_key(|(_, storage)| surveyed_at(storage));

        for (number, storage) in due.into_iter().take(MAX_SURVEYS_PER_INSPECTION) {
            let record = self.tables.entry(storage.uuid.clone()).or_default();
            let partitions = match record.survey(&state.client, storage).await {
                Ok(partitions) if partitions.is_empty() => continue,
                Ok(partitions) => partitions,
                Err(error) if error.is_outage() => return Err(error.into()),
                Err(error) => {
                    record.failure = Some(failure(&state.client, storage, &error));
                    continue;
                }
            };

            state.begin_cleanup(*number, storage).await?;
            self.merge.spawn(merge(
                Arc::clone(&state.client),
                storage.table.clone(),
                partitions,
            ));
            break;
        }
        Ok(())
    }

    async fn finish_cleanup(&mut self, state: &mut State, error: Option<RequestError>) -> Result<()> {
        let Some((number, uuid)) = state.end_cleanup() else {
            return Ok(());
        };
        let table = Mark {
            number,
            role: Role::Visible,
        };
        let Some(storage) = state
            .storage(table)
            .filter(|storage| storage.uuid == uuid)
            .cloned()
        else {
            return Ok(());
        };
        // Without a response, the merge may still be running. The next survey shows whether it has worked.
        if error.as_ref().is_some_and(RequestError::is_outage) {
            return Ok(());
        }

        let record = self.tables.entry(uuid).or_default();
        record.failure = error.map(|error| failure(&state.client, &storage, &error));

        let catalog = Catalog::read(&state.client).await?;
        if storage.layout.expiry.is_none() && catalog.find(&storage).is_some_and(|table| table.rows > Some(0))
        {
            state.store_has_rows(number, true).await?;
        }
        Ok(())
    }
}

impl Record {
    /// Returns the IDs of the partitions that need a cleanup.
    async fn survey(&mut self, client: &Client, storage: &Storage) -> Result<Vec<String>, RequestError> {
        self.surveyed_at = Some(Instant::now());
        let table = client.table(&storage.table);
        let query = format!(
            "SELECT _id, _dead, _stored, _oldest FROM \
             (SELECT _partition_id AS _id, count() AS _stored FROM {table} GROUP BY _partition_id) AS _all JOIN \
             (SELECT _partition_id AS _id, count() AS _dead, min(_version) AS _oldest FROM {table} \
             WHERE _deleted = 1 GROUP BY _partition_id) AS _tombstones USING _id"
        );
        let mut partitions: Vec<(String, u64, u64, u64)> = client.query(&query).await?;

        // A version shows only when its session began, so its age alone would cause a cleanup at each survey.
        let now = towpath_clock::now_ms().unsigned_abs();
        let is_old = |version| {
            Duration::from_millis(now.saturating_sub(session_start_ms(version))) > MAX_TOMBSTONE_AGE
        };
        let may_sweep = self.swept_at.is_none_or(|at| at.elapsed() > MAX_TOMBSTONE_AGE);
        if may_sweep && partitions.iter().any(|(.., oldest)| is_old(*oldest)) {
            self.swept_at = Some(Instant::now());
        } else {
            partitions.retain(|(_, tombstones, stored, _)| tombstones * ROWS_PER_TOMBSTONE >= *stored);
        }
        Ok(partitions.into_iter().map(|(id, ..)| id).collect())
    }
}

/// Merges all parts of each partition into one without tombstones. Readers see the old parts or the new one.
async fn merge(client: Arc<Client>, table: String, partitions: Vec<String>) -> Result<(), RequestError> {
    let table = client.table(&table);
    client
        .execute(format!(
            "ALTER TABLE {table} MODIFY SETTING allow_experimental_replacing_merge_with_cleanup = 1"
        ))
        .await?;
    for id in partitions {
        let statement = format!(
            "OPTIMIZE TABLE {table} PARTITION ID {} FINAL CLEANUP SETTINGS optimize_throw_if_noop = 1, \
             optimize_skip_merged_partitions = 0",
            literal(&id)
        );
        client.execute(statement).await?;
    }
    Ok(())
}

fn failure(client: &Client, storage: &Storage, error: &RequestError) -> Finding {
    let message = format!(
        "the keys of deleted rows remain in {}: {error}",
        client.table(&storage.table)
    );
    let fix = if error.is_any(&["ACCESS_DENIED"]) {
        format!(
            "run in ClickHouse: GRANT OPTIMIZE ON {}.* TO {};",
            quote_identifier(&client.storage_database),
            quote_identifier(&client.login.user)
        )
    } else {
        "fix the cause in ClickHouse, or resync the table".to_owned()
    };
    Finding::new(FindingKind::Setting, Severity::Notice, message, fix)
}
