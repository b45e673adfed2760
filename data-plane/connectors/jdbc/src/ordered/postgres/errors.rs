//! Decides whether an error concerns the whole target or one table, and explains it without the values of rows.

use tokio_postgres::error::DbError as ServerError;
use towpath_connect::ConnectorError;
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, TargetError};
use towpath_database::postgres::sqlstate::{is_disconnected, is_transient};

use super::sql::literal;
use super::{Session, validation};
use crate::error::DbError;
use crate::ordered::faults::{ActionError, Step, TableError, divergence};
use crate::ordered::names::{joined, present};

const READ_ONLY: &str = "25006";
const LIMIT_EXCEEDED: &str = "53400";
const UNCOMMITTED_LABEL: &str = "55P04";
const UNIQUE_VIOLATION: &str = "23505";
/// Also the code for a column whose type cannot change because a view uses it.
pub(super) const NOT_SUPPORTED: &str = "0A000";

const MISSING_OBJECT_FIX: &str = "create the object in the target, or exclude the column that needs it; if a function \
    names it without its schema, use `ALTER FUNCTION … SET search_path` in the target";
const LIMIT_FIX: &str = "in the target, raise `temp_file_limit` for the sink's user, and restart the sink";
const PUBLICATION_FIX: &str = "remove the table from the target's publications, or give it a replica identity that they \
    accept; check their row filters, column lists and `publish_generated_columns`";

fn server_error(error: &DbError) -> Option<&ServerError> {
    let cause = std::error::Error::source(error)?;
    cause.downcast_ref::<tokio_postgres::Error>()?.as_db_error()
}

/// Empty unless the server sent the error.
pub(super) fn sqlstate(error: &DbError) -> &str {
    server_error(error).map_or("", |server| server.code().code())
}

/// Whether a table or its schema does not exist.
pub(super) fn is_missing(error: &DbError) -> bool {
    matches!(sqlstate(error), "42P01" | "3F000")
}

/// Whether the same statement would be refused again.
pub(super) fn is_permanent(error: &DbError) -> bool {
    match sqlstate(error) {
        "" => matches!(error, DbError::Setting(_)),
        READ_ONLY => false,
        // For writes, 55000 means a missing replica identity.
        "55000" | LIMIT_EXCEEDED => true,
        state => !is_disconnected(state) && !is_transient(state),
    }
}

/// Whether another session was in the way, for example another sink that created the same schema.
fn is_conflict(error: &DbError) -> bool {
    let is_in_catalog = server_error(error).and_then(ServerError::schema) == Some("pg_catalog");
    matches!(sqlstate(error), "55P03" | "40001" | "40P01")
        || sqlstate(error) == UNIQUE_VIOLATION && is_in_catalog
}

pub(super) fn target_error(error: DbError) -> ConnectorError {
    const ATTEMPT: &str = "could not write to the target";
    match sqlstate(&error) {
        READ_ONLY => crate::sink::read_only::wait_error(ATTEMPT),
        // A restore closes or drops the database, or drops the state, for a while.
        "55000" | "3D000" | "3F000" | "42P01" => ConnectorError::retriable(ATTEMPT).with_source(error),
        _ if is_conflict(&error) => ConnectorError::retriable(ATTEMPT).with_source(error),
        _ => error.during(ATTEMPT),
    }
}

/// Returns the server's message if it cannot quote a row, and otherwise a description.
pub(super) fn describe(error: &DbError, step: Step) -> String {
    let Some(server) = server_error(error) else {
        return error.to_string();
    };
    let state = server.code().code();
    let what = match state.split_at_checked(2).unwrap_or_default() {
        _ if server.routine() == Some("exec_stmt_raise") => "a trigger or function raises an error",
        ("23" | "2B" | "3F" | "54" | "55", _) | ("42", "501") | ("53", "400") => {
            return server.message().to_owned();
        }
        // Some types report a bad value as a syntax error, or as a missing object.
        ("0A" | "42", _) if step != Step::Write && state != "42601" => return server.message().to_owned(),
        ("42", "704" | "883" | "P01") => "a value, trigger or function names an object that was not found",
        ("22", "021" | "P05") => "a text has a character that the target's encoding lacks",
        ("22", _) => "a value does not fit its column or an expression",
        _ => "the target refuses the statement",
    };
    format!("{what} (SQLSTATE {state}; the target's log has the details)")
}

impl Session {
    /// Rolls back, and explains the error.
    pub(super) async fn recover(&mut self, error: ActionError) -> TargetError {
        let extended_enums = std::mem::take(&mut self.extended_enums);
        let rollback = self.rollback().await;
        let (step, place, error) = match error {
            ActionError::Target(error) => return error,
            ActionError::Database(error) => return target_error(error).into(),
            ActionError::Table(step, place, error) => (step, place, *error),
        };
        if let Err(lost) = rollback {
            return target_error(lost).into();
        }
        let error = match error {
            TableError::Database(error) if sqlstate(&error) == UNCOMMITTED_LABEL => {
                let replay =
                    TableError::Explained(FaultKind::Replay, Problem::new("an enum has new labels", ""));
                self.reserve_labels(&extended_enums).await.err().unwrap_or(replay)
            }
            error => error,
        };
        let explained = match error {
            TableError::Explained(kind, problem) => Ok((kind, problem)),
            TableError::Database(error) => self.explain(error, step, &place).await,
        };
        match explained {
            Ok((kind, problem)) => place.fault(kind, problem).into(),
            Err(error) => target_error(error).into(),
        }
    }

    /// Returns the error itself if it concerns the whole target.
    async fn explain(
        &self,
        error: DbError,
        step: Step,
        place: &Place,
    ) -> Result<(FaultKind, Problem), DbError> {
        if is_conflict(&error) {
            return Ok((FaultKind::Locked, self.explain_lock(step, place).await?));
        }
        if !is_permanent(&error) {
            return Err(error);
        }
        let mut reason = format!("{}: {}", step.failure(), describe(&error, step));
        let server = server_error(&error);
        let fix = match (sqlstate(&error), step) {
            ("42P01" | "3F000" | "42703", Step::Write | Step::Index) if self.is_damaged(place).await? => {
                return Ok((
                    FaultKind::Diverged,
                    divergence("it or one of its columns is missing in the target"),
                ));
            }
            (UNIQUE_VIOLATION, Step::Write | Step::Index) | (_, Step::Prune) => {
                return Ok((FaultKind::Diverged, divergence(reason)));
            }
            // Another sink has renamed a type that both use. The retry reads its new name.
            ("42704", Step::Write) => {
                return Ok((FaultKind::Locked, Problem::new(reason, MISSING_OBJECT_FIX)));
            }
            ("2BP01" | NOT_SUPPORTED, Step::Alter | Step::Publish | Step::Drop) => {
                let dependents = server.and_then(ServerError::detail).unwrap_or_default();
                if !dependents.is_empty() {
                    reason = format!("{reason} ({})", joined(dependents.lines().take(3), "; "));
                }
                self.dependents_fix(place, dependents).await?
            }
            ("42501", _) => {
                let types = place.definition.types.iter().map(|kind| &kind.name);
                let names = types.chain([&place.definition.name]);
                let schemas = Vec::from_iter(names.map(|name| present(name).schema.as_str()));
                match validation::missing_grants(&self.link, &schemas).await? {
                    Some(grants) => format!("in the target, run `{grants}`"),
                    None => {
                        "in the target, make the sink's user the owner of that object, with all privileges"
                            .to_owned()
                    }
                }
            }
            ("42704" | "42883" | "42P01" | "3F000", _) => MISSING_OBJECT_FIX.to_owned(),
            (LIMIT_EXCEEDED, _) => LIMIT_FIX.to_owned(),
            _ if server.and_then(ServerError::routine) == Some("CheckCmdReplicaIdentity") => {
                PUBLICATION_FIX.to_owned()
            }
            ("22021" | "22P05", _) => "copy into a database with the encoding UTF8".to_owned(),
            _ => match server.and_then(ServerError::constraint) {
                Some(name) => format!("drop the constraint or index \"{name}\" in the target"),
                None => {
                    "remove the cause in the target, such as an added trigger or column, or exclude the table"
                        .to_owned()
                }
            },
        };
        Ok((FaultKind::Rejected, Problem::new(reason, fix)))
    }

    async fn is_damaged(&self, place: &Place) -> Result<bool, DbError> {
        self.link.run(self.link.begin()).await?;
        let is_damaged = self.require_intact(place).await.is_err();
        self.link.run("ROLLBACK").await.map(|()| is_damaged)
    }

    /// Names the oldest transaction that has a conflicting lock on the table. Its query is omitted, since it can have values.
    async fn explain_lock(&self, step: Step, place: &Place) -> Result<Problem, DbError> {
        let sql = format!(
            "{}; SELECT a.pid, a.usename, a.application_name FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid \
             WHERE l.granted AND a.datname = current_database() AND l.relation = to_regclass({}) \
             AND (l.mode <> 'AccessShareLock' OR {}) ORDER BY a.xact_start, a.pid LIMIT 1; COMMIT",
            self.link.begin(),
            literal(&self.table(place)),
            step != Step::Write
        );
        let failure = step.failure();
        Ok(match self.link.rows(&sql).await?.pop() {
            Some([pid, user, application]) => Problem::new(
                format!(
                    "{failure}: process {pid} of the target (user \"{user}\", application \"{application}\") has a lock on it"
                ),
                format!("end that transaction, or in the target, run `SELECT pg_terminate_backend({pid})`"),
            ),
            None => Problem::new(
                format!("{failure}: another transaction in the target has a conflicting lock"),
                "end the long transactions that the target's `pg_stat_activity` shows",
            ),
        })
    }

    /// Advises dropping the views that the server's `detail` names, and the views on those.
    async fn dependents_fix(&self, place: &Place, detail: &str) -> Result<String, DbError> {
        let sql = format!(
            "{}; WITH RECURSIVE views(oid, depth) AS (SELECT to_regclass({})::oid, 0 UNION SELECT r.ev_class, v.depth + 1 FROM views v \
             JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = v.oid AND d.classid = 'pg_rewrite'::regclass \
             JOIN pg_rewrite r ON r.oid = d.objid AND r.rulename = '_RETURN' AND r.ev_class <> v.oid \
             WHERE v.depth BETWEEN 1 AND 32 OR v.depth = 0 AND strpos({}, concat(' ', r.ev_class::regclass, ' ')) > 0) \
             SELECT format('DROP %sVIEW %s', CASE c.relkind WHEN 'm' THEN 'MATERIALIZED ' END, c.oid::regclass) \
             FROM views v JOIN pg_class c USING (oid) WHERE v.depth > 0 GROUP BY 1 ORDER BY max(v.depth) DESC, 1; COMMIT",
            self.link.begin(),
            literal(&self.table(place)),
            literal(detail)
        );
        Ok(match self.link.read(&sql).await?.concat().join("; ").as_str() {
            "" => "drop the dependent object in the target".to_owned(),
            drops => format!(
                "save the definitions of these views to create them again later, and in the target, run `{drops}`"
            ),
        })
    }
}
