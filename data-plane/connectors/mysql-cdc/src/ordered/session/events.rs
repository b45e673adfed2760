//! Writes the binlog's transactions to the stream.

use std::mem;

use tokio::time::Instant;
use towpath_cdc::TableId;
use towpath_cdc::auto_backfill::incomplete_copy;
use towpath_connect::{ConnectorError, Result};
use towpath_copy::conditions::Question;
use towpath_copy::messages::Problem;
use towpath_copy::source::RowChange;
use towpath_mysql_ddl::{
    self as ddl, StatementKind, classify, emptied_table, mentioned_tables, rebuilt_tables,
};
use towpath_mysql_wire::{Body, Event, Rows, RowsKind, charset_of_collation};

use super::{Session, has_read};
use crate::catalog::statements::{STATEMENT_ADVICE, reached_tables};
use crate::keys::Class;
use crate::ordered::group::{Group, HeldRows, MAX_XA_BYTES};
use crate::ordered::schema::{Mapped, Reload};
use crate::ordered::snapshot::place;
use crate::server::binlog::xa_id;
use crate::server::reselect::compute::ComputeError;
use crate::server::reselect::{Commit, ReselectError, Reselected, Reselector};

impl Session {
    pub(super) async fn receive(&mut self, event: Event) -> Result<()> {
        let is_first = match event.body {
            Body::Gtid { .. } => true,
            // A query can also start a group, because MySQL 5.6 has no event for an anonymous GTID.
            Body::Query { .. } => self.group.is_none(),
            _ => false,
        };
        if is_first {
            if self.writer.is_in_transaction() {
                return Err(ConnectorError::external(format!(
                    "the transaction after {} in the binlog has no end; reset the connector's offsets, which reloads all tables",
                    self.offset.binlog()
                )));
            }
            let id = place(self.server.id, self.reader.position().0, event.position);
            self.group = Some(Group {
                id,
                time: i64::from(event.time) * 1_000_000,
                ..Group::default()
            });
            self.is_seeking = false;
        }

        match (event.body, &mut self.group) {
            (
                Body::Gtid {
                    gtid,
                    commit_time_us,
                    opens_transaction,
                    is_void,
                    opens_xa,
                },
                Some(group),
            ) => {
                group.gtid = gtid;
                group.time = commit_time_us.unwrap_or(group.time);
                group.is_transaction = opens_transaction;
                group.is_void = is_void;
                group.xa = opens_xa.then(String::new);
            }
            (
                Body::Query {
                    database,
                    sql,
                    sql_mode,
                    server_collation,
                    ..
                },
                _,
            ) => {
                let session = ddl::Session {
                    database: &database,
                    sql_mode,
                    server_charset: server_collation.and_then(charset_of_collation),
                };
                self.execute(sql.trim(), session, event.time).await?;
            }
            (Body::Rows(rows), Some(group)) => group.push(rows),
            (Body::Rows(_), None) => {
                return Err(ConnectorError::external(
                    "the server sent rows outside a transaction",
                ));
            }
            (Body::Xid, Some(group)) => group.has_ended = true,
            (Body::XaPrepare, Some(_)) => self.prepare_xa(),
            (Body::Incident(message), _) => self.follow_incident(&message).await?,
            (_, Some(_)) => {}
            (_, None) => self.note_boundary(),
        }
        Ok(())
    }

    fn group(&mut self) -> &mut Group {
        self.group
            .as_mut()
            .expect("a GTID or a statement has opened the group")
    }

    /// Whether the server is skipping a part of its binlog that an earlier run has read.
    fn is_before_offset(&self) -> bool {
        let (file, position) = self.reader.position();
        let offset = &self.offset;
        self.is_seeking && (file.len(), file, position) <= (offset.file.len(), &*offset.file, offset.pos)
    }

    /// Moves the offset's file position to a place between groups.
    fn note_boundary(&mut self) {
        if !self.is_before_offset() {
            let (file, position) = self.reader.position();
            if *self.offset.file != *file {
                self.offset.file = file.into();
            }
            self.offset.pos = position;
        }

        let mut awaited = self
            .checks
            .pending
            .iter()
            .map(|check| &check.end)
            .chain(self.loads.awaited());
        self.needs_maintenance |= awaited.any(|end| has_read(&self.reader, end));
    }

    async fn follow_incident(&mut self, message: &str) -> Result<()> {
        if self.is_before_offset() {
            return Ok(());
        }
        tracing::warn!(
            reason = message,
            "changes are missing from the binlog; all tables will be reloaded"
        );
        self.schema.forget();
        match &mut self.group {
            Some(group) => group.has_ended = !group.is_transaction,
            None => self.note_boundary(),
        }
        self.send_catalog().await
    }

    async fn execute(&mut self, sql: &str, session: ddl::Session<'_>, time: u32) -> Result<()> {
        let group = self.group();
        group.has_ended = !group.is_transaction;
        match classify(sql) {
            kind @ (StatementKind::Begin | StatementKind::XaStart) => {
                group.is_transaction = true;
                group.has_ended = false;
                group.xa = (kind == StatementKind::XaStart).then(String::new);
            }
            StatementKind::Commit => group.has_ended = true,
            StatementKind::Rollback => {
                // A rollback does not undo changes to non-transactional tables.
                group.held.abandon();
                group.has_ended = true;
            }
            StatementKind::Savepoint => group.held.set_savepoint(sql),
            StatementKind::RollbackToSavepoint => group.held.roll_back_to(sql),
            StatementKind::XaEnd => group.xa = Some(xa_id(sql).to_owned()),
            StatementKind::XaCommit if group.xa.is_some() => group.has_ended = true,
            StatementKind::XaCommit => self.commit_xa(xa_id(sql)),
            StatementKind::XaRollback => {
                group.has_ended = true;
                group.held = HeldRows::default();
                self.prepared.remove(xa_id(sql));
                self.offset.prepared.remove(xa_id(sql));
            }
            StatementKind::Dml => Box::pin(self.follow_write(sql, session)).await?,
            StatementKind::Other if group.is_void => {}
            StatementKind::Other => Box::pin(self.define(sql, session, time)).await?,
        }
        Ok(())
    }

    async fn define(&mut self, sql: &str, session: ddl::Session<'_>, time: u32) -> Result<()> {
        let rebuilt = rebuilt_tables(sql, session);
        let settings = &self.server.settings;
        self.offset
            .restores
            .follow_statement(&rebuilt, time.into(), settings.filters_digest, &|id| {
                settings.captures(id)
            });
        self.loads.follow_statement(&mut self.writer, &rebuilt);

        self.begin()?;
        self.group().has_statement = true;
        let truncated = self.schema.apply(sql, session);
        self.send_catalog().await?;
        if let Some(layout) = truncated {
            self.writer
                .change(&layout, RowChange::Truncate)
                .expect("a truncation has no row");
        }
        Ok(())
    }

    /// Handles a write that was logged as a statement.
    async fn follow_write(&mut self, sql: &str, session: ddl::Session<'_>) -> Result<()> {
        let mut tables = mentioned_tables(sql, session);
        // Ignore a `DELETE` that empties a non-transactional table, because older servers log one for each `MEMORY`
        // table after a restart.
        let emptied = emptied_table(sql, session);
        let is_routine = self
            .schema
            .definitions()
            .any(|one| !one.is_transactional && Some(&one.name) == emptied.as_ref());

        let settings = &self.server.settings;
        let mut reached = Vec::new();
        if !is_routine {
            reached = reached_tables(settings, sql, session, self.copied_tables()).await?;
        }

        // Only report a write to tables that are not copied. It rarely reaches the copied ones, and may recur often.
        if !tables.is_empty() && !tables.iter().any(|id| settings.captures(id)) {
            self.offset
                .suspected
                .mark(reached.drain(..).map(|id| id.to_string()));
        }
        if let Some(first) = reached.first() {
            let problem = Problem::new(
                "a session logged a statement instead of its rows",
                STATEMENT_ADVICE,
            );
            self.report_unreadable(&format!("database \"{}\"", first.namespace), &problem);
        }
        tables.extend(reached);
        self.group().held.unknown.extend(tables);
        Ok(())
    }

    fn copied_tables(&self) -> Vec<TableId> {
        self.schema
            .definitions()
            .map(|definition| definition.name.clone())
            .collect()
    }

    fn report_unreadable(&mut self, subject: &str, problem: &Problem) {
        let message = format!("{subject} is reloaded, because {}", problem.reason);
        self.unreadable = Some((incomplete_copy(message, &problem.fix), Instant::now()));
    }

    fn prepare_xa(&mut self) {
        let group = self.group();
        group.has_ended = true;
        let id = group.xa.take().unwrap_or_default();
        let held = mem::take(&mut group.held);

        let tables = held.tables().into_iter().map(|id| (id.namespace, id.name));
        self.offset.prepared.insert(id.clone(), tables.collect());
        if self
            .prepared
            .values()
            .chain([&held])
            .map(|held| held.bytes)
            .sum::<usize>()
            <= MAX_XA_BYTES
        {
            self.prepared.insert(id, held);
        }
    }

    fn commit_xa(&mut self, id: &str) {
        let held = match (self.prepared.remove(id), self.offset.prepared.remove(id)) {
            (Some(held), _) => held,
            (None, Some(tables)) => HeldRows::from_unknown(
                tables
                    .into_iter()
                    .map(|(namespace, name)| TableId { namespace, name }),
            ),
            // The XA transaction was prepared before this log began, so its rows are unknown.
            (None, None) => HeldRows::from_unknown(self.copied_tables()),
        };
        let group = self.group();
        group.held = held;
        group.commits_xa = true;
        group.has_ended = true;
        group.has_statement = true;
    }

    /// Opens the writer's transaction for the current group, unless it is open.
    fn begin(&mut self) -> Result<()> {
        let Some(group) = self.group.as_ref().filter(|_| !self.writer.is_in_transaction()) else {
            return Ok(());
        };
        let lineage = self.offset.next_lineage(group.gtid.as_ref());
        if lineage != self.offset.lineage {
            if self.sinks.is_replaying() {
                self.writer.seal();
            }
            self.writer.set_lineage(lineage);
        }
        self.writer.begin(self.offset.position + 1, group.id)
    }

    pub(super) async fn send_rows(&mut self, rows: Rows) -> Result<()> {
        self.begin()?;
        let mapped = self.schema.mapped(rows.table());
        if mapped.as_ref().is_none_or(|mapped| !mapped.is_sent())
            && let Some(table) = self.schema.table_id(rows.table())
        {
            self.writer.skip(table);
        }
        let Some(mapped) = mapped else {
            self.counts.filtered += 1;
            return self.send_catalog().await;
        };
        self.commit_time = self.group().time;

        let mut reselected = Reselected::default();
        let mut unread = None;
        if rows.omits_columns() {
            match Box::pin(self.reselect(&mapped, &rows)).await? {
                Ok(values) => reselected = values,
                Err(problem) => unread = Some(problem),
            }
        }

        let questions = mapped.questions(&rows, &reselected);
        if !questions.is_empty() {
            Box::pin(self.ask(questions)).await?;
        }

        let writer = &mut self.writer;
        let counts = &mut self.counts;
        let mut too_large = None;
        let outcome = self.schema.changes(rows, &reselected, &mut |layout, change| {
            match change {
                RowChange::Insert(_) => counts.created += 1,
                RowChange::Update { .. } | RowChange::Upsert(_) => counts.updated += 1,
                RowChange::Delete(_) | RowChange::DeleteIfExists(_) => counts.deleted += 1,
                RowChange::Truncate | RowChange::Cascade { .. } => {}
            }
            counts.streamed += 1;
            if writer.change(layout, change).is_err() {
                too_large = Some(layout.table);
            }
        });

        // Reload a table that has an oversized row. Its loads then fail with that reason, for as long as such a row
        // exists.
        if let Some(table) = too_large {
            self.schema
                .reload(table, Reload::Generation, "a row is too large");
        }
        if let Err(mut error) = outcome {
            error.problem = unread.unwrap_or(error.problem);
            self.schema
                .reload(error.table, Reload::Generation, &error.problem.reason);
            if let Some(name) = self
                .writer
                .table(error.table)
                .and_then(|table| table.name.clone())
            {
                self.report_unreadable(&format!("table \"{name}\""), &error.problem);
            }
        }
        self.send_catalog().await
    }

    /// Has the server compare values with a row condition. A value that it refuses stays undecided, and reloads its table.
    async fn ask(&mut self, questions: Vec<Question>) -> Result<()> {
        let statements: Vec<_> = questions.iter().map(|question| question.sql.clone()).collect();
        let reselector = Reselector::reuse_or_open(&mut self.reselector, self.server.connect()).await?;
        let results = reselector.database.connection.query_all(&statements).await?;
        for (question, rows) in questions.into_iter().zip(results) {
            if let Ok([row]) = rows.as_deref() {
                question.answer(row.text(0) == Some("1"));
            }
        }
        Ok(())
    }

    /// Computes or reads the generated columns that MariaDB has omitted from updates and deletes.
    async fn reselect(&mut self, mapped: &Mapped, rows: &Rows) -> Result<Result<Reselected, Problem>> {
        if self.server.settings.class != Class::MariaDb || rows.kind() == RowsKind::Write {
            return Ok(Ok(Reselected::default()));
        }
        if let Some(computation) = mapped.computation(rows) {
            let reselector = Reselector::reuse_or_open(&mut self.reselector, self.server.connect()).await?;
            let values = reselector.compute(&computation, rows).await?;
            return Ok(values.map_err(|error| compute_problem(&error)));
        }

        let is_update = rows.kind() == RowsKind::Update;
        let Some(lookup) = is_update.then(|| mapped.lookup(rows)).flatten() else {
            return Ok(Ok(Reselected::default()));
        };

        let commits_xa = self.group().commits_xa;
        let (file, position) = self.reader.position();
        let commit = if commits_xa {
            Commit::Xa
        } else {
            Commit::At(file, position)
        };
        let reselector = Reselector::reuse_or_open(&mut self.reselector, self.server.connect()).await?;
        let values = reselector.select(&lookup, rows, commit).await?;
        Ok(values.map_err(|error| reselect_problem(&error)))
    }

    /// Ends a group whose rows have all been sent.
    pub(super) async fn commit(&mut self) -> Result<()> {
        self.begin()?;
        let Group { gtid, time, held, .. } = self.group.take().unwrap_or_default();
        if !held.unknown.is_empty() {
            self.schema.distrust(&Vec::from_iter(held.unknown));
            self.send_catalog().await?;
        }

        self.offset.pass(gtid);
        // Cap the commit's time at the last check's, because a session can set any time for its statements. While a
        // table is stale, commits do not advance the time at all; only checks do.
        let limit = if self.schema.has_stale() {
            0
        } else {
            self.checks.time
        };
        self.writer.commit(self.offset.position, time.min(limit));
        self.counts.transactions += 1;
        self.note_boundary();
        Ok(())
    }
}

fn compute_problem(error: &ComputeError) -> Problem {
    let reason =
        format!("MariaDB has omitted a generated column from a change, and it cannot be computed: {error}");
    let fix = match error {
        ComputeError::Input(_) => "set `binlog_row_image` to FULL in the server and in every session",
        ComputeError::TooLarge => "raise the server's `max_allowed_packet`, or exclude the generated columns",
        ComputeError::Query(_) | ComputeError::Expression(_) => {
            "if this recurs, exclude the generated columns, and do not use them in a row condition"
        }
    };
    Problem::new(reason, fix)
}

fn reselect_problem(error: &ReselectError) -> Problem {
    let reason =
        format!("MariaDB has omitted a generated column from an update, and it cannot be read: {error}");
    let fix = match error {
        ReselectError::NoKey => "give the table a primary key without a `FLOAT` or `DOUBLE` column",
        ReselectError::Rejected(_) => "make sure that the user may `SELECT` from the table",
        ReselectError::Redefined | ReselectError::Uncommitted | ReselectError::Locked => {
            "if this recurs, exclude the generated columns"
        }
    };
    Problem::new(reason, fix)
}
