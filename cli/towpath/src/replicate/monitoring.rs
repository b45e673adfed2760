//! `--metrics-address`, and the state of the disk. The port opens before anything else, so that it also reports a start
//! that waits for disk space.

use std::borrow::Cow;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock, Weak};

use serde_json::Value;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use towpath_kafka_api::KafkaClients;
use towpath_local_log::check_space;
use towpath_server::{MetricsWriter, Probes, serve_probes};
use towpath_telemetry::metrics::{Kind, Samples};

use super::directory;
use super::monitor::Monitor;
use super::snapshot::FullDisk;

/// Dropping it closes the port.
pub(super) struct Monitoring {
    sources: Arc<Sources>,
    server: JoinSet<()>,
}

struct Sources {
    pipeline: String,
    disk: Arc<Disk>,
    monitor: Arc<Monitor>,
    planes: OnceLock<MetricsWriter>,
}

struct Disk {
    data_dir: PathBuf,
    /// A weak reference, because the log must be closed before its files are removed.
    log: OnceLock<Weak<dyn KafkaClients>>,
}

impl Monitoring {
    pub(super) fn new(pipeline: &str, data_dir: &Path) -> Self {
        let disk = Arc::new(Disk {
            data_dir: data_dir.to_owned(),
            log: OnceLock::new(),
        });
        let measured = Arc::clone(&disk);
        let monitor = Monitor::new(directory::status_file(data_dir), move || measured.full());
        let sources = Sources {
            pipeline: pipeline.to_owned(),
            disk,
            monitor: Arc::new(monitor),
            planes: OnceLock::new(),
        };
        Self {
            sources: Arc::new(sources),
            server: JoinSet::new(),
        }
    }

    /// Starts to serve `/metrics` and `/health`, and returns the bound address.
    pub(super) async fn listen(&mut self, address: &str) -> io::Result<SocketAddr> {
        let listener = TcpListener::bind(towpath_transport::with_host(address.to_owned())).await?;
        let bound = listener.local_addr()?;
        let probes = Arc::clone(&self.sources);
        self.server
            .spawn(serve_probes(listener, probes, CancellationToken::new()));
        Ok(bound)
    }

    /// Adds what exists once the planes have started.
    pub(super) fn attach(&self, log: &Arc<dyn KafkaClients>, metrics: MetricsWriter) {
        self.sources.disk.log.get_or_init(|| Arc::downgrade(log));
        self.sources.planes.get_or_init(|| metrics);
    }

    pub(super) fn monitor(&self) -> Arc<Monitor> {
        Arc::clone(&self.sources.monitor)
    }

    /// Whether the disk is full now, or was at the log's last measurement.
    pub(super) fn is_disk_full(&self) -> bool {
        let disk = &self.sources.disk;
        disk.full().is_some() || check_space(&disk.data_dir).is_err()
    }
}

impl Disk {
    fn full(&self) -> Option<FullDisk> {
        let log = self.log.get().and_then(Weak::upgrade);
        let is_blocking = match log.and_then(|log| log.local_usage()) {
            Some(usage) => usage.is_disk_full.then_some(usage.is_stalled)?,
            // The directory itself may not exist yet.
            None => {
                let existing = self.data_dir.ancestors().find(|path| path.exists())?;
                check_space(existing).is_err().then_some(true)?
            }
        };
        Some(FullDisk {
            directory: self.data_dir.clone(),
            is_blocking,
        })
    }
}

impl Probes for Sources {
    fn write_metrics(&self, out: &mut dyn Samples) {
        let help = "Always 1; identifies the process of `towpath replicate`";
        out.family("towpath_replicate_info", Kind::Gauge, help);
        out.sample(&[("pipeline", Cow::Borrowed(self.pipeline.as_str()))], 1.0);

        match self.planes.get() {
            Some(planes) => planes(out),
            None => towpath_worker::write_disk_full(out, self.disk.full().is_some()),
        }
    }

    fn health(&self) -> Result<Value, Value> {
        self.monitor.health()
    }
}
