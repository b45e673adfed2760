//! `tests/bench`: the benchmarks.
//!
//! - Throughput: the same workload against the same real broker, run by Towpath's worker, by librdkafka's own batch
//!   calls (the upper bound) and by the Java runtime after a warm-up.
//! - Network: throughput and latency of the same three systems when the brokers are far away.
//! - CDC: snapshots, backlogs and latency of change data capture, compared with Debezium.
//! - Copy: each stage of copying whole databases of several shapes, compared with Debezium and an older build.
//! - Replicate: whole copies by `kcctl replicate`, compared with the database's own replication and Debezium.
//! - Verify: the time and memory of a verification, compared with the first copy.
//! - Cores: how much faster one task is on two cores.
//! - Expressions: the time that `Compute` takes per record.
//! - Replicas: CDC into many partitions with three replicas, including the cost in the brokers.
//! - Failover: how long records and API requests are delayed when a process fails.
//! - Limits: how closely rate limits and the memory budget hold.
//! - Scale: the resources that a thousand connectors need.

mod api_load;
mod apicurio_converter;
mod case;
mod cdc;
mod control_plane;
mod copy;
mod cores;
mod expressions;
mod failover;
mod filter;
mod flow;
mod group;
mod java_plugins;
mod java_process;
mod jdbc_sink;
mod limits;
mod network;
mod placement;
mod profiler;
mod quiet;
mod replicas;
mod replicate;
mod report;
mod rest;
mod scale;
mod structured;
mod systems;
mod tracing_cost;
mod work;

use std::path::PathBuf;
use std::process::ExitCode;

use clap::{Parser, Subcommand};

use crate::case::{Case, Variant};
use crate::report::{Report, note};
use crate::systems::System;
use crate::work::Bench;

/// The worker's allocator, because `cores` runs a task in this program.
#[global_allocator]
static ALLOCATOR: towpath_allocator::Allocator = towpath_allocator::Allocator;

/// A result with a boxed error.
type Outcome<T> = Result<T, Box<dyn std::error::Error>>;

/// Compares Towpath, librdkafka and Kafka Connect on this machine
#[derive(Debug, Parser)]
#[command(name = "tests/bench")]
struct Args {
    #[command(subcommand)]
    case: Command,
    /// Measure the kcctl, towpath-worker and towpath-control-plane in this directory, instead of this build's
    #[arg(long, global = true, value_name = "DIR")]
    programs: Option<PathBuf>,
}

#[derive(Debug, Subcommand)]
enum Command {
    /// Run sources and sinks against distant brokers, with many partitions, keys, compression, TLS and transactions
    Network(network::Args),
    /// Copy a file into a topic, as text
    SourceFile(Throughput),
    /// Copy a topic into a file, as text
    SinkFile(Throughput),
    /// Copy a file into a topic, as JSON with and without schemas
    Json(Throughput),
    /// Pass structured records through the JSON and Avro converters and five transforms
    Converters(Throughput),
    /// Filter Avro records on two fields with `Compute`, compared with Debezium's Groovy filter
    Filter(Throughput),
    /// Time the filters and computed fields of `Compute`, without a converter or a broker
    Expressions(expressions::Args),
    /// Run Kafka's file source and a Debezium snapshot, from the same jars in both runtimes
    JavaPlugins(Throughput),
    /// Upsert into PostgreSQL and MariaDB, compared with Debezium's JDBC sink
    JdbcSink(Throughput),
    /// Capture changes from PostgreSQL or MySQL, compared with Debezium
    Cdc(cdc::Args),
    /// Copy whole databases from PostgreSQL and MySQL into PostgreSQL and a search index, compared with Debezium
    Copy(copy::Args),
    /// Run `kcctl replicate` in both formats, compared with the database's own replication and Debezium
    Replicate(replicate::Args),
    /// Copy a PostgreSQL table into PostgreSQL, and then verify the copy
    Verify(copy::verify::Args),
    /// Run one source task on one core and on two, without a database or a broker
    Cores(cores::Args),
    /// Capture changes from PostgreSQL into many partitions with three replicas, compared with Debezium
    Replicas(replicas::Args),
    /// Send 10,000 REST requests from 200 clients, some malformed, slow or too large, while a source runs
    ApiLoad,
    /// Count instructions per record with and without tracing; needs valgrind
    Tracing,
    /// Kill or stop a worker or a control plane node and measure the failover
    Failover(failover::Args),
    /// Measure how closely rate limits hold, and the memory of a hundred sink tasks under a budget
    Limits(limits::Args),
    /// Run a thousand connectors with three thousand tasks
    Scale(scale::Args),
    /// Balance thirty tasks whose loads differ by a factor of 100 on three workers
    Placement(placement::Args),
    /// Measure writes with one, three and five control plane nodes, and planning time for several cluster sizes
    ControlPlane(ControlPlane),
}

#[derive(Debug, clap::Args)]
struct ControlPlane {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
}

#[derive(Debug, clap::Args)]
struct Throughput {
    /// Print one JSON object per line instead of a table
    #[arg(long)]
    json: bool,
    /// Number of records per run
    #[arg(long, default_value_t = 3_000_000)]
    records: u64,
    /// Number of runs per system; the median is reported
    #[arg(long, default_value_t = 3)]
    runs: usize,
    /// Run only these cases, as named in the results table
    #[arg(long, value_delimiter = ',')]
    only: Vec<String>,
    /// Systems to measure. librdkafka has neither converters nor plugins
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = System::ALL)]
    systems: Vec<System>,
}

#[tokio::main]
async fn main() -> ExitCode {
    let Args { case, programs } = Args::parse();
    if let Some(programs) = programs {
        systems::PROGRAMS.get_or_init(|| programs);
    }

    let measured = match case {
        Command::Network(args) => network::run(&args).await,
        Command::SourceFile(args) => measure(Case::SourceFile, &args).await,
        Command::SinkFile(args) => measure(Case::SinkFile, &args).await,
        Command::Json(args) => measure(Case::Json, &args).await,
        Command::Converters(args) => measure(Case::Converters, &args).await,
        Command::Filter(args) => measure(Case::Filter, &args).await,
        Command::Expressions(args) => expressions::run(&args).await,
        Command::JavaPlugins(args) => measure(Case::JavaPlugins, &args).await,
        Command::JdbcSink(args) => measure(Case::JdbcSink, &args).await,
        Command::Cdc(args) => cdc::run(&args).await,
        Command::Copy(args) => copy::run(&args).await,
        Command::Replicate(args) => Box::pin(replicate::run(&args)).await,
        Command::Verify(args) => copy::verify::run(&args).await,
        Command::Cores(args) => cores::run(&args).await,
        Command::Replicas(args) => replicas::run(&args).await,
        Command::ApiLoad => api_load::run().await,
        Command::Tracing => tracing_cost::run().await,
        Command::Failover(args) => failover::run(&args).await,
        Command::Limits(args) => limits::run(&args).await,
        Command::Scale(args) => scale::run(&args).await,
        Command::Placement(args) => placement::run(&args).await,
        Command::ControlPlane(args) => control_plane::run(args.json).await,
    };

    match measured {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            report::print_error(error.as_ref());
            ExitCode::FAILURE
        }
    }
}

async fn measure(case: Case, args: &Throughput) -> Outcome<()> {
    let mut report = Report::new(args.json);
    let mut systems = args.systems.clone();
    if matches!(
        case,
        Case::Converters | Case::Filter | Case::JavaPlugins | Case::JdbcSink
    ) {
        systems.retain(|system| *system != System::Librdkafka);
    }

    let bench = Bench::start(case, args.records, systems.contains(&System::KafkaConnect)).await?;
    let is_wanted =
        |variant: &&Variant| args.only.is_empty() || args.only.iter().any(|name| name == variant.name());
    for variant in case.variants().iter().filter(is_wanted) {
        let prepared = bench.prepare(*variant).await?;
        for &system in &systems {
            if system == System::KafkaConnect {
                note(&format!("{variant}: warming {system} up"));
                bench.measure(system, &prepared).await?;
            }
        }
        for run in 1..=args.runs {
            // Interleave the systems so that background noise affects all of them equally.
            for &system in &systems {
                quiet::wait().await?;
                let figures = bench.measure(system, &prepared).await?;
                note(&format!("{variant}: {system} run {run}: {figures}"));
                report.add(*variant, system, figures);
            }
        }
    }
    report.print(args.records)
}
