//! The throughput workload, which is prepared once per case and then run by each system.

use std::io::{BufRead, BufReader, BufWriter, Write};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::{Duration, Instant};

use serde_json::Value;
use tempfile::TempDir;
use towpath_kafka::TopicWatcher;
use towpath_testkit::process::Usage;
use towpath_testkit::{Service, Services};

use crate::Outcome;
use crate::apicurio_converter;
use crate::case::{Case, Variant, merge};
use crate::filter;
use crate::java_plugins;
use crate::java_process::CommandLine;
use crate::jdbc_sink;
use crate::report::Figures;
use crate::rest::Rest;
use crate::structured::Structured;
use crate::systems::{System, Towpath};

/// Length of a record's value.
const LINE_BYTES: usize = 100;
/// The timeout for one run.
const LIMIT: Duration = Duration::from_secs(600);
/// How often progress is checked. This is fine enough for runs of one second.
const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The pause between database queries, each of which starts a client process.
const QUERY_PAUSE: Duration = Duration::from_millis(400);
/// How often the task is checked for failure. This is rare enough not to affect the measurement.
const FAILURE_CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// The servers and the input.
pub(crate) struct Bench {
    services: Services,
    /// The schema registry's URL, if the case needs one.
    registry: String,
    folder: TempDir,
    records: u64,
    java: Option<(Rest, u32)>,
    /// Extra worker configuration, if the case runs Java connectors.
    plugin_lines: Option<String>,
    names: AtomicU32,
}

/// The input of a case.
pub(crate) struct Prepared {
    variant: Variant,
    /// The file to read, or the topic to read.
    input: PathBuf,
    topic: String,
    /// The size of a record's value.
    bytes: usize,
}

impl Bench {
    pub(crate) async fn start(case: Case, records: u64, with_java: bool) -> Outcome<Self> {
        let mut needed = vec![Service::Kafka];
        if with_java {
            needed.push(Service::Connect);
        }
        let uses_avro = matches!(case, Case::Converters | Case::Filter);
        if uses_avro {
            needed.push(Service::Apicurio);
        }
        if case == Case::JavaPlugins {
            needed.push(Service::Postgres);
        }
        if case == Case::JdbcSink {
            needed.extend([Service::Postgres, Service::MariaDb]);
        }

        let services = Services::private(&needed).await?;
        let folder = tempfile::tempdir()?;
        if with_java && case == Case::JavaPlugins {
            java_plugins::install(&services, &CommandLine::find(services.connect_url())?).await?;
            services.restart(Service::Connect).await?;
        }
        if with_java && case == Case::JdbcSink {
            let plugins = CommandLine::find(services.connect_url())?.plugin_path()?;
            jdbc_sink::install(&services, &plugins).await?;
            services.restart(Service::Connect).await?;
        }
        if with_java && case == Case::Filter {
            filter::install(&services, &CommandLine::find(services.connect_url())?).await?;
        }
        if with_java && uses_avro {
            apicurio_converter::install(&CommandLine::find(services.connect_url())?)?;
            services.restart(Service::Connect).await?;
        }

        let java = if with_java {
            let pid = CommandLine::find(services.connect_url())?.pid;
            Some((Rest::new(services.connect_url().to_owned()), pid))
        } else {
            None
        };
        Ok(Self {
            registry: match case {
                Case::Converters | Case::Filter => services.schema_registry_url().to_owned(),
                _ => String::new(),
            },
            plugin_lines: match case {
                Case::JavaPlugins => {
                    Some(java_plugins::worker_lines(&services, &folder.path().join("plugins")).await?)
                }
                _ => None,
            },
            services,
            folder,
            records,
            java,
            names: AtomicU32::new(0),
        })
    }

    pub(crate) async fn prepare(&self, variant: Variant) -> Outcome<Prepared> {
        let input = self.folder.path().join("input.txt");
        let mut topic = String::new();
        let mut bytes = variant.value_bytes(LINE_BYTES);
        if variant.is_sink() {
            topic = self.new_name("input");
            self.create_topic(&topic).await?;
            let kafka = self.services.kafka_bootstrap();
            if let Variant::Structured(structured) = variant {
                bytes = structured
                    .fill(kafka, &self.registry, &topic, self.records)
                    .await?;
            } else if let Variant::Upsert(_) = variant {
                bytes = Structured::JsonSchemasRead
                    .fill(kafka, &self.registry, &topic, self.records)
                    .await?;
            } else {
                self.librdkafka("raw-produce", bytes, &topic)?;
            }
        } else if variant == Variant::DebeziumSnapshot {
            java_plugins::fill_table(&self.services, self.records).await?;
        } else if !input.exists() {
            write_lines(&input, self.records)?;
        }

        Ok(Prepared {
            variant,
            input,
            topic,
            bytes,
        })
    }

    pub(crate) async fn measure(&self, system: System, prepared: &Prepared) -> Outcome<Figures> {
        match system {
            System::Librdkafka => {
                let bytes = prepared.bytes;
                if prepared.variant.is_sink() {
                    return self.librdkafka("raw-consume", bytes, &prepared.topic);
                }
                let topic = self.new_name("ceiling");
                self.create_topic(&topic).await?;
                self.librdkafka("raw-produce", bytes, &topic)
            }
            System::Towpath => {
                let lines = self.plugin_lines.as_deref().unwrap_or_default();
                let towpath =
                    Towpath::start(self.services.kafka_bootstrap(), self.folder.path(), lines).await?;
                if self.plugin_lines.is_some() {
                    // Warm up the plugin host's JVM, as is done for Kafka Connect.
                    self.connector(system, &towpath.rest, towpath.worker.id(), prepared)
                        .await?;
                }
                let figures = self
                    .connector(system, &towpath.rest, towpath.worker.id(), prepared)
                    .await?;
                towpath.stop().await?;
                Ok(figures)
            }
            System::KafkaConnect => {
                let (rest, pid) = self.java.as_ref().ok_or("the Java runtime was not started")?;
                self.connector(system, rest, *pid, prepared).await
            }
        }
    }

    /// Measures one connector from its creation until it has processed all records.
    async fn connector(
        &self,
        system: System,
        rest: &Rest,
        pid: u32,
        prepared: &Prepared,
    ) -> Outcome<Figures> {
        let name = self.new_name("bench");
        let output = self.folder.path().join(format!("{name}.out"));
        let (topic, mut config) = if let Variant::Upsert(database) = prepared.variant {
            database.empty_table(&self.services).await?;
            (
                prepared.topic.clone(),
                database.config(&self.services, system, &prepared.topic),
            )
        } else {
            self.topic_and_config(&name, prepared, &output)
        };
        if !prepared.variant.is_sink() {
            self.create_topic(&topic).await?;
        }

        let is_filtered = prepared.variant == Variant::Structured(Structured::Filter);
        let expected = if is_filtered {
            merge(&mut config, filter::config(system));
            filter::kept_ids(self.records).count().try_into()?
        } else {
            self.records
        };

        let watcher = TopicWatcher::new(self.services.kafka_bootstrap(), &topic);
        let before = usage(pid)?;
        let began = Instant::now();
        rest.create(&name, &prepared.variant.complete(config, &self.registry))
            .await?;

        let mut asked = began;
        while self.done(prepared, &watcher, &output).await < expected {
            if asked.elapsed() > FAILURE_CHECK_INTERVAL {
                asked = Instant::now();
                if let Some(trace) = rest.failure(&name).await {
                    return Err(format!("the task of {name} has failed: {trace}").into());
                }
            }
            if began.elapsed() > LIMIT {
                return Err(format!("{name} did not end within {} s", LIMIT.as_secs()).into());
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }

        let after = usage(pid)?;
        let seconds = began.elapsed().as_secs_f64();
        rest.delete(&name).await?;
        if is_filtered {
            filter::check_output(system, &output, self.records)?;
        }
        let _absent = std::fs::remove_file(&output);
        Ok(figures(
            self.records,
            prepared.bytes,
            seconds,
            (after.cpu - before.cpu).as_secs_f64(),
            after.peak_resident_bytes,
        ))
    }

    fn topic_and_config(&self, name: &str, prepared: &Prepared, output: &Path) -> (String, Value) {
        let variant = prepared.variant;
        if variant == Variant::DebeziumSnapshot {
            let config = java_plugins::snapshot_config(&self.services, name);
            return (java_plugins::snapshot_topic(name), config);
        }
        let (topic, file) = if variant.is_sink() {
            (prepared.topic.as_str(), output)
        } else {
            (name, prepared.input.as_path())
        };
        (
            topic.to_owned(),
            variant.file_config(topic, &file.display().to_string()),
        )
    }

    async fn done(&self, prepared: &Prepared, watcher: &TopicWatcher, output: &Path) -> u64 {
        if let Variant::Upsert(database) = prepared.variant {
            tokio::time::sleep(QUERY_PAUSE).await;
            database.rows(&self.services).await.unwrap_or(0)
        } else if prepared.variant.is_sink() {
            lines(output).unwrap_or(0)
        } else {
            watcher.end_offset(Duration::from_secs(5)).await.unwrap_or(0)
        }
    }

    /// Measures plain librdkafka calls in a separate process.
    fn librdkafka(&self, case: &str, bytes: usize, topic: &str) -> Outcome<Figures> {
        let program = std::env::current_exe()?
            .with_file_name("examples")
            .join("throughput");
        let output = Command::new(&program)
            .args([self.services.kafka_bootstrap(), case])
            .args([
                format!("records={}", self.records),
                format!("bytes={bytes}"),
                format!("topic={topic}"),
            ])
            .output()?;
        if !output.status.success() {
            return Err(format!(
                "{}: {}",
                program.display(),
                String::from_utf8_lossy(&output.stderr)
            )
            .into());
        }

        let text = String::from_utf8(output.stdout)?;
        let line: Value = serde_json::from_str(text.lines().last().ok_or("no figures")?)?;
        let number = |key: &str| {
            line[key]
                .as_f64()
                .ok_or(format!("`{key}` is missing from {line}"))
        };
        let seconds = number("records")? / number("records_per_s")?;
        let peak = number("peak_rss_mb").unwrap_or(f64::NAN);
        let mut all = figures(self.records, bytes, seconds, number("cpu_s")?, 0);
        all.peak_rss_mb = peak;
        Ok(all)
    }

    async fn create_topic(&self, topic: &str) -> Outcome<()> {
        let create = [
            "TopicCommand",
            "--create",
            "--topic",
            topic,
            "--partitions",
            "1",
            "--replication-factor",
            "1",
        ];
        self.services.tool(Service::Kafka, &create).await?;
        Ok(())
    }

    fn new_name(&self, what: &str) -> String {
        format!("{what}-{}", self.names.fetch_add(1, Ordering::Relaxed))
    }
}

fn figures(records: u64, bytes: usize, seconds: f64, cpu_seconds: f64, peak: u64) -> Figures {
    let count = |n: u64| f64::from(u32::try_from(n / 1024).unwrap_or(u32::MAX)) * 1024.0;
    let records = f64::from(u32::try_from(records).unwrap_or(u32::MAX));
    let bytes = f64::from(u32::try_from(bytes).unwrap_or(u32::MAX));
    Figures {
        seconds,
        cpu_seconds,
        peak_rss_mb: count(peak) / 1e6,
        records,
        bytes: records * bytes,
    }
}

fn usage(pid: u32) -> Outcome<Usage> {
    Usage::with_children(pid).map_err(|what| format!("process {pid} cannot be measured: {what}").into())
}

/// Counts the lines of a file, assuming that all are as long as the first.
fn lines(file: &Path) -> std::io::Result<u64> {
    let file = std::fs::File::open(file)?;
    let written = file.metadata()?.len();
    let mut first = Vec::new();
    BufReader::new(file).read_until(b'\n', &mut first)?;
    let is_whole = first.ends_with(b"\n");
    let length = u64::try_from(first.len()).unwrap_or(u64::MAX);
    Ok(if is_whole { written / length } else { 0 })
}

fn write_lines(file: &Path, records: u64) -> Outcome<()> {
    let mut out = BufWriter::new(std::fs::File::create(file)?);
    for number in 0..records {
        writeln!(out, "{number:0>LINE_BYTES$}")?;
    }
    out.flush()?;
    Ok(())
}
