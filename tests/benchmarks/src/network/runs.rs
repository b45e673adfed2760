//! Runs one case on one system, and samples its steady state.

use std::fs::File;
use std::io::{BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use rand::rngs::SmallRng;
use rand::{RngExt, SeedableRng};
use tempfile::TempDir;
use towpath_testkit::process::Usage;
use towpath_testkit::{Process, wait_until};

use super::cases::{Case, Direction};
use super::cluster::Cluster;
use super::latency::{self, Latency};
use super::observer::Observer;
use super::table::BrokerFigures;
use crate::Outcome;
use crate::report::Figures;
use crate::rest::Rest;
use crate::systems::{System, Towpath};

const LIMIT: Duration = Duration::from_secs(180);
const SAMPLE_INTERVAL: Duration = Duration::from_millis(50);
/// Measuring starts this long after the first record, or after a fifth of the input. By then a producer's buffer is
/// full, so the CPU time belongs to the records that are counted.
const RAMP_UP: Duration = Duration::from_secs(2);
/// Measuring ends after this time, or at nine tenths of the input.
const MEASURED: Duration = Duration::from_secs(3);
/// The batch size of a sink's input topic.
const INPUT_BATCH_BYTES: usize = 65_536;

/// A Kafka cluster and a Java worker, shared by the cases that need the same ones.
pub(super) struct Site {
    java: Option<(Rest, Process)>,
    observer: Observer,
    cluster: Cluster,
    /// Settings that both kinds of worker get.
    worker_lines: String,
    /// The topic that sinks of the current case read.
    input_topic: Option<String>,
    names: u32,
    folder: TempDir,
}

/// A worker, and the connectors that were created on it.
struct Worker {
    rest: Rest,
    pid: u32,
    /// `None` for the Java worker, which outlives a run.
    towpath: Option<Towpath>,
    connectors: Vec<String>,
}

impl Site {
    pub(super) async fn start(case: &Case, with_java: bool) -> Outcome<Self> {
        let folder = tempfile::tempdir()?;
        let cluster = Cluster::start(case.brokers, folder.path()).await?;
        let support = if case.is_exactly_once {
            "enabled"
        } else {
            "disabled"
        };

        let mut site = Self {
            java: None,
            observer: Observer::new(cluster.direct())?,
            cluster,
            worker_lines: format!(
                "exactly.once.source.support={support}\noffset.flush.interval.ms=60000\n\
                 offset.storage.replication.factor={}\noffset.storage.partitions=1\n",
                case.brokers
            ),
            input_topic: None,
            names: 0,
            folder,
        };

        if with_java {
            // Use a larger heap for several tasks, because fifty producer buffers of 32 MB exhaust Kafka Connect's
            // default heap.
            let heap = if case.tasks > 1 { "-Xmx4g" } else { "-Xmx2g" };
            let started = site
                .cluster
                .start_connect(site.folder.path(), &site.worker_lines, heap);
            site.java = Some(started.await?);
        }
        Ok(site)
    }

    /// Sets the round trip and writes the case's input.
    pub(super) async fn prepare(&mut self, case: &Case) -> Outcome<()> {
        self.cluster
            .set_round_trip(Duration::from_millis(case.round_trip_ms))
            .await?;
        write_lines(&self.path("input"), case)?;

        if let Some(previous) = self.input_topic.take() {
            self.observer.delete(&previous).await?;
        }

        if case.direction == Direction::Sink {
            let topic = self.new_topic(case).await?;
            let direct = Case {
                round_trip_ms: 0,
                is_tls: false,
                ..*case
            };
            let mut command = self.librdkafka(&direct, Direction::Source, &topic)?;
            command.arg(format!("batch.size={INPUT_BATCH_BYTES}"));
            let mut process = Process::spawn(command, self.path("fill.log"))?;
            if !process.wait(LIMIT).await?.success() {
                return Err(format!("could not fill the input topic: {}", process.output()?).into());
            }
            self.input_topic = Some(topic);
        }
        Ok(())
    }

    pub(super) async fn throughput(
        &mut self,
        system: System,
        case: &Case,
    ) -> Outcome<(Figures, BrokerFigures)> {
        let (topic, file) = match &self.input_topic {
            Some(topic) => (topic.clone(), self.path("output")),
            None => (self.new_topic(case).await?, self.path("source")),
        };
        let progress = |bytes_per_record: usize| match case.direction {
            Direction::Source => self.observer.records(&topic, case),
            Direction::Sink => {
                Ok(usize::try_from(file.metadata().map_or(0, |file| file.len()))? / bytes_per_record)
            }
        };

        let kind = match case.direction {
            Direction::Source => "Produce",
            Direction::Sink => "FetchConsumer",
        };
        let requests = self.cluster.requests(kind)?;

        let bytes_per_record = if system == System::Librdkafka {
            1
        } else {
            case.line_bytes() + 1
        };
        let (figures, broker_cpu) = if system == System::Librdkafka {
            let command = self.librdkafka(case, case.direction, &topic)?;
            let process = Process::spawn(command, self.path("librdkafka.log"))?;
            sample(process.id(), &self.cluster, case, || progress(bytes_per_record)).await?
        } else {
            let worker = self.create_connectors(system, case, &topic, &file).await?;
            if case.direction == Direction::Source {
                // The file appears only now, so that no task starts before the others.
                std::fs::hard_link(self.path("input"), &file)?;
            }
            let figures = sample(worker.pid, &self.cluster, case, || progress(bytes_per_record)).await;
            worker.stop().await?;
            figures?
        };

        let records = f64::from(u32::try_from(progress(bytes_per_record)?)?);
        let brokers = BrokerFigures {
            percent_of_core: 100.0 * broker_cpu.as_secs_f64() / figures.seconds,
            records_per_request: records / (self.cluster.requests(kind)? - requests),
        };

        if case.direction == Direction::Source {
            self.observer.delete(&topic).await?;
        }
        let _absent = std::fs::remove_file(&file);
        // The next run needs new connector names, so that it finds no offsets.
        self.names += 1;
        Ok((figures, brokers))
    }

    pub(super) async fn latency(&mut self, system: System, case: &Case) -> Outcome<Latency> {
        let topic = self.new_topic(case).await?;
        let file = self.path(&topic);
        File::create(&file)?;
        let worker = self.create_connectors(system, case, &topic, &file).await?;
        let latency = latency::measure(&self.observer, case, &topic, &file).await;
        worker.stop().await?;
        self.observer.delete(&topic).await?;
        self.names += 1;
        latency
    }

    async fn create_connectors(
        &self,
        system: System,
        case: &Case,
        topic: &str,
        file: &Path,
    ) -> Outcome<Worker> {
        let (rest, pid, towpath) = if system == System::Towpath {
            let lines = format!("{}offset.storage.topic=towpath-offsets\n", self.worker_lines);
            let towpath = Towpath::start(self.cluster.direct(), self.folder.path(), &lines).await?;
            (towpath.rest.clone(), towpath.worker.id(), Some(towpath))
        } else {
            let (rest, process) = self.java.as_ref().ok_or("the Java runtime was not started")?;
            (rest.clone(), process.id(), None)
        };

        let config = case.config(topic, file, &self.cluster.client_settings(case, true));
        let connectors: Vec<_> = (0..case.tasks)
            .map(|task| format!("run-{}-{task}", self.names))
            .collect();
        for name in &connectors {
            rest.create(name, &config).await?;
        }

        for name in &connectors {
            let path = format!("/connectors/{name}/status");
            let has_started = || async {
                let status = rest.get(&path).await.unwrap_or_default();
                status["tasks"][0]["state"] == "RUNNING" || status["tasks"][0]["state"] == "FAILED"
            };
            wait_until("the task to start", LIMIT, has_started).await?;
            if let Some(trace) = rest.failure(name).await {
                return Err(format!("the task of {name} has failed: {trace}").into());
            }
        }

        Ok(Worker {
            rest,
            pid,
            towpath,
            connectors,
        })
    }

    /// Returns the command for plain librdkafka calls, with its defaults apart from idempotence and the fetch backoff.
    fn librdkafka(&self, case: &Case, direction: Direction, topic: &str) -> Outcome<Command> {
        let mut command = Command::new(
            std::env::current_exe()?
                .with_file_name("examples")
                .join("throughput"),
        );

        let mut settings = self.cluster.client_settings(case, false);
        settings.extend([
            ("topic", topic.to_owned()),
            ("records", case.records().to_string()),
            ("bytes", case.line_bytes().to_string()),
        ]);

        command.arg(&settings[0].1);
        match direction {
            Direction::Source => {
                command.args(["raw-produce", "enable.idempotence=true"]);
                settings.push(("input", self.path("input").display().to_string()));
                settings.push(("keyed", u8::from(case.is_keyed).to_string()));
                settings.push(("compression.type", case.compression.to_owned()));
            }
            Direction::Sink => {
                command.args(["raw-consume", "fetch.queue.backoff.ms=5", "check.crcs=true"]);
                settings.push(("progress", self.path("output").display().to_string()));
                settings.push(("partitions", case.partitions.to_string()));
            }
        }

        command.args(settings[1..].iter().map(|(key, value)| format!("{key}={value}")));
        Ok(command)
    }

    async fn new_topic(&mut self, case: &Case) -> Outcome<String> {
        self.names += 1;
        let name = format!("topic-{}", self.names);
        self.observer
            .create(std::slice::from_ref(&name), case.partitions, case.brokers)
            .await?;
        Ok(name)
    }

    fn path(&self, name: &str) -> PathBuf {
        self.folder.path().join(name)
    }
}

impl Worker {
    async fn stop(self) -> Outcome<()> {
        if let Some(towpath) = self.towpath {
            return towpath.stop().await;
        }
        for name in &self.connectors {
            self.rest.delete(name).await?;
        }
        Ok(())
    }
}

/// Measures a process from the end of its ramp-up, and the brokers' CPU time. `progress` returns the number of records
/// that have arrived.
async fn sample(
    pid: u32,
    cluster: &Cluster,
    case: &Case,
    progress: impl Fn() -> Outcome<usize>,
) -> Outcome<(Figures, Duration)> {
    let total = case.records();
    let began = Instant::now();
    let mut first_seen = None;
    let mut last = None;
    let mut resident = 0;
    let mut start: Option<(Instant, usize, Duration, Duration)> = None;

    // The baseline exits when it has finished; the previous sample then counts.
    while let Ok(usage) = Usage::with_children(pid) {
        let now = Instant::now();
        let records = progress()?;
        resident = resident.max(usage.resident_bytes);
        if records >= total {
            break;
        }
        last = Some((now, records, usage.cpu, cluster.cpu()?));

        match start {
            None if records == 0 && began.elapsed() > LIMIT => return Err("no record has arrived".into()),
            None if records == 0 => {}
            None if records >= total / 5 || now - *first_seen.get_or_insert(now) >= RAMP_UP => start = last,
            Some((since, ..)) if records >= total / 10 * 9 || now - since >= MEASURED => break,
            _ => {}
        }
        tokio::time::sleep(SAMPLE_INTERVAL).await;
    }

    let (start, end) = start
        .zip(last)
        .filter(|(start, end)| end.1 > start.1)
        .ok_or("the run was too short")?;
    let records = f64::from(u32::try_from(end.1 - start.1)?);
    let figures = Figures {
        seconds: (end.0 - start.0).as_secs_f64(),
        cpu_seconds: (end.2 - start.2).as_secs_f64(),
        peak_rss_mb: f64::from(u32::try_from(resident / 1000)?) / 1000.0,
        records,
        bytes: records * f64::from(u32::try_from(case.record_bytes)?),
    };
    Ok((figures, end.3.saturating_sub(start.3)))
}

/// Writes lines of words and numbers, which compress about as well as log lines do.
fn write_lines(file: &Path, case: &Case) -> Outcome<()> {
    const WORDS: [&str; 8] = [
        "customer_id=",
        "order_total=",
        "warehouse_zone=",
        "created_at=",
        "payment_method=",
        "shipping_status=",
        "product_category=",
        "discount_code=",
    ];

    let mut out = BufWriter::new(File::create(file)?);
    let mut random = SmallRng::seed_from_u64(1);
    let mut line = Vec::new();
    for number in 0..case.records() / case.tasks {
        line.clear();
        write!(line, "{number} ")?;
        while line.len() < case.line_bytes() {
            let word = WORDS[random.random_range(0..WORDS.len())];
            write!(line, "{word}{} ", random.random_range(0..10_000))?;
        }
        line.truncate(case.line_bytes());
        line.push(b'\n');
        out.write_all(&line)?;
    }
    Ok(out.flush()?)
}
