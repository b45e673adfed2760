//! The queue of an incremental snapshot, and its notifications.

use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, ErrorKind, Result};
use tracing::warn;

use super::{Collection, Cursor, Requests};
use crate::auto_backfill::Extent;
use crate::filter::Filters;
use crate::{Notifier, Table};

const NOT_FOUND: &str = "UNKNOWN_SCHEMA";

/// Why a table cannot be read.
#[derive(Debug)]
pub struct Unreadable {
    /// The `status` of the notification.
    pub status: &'static str,
    pub error: ConnectorError,
}

impl From<ConnectorError> for Unreadable {
    fn from(error: ConnectorError) -> Self {
        Self {
            status: "SQL_EXCEPTION",
            error,
        }
    }
}

impl Collection {
    /// The error for a table that was not found. `namespace` is `schema` or `database`.
    pub fn not_found(&self, namespace: &str) -> Unreadable {
        Unreadable {
            status: NOT_FOUND,
            error: ConnectorError::config(format!(
                "the table {} does not exist or is not captured; write it as `{namespace}.table`, and check \
                 `table.include.list` and `{namespace}.include.list`",
                self.name
            )),
        }
    }

    /// The columns by which Debezium orders the table.
    ///
    /// # Errors
    /// If the table has no key, or no column with the name of the surrogate key.
    pub fn key_of(&self, table: &Table, filters: &Filters) -> Result<Vec<usize>, Unreadable> {
        let id = &table.id;
        if let Some(name) = self
            .surrogate_key
            .as_deref()
            .filter(|name| !name.trim().is_empty())
        {
            let find = |is_wanted: &dyn Fn(&str) -> bool| {
                table.columns.iter().position(|column| is_wanted(&column.name))
            };
            let index =
                find(&|column| column == name).or_else(|| find(&|column| column.eq_ignore_ascii_case(name)));
            let missing = || {
                ConnectorError::config(format!(
                    "the table {id} has no column `{name}` for `surrogate-key`"
                ))
            };
            return Ok(vec![index.ok_or_else(missing)?]);
        }

        let key = filters.key_of(table);
        if key.is_empty() {
            return Err(Unreadable {
                status: "NO_PRIMARY_KEY",
                error: ConnectorError::config(format!(
                    "the table {id} has no key; add a primary key, or name its key in `message.key.columns`"
                )),
            });
        }
        Ok(key)
    }
}

impl Requests {
    /// Skips the first table, unless the error is transient and attempts are left. The next attempt is delayed, so that
    /// changes and signals are still streamed. The table of an automatic read is withheld instead of skipped.
    ///
    /// # Errors
    /// A transient error, because the caller has to reconnect.
    pub fn fail_table(
        &mut self,
        Unreadable { status, error }: Unreadable,
        notifier: &mut Notifier,
    ) -> Result<()> {
        let table = self.queue.first().map(|table| table.name.clone());
        let is_transient = error.kind() == ErrorKind::Retriable;

        let attempts = self.cursor.attempt();
        if is_transient && let Some(delay) = self.cursor.schedule_retry() {
            let delay_ms = delay.as_millis();
            warn!(table, %error, attempts, delay_ms, "the incremental snapshot cannot read a chunk; streaming continues until the next attempt");
        } else {
            warn!(table, %error, attempts, "the incremental snapshot skips a table");

            let automatic = self.current_extent().filter(|_| !self.withheld.is_disabled());
            let is_needed = automatic.is_some_and(|extent| extent != Extent::OneRow || status != NOT_FOUND);
            let failures = table.as_ref().map_or(0, |table| self.withheld.failures(table));
            self.end_read(status, notifier);

            if let Some(table) = table.filter(|_| is_needed) {
                let reason = Chain(&error).to_string();
                if error.kind() == ErrorKind::Data {
                    self.withhold_inconvertible(&table, &reason);
                } else {
                    self.withhold(&table, &reason);
                }
                self.withheld.set_failures(&table, failures.saturating_add(1));
            }
        }

        if is_transient { Err(error) } else { Ok(()) }
    }

    /// Logs, at intervals, that the first table is locked. A lock is awaited without a limit, because DDL can take hours.
    pub fn report_lock(&mut self) {
        if self.cursor.note_lock() {
            let table = self.queue.first().map(|table| table.name.as_str());
            warn!(
                table,
                "the incremental snapshot is waiting for another session's lock on the table; streaming continues"
            );
        }
    }

    /// Reports that a chunk of the table has been emitted.
    pub fn report_chunk(&self, table: &str, notifier: &mut Notifier) {
        let key = |key: &Option<Vec<String>>| {
            let shown = key.as_deref().filter(|_| !self.cursor.is_private);
            shown.unwrap_or_default().join(",")
        };
        let data = [
            ("current_collection_in_progress", table),
            ("data_collections", &self.names().join(",")),
            ("maximum_key", &key(&self.cursor.maximum)),
            ("last_processed_key", &key(&self.cursor.after)),
        ];
        notifier.incremental(self.correlation_id.as_deref(), "IN_PROGRESS", &data);
    }

    /// Notes that the first table has been read to its end. `status` is that of the notification.
    pub fn finish_table(&mut self, status: &str, notifier: &mut Notifier) {
        if self.current_extent() == Some(Extent::Trial) {
            self.pass_trial();
        } else {
            self.end_read(status, notifier);
        }
    }

    /// Removes the first table from the queue.
    fn end_read(&mut self, status: &str, notifier: &mut Notifier) {
        let names = self.names();
        let rows = self.cursor.rows;
        let Some(table) = names.first() else { return };

        tracing::info!(
            table,
            rows,
            skipped_rows = self.cursor.skipped_rows(),
            status,
            "the incremental snapshot of the table has ended"
        );
        let data = [
            ("scanned_collection", table.as_str()),
            ("data_collections", &names.join(",")),
            ("total_rows_scanned", &rows.to_string()),
            ("status", status),
        ];
        notifier.incremental(self.correlation_id.as_deref(), "TABLE_SCAN_COMPLETED", &data);

        let read = self.queue.remove(0);
        self.backfills.note_end(&read, rows);
        let has_succeeded = matches!(status, "SUCCEEDED" | "EMPTY");
        if has_succeeded && read.covers_table() {
            self.unread.mark_read(table);
        }
        if read.automatic.is_none() {
            self.gaps.note_request(&[read.name], has_succeeded);
        }
        if read.automatic == Some(Extent::Table) {
            self.withheld.remove(table);
        }

        if self.queue.is_empty() {
            notifier.incremental(self.correlation_id.take().as_deref(), "COMPLETED", &[]);
        }
        self.cursor = Cursor::default();
        self.refresh();
    }
}

#[cfg(test)]
mod tests {
    use towpath_connect::OffsetMap;

    use super::*;
    use crate::requests::cursor::MAX_RETRY_DELAY;
    use crate::tests::settings;

    #[tokio::test(start_paused = true)]
    async fn a_table_is_skipped_after_ten_transient_errors_without_progress() {
        let mut notifier = Notifier::new(&settings("")).unwrap();
        let queue = r#"[{"incremental_snapshot_collections_id": "a.t"}, {"incremental_snapshot_collections_id": "a.u"}]"#;
        let mut requests =
            Requests::from_offset(&OffsetMap::new().with("incremental_snapshot_collections", queue)).unwrap();
        let mut fail = |requests: &mut Requests| {
            let error = ConnectorError::retriable("deadlock");
            requests.fail_table(error.into(), &mut notifier).unwrap_err();
        };
        fail(&mut requests);
        requests.cursor.advance(vec!["1".to_owned()], None);
        for _ in 0..9 {
            fail(&mut requests);
            assert!(!requests.has_work() && requests.has_pending_reads());
            tokio::time::advance(MAX_RETRY_DELAY).await;
            assert!(requests.has_work());
        }
        assert_eq!(requests.names(), ["a.t", "a.u"]);
        fail(&mut requests);
        assert_eq!(requests.names(), ["a.u"]);
        assert!(requests.has_work());
    }
}
