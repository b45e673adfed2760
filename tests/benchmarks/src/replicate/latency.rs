//! Inserts 1,000 rows per second, each in its own transaction, and measures the time until each is visible in the target.
//! A row carries the time of its insert, and both servers share one clock.

use std::time::Duration;

use super::pipeline::Pipeline;
use crate::Outcome;

/// The interval between polls of the target. A measured latency includes up to one interval.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Adds `count` rows to a narrow table that has `existing` rows.
pub(super) fn insert_statement(table: &str, existing: u32, count: u32) -> String {
    format!(
        "DO $$ DECLARE began timestamptz := clock_timestamp(); BEGIN FOR n IN 1..{count} LOOP \
           PERFORM pg_sleep_until(began + n * interval '1 ms'); \
           INSERT INTO {table} SELECT {existing} + n, customer, city, quantity, price, note, clock_timestamp() \
             FROM {table} WHERE id = 1; \
           COMMIT; \
         END LOOP; END $$"
    )
}

/// Returns the sorted latencies in milliseconds, from the first row.
pub(super) async fn measure(pipeline: &Pipeline<'_>) -> Outcome<Vec<f64>> {
    let tables = &pipeline.workload.tables;
    let count = pipeline.workload.changed.rows;
    let table = &tables.names[0];
    let existing = tables.rows;
    let inserts = insert_statement(table, existing, count);
    let target = &pipeline.target.postgres()?.client;
    let sql = format!(
        "SELECT id, date_part('epoch', clock_timestamp()::timestamp - created) * 1000 \
         FROM {table} WHERE id > $1 ORDER BY id"
    );
    let arrivals = target.prepare(&sql).await?;

    let observe = async {
        let mut last = i64::from(existing);
        let mut latencies = Vec::new();
        while last < i64::from(existing + count) {
            tokio::time::sleep(POLL_INTERVAL).await;
            for row in target.query(&arrivals, &[&last]).await? {
                last = row.try_get(0)?;
                latencies.push(row.try_get(1)?);
            }
        }
        Ok(latencies)
    };

    let ((), mut latencies) = tokio::try_join!(pipeline.source.execute(&inserts), observe)?;
    latencies.sort_by(f64::total_cmp);
    Ok(latencies)
}
