//! A pipeline or subscription that starts with only the live table, and what each case does to it.

use std::time::Duration;

use tokio::process::Command;
use towpath_wire::v1;

use super::{CREATE_INDEXES, CREATE_PULSE, LoadCase};
use crate::Outcome;
use crate::copy::cases::Source;
use crate::copy::progress::Runtime;
use crate::copy::results::megabytes;
use crate::copy::tables::Tables;
use crate::replicate::cases::System;
use crate::replicate::pipeline::{WORKER_LINES, run_program};
use crate::replicate::runs::Bench;
use crate::replicate::server::Session;
use crate::report::note;
use crate::systems::{Towpath, binary};

const KILLS: u64 = 10;
const POLL_INTERVAL: Duration = Duration::from_millis(100);

pub(super) struct Replica<'r> {
    bench: &'r Bench<'r>,
    name: String,
    pub(super) source: Session,
    pub(super) target: Session,
    /// `None` for a subscription.
    towpath: Option<Towpath>,
    /// The peak memory of the workers that were killed.
    killed_peak_bytes: u64,
}

impl<'r> Replica<'r> {
    pub(super) async fn start(bench: &'r Bench<'r>, tables: &Tables, system: System) -> Outcome<Self> {
        bench.target.clear(Source::Postgres).await?;
        let name = format!("copy_{:08x}", rand::random::<u32>());
        let [from, to] = [bench.source, bench.target].map(|server| server.url(Source::Postgres));
        let mut replica = Self {
            bench,
            name: name.clone(),
            source: bench.source.connect(Source::Postgres).await?,
            target: bench.target.connect(Source::Postgres).await?,
            towpath: None,
            killed_peak_bytes: 0,
        };

        if system == System::Native {
            let publish = format!("CREATE PUBLICATION {name} FOR TABLE pulse");
            replica.source.execute(&publish).await?;
            let subscribe = format!("CREATE SUBSCRIPTION {name} CONNECTION '{from}' PUBLICATION {name}");
            for sql in [
                CREATE_PULSE,
                &tables.create_statement("orders"),
                CREATE_INDEXES,
                &subscribe,
            ] {
                replica.target.execute(sql).await?;
            }
        } else {
            let logs = bench.args.logs.as_deref().unwrap_or(bench.brokers.folder.path());
            std::fs::create_dir_all(logs)?;
            let lines = format!("{WORKER_LINES}{}\n", bench.args.worker_config.join("\n"));
            replica.towpath = Some(Towpath::start(bench.brokers.cluster.direct(), logs, &lines).await?);
            let command = format!("replicate {name} --from {from} --to {to} --tables pulse --ordered --wait");
            replica.kcctl(&command).await?;
        }

        Ok(replica)
    }

    pub(super) async fn perform(&mut self, case: LoadCase) -> Outcome<()> {
        let name = &self.name;
        let add = format!("patch pipeline {name} --add-tables orders");
        match case {
            LoadCase::Add if self.towpath.is_none() => self.add_to_subscription().await,
            LoadCase::Add => self.kcctl(&format!("{add} --wait")).await,
            LoadCase::Kills => {
                self.kcctl(&add).await?;
                self.kill_repeatedly().await
            }
            LoadCase::Verify => self.kcctl(&format!("verify {name}")).await,
            LoadCase::Resync => self.kcctl(&format!("resync {name} orders --wait")).await,
            LoadCase::Lock => self.lock().await,
        }
    }

    async fn add_to_subscription(&self) -> Outcome<()> {
        let publish = format!("ALTER PUBLICATION {} ADD TABLE orders", self.name);
        self.source.execute(&publish).await?;
        let refresh = format!("ALTER SUBSCRIPTION {} REFRESH PUBLICATION", self.name);
        self.target.execute(&refresh).await?;
        self.target
            .await_row("SELECT 1 FROM pg_subscription_rel HAVING bool_and(srsubstate = 'r')")
            .await
    }

    /// Spreads the kills evenly over the table's rows.
    async fn kill_repeatedly(&mut self) -> Outcome<()> {
        for number in 1..=KILLS {
            let rows = u64::from(self.bench.args.rows) * number / (KILLS + 1);
            let table = self.await_table(|table| table.loaded_rows >= rows).await?;
            note(&format!("kill {number} at {} rows", table.loaded_rows));
            let towpath = self.towpath.as_mut().ok_or("this step needs Towpath")?;
            self.killed_peak_bytes = self
                .killed_peak_bytes
                .max(towpath.worker.usage()?.peak_resident_bytes);
            towpath.kill_worker()?;
            self.catch_up().await?;
        }
        self.await_table(|table| table.state == "LIVE").await.map(drop)
    }

    /// Returns once the table has caught up.
    async fn lock(&self) -> Outcome<()> {
        self.target.execute("BEGIN; LOCK orders").await?;
        tokio::time::sleep(Duration::from_secs(self.bench.args.lock_seconds)).await;
        self.target.execute("COMMIT").await?;
        self.source
            .execute(&format!("UPDATE orders SET city = '{}' WHERE id = 1", self.name))
            .await?;
        self.target
            .await_row(&format!(
                "SELECT FROM orders WHERE id = 1 AND city = '{}'",
                self.name
            ))
            .await?;
        if self.towpath.is_some() {
            self.await_table(|table| table.state == "LIVE").await?;
        }
        Ok(())
    }

    /// Waits until the live tables have every change so far.
    pub(super) async fn catch_up(&self) -> Outcome<()> {
        let time = self
            .source
            .text("INSERT INTO pulse VALUES (now()) RETURNING at::text")
            .await?;
        self.target
            .await_row(&format!("SELECT FROM pulse WHERE at = '{time}'"))
            .await
    }

    /// Returns the worker's peak memory since the previous call.
    pub(super) fn take_peak_mb(&mut self) -> Outcome<Option<f64>> {
        let Some(Towpath { worker, rest, .. }) = &self.towpath else {
            return Ok(None);
        };
        let bytes = std::mem::take(&mut self.killed_peak_bytes).max(worker.usage()?.peak_resident_bytes);
        let pids = vec![worker.id()];
        Runtime { rest, pids }.reset_peaks()?;
        megabytes(bytes).map(Some)
    }

    pub(super) async fn remove(self) -> Outcome<()> {
        if self.towpath.is_some() {
            return self.kcctl(&format!("delete pipeline {} --yes", self.name)).await;
        }
        self.target
            .execute(&format!("DROP SUBSCRIPTION {}", self.name))
            .await
    }

    /// Polls the large table's status. The caller sets the deadline.
    async fn await_table(&self, is_ready: impl Fn(&v1::CopyTable) -> bool) -> Outcome<v1::CopyTable> {
        let path = format!("/connectors/{}-sink/copy", self.name);
        loop {
            if let Some(status) = self.towpath()?.rest.get(&path).await {
                let mut tables = serde_json::from_value::<v1::CopyStatus>(status)?
                    .tables
                    .into_iter();
                if let Some(table) = tables.find(|table| table.name == "public.orders" && is_ready(table)) {
                    return Ok(table);
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    fn towpath(&self) -> Outcome<&Towpath> {
        Ok(self.towpath.as_ref().ok_or("this step needs Towpath")?)
    }

    async fn kcctl(&self, arguments: &str) -> Outcome<()> {
        let mut command = Command::new(binary("kcctl")?);
        command.args(["--cluster", &self.towpath()?.rest.base]);
        command.args(arguments.split(' '));
        run_program(command.env("HOME", self.bench.brokers.folder.path())).await
    }
}
