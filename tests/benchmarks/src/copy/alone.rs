//! Measures a server without Kafka or a connector: its own clients read the tables or the log, or it gets bulk writes
//! that were prepared beforehand.

use std::path::Path;
use std::time::{Duration, Instant};

use bytes::BytesMut;
use tokio::process::Command;
use tokio::time::timeout;
use tokio_postgres::types::{FromSql, IsNull, ToSql, Type, to_sql_checked};
use towpath_testkit::Service;

use super::cases::{Source, Stage};
use super::progress::STALL_TIMEOUT;
use super::results::Figures;
use super::runs::{Bench, Run};
use super::tables::{COPIES, Tables};
use crate::Outcome;
use crate::cdc::mysql::{DATABASE, MySql};

/// Aggregates the rows `t` into the body of a bulk request.
const BULK_BODY: &str = r#"string_agg(format(E'{"index":{"_id":"%s"}}\n%s\n', id, row_to_json(t)), '')"#;

/// A parameter of any type that is already in the server's binary format.
#[derive(Debug)]
struct Binary<'b>(&'b [u8]);

impl ToSql for Binary<'_> {
    fn to_sql(
        &self,
        _: &Type,
        out: &mut BytesMut,
    ) -> Result<IsNull, Box<dyn std::error::Error + Sync + Send>> {
        out.extend_from_slice(self.0);
        Ok(IsNull::No)
    }

    fn accepts(_: &Type) -> bool {
        true
    }

    to_sql_checked!();
}

impl Bench<'_> {
    pub(super) async fn server_alone(&self, run: &Run<'_>) -> Outcome<Figures> {
        let tables = &run.input.tables;
        let elapsed = match (run.stage, run.input.plan.source) {
            (Stage::Snapshot, Source::Postgres) => self.copy_out(tables).await?,
            (Stage::Snapshot, Source::MySql) => self.select_all(tables).await?,
            (Stage::Backlog, Source::Postgres) => {
                let end = run
                    .input
                    .backlog_end
                    .as_deref()
                    .ok_or("the case has no backlog")?;
                self.time(self.postgres.decode(&run.name, &tables.prefix, end))
                    .await?
            }
            (Stage::Backlog, Source::MySql) => self.read_binlog(tables).await?,
            (Stage::Sink, _) => self.upsert(tables).await?,
            (Stage::Search, _) => {
                let batches = self.render_batches(tables, BULK_BODY).await?;
                self.time(self.search(tables).write(batches)).await?
            }
        };
        Ok(Figures::new(tables.records, elapsed))
    }

    async fn time(&self, work: impl Future<Output = Outcome<()>>) -> Outcome<Duration> {
        self.await_idle_machine().await?;
        let began = Instant::now();
        let result = timeout(STALL_TIMEOUT, Box::pin(work)).await;
        result.map_err(|_| format!("the server did not finish within {STALL_TIMEOUT:?}"))??;
        Ok(began.elapsed())
    }

    async fn copy_out(&self, tables: &Tables) -> Outcome<Duration> {
        let commands: Vec<_> = tables
            .names
            .iter()
            .map(|name| format!("--command=COPY {name} TO STDOUT"))
            .collect();
        let mut arguments = vec!["-X", "--set=ON_ERROR_STOP=1"];
        arguments.extend(commands.iter().map(String::as_str));
        self.time(self.postgres.run("psql", &arguments)).await
    }

    /// Upserts the rows and returns the time taken. Each batch is one transaction, and is sent in the binary format,
    /// which the server reads fastest.
    async fn upsert(&self, tables: &Tables) -> Outcome<Duration> {
        let batches = self
            .render_batches::<Vec<u8>>(tables, "array_send(array_agg(t))")
            .await?;
        let assignments = tables.assignments();
        self.time(async {
            for (name, rows) in &batches {
                let sql = format!(
                    "INSERT INTO {COPIES}.{name} SELECT * FROM unnest($1::{name}[]) \
                     ON CONFLICT (id) DO UPDATE SET {assignments}"
                );
                self.postgres
                    .client
                    .execute(sql.as_str(), &[&Binary(rows)])
                    .await?;
            }
            Outcome::Ok(())
        })
        .await
    }

    /// Returns the table and the content of each batch. `aggregate` computes it from the rows `t`.
    async fn render_batches<'t, T: for<'r> FromSql<'r>>(
        &self,
        tables: &'t Tables,
        aggregate: &str,
    ) -> Outcome<Vec<(&'t str, T)>> {
        let mut batches = Vec::new();
        for name in &tables.names {
            for ids in tables.batches() {
                let (first, last) = ids.into_inner();
                let sql = format!("SELECT {aggregate} FROM {name} t WHERE id BETWEEN {first} AND {last}");
                batches.push((
                    name.as_str(),
                    self.postgres.client.query_one(&sql, &[]).await?.try_get(0)?,
                ));
            }
        }
        Ok(batches)
    }

    async fn select_all(&self, tables: &Tables) -> Outcome<Duration> {
        let selects = tables
            .names
            .iter()
            .map(|name| format!("SELECT * FROM {DATABASE}.{name}"));
        let mut command = self.mysql_client("mysql").await?;
        command.args([
            "--quick",
            "--batch",
            "-e",
            &selects.collect::<Vec<_>>().join("; "),
        ]);
        self.time(run_to_end(command)).await
    }

    /// Writes a backlog into a new binlog file, and downloads it without decoding the rows.
    async fn read_binlog(&self, tables: &Tables) -> Outcome<Duration> {
        let file = self
            .mysql_value("FLUSH BINARY LOGS; SHOW BINARY LOG STATUS")
            .await?;
        tables.update_in_mysql(&MySql(&self.services)).await?;
        let folder = tempfile::tempdir()?;
        let mut command = self.mysql_client("mysqlbinlog").await?;
        command.args(["--read-from-remote-server", "--raw", "--to-last-log", &file]);
        command.current_dir(folder.path());
        self.time(run_to_end(command)).await
    }

    /// Returns the first column of the first row.
    async fn mysql_value(&self, sql: &str) -> Outcome<String> {
        let printed = self.services.tool(Service::MySql, &["-Ne", sql]).await?;
        let value = printed.split(['\t', '\n']).next();
        Ok(value.unwrap_or_default().to_owned())
    }

    /// Returns the command for a client from the server's installation. Starting it through `tests/services` would add
    /// to the measured time.
    async fn mysql_client(&self, program: &str) -> Outcome<Command> {
        let installation = self.mysql_value("SELECT @@basedir").await?;
        let server = self.services.mysql();
        let mut command = Command::new(Path::new(&installation).join("bin").join(program));
        command.args(["--no-defaults", "-h", &server.host, "-u", &server.user]);
        command.arg(format!("--port={}", server.port));
        command.env("MYSQL_PWD", &server.password);
        Ok(command)
    }
}

/// Runs a client program, and discards its output.
async fn run_to_end(mut command: Command) -> Outcome<()> {
    command.stdout(std::process::Stdio::null()).kill_on_drop(true);
    let status = command.status().await?;
    if status.success() {
        return Ok(());
    }
    let program = command.as_std().get_program();
    Err(format!("{} failed: {status}", program.display()).into())
}
