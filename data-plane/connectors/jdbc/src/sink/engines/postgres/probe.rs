//! Finds the rows and columns that the server rejects, which its errors do not name. All trial statements of a search are
//! pipelined, and their effects are rolled back.

use std::ops::Range;
use std::pin::Pin;

use futures::FutureExt;
use futures::future::{BoxFuture, maybe_done};
use tokio_postgres::types::{ToSql, Type};
use towpath_sql_client::error::DbError;
use towpath_sql_client::postgres::{PostgresClient, errors};

use super::arrays::Wire;
use super::{column, split, write_rows};
use crate::sink::cell::Cell;
use crate::sink::store::{Part, Queued, Suspects};

/// The maximum round trips of a search for rows. The first finds groups, and the second finds their rows. A third is
/// needed if those rows make another group fail, for example with a duplicate key.
const MAX_PASSES: usize = 3;
/// A trial does not wait for locks, because each pipelined statement would wait again. A locked row becomes a suspect.
const LIMIT_LOCK_WAIT: &str = "SET LOCAL lock_timeout = '10ms'";

/// A request that is sent when it is first polled.
type Request<'a> = BoxFuture<'a, Result<(), DbError>>;

/// Writes the part in groups of rows, and then again with one statement for each row of the groups that failed.
pub(super) async fn rows(
    session: &PostgresClient,
    queued: &mut Queued,
    part: &Part,
) -> Result<Suspects, DbError> {
    let width = part.rows.len().isqrt();
    let statements = split(part).into_iter();
    let mut groups: Vec<Range<usize>> = statements.flat_map(|rows| chunks(rows, width)).collect();
    let mut suspects = Suspects::default();

    for _ in 0..MAX_PASSES {
        queued.push(&["SAVEPOINT probe", LIMIT_LOCK_WAIT]);
        let writes = groups
            .iter()
            .map(|rows| write_rows(session, &part.step, rows.clone()).boxed());
        let failed = try_each(session, queued, writes.collect()).await?;
        queued.push(&["ROLLBACK TO SAVEPOINT probe", "RELEASE SAVEPOINT probe"]);

        suspects.rows.clear();
        let mut finer = Vec::with_capacity(groups.len());
        for (rows, has_failed) in groups.iter().cloned().zip(failed) {
            match (has_failed, rows.len()) {
                (false, _) => finer.push(rows),
                (true, 1) => {
                    suspects.rows.push(rows.start);
                    finer.push(rows);
                }
                (true, _) => finer.extend(chunks(rows, 1)),
            }
        }
        if finer.len() == groups.len() {
            break;
        }
        groups = finer;
    }
    Ok(suspects)
}

/// Returns the first column of the part's only row whose value is too long, or cannot be cast to the column's type.
pub(super) async fn columns(
    session: &PostgresClient,
    queued: &mut Queued,
    part: &Part,
) -> Result<Option<String>, DbError> {
    let columns = &part.step.target.columns;
    let cells = part.step.row(part.rows.start);
    let mut values = cells.iter().zip(columns);
    let too_long = values.position(|(cell, column)| is_too_long(cell, &column.declared));

    let earlier = 0..too_long.unwrap_or(cells.len());
    let casts = earlier.map(|index| cast(session, part, index).boxed());
    let failed = try_each(session, queued, casts.collect()).await?;

    let index = failed.iter().position(|has_failed| *has_failed).or(too_long);
    Ok(index.map(|index| columns[index].name.clone()))
}

/// Returns the request for statements without rows.
pub(super) fn control(session: &PostgresClient, sql: String) -> Request<'_> {
    Box::pin(async move {
        let ran = session.client().batch_execute(&sql).await;
        ran.map_err(|error| errors::while_running(error, &session.display_url))
    })
}

/// Sends the queued statements and the trials in one round trip, and returns for each trial whether it failed. A trial
/// sees the effects of the earlier ones that succeeded.
async fn try_each<'a>(
    session: &'a PostgresClient,
    queued: &mut Queued,
    trials: Vec<Request<'a>>,
) -> Result<Vec<bool>, DbError> {
    queued.push(&["SAVEPOINT trial"]);
    let mut requests = vec![control(session, queued.take())];
    for trial in trials {
        // The server rejects `keep` after a failed trial. After a successful one, `recover` has nothing to undo.
        let keep = control(session, "RELEASE SAVEPOINT trial; SAVEPOINT trial".to_owned());
        let recover = control(session, "ROLLBACK TO SAVEPOINT trial".to_owned());
        requests.extend([trial, keep, recover]);
    }
    queued.push(&["RELEASE SAVEPOINT trial"]);

    let mut results = pipeline(session, requests).await?.into_iter();
    results.next().transpose()?;
    let mut failed = Vec::new();
    while let (Some(trial), Some(_kept), Some(recovered)) = (results.next(), results.next(), results.next()) {
        recovered?;
        failed.push(trial.is_err());
    }
    Ok(failed)
}

/// Sends all requests, and then awaits their results.
async fn pipeline(
    session: &PostgresClient,
    requests: Vec<Request<'_>>,
) -> Result<Vec<Result<(), DbError>>, DbError> {
    let mut sent: Vec<_> = requests.into_iter().map(maybe_done).collect();
    for request in &mut sent {
        request.now_or_never();
    }

    let mut results = Vec::with_capacity(sent.len());
    for mut request in sent {
        session.with_socket_timeout(&mut request).await?;
        results.extend(Pin::new(&mut request).take_output());
    }
    Ok(results)
}

/// Casts one value of the part's only row to the type of its column.
async fn cast(session: &PostgresClient, part: &Part, index: usize) -> Result<(), DbError> {
    let target = &part.step.target.columns[index];
    let wire = Wire::for_column(target);
    let via = match wire {
        Wire::Numeric => "::numeric",
        Wire::Bit => "::int",
        _ => "",
    };
    let sql = format!("SELECT r.c{via}::{} FROM unnest($1) AS r(c)", target.declared);

    let value = column(&part.step, index, wire, part.rows.clone());
    let parameters: [(&(dyn ToSql + Sync), Type); 1] = [(&value, value.array_type())];
    match session.client().execute_typed(&sql, &parameters).await {
        Ok(_) => Ok(()),
        Err(error) => Err(errors::while_running(error, &session.display_url)),
    }
}

/// Whether the text exceeds the column's length. This is checked here because a cast would truncate instead of failing.
fn is_too_long(cell: &Cell, declared: &str) -> bool {
    let is_text = declared.starts_with("character");
    let most = declared
        .split_once('(')
        .and_then(|(_, rest)| rest.trim_end_matches(')').parse().ok());
    match (cell, most) {
        (Cell::Text(text), Some(most)) if is_text => text.trim_end_matches(' ').chars().count() > most,
        _ => false,
    }
}

fn chunks(rows: Range<usize>, width: usize) -> impl Iterator<Item = Range<usize>> {
    let end = rows.end;
    rows.step_by(width)
        .map(move |start| start..end.min(start + width))
}
