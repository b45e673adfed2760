//! `tests/bench cores`: one source task on one core and on two. Its source repeats a prepared change event and its
//! Kafka discards the records, so that the task spends its time in the runtime and the JSON converter.

mod source;

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use towpath_connect::ConfigMap;
use towpath_memory_kafka::{MemoryKafka, MemoryOffsetStore};
use towpath_plugin_catalog::{InstalledPlugins, PluginCatalog};
use towpath_runtime::pipeline::Plugins;
use towpath_runtime::unit::{Environment, Reports, TaskConfigsReport, UnitReport, UnitSpec, Units};
use towpath_types::{ConnectorName, Epoch, Revision, TargetState, UnitId};

use crate::Outcome;
use crate::report::{cell, median, print_line, print_row};

const WARM_UP: Duration = Duration::from_secs(1);
const MEASURED: Duration = Duration::from_secs(2);
/// The shapes of `tests/bench copy`, by their number of columns.
const SHAPES: [(&str, usize); 2] = [("narrow", 7), ("wide", 102)];

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Number of runs per shape and number of cores; the median is reported
    #[arg(long, default_value_t = 3, value_parser = clap::value_parser!(u32).range(1..))]
    runs: u32,
    /// Run a task with this many columns in this process, and print its records per second
    #[arg(long, hide = true)]
    columns: Option<usize>,
}

pub(crate) async fn run(args: &Args) -> Outcome<()> {
    if let Some(columns) = args.columns {
        print_line(&measure(columns).await?.to_string());
        return Ok(());
    }
    print_row("shape", "", &["one core", "two cores", "ratio"]);
    for (shape, columns) in SHAPES {
        let mut runs = Vec::new();
        for _ in 0..args.runs {
            runs.push([pinned("0", columns)?, pinned("0,1", columns)?]);
        }
        let [one, two] = [0, 1].map(|index| median(&runs, |run| run[index]));
        let cells = [(Some(one), 0), (Some(two), 0), (Some(two / one), 2)];
        print_row(shape, "records/s", &cells.map(cell));
    }
    Ok(())
}

/// Measures one run in a new process that is pinned to `cores`. Each run needs its own process, because a process
/// counts its cores only once.
fn pinned(cores: &str, columns: usize) -> Outcome<f64> {
    let mut command = Command::new("taskset");
    command.args(["--cpu-list", cores]).arg(std::env::current_exe()?);
    let output = command
        .args(["cores", "--columns", &columns.to_string()])
        .output()?;
    if !output.status.success() {
        let error = String::from_utf8_lossy(&output.stderr);
        return Err(format!("the run on cores {cores} failed: {error}").into());
    }
    Ok(str::from_utf8(&output.stdout)?.trim().parse()?)
}

struct NoReports;

impl Reports for NoReports {
    fn unit(&self, _report: UnitReport) {}
    fn task_configs(&self, _report: TaskConfigsReport) {}
    fn topics(&self, _task: &UnitId, _topics: Vec<towpath_connect::Topic>) {}
}

async fn measure(columns: usize) -> Outcome<f64> {
    let kafka = MemoryKafka::discarding();
    let json = "org.apache.kafka.connect.json.JsonConverter";
    let plugins = towpath_builtins::plugins().into_iter().chain([source::plugin()]);
    let environment = Environment {
        plugins: Plugins {
            set: PluginCatalog::new(InstalledPlugins::of(plugins.collect::<Vec<_>>())),
            worker: Arc::new(ConfigMap::from_iter([
                ("key.converter", json),
                ("value.converter", json),
            ])),
        },
        clients: Arc::new(kafka.clone()),
        offsets: Arc::new(MemoryOffsetStore::default()),
        reports: Arc::new(NoReports),
        resolve: Arc::new(|config| Ok(config.clone().into())),
        settings: Default::default(),
        offsets_in_kafka: None,
        fences: Arc::default(),
        tenant: None,
        topic_reads: Arc::default(),
        local_log: None,
        limits: Arc::default(),
        diagnostics: Arc::default(),
        requests: Arc::default(),
        traces: None,
    };

    let spec = UnitSpec {
        unit: UnitId::task(&ConnectorName::new("cores")?, 0),
        epoch: Epoch(1),
        target: TargetState::Running,
        connector_config: ConfigMap::from_iter([("name", "cores"), ("connector.class", source::CLASS)]),
        revision: Revision(1),
        task_count: None,
        run: None,
        hold: Default::default(),
        task_config: Some(ConfigMap::from_iter([(
            source::COLUMNS,
            columns.to_string().as_str(),
        )])),
        fence: None,
        tenant: None,
        trace: None,
    };

    let mut units = Units::new();
    units.start(&environment, spec);
    tokio::time::sleep(WARM_UP).await;

    let before = kafka.discarded();
    let began = Instant::now();
    tokio::time::sleep(MEASURED).await;
    let records = kafka.discarded() - before;
    let elapsed = began.elapsed();
    units.stop_all(MEASURED).await;

    if records == 0 {
        return Err("the task has written no record".into());
    }
    Ok(f64::from(u32::try_from(records)?) / elapsed.as_secs_f64())
}
