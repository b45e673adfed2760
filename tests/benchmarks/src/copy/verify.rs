//! `tests/bench verify`: the first copy of a narrow PostgreSQL table into PostgreSQL, and then two verifications of
//! it: at once, and after a restart of the worker, which frees the memory that the copy has left behind.

use std::time::{Duration, Instant};

use reqwest::Method;
use serde::Serialize;
use serde_json::json;
use towpath_wire::v1;

use super::Side;
use super::cases::{Case, Stage};
use super::progress::{Destination, Runtime};
use super::results::megabytes;
use super::runs::{Bench, Input};
use super::tables::Tables;
use crate::Outcome;
use crate::report::{cell, note, print_line, print_row};
use crate::rest::Rest;
use crate::systems::Towpath;

const CASE: Case = Case::NarrowSink;
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Restores the default flush interval, so that the verification has to request the commits that it waits for.
const WORKER_LINES: &str = "offset.flush.interval.ms=60000\n";

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// The number of rows. Each of several comma-separated numbers is measured on new servers
    #[arg(long, value_delimiter = ',', default_value = "1000000", value_parser = clap::value_parser!(u32).range(1..))]
    rows: Vec<u32>,
    /// Do not wait for the machine to be idle before each measurement
    #[arg(long)]
    no_wait: bool,
}

/// One line of results. The memory is that of the only worker, which also runs both connectors.
#[derive(Serialize)]
struct Line {
    rows: u32,
    copy_seconds: f64,
    verify_seconds: f64,
    rss_before_verify_mb: f64,
    verify_peak_rss_mb: f64,
    restarted_verify_seconds: f64,
    restarted_verify_peak_rss_mb: f64,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    if !args.json {
        print_row(
            "case",
            "rows",
            &[
                "copy seconds",
                "verify seconds",
                "x copy",
                "MB before",
                "peak MB",
                "restarted: s",
                "restarted: MB",
            ],
        );
    }

    for &rows in &args.rows {
        let line = Box::pin(measure(args, rows)).await?;
        if args.json {
            print_line(&serde_json::to_string(&line)?);
            continue;
        }

        let cells = [
            (Some(line.copy_seconds), 1),
            (Some(line.verify_seconds), 1),
            (Some(line.verify_seconds / line.copy_seconds), 2),
            (Some(line.rss_before_verify_mb), 0),
            (Some(line.verify_peak_rss_mb), 0),
            (Some(line.restarted_verify_seconds), 1),
            (Some(line.restarted_verify_peak_rss_mb), 0),
        ];
        print_row("verify", &rows.to_string(), &cells.map(cell));
    }
    Ok(())
}

async fn measure(args: &Args, rows: u32) -> Outcome<Line> {
    let copy_args = super::Args {
        no_wait: args.no_wait,
        ..Default::default()
    };
    let bench = Bench::start(&copy_args, &[CASE], false).await?;
    note(&format!("{rows} rows: preparing"));
    let input = Input {
        plan: CASE.plan(),
        tables: Tables::new(CASE, f64::from(rows) / f64::from(CASE.plan().rows))?,
        backlog_end: None,
    };
    input.tables.create_in_postgres(&bench.postgres).await?;
    let [source, sink] =
        [Stage::Snapshot, Stage::Sink].map(|stage| bench.new_run(&input, Side::Towpath, stage));
    bench.observer.create(&source.topics, 1, 1).await?;
    let mut source_config = bench.config(&source);
    // Compress the records, as `kcctl replicate` does. Ten million events with their schemas would otherwise take tens
    // of gigabytes.
    source_config["producer.override.compression.type"] = "lz4".into();
    let mut towpath = Towpath::start(
        bench.services.kafka_bootstrap(),
        bench.folder.path(),
        WORKER_LINES,
    )
    .await?;
    let rest = &towpath.rest;
    let pids = vec![towpath.worker.id()];

    bench.await_idle_machine().await?;
    note(&format!("{rows} rows: copying"));
    let began = Instant::now();
    rest.create(&source.name, &source_config).await?;
    rest.create(&sink.name, &bench.config(&sink)).await?;
    let copies = Destination::Copies(&bench.postgres, &input.tables);
    let runtime = Runtime { rest, pids };
    runtime.await_records(&sink.name, &copies, rows).await?;
    let copy_seconds = began.elapsed().as_secs_f64();

    let names = [source.name.as_str(), sink.name.as_str()];
    let first = time_verification(&bench, &towpath, names, rows).await?;
    towpath.restart_worker(&names).await?;
    let restarted = time_verification(&bench, &towpath, names, rows).await?;
    towpath.stop().await?;
    input.tables.verify_and_empty_copies(&bench.postgres).await?;
    Ok(Line {
        rows,
        copy_seconds,
        verify_seconds: first.seconds,
        rss_before_verify_mb: first.mb_before,
        verify_peak_rss_mb: first.peak_mb,
        restarted_verify_seconds: restarted.seconds,
        restarted_verify_peak_rss_mb: restarted.peak_mb,
    })
}

struct Timed {
    seconds: f64,
    mb_before: f64,
    peak_mb: f64,
}

async fn time_verification(
    bench: &Bench<'_>,
    towpath: &Towpath,
    [source, sink]: [&str; 2],
    rows: u32,
) -> Outcome<Timed> {
    let rest = &towpath.rest;
    let worker = &towpath.worker;
    bench.await_idle_machine().await?;
    note(&format!("{rows} rows: verifying"));

    let pids = vec![worker.id()];
    Runtime { rest, pids }.reset_peaks()?;
    let before = worker.usage()?;
    let began = Instant::now();
    verify(rest, source, sink, rows).await?;
    Ok(Timed {
        seconds: began.elapsed().as_secs_f64(),
        mb_before: megabytes(before.resident_bytes)?,
        peak_mb: megabytes(worker.usage()?.peak_resident_bytes)?,
    })
}

/// Fails unless the verification reads every row of the source, the topic and the target, and finds them equal.
async fn verify(rest: &Rest, source: &str, sink: &str, rows: u32) -> Outcome<()> {
    let path = format!("/connectors/{source}/verifications");
    let mut answer = rest
        .call(Method::POST, &path, Some(&json!({"sink": sink})))
        .await?;
    loop {
        let (status, body) = answer;
        if !status.is_success() {
            return Err(format!("the verification was refused: {status} {body}").into());
        }

        let verification: v1::Verification = serde_json::from_value(body)?;
        if verification.ended_ms.is_some() {
            let result = verification.result.unwrap_or_default();
            let counts = result.counts.unwrap_or_default();
            let read = [counts.source_rows, counts.topic_records, counts.target_rows];
            if result.state == "EQUAL" && read.iter().all(|count| *count >= u64::from(rows)) {
                return Ok(());
            }
            return Err(format!("the verification did not find {rows} equal rows: {result:?}").into());
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        answer = rest
            .call(Method::GET, &format!("{path}/{}", verification.number), None)
            .await?;
    }
}
