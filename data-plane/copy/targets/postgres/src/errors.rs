//! Decides whether an error concerns the whole target or one table, and explains it without revealing row values.

use tokio_postgres::error::{DbError as ServerError, SqlState};
use towpath_connect::ConnectorError;
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Place, Role};
use towpath_database::postgres::sqlstate::{is_disconnected, is_transient};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, Step, TableError, divergence};
use towpath_sql_target::names::{joined, present};

use crate::database::Database;
use crate::sql::literal;
use crate::{integrity, validation};

/// The SQLSTATE classes whose messages contain no row values, and so are safe to show.
const QUOTABLE_CLASSES: [&str; 5] = [
    "23", // Integrity constraint violation
    "2B", // Dependent objects still exist
    "3F", // Invalid schema name
    "54", // Program limit exceeded
    "55", // Object not in prerequisite state
];
/// The SQLSTATE classes "feature not supported" and "syntax error or access rule violation".
const STATEMENT_CLASSES: [&str; 2] = ["0A", "42"];
const DATA_EXCEPTION_CLASS: &str = "22";
/// The SQLSTATE classes that a single row can cause: bad data, constraints, size limits and PL/pgSQL exceptions.
const ROW_CLASSES: [&str; 4] = [DATA_EXCEPTION_CLASS, "23", "54", "P0"];

const MISSING_OBJECT_FIX: &str = "create the object in the target, or exclude the column that needs it; if a function \
    names it without its schema, use `ALTER FUNCTION … SET search_path` in the target";
const LIMIT_FIX: &str = "in the target, raise `temp_file_limit` for the sink's user, and restart the sink";
const LOCK_TABLE_FIX: &str = "raise the target's `max_locks_per_transaction`, and restart the target";
const PUBLICATION_FIX: &str = "remove the table from the target's publications, or give it a replica identity that they \
    accept; check their row filters, column lists and `publish_generated_columns`";

fn server_error(error: &DbError) -> Option<&ServerError> {
    let cause = std::error::Error::source(error)?;
    cause.downcast_ref::<tokio_postgres::Error>()?.as_db_error()
}

/// Returns the SQLSTATE, or `None` if the error did not come from the server.
pub(super) fn sqlstate(error: &DbError) -> Option<SqlState> {
    server_error(error).map(|server| server.code().clone())
}

/// Returns the table and the server's message, if a row of a keyed table may have caused the error.
pub(super) fn row_error(error: &ActionError) -> Option<(Place, String)> {
    if let ActionError::Table(Step::Write, place, error) = error
        && let TableError::Database(error) = &**error
        && let Some(server) = server_error(error)
        && ROW_CLASSES.contains(&server.code().code().get(..2)?)
        && !place.definition.key.is_empty()
    {
        return Some((place.clone(), server.message().to_owned()));
    }
    None
}

/// Whether a table or its schema does not exist.
pub(super) fn is_missing(error: &DbError) -> bool {
    matches!(
        sqlstate(error),
        Some(SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_SCHEMA)
    )
}

/// Whether the same statement would be refused again.
pub(super) fn is_permanent(error: &DbError) -> bool {
    match sqlstate(error) {
        None => matches!(error, DbError::Setting(_)),
        Some(SqlState::READ_ONLY_SQL_TRANSACTION) => false,
        // For a write, the missing prerequisite is a replica identity.
        Some(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE | SqlState::CONFIGURATION_LIMIT_EXCEEDED) => true,
        Some(state) => !is_disconnected(state.code()) && !is_transient(state.code()),
    }
}

/// Whether a concurrent session caused the error, for example another sink that created the same schema.
fn is_conflict(error: &DbError) -> bool {
    let is_in_catalog = server_error(error).and_then(ServerError::schema) == Some("pg_catalog");
    matches!(
        sqlstate(error),
        Some(
            SqlState::LOCK_NOT_AVAILABLE
                | SqlState::T_R_SERIALIZATION_FAILURE
                | SqlState::T_R_DEADLOCK_DETECTED
        )
    ) || sqlstate(error) == Some(SqlState::UNIQUE_VIOLATION) && is_in_catalog
}

pub(super) fn target_error(error: DbError) -> ConnectorError {
    const ATTEMPT: &str = "could not write to the target";
    match sqlstate(&error) {
        Some(SqlState::READ_ONLY_SQL_TRANSACTION) => towpath_sql_client::read_only::wait_error(ATTEMPT),
        // These errors can be temporary: a restore closes or drops the database, or drops the sink's schema.
        Some(
            SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE
            | SqlState::UNDEFINED_DATABASE
            | SqlState::UNDEFINED_SCHEMA
            | SqlState::UNDEFINED_TABLE,
        ) => ConnectorError::retriable(ATTEMPT).with_source(error),
        _ if is_conflict(&error) => ConnectorError::retriable(ATTEMPT).with_source(error),
        _ => error.during(ATTEMPT),
    }
}

/// Describes the error. The server's own message is used only if it cannot contain row values.
pub(super) fn describe(error: &DbError, step: Step) -> String {
    let Some(server) = server_error(error) else {
        return error.to_string();
    };

    let state = server.code().code();
    let class = state.get(..2).unwrap_or_default();
    // Hide the message of a failed write or a syntax error, because some types report a bad value as a syntax error or
    // a missing object, with the value in the message.
    let may_quote_value = step == Step::Write || *server.code() == SqlState::SYNTAX_ERROR;
    let is_quotable =
        QUOTABLE_CLASSES.contains(&class) || STATEMENT_CLASSES.contains(&class) && !may_quote_value;

    let what = match *server.code() {
        _ if server.routine() == Some("exec_stmt_raise") => "a trigger or function raises an error",
        _ if is_quotable => return server.message().to_owned(),
        SqlState::INSUFFICIENT_PRIVILEGE | SqlState::CONFIGURATION_LIMIT_EXCEEDED => {
            return server.message().to_owned();
        }
        SqlState::UNDEFINED_OBJECT | SqlState::UNDEFINED_FUNCTION | SqlState::UNDEFINED_TABLE => {
            "a value, trigger or function names an object that was not found"
        }
        SqlState::CHARACTER_NOT_IN_REPERTOIRE | SqlState::UNTRANSLATABLE_CHARACTER => {
            "a text has a character that the target's encoding lacks"
        }
        _ if class == DATA_EXCEPTION_CLASS => "a value does not fit its column or an expression",
        _ => "the target refuses the statement",
    };
    format!("{what} (SQLSTATE {state}; the target's log has the details)")
}

/// Classifies a table's error and suggests a fix. Returns `Err` if the error concerns the whole target.
pub(super) async fn explain(
    db: &Database,
    error: DbError,
    step: Step,
    place: &Place,
) -> Result<(FaultKind, Problem), DbError> {
    if is_conflict(&error) {
        return Ok((FaultKind::Locked, explain_lock(db, step, place).await?));
    }
    let hint = server_error(&error).and_then(ServerError::hint);
    if step == Step::Publish && hint.is_some_and(|hint| hint.contains("max_locks_per_transaction")) {
        let reason = format!("{}: the target's lock table is full", step.failure());
        return Ok((FaultKind::Locked, Problem::new(reason, LOCK_TABLE_FIX)));
    }
    if !is_permanent(&error) {
        return Err(error);
    }

    let mut reason = format!("{}: {}", step.failure(), describe(&error, step));
    let server = server_error(&error);
    let fix = match (sqlstate(&error), step) {
        (
            Some(SqlState::UNDEFINED_TABLE | SqlState::UNDEFINED_SCHEMA | SqlState::UNDEFINED_COLUMN),
            Step::Write | Step::Index,
        ) if is_damaged(db, place).await? => {
            return Ok((
                FaultKind::Diverged,
                divergence("it or one of its columns is missing in the target"),
            ));
        }
        (Some(SqlState::UNIQUE_VIOLATION), Step::Write) if place.role == Role::Visible => {
            return Ok((FaultKind::Collision, divergence(reason)));
        }
        (Some(SqlState::UNIQUE_VIOLATION), Step::Write | Step::Index) | (_, Step::Prune) => {
            return Ok((FaultKind::Diverged, divergence(reason)));
        }
        // Another sink may have renamed a shared type. The retry reads the type's new name.
        (Some(SqlState::UNDEFINED_OBJECT), Step::Write) => {
            return Ok((FaultKind::Locked, Problem::new(reason, MISSING_OBJECT_FIX)));
        }
        // `FEATURE_NOT_SUPPORTED` is reported for a type change of a column that a view uses.
        (
            Some(SqlState::DEPENDENT_OBJECTS_STILL_EXIST | SqlState::FEATURE_NOT_SUPPORTED),
            Step::Alter | Step::Publish | Step::Drop,
        ) => {
            let dependents = server.and_then(ServerError::detail).unwrap_or_default();
            if !dependents.is_empty() {
                reason = format!("{reason} ({})", joined(dependents.lines().take(3), "; "));
            }
            dependents_fix(db, place, dependents).await?
        }
        _ => suggest_fix(db, &error, place).await?,
    };

    Ok((FaultKind::Rejected, Problem::new(reason, fix)))
}

async fn suggest_fix(db: &Database, error: &DbError, place: &Place) -> Result<String, DbError> {
    let server = server_error(error);
    Ok(match sqlstate(error) {
        Some(SqlState::INSUFFICIENT_PRIVILEGE) => {
            let types = place.definition.types.iter().map(|kind| &kind.name);
            let names = types.chain([&place.definition.name]);
            let schemas: Vec<_> = names.map(|name| present(name).schema.as_str()).collect();
            match validation::missing_grants(db.link(), &schemas).await? {
                Some(grants) => format!("in the target, run `{grants}`"),
                None => "in the target, make the sink's user the owner of that object, with all privileges"
                    .to_owned(),
            }
        }
        Some(
            SqlState::UNDEFINED_OBJECT
            | SqlState::UNDEFINED_FUNCTION
            | SqlState::UNDEFINED_TABLE
            | SqlState::UNDEFINED_SCHEMA,
        ) => MISSING_OBJECT_FIX.to_owned(),
        Some(SqlState::CONFIGURATION_LIMIT_EXCEEDED) => LIMIT_FIX.to_owned(),
        _ if server.and_then(ServerError::routine) == Some("CheckCmdReplicaIdentity") => {
            PUBLICATION_FIX.to_owned()
        }
        Some(SqlState::CHARACTER_NOT_IN_REPERTOIRE | SqlState::UNTRANSLATABLE_CHARACTER) => {
            "copy into a database with the encoding UTF8".to_owned()
        }
        _ => match server.and_then(ServerError::constraint) {
            Some(name) => format!("drop the constraint or index \"{name}\" in the target"),
            None => {
                "remove the cause in the target, such as an added trigger or column, or exclude the table"
                    .to_owned()
            }
        },
    })
}

async fn is_damaged(db: &Database, place: &Place) -> Result<bool, DbError> {
    db.run(db.link().begin()).await?;
    let is_damaged = integrity::require_intact(db, place).await.is_err();
    db.run("ROLLBACK").await.map(|()| is_damaged)
}

/// Names the oldest transaction with a conflicting lock on the table, unless it is an autovacuum or younger than the
/// lock timeout, because a retry outlasts those. Omits the query, which could contain row values.
async fn explain_lock(db: &Database, step: Step, place: &Place) -> Result<Problem, DbError> {
    // The age of another role's transaction can be hidden. Such a transaction is named only if it is the only holder.
    let sql = format!(
        "{}; WITH holders AS (SELECT DISTINCT a.pid, a.usename, a.application_name, a.xact_start \
         FROM pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid \
         WHERE l.granted AND a.datname = current_database() AND a.usename IS NOT NULL AND l.relation = to_regclass({}) \
         AND (l.mode <> 'AccessShareLock' OR {})) SELECT pid, usename, application_name FROM holders \
         WHERE COALESCE(xact_start < clock_timestamp() - current_setting('lock_timeout')::interval, \
         (SELECT count(*) FROM holders) = 1) \
         ORDER BY xact_start, pid LIMIT 1; COMMIT",
        db.link().begin(),
        literal(&db.table(place)),
        step != Step::Write
    );
    let failure = step.failure();
    Ok(match db.rows(&sql).await?.pop() {
        Some([pid, user, application]) => Problem::new(
            format!(
                "{failure}: process {pid} of the target (user \"{user}\", application \"{application}\") has a lock on it"
            ),
            format!(
                "the table resumes once that transaction ends; to end it now, in the target, run \
                 `SELECT pg_terminate_backend({pid})`"
            ),
        ),
        None => Problem::new(
            format!("{failure}: another transaction in the target has a conflicting lock"),
            "the sink retries; if the table stays parked, end the long transactions that the target's \
             `pg_stat_activity` shows",
        ),
    })
}

/// Advises dropping the views named in the server's `detail`, and the views that depend on them.
async fn dependents_fix(db: &Database, place: &Place, detail: &str) -> Result<String, DbError> {
    let sql = format!(
        "{}; WITH RECURSIVE views(oid, depth) AS (SELECT to_regclass({})::oid, 0 UNION SELECT r.ev_class, v.depth + 1 FROM views v \
         JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = v.oid AND d.classid = 'pg_rewrite'::regclass \
         JOIN pg_rewrite r ON r.oid = d.objid AND r.rulename = '_RETURN' AND r.ev_class <> v.oid \
         WHERE v.depth BETWEEN 1 AND 32 OR v.depth = 0 AND strpos({}, concat(' ', r.ev_class::regclass, ' ')) > 0) \
         SELECT format('DROP %sVIEW %s', CASE c.relkind WHEN 'm' THEN 'MATERIALIZED ' END, c.oid::regclass) \
         FROM views v JOIN pg_class c USING (oid) WHERE v.depth > 0 GROUP BY 1 ORDER BY max(v.depth) DESC, 1; COMMIT",
        db.link().begin(),
        literal(&db.table(place)),
        literal(detail)
    );
    Ok(match db.link().read(&sql).await?.concat().join("; ").as_str() {
        "" => "drop the dependent object in the target".to_owned(),
        drops => format!(
            "save the definitions of these views to create them again later, and in the target, run `{drops}`"
        ),
    })
}
