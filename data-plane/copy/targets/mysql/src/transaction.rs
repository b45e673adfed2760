//! The open transaction. It ensures that rows are committed together with their checkpoint, even though DDL commits
//! implicitly.

use std::collections::{BTreeSet, HashMap};
use std::mem::take;

use towpath_copy::sink::{Checkpoint, Mark, Pages, Place};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, Result, TableError};
use towpath_sql_target::names::joined;

use crate::errors::refusal;
use crate::journal;
use crate::link::Link;
use crate::link::requests::Owner;
use crate::registry::Registry;
use crate::state::{self, row_key};
use crate::swaps::Swap;

/// What a connection has done since its last checkpoint.
///
/// - No DDL runs while `written` has a table, because its implicit commit would store rows without their offset.
/// - `marks` equals the marks in the state table. They survive a rollback, and only a checkpoint removes all of them.
/// - The new token and the trims are sent only with the checkpoint, so that DDL cannot commit them early.
#[derive(Debug, Default)]
pub(super) struct Transaction {
    committed_token: i64,
    /// The fencing token that the open transaction will commit.
    token: i64,
    is_open: bool,
    marks: BTreeSet<Mark>,
    /// The journal pages to delete at the commit. `None` stands for all pages.
    trims: Vec<Option<Pages>>,
    /// The swaps that take effect with the commit, each with its visible table.
    swaps: Vec<(Place, Swap)>,
    /// The tables with uncommitted changes. The value is `true` if the table is known to be non-empty.
    written: HashMap<Mark, bool>,
}

impl Transaction {
    /// Continues from the stored state.
    pub(super) fn resume(committed_token: i64, marks: BTreeSet<Mark>) -> Self {
        Self {
            committed_token,
            marks,
            ..Self::default()
        }
    }

    pub(super) fn is_open(&self) -> bool {
        self.is_open
    }

    pub(super) async fn begin(
        &mut self,
        link: &mut Link,
        expected: i64,
        token: i64,
    ) -> Result<(), ActionError> {
        self.is_open = true;
        self.queue_fencing_check(link, expected, token).await
    }

    /// Queues a fencing check for work that stores no checkpoint.
    pub(super) async fn queue_unchanged_token_check(&mut self, link: &mut Link) -> Result<(), ActionError> {
        self.queue_fencing_check(link, self.committed_token, self.committed_token)
            .await
    }

    /// Queues the fencing check. The new token is written only at commit, because DDL would commit it too early.
    async fn queue_fencing_check(
        &mut self,
        link: &mut Link,
        expected: i64,
        token: i64,
    ) -> Result<(), ActionError> {
        self.committed_token = expected;
        self.token = token;
        link.restore_waits().await?;
        let sql = format!(
            "SELECT COUNT(*) FROM {} WHERE kind = 'stream' AND token = {expected} AND IS_USED_LOCK({}) = {} FOR UPDATE",
            link.names().quoted_state_table(),
            link.names().lock_name(),
            link.lock_holder()
        );
        link.queue_text(Owner::Fence, sql).await
    }

    pub(super) async fn commit(
        &mut self,
        link: &mut Link,
        registry: &mut Registry,
        checkpoint: &Checkpoint,
    ) -> Result<(), ActionError> {
        let own = link.names().quoted_state_table();
        let mut statements = state::checkpoint_statements(link.names(), checkpoint);
        if !self.marks.is_empty() {
            statements.push(format!("DELETE FROM {own} WHERE kind = 'mark'"));
        }

        self.queue_trims(link).await?;
        for statement in statements {
            link.queue_text(Owner::Target, statement).await?;
        }

        let values = state::checkpoint_values(checkpoint, self.token);
        let update = state::stream_update_sql(link.names(), self.committed_token, &values);
        link.queue_text(Owner::Fence, update).await?;
        link.flush().await?;
        link.run("COMMIT").await?;

        self.committed_token = self.token;
        self.is_open = false;
        self.marks.clear();
        for (table, has_rows) in self.written.drain() {
            registry.set_has_rows(table, has_rows);
        }
        Ok(())
    }

    pub(super) async fn rollback(&mut self, link: &mut Link) -> Result<(), DbError> {
        self.is_open = false;
        self.trims.clear();
        self.swaps.clear();
        self.written.clear();
        link.discard_queue();
        link.run("ROLLBACK").await.map(drop)
    }

    pub(super) fn has_writes(&self) -> bool {
        !self.written.is_empty()
    }

    pub(super) fn written_tables(&self) -> impl Iterator<Item = Mark> {
        self.written.keys().copied()
    }

    /// Records uncommitted changes to a table. `has_rows` is `true` if they certainly leave it non-empty.
    pub(super) fn note_write(&mut self, table: Mark, has_rows: bool) {
        self.written.insert(table, has_rows);
    }

    /// Like [`Self::note_write`], for a change that cannot empty the table.
    pub(super) fn note_repeats_deleted(&mut self, table: Mark) {
        self.written.entry(table).or_default();
    }

    /// Forgets the noted writes. Call this after a job has committed rows without a checkpoint, which is safe only for
    /// repeatable work.
    pub(super) fn forget_writes(&mut self) {
        self.written.clear();
    }

    /// Takes over a job's uncommitted changes. The caller must also continue on the job's link.
    pub(super) fn adopt_writes(&mut self, job: Self) {
        self.written = job.written;
    }

    /// Fails if rows are uncommitted. Call this before DDL, whose implicit commit would store rows without their
    /// offset.
    pub(super) fn require_no_rows(&self) -> Result<()> {
        if self.written.is_empty() {
            return Ok(());
        }
        Err(TableError::diverged(
            "its definition changed within a transaction",
        ))
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.marks.iter().copied()
    }

    /// Marks the tables and runs DDL on them. After a crash before the next checkpoint, marked tables are reloaded.
    pub(super) async fn run_marked(&mut self, link: &mut Link, marks: &[Mark], sql: &str) -> Result<()> {
        let new = self.mark(link, marks).await?;
        let outcome = link.run(sql).await.map(drop);
        self.unmark_if_refused(link, &new, outcome).await
    }

    /// Durably records that DDL on these tables is in progress. Returns the marks that did not exist yet.
    pub(super) async fn mark(&mut self, link: &mut Link, marks: &[Mark]) -> Result<Vec<Mark>> {
        self.require_no_rows()?;
        let new: Vec<_> = marks
            .iter()
            .copied()
            .filter(|mark| !self.marks.contains(mark))
            .collect();

        if !new.is_empty() {
            let keys = joined(new.iter().map(|mark| row_key("mark", *mark)), "), (");
            let insert = format!(
                "REPLACE INTO {} (kind, number, is_staging) VALUES ({keys})",
                link.names().quoted_state_table()
            );
            link.run_and_commit(&insert).await?;
            self.marks.extend(&new);
        }
        Ok(new)
    }

    /// Removes the `new` marks if the server rejected the DDL. DDL is atomic, so the tables are unchanged.
    pub(super) async fn unmark_if_refused(
        &mut self,
        link: &mut Link,
        new: &[Mark],
        outcome: Result<(), DbError>,
    ) -> Result<()> {
        let Some(error) = refusal(outcome)? else {
            return Ok(());
        };
        state::forget(link, "mark", new).await?;
        link.run("COMMIT").await?;
        self.marks.retain(|mark| !new.contains(mark));
        Err(error.into())
    }

    pub(super) fn defer_swap(&mut self, visible: Place, swap: Swap) {
        self.swaps.push((visible, swap));
    }

    pub(super) fn take_swaps(&mut self) -> Vec<(Place, Swap)> {
        take(&mut self.swaps)
    }

    pub(super) fn defer_trim(&mut self, pages: Option<Pages>) {
        self.trims.push(pages);
    }

    pub(super) fn trims_all_journals(&self) -> bool {
        self.trims.contains(&None)
    }

    pub(super) async fn queue_trims(&mut self, link: &mut Link) -> Result<(), ActionError> {
        for pages in take(&mut self.trims) {
            let sql = journal::trim_sql(link.names(), pages.as_ref());
            link.queue_text(Owner::Target, sql).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ddl_is_refused_while_a_jobs_rows_are_uncommitted() {
        let mut job = Transaction::default();
        job.note_write(state::to_mark(1, false), false);
        let mut first = Transaction::default();
        assert!(first.require_no_rows().is_ok());

        first.adopt_writes(job);

        assert!(first.require_no_rows().is_err());
    }
}
