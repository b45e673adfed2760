//! The sink's own schema, whose tables store the sink's state. A checkpoint is committed together with the rows.

use std::collections::BTreeSet;
use std::time::Duration;

use bytes::Bytes;
use futures::try_join;
use towpath_connect::{ConnectorError, TopicPartition};
use towpath_copy::sink::{Checkpoint, Stored};
use towpath_sql_client::error::DbError;
use towpath_sql_client::locks::is_timeout;
use towpath_sql_target::names::joined;

use crate::errors::target_error;
use crate::link::Link;
use crate::schema::OwnSchema;
use crate::sql::{literal, quoted};
use crate::{OrderedSettings, concurrent, journal, validation};

/// The state tables. `relations` and `types` list the objects that the sink may alter and drop, as `regclass` and
/// `regtype` values, which survive renames and dumps. `stream` has one row, unless a dump was restored on top of the
/// copy.
const TABLES: [&str; 4] = [
    "stream (id uuid PRIMARY KEY DEFAULT gen_random_uuid(), token bigint NOT NULL DEFAULT 0, next_offset bigint, \
     source_position numeric, source_time timestamptz, state bytea NOT NULL DEFAULT '')",
    "tables (number bigint PRIMARY KEY, schema_name text NOT NULL, table_name text NOT NULL, status text NOT NULL, \
     reason text NOT NULL, state bytea NOT NULL)",
    "relations (number bigint, is_staging boolean, relation regclass NOT NULL, seen_oid oid NOT NULL, \
     seen_file oid NOT NULL, columns text[] NOT NULL, PRIMARY KEY (number, is_staging))",
    "types (origin text, id numeric, type regtype NOT NULL, source_name text, labels jsonb NOT NULL, \
     is_managed boolean NOT NULL, PRIMARY KEY (origin, id))",
];

/// The end of the year 9999, in microseconds. The server would refuse much later times.
const MAX_TIME: i64 = 253_402_300_799_000_000;
/// How often to check whether a terminated job has exited, for a total of two seconds. Locks that it holds for longer
/// are treated like any other session's.
const EXIT_POLLS: u32 = 200;
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Creates the state tables, and their schema if it is missing.
pub(super) async fn create(link: &Link, schema: &str) -> Result<(), DbError> {
    let own = quoted(schema);
    let schemas = [schema];
    let (grants, creation) = try_join!(
        validation::missing_grants(link, &schemas),
        schema_creation(link, schema)
    )?;
    if let Some(grants) = grants {
        return Err(DbError::Setting(format!(
            "the user may not create tables in schema {own}; in the target, run `{grants}`"
        )));
    }

    let begin = link.begin();
    let tables = joined(TABLES.map(|table| format!("CREATE TABLE {own}.{table}")), "; ");
    link.run(&format!(
        "{begin}; {creation}; {tables}; INSERT INTO {own}.stream DEFAULT VALUES; COMMIT"
    ))
    .await
}

/// Ends the work of earlier tasks, and reads the state.
pub(super) async fn open(link: &Link, schema: &str) -> Result<Stored, DbError> {
    let own = quoted(schema);

    // Lock the `stream` row only if all four primary keys exist. A restore adds primary keys last, so the state is
    // incomplete without them.
    let lock = format!(
        "UPDATE {own}.stream SET token = token WHERE (SELECT count(*) FROM pg_constraint WHERE contype = 'p' \
         AND connamespace = {}::regnamespace AND conname IN ('stream_pkey', 'tables_pkey', 'relations_pkey', 'types_pkey')) = 4 RETURNING 1",
        literal(&own)
    );
    let mut locked = link.read(&format!("{}; {lock}", link.begin())).await;
    if locked.as_ref().is_err_and(is_timeout) {
        // Terminate the lock holder, an earlier task that has frozen inside a transaction.
        link.run(&format!(
            "ROLLBACK; {}; SELECT pg_terminate_backend(a.pid) FROM {}",
            link.begin(),
            sessions_with(&state_lock(&own, "RowExclusiveLock"))
        ))
        .await?;
        locked = link.read(&lock).await;
    }
    if locked.as_ref().is_err_and(is_timeout)
        && let Some(error) = name_lock_holder(link, &own).await?
    {
        return Err(error);
    }

    if let count @ (0 | 2..) = locked?.len() {
        let problem = match count {
            0 => "is incomplete; finish restoring it, or drop the schema",
            _ => {
                "shows that a dump was restored on top of the copy; drop the schema once the restore has ended"
            }
        };
        return Err(DbError::Busy(
            format!("the state in schema {own} {problem}").into(),
        ));
    }

    let ((), names) = try_join!(terminate_job(link, &own), table_names(link, schema))?;
    let journal = async {
        if !names.contains("journal") {
            journal::create(link, schema).await?;
        }
        Ok(())
    };
    // A restored table has a new OID and file. Record both, so that later truncations are detected.
    let commit = format!(
        "UPDATE {own}.relations r SET seen_oid = c.oid, seen_file = c.relfilenode FROM pg_class c \
         WHERE c.oid = r.relation AND c.oid <> r.seen_oid; COMMIT"
    );

    // Each step sends all of its requests when it is first polled, so the commit comes last.
    let ((), stored, ()) = try_join!(journal, read_tables(link, schema, &names), link.run(&commit))?;
    Ok(stored)
}

/// Names another role's session that has locked the state. It may be a restore, so the sink does not terminate it. If it
/// is a task that froze during a `COPY`, no timeout of the server ends it.
async fn name_lock_holder(link: &Link, own: &str) -> Result<Option<DbError>, DbError> {
    let sql = format!(
        "ROLLBACK; SELECT a.pid, a.usename, a.application_name FROM pg_catalog.pg_locks l \
         JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid WHERE {} AND l.granted \
         AND a.datname = pg_catalog.current_database() AND a.usename <> current_user ORDER BY a.pid LIMIT 1",
        state_lock(own, "RowExclusiveLock")
    );
    Ok(link.rows(&sql).await?.pop().map(|[pid, user, application]| {
        let message = format!(
            "process {pid} of the target (user \"{user}\", application \"{application}\") has locked the sink's state; if \
             it belongs to an earlier task, in the target, as that user or a superuser, run \
             `SELECT pg_terminate_backend({pid})`"
        );
        DbError::Busy(message.into())
    }))
}

/// Terminates the server process of any job of this sink, and waits for it to release its locks.
pub(super) async fn terminate_job(link: &Link, own: &str) -> Result<(), DbError> {
    // A concurrent index build has no lock on the state. The lock on its own transaction shows that it is still running.
    let jobs = sessions_with(&format!(
        "({}) OR (l.locktype = 'virtualxid' AND starts_with(a.query, {}))",
        state_lock(own, "RowShareLock"),
        literal(&concurrent::tag(own))
    ));
    for _ in 0..EXIT_POLLS {
        if link.value(&format!("SELECT 1 FROM {jobs}")).await?.is_none() {
            break;
        }
        link.run(&format!("SELECT pg_terminate_backend(a.pid) FROM {jobs}"))
            .await?;
        tokio::time::sleep(EXIT_POLL_INTERVAL).await;
    }
    Ok(())
}

/// Returns a `FROM` clause for the role's other sessions `a` that hold a lock `l` that satisfies `condition`.
fn sessions_with(condition: &str) -> String {
    format!(
        "pg_locks l JOIN pg_stat_activity a ON a.pid = l.pid WHERE ({condition}) AND l.granted \
         AND a.datname = current_database() AND a.usename = current_user AND a.pid <> pg_backend_pid()"
    )
}

/// Returns the condition that `l` is a lock on the `stream` table in this mode.
fn state_lock(own: &str, mode: &str) -> String {
    format!(
        "l.relation = {}::regclass AND l.mode = '{mode}'",
        literal(&format!("{own}.stream"))
    )
}

pub(super) async fn exists(link: &Link, schema: &str) -> Result<bool, DbError> {
    has_table(link, schema, "stream").await
}

pub(super) async fn has_table(link: &Link, schema: &str, name: &str) -> Result<bool, DbError> {
    Ok(table_names(link, schema).await?.contains(name))
}

/// Returns the names of the state tables that exist.
async fn table_names(link: &Link, schema: &str) -> Result<BTreeSet<String>, DbError> {
    let sql = format!(
        "SELECT tablename FROM pg_catalog.pg_tables WHERE schemaname = {} AND tablename IN ('stream', 'journal', 'foldings')",
        literal(schema)
    );
    Ok(link.rows(&sql).await?.into_iter().map(|[name]| name).collect())
}

/// Creates a schema if it is missing.
pub(super) async fn create_schema(link: &Link, schema: &str) -> Result<(), DbError> {
    link.run(&schema_creation(link, schema).await?).await
}

/// Returns the statement that creates a schema. It is empty if the schema exists, because `IF NOT EXISTS` always
/// requires the `CREATE` privilege.
async fn schema_creation(link: &Link, schema: &str) -> Result<String, DbError> {
    let sql = format!(
        "SELECT 1 FROM pg_catalog.pg_namespace WHERE nspname = {}",
        literal(schema)
    );
    Ok(match link.value(&sql).await? {
        Some(_) => String::new(),
        None => format!("CREATE SCHEMA IF NOT EXISTS {}", quoted(schema)),
    })
}

/// Reads the state without changing anything.
pub(super) async fn read(link: &Link, schema: &str) -> Result<Stored, DbError> {
    read_tables(link, schema, &table_names(link, schema).await?).await
}

/// Reads the state in one request. `names` is the result of [`table_names`].
async fn read_tables(link: &Link, schema: &str, names: &BTreeSet<String>) -> Result<Stored, DbError> {
    let mut stored = Stored::default();
    if !names.contains("stream") {
        return Ok(stored);
    }

    let own = quoted(schema);
    let mut sql = format!(
        "SELECT token, state, false FROM {own}.stream UNION ALL SELECT NULL, state, false FROM {own}.tables"
    );
    if names.contains("foldings") {
        sql += &format!(" UNION ALL SELECT NULL, state, true FROM {own}.foldings");
    }

    for row in link.wait(link.client().query_typed(&sql, &[])).await? {
        let state = Bytes::copy_from_slice(row.try_get(1).map_err(|error| link.error(error))?);
        let is_foldings: bool = row.try_get(2).map_err(|error| link.error(error))?;
        match row.try_get(0).map_err(|error| link.error(error))? {
            Some(token) => {
                stored.token = token;
                stored.stream = state;
            }
            None if is_foldings => stored.foldings = state,
            None => stored.tables.push(state),
        }
    }
    Ok(stored)
}

/// Clears the stored stream position, source identity and journals. Returns `false` if a task committed concurrently.
pub(crate) async fn reset(
    settings: &OrderedSettings,
    offsets: &[(TopicPartition, Option<i64>)],
) -> Result<bool, ConnectorError> {
    let link = Link::open(&settings.connection).await.map_err(target_error)?;
    let stored = read(&link, &settings.schema).await.map_err(target_error)?;
    let state = stored.reset_stream(offsets)?;

    let mut is_reset = true;
    if !stored.stream.is_empty() {
        let sql = format!(
            "{}; UPDATE {}.stream SET token = ~token, next_offset = NULL, state = {} WHERE token = {} RETURNING 1",
            link.begin(),
            quoted(&settings.schema),
            bytea(&state),
            stored.token
        );
        is_reset = link.value(&sql).await.map_err(target_error)?.is_some();
        if is_reset {
            journal::trim(&link, &settings.schema, None)
                .await
                .map_err(target_error)?;
        }
        link.run("COMMIT").await.map_err(target_error)?;
    }

    link.close().await;
    Ok(is_reset)
}

fn bytea(bytes: &[u8]) -> String {
    format!("'\\x{}'", hex::encode(bytes))
}

/// Returns the statements that store a checkpoint, each with a semicolon.
pub(super) fn checkpoint_sql(own: &OwnSchema, checkpoint: &Checkpoint) -> String {
    let mut sql = format!(
        "UPDATE {own}.stream SET next_offset = {}, source_position = {}, \
         source_time = to_timestamp(NULLIF({}, 0) / 1e6), state = {};",
        checkpoint.offset,
        checkpoint.position,
        checkpoint.time.clamp(0, MAX_TIME),
        bytea(&checkpoint.stream)
    );

    let mut numbers = Vec::new();
    let mut rows = Vec::new();
    for table in &checkpoint.tables {
        let texts = [
            table.name.schema.as_str(),
            &table.name.name,
            table.status.as_str(),
            &table.reason,
        ];
        numbers.push(table.number.to_string());
        rows.push(format!(
            "({}, {}, {})",
            table.number,
            joined(texts.map(|text| literal(&text.replace('\0', "?"))), ", "),
            bytea(&table.state)
        ));
    }
    if !rows.is_empty() {
        sql += &format!(
            "DELETE FROM {own}.tables WHERE number IN ({}); INSERT INTO {own}.tables VALUES {};",
            numbers.join(", "),
            rows.join(", ")
        );
    }

    if let Some(foldings) = &checkpoint.foldings {
        sql += &format!(
            "CREATE TABLE IF NOT EXISTS {own}.foldings (id int PRIMARY KEY, state bytea NOT NULL); \
             DELETE FROM {own}.foldings; INSERT INTO {own}.foldings VALUES (0, {});",
            bytea(foldings)
        );
    }
    for number in &checkpoint.removed {
        sql += &format!(
            "DELETE FROM {own}.tables WHERE number = {number}; DELETE FROM {own}.relations WHERE number = {number};"
        );
    }
    sql
}
