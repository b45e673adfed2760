//! Turns binlog events into records.

use std::sync::Arc;

use towpath_cdc::{Batch, Change, Marker, Operation, TableId};
use towpath_connect::{ConnectorError, Result, Value};
use towpath_mysql_ddl::{Session, StatementKind, classify, emptied_table, mentioned_tables, rebuilt_tables};
use towpath_mysql_wire::{Body, Event, Flavor, Gtid, Rows, RowsKind, Start, TableMap, charset_of_collation};
use tracing::warn;

use super::generated::Generated;
use super::rollbacks::Changed;
use super::rows::PendingRows;
use super::tables::Found;
use super::transaction::{Opening, Transaction};
use super::{State, lookups, renames, unlogged};
use crate::catalog::statements::{is_memory_table, reached_tables};
use crate::debezium::auto_backfill::Planner;
use crate::debezium::captured::{Captured, versioning_problem};
use crate::debezium::offset::losses::Loss;
use crate::debezium::records::{Records, captured_tables};
use crate::keys::Class;
use crate::server::binlog::{table_id, xa_id};
use crate::server::reselect::Commit;
use crate::server::sql::quoted;
use crate::settings::Settings;

pub(super) struct Decoder {
    settings: Arc<Settings>,
    transaction: Transaction,
    rows: Option<PendingRows>,
    changed: Changed,
    /// `None` unless the server is MariaDB.
    generated: Option<Box<Generated>>,
    /// Whether a stream that started by GTID is still skipping transactions that it already has. The files that it
    /// reads meanwhile precede the stored position.
    is_seeking: bool,
    /// Whether a group's GTID event has been read, and its end has not.
    is_in_group: bool,
    /// Whether the current group's time comes from its GTID event, rather than from each event.
    has_commit_time: bool,
    /// Whether `gtid.source.includes` or `gtid.source.excludes` filters out the current group's rows.
    skips_rows: bool,
    /// Whether the current group is the start or the rollback of a two-phase `ALTER TABLE`, which changes nothing.
    is_void: bool,
    /// Whether the current group prepares an XA transaction of MariaDB.
    prepares_xa: bool,
    /// Whether this stream has warned about writes that are logged as statements.
    has_reported_statements: bool,
}

/// A logged statement, and the end of its event.
struct Statement<'a> {
    sql: &'a str,
    session: Session<'a>,
    is_atomic_ddl: Option<bool>,
    thread: u32,
    /// When the statement began, in seconds.
    time: u32,
    end: u64,
}

impl Decoder {
    pub(super) fn new(settings: &Arc<Settings>, start: &Start, flavor: Flavor, records: &Records) -> Self {
        Self {
            settings: Arc::clone(settings),
            transaction: Transaction::new(&records.position),
            rows: None,
            changed: Changed::default(),
            generated: (flavor == Flavor::MariaDb).then(|| Box::new(Generated::new(settings))),
            is_seeking: matches!(start, Start::Gtids(_)),
            is_in_group: false,
            has_commit_time: false,
            skips_rows: false,
            is_void: false,
            prepares_xa: false,
            has_reported_statements: false,
        }
    }

    /// The file that is being read, unless the stream is inside a transaction.
    pub(super) fn file_at_boundary(&self) -> Option<&str> {
        self.transaction
            .opening()
            .is_none()
            .then_some(&self.transaction.file)
    }

    /// Emits the rest of the last rows event, until the batch is full.
    #[inline]
    pub(super) fn emit_rows(&mut self, records: &mut Records, batch: &mut Batch) -> Result<()> {
        if let Some(rows) = &mut self.rows
            && rows.emit(&self.transaction, records, batch)?
        {
            self.rows = None;
            self.transaction.finish_step(&mut records.position);
        }
        Ok(())
    }

    /// Returns a captured table whose definition is needed but unknown. The position is then before the event.
    pub(super) async fn process(
        &mut self,
        event: Event,
        state: &mut State<'_>,
        batch: &mut Batch,
    ) -> Result<Option<TableId>> {
        let records = &mut *state.records;
        if event.position != 0 && !matches!(event.body, Body::Heartbeat) {
            self.transaction.count_event();
            records.origin.pos = event.position;
            records.origin.server_id = event.server_id;
            if !self.has_commit_time {
                records.origin.time_us = i64::from(event.time) * 1_000_000;
            }
        }

        match event.body {
            Body::Rotate { file, position } => self.rotate(&file, position, records),
            Body::Gtid {
                gtid,
                commit_time_us,
                opens_transaction,
                is_void,
                opens_xa,
            } => {
                self.is_void = is_void;
                self.prepares_xa = opens_xa;
                self.is_in_group = true;
                self.start_group(gtid, commit_time_us, records);
                if !self.has_commit_time {
                    records.origin.time_us = i64::from(event.time) * 1_000_000;
                }
                let standalone = (self.settings.class == Class::MariaDb).then_some(Opening::Standalone);
                if let Some(opening) = opens_transaction.then_some(Opening::Begin).or(standalone) {
                    self.transaction.begin(opening, event.position, records, batch)?;
                }
            }
            Body::Query {
                thread,
                database,
                sql,
                sql_mode,
                server_collation,
                is_atomic_ddl,
            } => {
                let session = Session {
                    database: &database,
                    sql_mode,
                    server_charset: server_collation.and_then(charset_of_collation),
                };

                let statement = Statement {
                    sql: sql.trim(),
                    session,
                    is_atomic_ddl,
                    thread,
                    time: event.time,
                    end: event.next_position,
                };
                return self.execute(&statement, state, batch).await;
            }
            Body::RowsQuery(sql) if self.settings.includes_query => records.origin.query = Value::string(sql),
            Body::Rows(rows) if rows.omits_columns() => {
                return Box::pin(self.start_partial_rows(rows, event.next_position, state)).await;
            }
            Body::Rows(rows) => return self.start_rows(rows, state),
            Body::Xid => self.commit(event.next_position, records, batch)?,
            Body::XaPrepare => {
                self.changed.prepare_xa(&mut records.prepared, &self.settings);
                self.commit(event.next_position, records, batch)?;
            }
            Body::Heartbeat => records.common.metrics.set_log_time(None),
            Body::Incident(_) if self.is_before_position(records) => {}
            Body::Incident(message) => {
                records.skip_change(incident_error(&message))?;
                self.commit(event.next_position, records, batch)?;
            }
            Body::Other => self.pass_over(event.next_position, records),
            Body::RowsQuery(_) | Body::TableMap(_) => {}
        }
        Ok(None)
    }

    fn commit(&mut self, end: u64, records: &mut Records, batch: &mut Batch) -> Result<()> {
        self.changed.clear();
        self.is_in_group = false;
        self.transaction.commit(end, records, batch)
    }

    /// Moves the position past an event between groups, such as the header of a file, so that the offset of an idle
    /// stream is the end of the binlog.
    fn pass_over(&self, end: u64, records: &mut Records) {
        let file = &self.transaction.file;
        let position = &mut records.position;
        let is_between_groups = !self.is_in_group && self.transaction.opening().is_none();
        // A restarted stream repeats the transaction that its position names.
        let is_repeating = self.is_seeking || position.done.is_some() || position.gtid.is_some();
        if is_between_groups && !is_repeating && position.file == *file && end > position.pos {
            position.move_to(file, end);
        }
    }

    /// Whether the current event precedes the position from which the stream resumes. While MariaDB skips the
    /// transactions of a GTID position, it still sends the incidents between them.
    fn is_before_position(&self, records: &Records) -> bool {
        let file = &self.transaction.file;
        let position = &records.position;
        self.is_seeking
            && (file.len(), file, records.origin.pos) < (position.file.len(), &position.file, position.pos)
    }

    fn rotate(&mut self, file: &str, pos: u64, records: &mut Records) {
        records.origin.file = file.into();
        records.origin.row = 0;
        if *self.transaction.file != *file {
            self.transaction.file = file.into();
            if !self.is_seeking {
                records.position.move_to(&self.transaction.file, pos);
            }
        }
    }

    fn start_group(&mut self, gtid: Option<Gtid>, commit_time_us: Option<i64>, records: &mut Records) {
        if gtid.is_none() && records.position.gtids.take().is_some() {
            warn!(
                "the server has logged a transaction without a GTID; the position is now valid only on this server"
            );
        }

        // As in Debezium, the MySQL class ignores MariaDB's GTIDs, and the times of anonymous transactions.
        let is_foreign = self.settings.class == Class::MySql && commit_time_us.is_none();
        let gtid = gtid.filter(|_| !is_foreign || records.position.gtids.is_some());
        let gtids = &self.settings.gtids;
        let commit_time = commit_time_us.filter(|time| *time != 0 && gtid.is_some());

        self.skips_rows =
            gtids.filters_rows && gtid.as_ref().is_some_and(|gtid| !gtids.admits(&gtid.source()));
        self.is_seeking = false;
        self.has_commit_time = commit_time.is_some();
        records.origin.time_us = commit_time.unwrap_or_default();
        self.transaction.set_gtid(gtid, records);
    }

    fn start_rows(&mut self, rows: Rows, state: &mut State<'_>) -> Result<Option<TableId>> {
        let records = &mut *state.records;
        let repeated = self.transaction.repeated_rows();
        if self.settings.follows_losses() && !self.skips_rows {
            self.changed.insert(rows.table());
        }

        let mut is_withheld = false;
        if self.settings.common.auto_backfill.is_some() && !self.skips_rows {
            let id = table_id(rows.table());
            records.cascades.follow_rows(&rows, &id, state.schemas.catalog());
            is_withheld = records.is_withheld(&id, state.schemas);
        } else if !records.cascades.is_empty() && !self.skips_rows {
            let id = table_id(rows.table());
            records.cascades.follow_rows(&rows, &id, state.schemas.catalog());
        }

        if repeated != i64::MAX && !self.skips_rows && !is_withheld {
            // As in Debezium, `skipped.operations` applies to events. A skipped update gives no records even if it
            // changes the key.
            let operation = match rows.kind() {
                RowsKind::Write => Operation::Create,
                RowsKind::Update => Operation::Update,
                RowsKind::Delete => Operation::Delete,
            };
            let is_skipped = records.common.emitter.skips(operation);
            match state.tables.of_map(rows.table(), state.schemas)? {
                Found::Captured(table)
                    if !is_skipped || (table.has_signals && operation == Operation::Create) =>
                {
                    self.rows = Some(PendingRows::new(rows, table, repeated));
                    return Ok(None);
                }
                Found::Unknown(id) => return Ok(Some(id)),
                Found::Unfit(table, difference) => {
                    self.withhold_unfit(&table, rows.table(), &difference, state);
                }
                Found::Captured(_) | Found::Skipped => records.common.emitter.counts.filtered += 1,
            }
        }

        self.transaction.finish_step(&mut state.records.position);
        Ok(None)
    }

    /// Starts an event that may lack generated columns. It ends at `end`.
    async fn start_partial_rows(
        &mut self,
        rows: Rows,
        end: u64,
        state: &mut State<'_>,
    ) -> Result<Option<TableId>> {
        let unknown = self.start_rows(rows, state)?;

        if let (Some(pending), Some(generated)) = (&mut self.rows, &mut self.generated) {
            let commit = if self.prepares_xa {
                Commit::Xa
            } else {
                Commit::At(&self.transaction.file, end)
            };
            pending.supply(generated, commit, state.records).await?;
        }
        Ok(unknown)
    }

    /// Withholds a table whose rows do not fit its definition, which is then read from the server.
    #[cold]
    fn withhold_unfit(&self, table: &Captured, map: &TableMap, difference: &str, state: &mut State<'_>) {
        let id = table_id(map);
        let mut reason = versioning_problem(&table.table.id);
        if !table.is_versioned(map) {
            reason = format!(
                "{difference}; its definition is read from the server once the connector has caught up"
            );
            state.schemas.distrust(id.clone(), difference);
            state.tables.refresh(state.schemas);
            state.records.lacks_definitions = true;
        }
        Planner::new(&self.settings, state.schemas, state.records).withdraw(&id, &reason);
    }

    async fn execute(
        &mut self,
        statement: &Statement<'_>,
        state: &mut State<'_>,
        batch: &mut Batch,
    ) -> Result<Option<TableId>> {
        let records = &mut *state.records;
        let kind = classify(statement.sql);
        let is_open = self.transaction.opening().is_some();
        match kind {
            StatementKind::Other if self.is_void => self.finish_statement(statement, records, batch)?,
            StatementKind::Other => return Box::pin(self.define(statement, state, batch)).await,
            StatementKind::Dml => return Box::pin(self.write(statement, state, batch)).await,
            StatementKind::Begin if !is_open => {
                records.origin.thread = Value::Int64(statement.thread.into());
                self.transaction
                    .begin(Opening::Begin, records.origin.pos, records, batch)?;
            }
            StatementKind::XaStart if !is_open => {
                records.origin.thread = Value::Int64(statement.thread.into());
                self.transaction
                    .begin(Opening::Xa, records.origin.pos, records, batch)?;
            }
            StatementKind::Commit => self.commit(statement.end, records, batch)?,
            StatementKind::XaCommit => {
                records.prepared.remove(xa_id(statement.sql));
                self.commit(statement.end, records, batch)?;
            }
            StatementKind::Rollback | StatementKind::XaRollback | StatementKind::RollbackToSavepoint => {
                warn!(position = %records.position, statement = statement.sql,
                    "logged changes were rolled back; any that concern captured tables have already been emitted");
                let mut tables = self.changed.undone_by(statement.sql, &self.settings);
                if kind == StatementKind::XaRollback {
                    tables.extend(records.prepared.remove(xa_id(statement.sql)));
                }
                if self.settings.common.auto_backfill.is_some() {
                    Planner::new(&self.settings, state.schemas, records).follow_rollback(&tables);
                } else {
                    records.losses.report(Loss::Rollback, tables);
                }
                if kind != StatementKind::RollbackToSavepoint {
                    self.commit(statement.end, records, batch)?;
                }
            }
            StatementKind::XaEnd => self.changed.end_xa(statement.sql),
            StatementKind::Savepoint => self.changed.set_savepoint(statement.sql),
            StatementKind::Begin | StatementKind::XaStart => {}
        }
        Ok(None)
    }

    /// Handles a write that was logged as a statement.
    async fn write(
        &mut self,
        statement: &Statement<'_>,
        state: &mut State<'_>,
        batch: &mut Batch,
    ) -> Result<Option<TableId>> {
        // A restart empties a `MEMORY` table. Older servers log that as a `DELETE`, and newer ones as a truncation.
        if let Some(id) = emptied_table(statement.sql, statement.session)
            && !self.skips_rows
            && self.settings.captures(&id)
            && is_memory_table(&self.settings, &id).await?
        {
            let sql = &format!("TRUNCATE TABLE {}", quoted(&id));
            return self.define(&Statement { sql, ..*statement }, state, batch).await;
        }
        if !self.skips_rows && self.transaction.repeated_rows() != i64::MAX {
            self.check_unlogged_rows(statement, state.records)?;
            self.report_indirect_writes(statement, state).await?;
        }
        self.finish_statement(statement, state.records, batch)?;
        Ok(None)
    }

    /// Fails if a statement may have changed a captured table without logging its rows.
    fn check_unlogged_rows(&mut self, statement: &Statement<'_>, records: &mut Records) -> Result<()> {
        let mut tables = mentioned_tables(statement.sql, statement.session).into_iter();
        if let Some(id) = tables.find(|id| self.settings.captures(id)) {
            return records.skip_change(ConnectorError::data(format!(
                "a statement that may change the table {id} was logged without its rows; set `binlog_format=ROW` for every \
                 session, skip the statement with `event.processing.failure.handling.mode=warn`, and backfill the table. If \
                 you do not need the table, add it to `table.exclude.list`"
            )));
        }
        if !std::mem::replace(&mut self.has_reported_statements, true) {
            warn!(position = %records.position,
                "a session logs statements instead of rows, so what it changes through views, triggers or functions is \
                 not captured; set `binlog_format=ROW` for every session");
        }
        Ok(())
    }

    async fn report_indirect_writes(&self, statement: &Statement<'_>, state: &mut State<'_>) -> Result<()> {
        let settings = &self.settings;
        if !settings.follows_losses() {
            return Ok(());
        }

        let captured = captured_tables(settings, state.schemas).cloned().collect();
        let reached = reached_tables(settings, statement.sql, statement.session, captured).await?;
        let names = reached.iter().map(|id| settings.state_name(id));
        state.records.losses.report(Loss::Statement, names);
        Ok(())
    }

    /// Applies a statement that may change definitions.
    async fn define(
        &mut self,
        statement: &Statement<'_>,
        state: &mut State<'_>,
        batch: &mut Batch,
    ) -> Result<Option<TableId>> {
        let records = &mut *state.records;
        // For a statement inside a transaction, such as `CREATE TABLE ... SELECT`, use the current position, because
        // the statement is applied again if that transaction is repeated.
        let position = if self.is_inside_transaction() {
            records.position.to_offset()
        } else {
            let mut after = records.position.clone();
            self.transaction.pass(statement.end, &mut after);
            after.server_id = records.origin.server_id;
            after.time = records.origin.time_us / 1_000_000;
            after.to_history()
        };

        let sql = statement.sql;
        let mut session = statement.session;
        let schemas = &mut *state.schemas;
        // A table inherits the session's character set only if that of its database is unknown.
        let charset = lookups::missing_charset(&self.settings, schemas.catalog(), sql, session).await?;
        session.server_charset = charset.as_deref().or(session.server_charset);
        let applied = schemas
            .apply(sql, session, statement.is_atomic_ddl, &position)
            .await?;

        let rebuilt = rebuilt_tables(sql, session);
        records.restores.follow_statement(
            &rebuilt,
            statement.time.into(),
            self.settings.filters_digest,
            &|id| self.settings.captures(id),
        );
        if applied.has_changed_tables {
            if let Some(previous) = &applied.previous {
                renames::follow(&self.settings, [previous, state.schemas.catalog()], sql, session);
            }
            records.forget_uncaptured_losses(&self.settings, state.schemas);
            state.tables.refresh(state.schemas);
            state
                .tables
                .note_removed(rebuilt, applied.previous.as_ref(), state.schemas);
        }

        if self.transaction.repeated_rows() != i64::MAX {
            state.tables.reconsider(statement.sql, statement.session);
            let previous = applied.previous.as_ref();
            let catalog = state.schemas.catalog();
            unlogged::report_truncations(&self.settings, &applied.truncated, records, batch);
            unlogged::follow(
                &self.settings,
                [previous.unwrap_or(catalog), catalog],
                sql,
                session,
                records,
            );

            let mut truncated = Vec::new();
            for id in applied
                .truncated
                .into_iter()
                .filter(|_| !records.common.emitter.skips(Operation::Truncate))
                .filter(|id| !records.is_withheld(id, state.schemas))
            {
                match state.tables.of_id(id, state.schemas)? {
                    Found::Captured(table) => truncated.push(table),
                    Found::Unknown(id) => return Ok(Some(id)),
                    Found::Skipped | Found::Unfit(..) => {}
                }
            }

            // Debezium gives truncations and schema changes the time in milliseconds.
            let time_us = records.origin.time_us;
            records.origin.time_us -= time_us % 1000;
            for table in truncated {
                records.emit(&table, Change::Truncate, batch)?;
            }
            if let Some(previous) = applied
                .previous
                .filter(|_| self.settings.common.auto_backfill.is_some())
            {
                Planner::new(&self.settings, state.schemas, records)
                    .follow(&previous, sql, session, batch)?;
            }
            for change in &applied.changes {
                records.emit_schema_change(state.schemas, change, Marker::Streamed, batch)?;
            }
            records.origin.time_us = time_us;
        }

        self.finish_statement(statement, records, batch)?;
        Ok(None)
    }

    fn is_inside_transaction(&self) -> bool {
        matches!(self.transaction.opening(), Some(Opening::Begin | Opening::Xa))
    }

    fn finish_statement(
        &mut self,
        statement: &Statement<'_>,
        records: &mut Records,
        batch: &mut Batch,
    ) -> Result<()> {
        if self.is_inside_transaction() {
            self.transaction.finish_step(&mut records.position);
            return Ok(());
        }
        self.commit(statement.end, records, batch)
    }

    pub(super) async fn close(self) {
        if let Some(generated) = self.generated {
            generated.close().await;
        }
    }
}

fn incident_error(message: &str) -> ConnectorError {
    ConnectorError::data(format!(
        "the server reports that changes are missing from its binlog ({message}); take a new snapshot, or continue \
         without them with `event.processing.failure.handling.mode=warn`"
    ))
}
