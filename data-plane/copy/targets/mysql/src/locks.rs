//! Takes the named locks that fence earlier tasks. Also probes other sessions' locks, because a wait delays all tables.

use towpath_copy::sink::{Action, Place, Role, RowSet};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, During, Step};

use crate::errors::{STATEMENT_TIMEOUTS, code, is_conflict, refusal, write_lock_error};
use crate::link::Link;
use crate::sql::quoted;
use crate::transaction::Transaction;

/// How long to wait for the lock while the previous task's killed session rolls back.
const TAKEOVER_SECONDS: u32 = 5;
/// A query that MariaDB and MySQL interrupt after 50 ms. MySQL's shortest lock timeout would be a whole second.
const BRIEF_SELECT: &str =
    "/*M! SET STATEMENT max_statement_time = 0.05 FOR */ SELECT /*+ MAX_EXECUTION_TIME(50) */ 1";

/// Kills the job's session, if any. Waits only briefly for it to end, because a merge can take long to roll back.
pub(super) async fn end_job(link: &mut Link) -> Result<(), DbError> {
    let name = link.names().job_lock_name();
    kill_holder(link, &name).await?;
    let sql = format!("DO GET_LOCK({name}, {TAKEOVER_SECONDS}) AND RELEASE_LOCK({name})");
    link.run(&sql).await.map(drop)
}

/// Kills the session with which an earlier task keeps tables locked for a [swap](crate::swaps), if any.
pub(super) async fn end_gate(link: &mut Link) -> Result<(), DbError> {
    let name = link.names().gate_lock_name();
    kill_holder(link, &name).await.map(drop)
}

/// Lets [`end_gate`] find this session.
pub(super) async fn take_gate_lock(gate: &mut Link) -> Result<(), DbError> {
    let sql = format!(
        "DO GET_LOCK({}, {TAKEOVER_SECONDS})",
        gate.names().gate_lock_name()
    );
    gate.run(&sql).await.map(drop)
}

/// Returns the ID of the connection that holds a named lock, or an empty string.
pub(super) async fn holder(link: &mut Link, lock: &str) -> Result<String, DbError> {
    link.value(&format!("SELECT IS_USED_LOCK({lock})")).await
}

async fn kill_holder(link: &mut Link, lock: &str) -> Result<String, DbError> {
    let holder = holder(link, lock).await?;
    if let Ok(id) = holder.parse::<u64>() {
        refusal(link.run(&format!("KILL {id}")).await)?;
    }
    Ok(holder)
}

/// Takes the sink's lock. First kills the session that holds the lock, because the previous task may be frozen.
pub(super) async fn take_lock(link: &mut Link) -> Result<(), DbError> {
    let name = link.names().lock_name();
    let holder = kill_holder(link, &name).await?;
    if link
        .value(&format!("SELECT GET_LOCK({name}, {TAKEOVER_SECONDS})"))
        .await?
        == "1"
    {
        return Ok(());
    }
    let message =
        format!("session {holder} of an earlier run still holds the copy's lock; wait for it, or kill it");
    Err(DbError::Busy(message.into()))
}

/// Returns the tables that a table lock keeps from being written. Only tables that are in use are probed, so
/// that a slow server is not mistaken for a lock.
pub(super) async fn locked_tables<'a>(
    link: &mut Link,
    places: &[&'a Place],
) -> Result<Vec<&'a Place>, DbError> {
    let sql = format!(
        "SHOW OPEN TABLES FROM {} WHERE In_use > 0",
        quoted(link.names().database())
    );
    let mut locked = Vec::new();
    for [_, name] in link.rows(&sql).await? {
        if let Some(place) = places.iter().find(|place| link.names().name_of(place) == name) {
            let probe = format!("{BRIEF_SELECT} FROM {} LIMIT 0 FOR UPDATE", quoted(&name));
            match link.run(&probe).await {
                Err(error) if is_conflict(&error) || STATEMENT_TIMEOUTS.contains(&code(&error)) => {
                    locked.push(*place);
                }
                other => drop(refusal(other)?),
            }
        }
    }
    Ok(locked)
}

/// Returns the error if DDL on the table would time out. Renaming a table to itself tests its lock harmlessly.
pub(super) async fn ddl_conflict(link: &mut Link, place: &Place) -> Result<Option<DbError>, DbError> {
    let sql = format!("RENAME TABLE {0} TO {0}", link.names().table(place));
    Ok(refusal(link.run(&sql).await)?.filter(is_conflict))
}

/// Returns the table to blame for a failed statement on all of `places`: a locked one, or else the first. A lock timeout
/// does not name its table.
pub(super) async fn culprit<'a>(link: &mut Link, places: &[&'a Place]) -> Result<&'a Place, DbError> {
    for place in &places[1..] {
        if ddl_conflict(link, place).await?.is_some() {
            return Ok(place);
        }
    }
    Ok(places[0])
}

/// Fails at once if a table that `sets` change is locked.
pub(super) async fn require_write_locks(link: &mut Link, sets: &[RowSet]) -> Result<(), ActionError> {
    link.flush().await?;
    let places: Vec<_> = sets.iter().map(|set| &set.place).collect();
    let locked = locked_tables(link, &places).await?;
    locked
        .first()
        .map_or(Ok(()), |place| Err(write_lock_error()).during(Step::Write, place))
}

/// Fails before any DDL if one of several tables is locked. A later timeout would leave the earlier tables marked.
pub(super) async fn require_ddl_locks(
    link: &mut Link,
    transaction: &Transaction,
    actions: &[Action],
) -> Result<(), ActionError> {
    let mut steps = Vec::new();
    for action in actions {
        if let Action::Alter(alterations) = action {
            let marked = alterations
                .iter()
                .filter(|alteration| alteration.place.definition.columns != alteration.definition.columns);
            steps.extend(marked.map(|alteration| (Step::Alter, &alteration.place)));
        } else if let Action::Rename(place, _) | Action::SetAside(place) = action {
            steps.push((Step::Rename, place));
        } else if let Action::Drop(place) = action {
            steps.push((Step::Drop, place));
        }
    }
    // The first table needs no probe, because its own DDL fails before anything has changed. Skip the probe if there
    // are uncommitted rows, because the probe is DDL too, and would commit them.
    for (step, place) in steps.into_iter().skip(1) {
        if place.role == Role::Visible
            && !transaction.has_writes()
            && let Some(error) = ddl_conflict(link, place).await?
        {
            return Err(error).during(step, place);
        }
    }
    Ok(())
}
