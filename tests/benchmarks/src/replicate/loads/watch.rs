//! Writes to both tables during a case, and samples the live table's age and the source's snapshots.

use std::collections::HashMap;
use std::time::{Duration, Instant};

use tokio::time::MissedTickBehavior;

use super::{Line, flush_statistics};
use crate::Outcome;
use crate::cdc::postgres::Postgres;
use crate::replicate::runs::Bench;
use crate::report::note;

/// The interval between samples. A measured age includes up to one interval.
const INTERVAL: Duration = Duration::from_millis(50);
/// A peak above this age is printed with its time, which helps to find its cause in the logs.
const NOTABLE_AGE_SECONDS: f64 = 1.0;
const AGE: &str = "SELECT date_part('epoch', clock_timestamp() - max(at)) FROM pulse";
/// The writes advance the transaction ID, so an `xmin` identifies a snapshot.
const SNAPSHOTS: &str =
    "SELECT backend_xmin::text FROM pg_stat_get_activity(NULL) WHERE backend_xmin IS NOT NULL";

pub(super) struct Watch {
    source: Postgres,
    target: Postgres,
    rows: u32,
    ages: Vec<f64>,
    oldest_snapshot: Option<Duration>,
}

impl Watch {
    pub(super) async fn connect(bench: &Bench<'_>) -> Outcome<Self> {
        Ok(Self {
            source: Postgres::connect(bench.source.services.postgres()).await?,
            target: Postgres::connect(bench.target.services.postgres()).await?,
            rows: bench.args.rows,
            ages: Vec::new(),
            oldest_snapshot: None,
        })
    }

    /// Runs until it is dropped.
    pub(super) async fn run(&mut self) -> Outcome<()> {
        let age_query = self.target.client.prepare(AGE).await?;
        let snapshots = self.source.client.prepare(SNAPSHOTS).await?;
        let mut first_seen = HashMap::<String, Instant>::new();
        let mut ticks = tokio::time::interval(INTERVAL);
        ticks.set_missed_tick_behavior(MissedTickBehavior::Skip);
        let began = Instant::now();

        loop {
            ticks.tick().await;
            let age: f64 = self.target.client.query_one(&age_query, &[]).await?.try_get(0)?;
            if let [.., earlier, peak] = self.ages[..]
                && peak > age.max(earlier).max(NOTABLE_AGE_SECONDS)
            {
                note(&format!(
                    "the live table was {peak:.1} s old after {:.1?}",
                    began.elapsed()
                ));
            }
            self.ages.push(age);

            let id = rand::random::<u32>() % self.rows + 1;
            let writes = format!(
                "INSERT INTO pulse VALUES (now()); UPDATE orders SET quantity = quantity + 1 WHERE id = {id}"
            );
            self.source.execute(&writes).await?;
            for row in self.source.client.query(&snapshots, &[]).await? {
                let since = first_seen.entry(row.try_get(0)?).or_insert_with(Instant::now);
                self.oldest_snapshot = self.oldest_snapshot.max(Some(since.elapsed()));
            }
        }
    }

    /// Waits for the last write, and fills in the figures.
    pub(super) async fn finish(mut self, line: &mut Line) -> Outcome<()> {
        flush_statistics(&self.source).await?;
        self.ages.sort_by(f64::total_cmp);
        line.median_age_s = self.ages.get(self.ages.len() / 2).copied();
        line.p99_age_s = self.ages.get(self.ages.len() * 99 / 100).copied();
        line.max_age_s = self.ages.last().copied();
        line.oldest_snapshot_s = self.oldest_snapshot.map(|age| age.as_secs_f64());
        Ok(())
    }
}
