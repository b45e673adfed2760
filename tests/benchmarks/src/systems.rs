//! The systems that are compared, and their processes.

use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use clap::ValueEnum;
use tempfile::TempDir;
use towpath_testkit::{Process, free_port, wait_until};

use crate::Outcome;
use crate::rest::Rest;

const READY: Duration = Duration::from_secs(30);

/// The value of `--programs`, which applies to every benchmark.
pub(crate) static PROGRAMS: OnceLock<PathBuf> = OnceLock::new();

/// Returns the path of a measured program.
pub(crate) fn binary(name: &str) -> Outcome<PathBuf> {
    match PROGRAMS.get().map(|programs| programs.join(name)) {
        Some(path) if path.is_file() => Ok(path),
        Some(_) => Err(format!("`--programs` must name a directory that has `{name}`").into()),
        None => Ok(towpath_testkit::binary(name)?),
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub(crate) enum System {
    Towpath,
    Librdkafka,
    KafkaConnect,
}

impl System {
    pub(crate) const ALL: [Self; 3] = [Self::Towpath, Self::Librdkafka, Self::KafkaConnect];

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Towpath => "towpath",
            Self::Librdkafka => "librdkafka",
            Self::KafkaConnect => "kafka-connect",
        }
    }
}

impl fmt::Display for System {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

/// A control plane and a fresh worker.
pub(crate) struct Towpath {
    pub(crate) worker: Process,
    pub(crate) control_plane: Process,
    pub(crate) rest: Rest,
    /// The folder with the configuration and the logs.
    folder: PathBuf,
}

impl Towpath {
    pub(crate) async fn start(bootstrap: &str, folder: &Path, worker_lines: &str) -> Outcome<Self> {
        let worker = Command::new(binary("towpath-worker")?);
        Self::start_with(worker, bootstrap, folder, worker_lines).await
    }

    /// Starts the programs of another build.
    pub(crate) async fn start_from(
        programs: &Path,
        bootstrap: &str,
        folder: &Path,
        worker_lines: &str,
    ) -> Outcome<Self> {
        let worker = Command::new(programs.join("towpath-worker"));
        let control_plane = programs.join("towpath-control-plane");
        Self::launch(worker, &control_plane, bootstrap, folder, worker_lines).await
    }

    /// `worker` is the command that runs the worker, without the configuration file argument.
    pub(crate) async fn start_with(
        worker: Command,
        bootstrap: &str,
        folder: &Path,
        worker_lines: &str,
    ) -> Outcome<Self> {
        let control_plane = binary("towpath-control-plane")?;
        Self::launch(worker, &control_plane, bootstrap, folder, worker_lines).await
    }

    async fn launch(
        mut worker: Command,
        control_plane: &Path,
        bootstrap: &str,
        folder: &Path,
        worker_lines: &str,
    ) -> Outcome<Self> {
        let rest = free_port()?;
        let grpc = free_port()?;
        let data = tempfile::tempdir_in(folder)?.keep();
        let mut command = Command::new(control_plane);
        command
            .arg(format!("--rest-address=127.0.0.1:{rest}"))
            .arg(format!("--grpc-address=127.0.0.1:{grpc}"));
        command
            .arg("--peer-address=127.0.0.1:0")
            .arg("--data-dir")
            .arg(data.join("state"));
        let control_plane = Process::spawn(command, data.join("control-plane.log"))?;

        let properties = data.join("worker.properties");
        let text = format!(
            "bootstrap.servers={bootstrap}\ngroup.id=bench\ncontrol.plane.endpoints=127.0.0.1:{grpc}\n\
             worker.id=bench:8083\nworker.admin.listener=127.0.0.1:0\n\
             key.converter=org.apache.kafka.connect.storage.StringConverter\n\
             value.converter=org.apache.kafka.connect.storage.StringConverter\noffset.flush.interval.ms=1000\n\
             {worker_lines}",
        );
        std::fs::write(&properties, text)?;
        worker.arg(&properties);
        let worker = Process::spawn(worker, data.join("worker.log"))?;

        let rest = Rest::new(format!("http://127.0.0.1:{rest}"));
        await_worker(&rest).await?;
        Ok(Self {
            worker,
            control_plane,
            rest,
            folder: data,
        })
    }

    /// Replaces the worker with one of this build, and waits until the first task of each connector runs on it.
    pub(crate) async fn restart_worker(&mut self, connectors: &[&str]) -> Outcome<()> {
        self.worker.terminate(READY).await?;
        self.spawn_worker()?;
        for name in connectors {
            let path = format!("/connectors/{name}/status");
            let is_running = || async {
                let status = self.rest.get(&path).await;
                status.is_some_and(|status| status["tasks"][0]["state"] == "RUNNING")
            };
            wait_until("the task to run again", READY, is_running).await?;
        }
        Ok(())
    }

    /// Kills the worker, and starts another without waiting for it.
    pub(crate) fn kill_worker(&mut self) -> Outcome<()> {
        self.worker.kill()?;
        self.spawn_worker()
    }

    fn spawn_worker(&mut self) -> Outcome<()> {
        let mut command = Command::new(binary("towpath-worker")?);
        command.arg(self.folder.join("worker.properties"));
        self.worker = Process::spawn(command, self.folder.join("restarted-worker.log"))?;
        Ok(())
    }

    pub(crate) async fn stop(mut self) -> Outcome<()> {
        self.worker.terminate(READY).await?;
        self.control_plane.terminate(READY).await?;
        Ok(())
    }
}

/// `towpath server --no-kafka`.
pub(crate) struct LocalServer {
    pub(crate) process: Process,
    pub(crate) rest: Rest,
    /// The data folder. It is on the same disk as the brokers' files, and is removed after the process has ended.
    _data: TempDir,
}

impl LocalServer {
    pub(crate) async fn start(logs: &Path, worker_lines: &str) -> Outcome<Self> {
        let data = tempfile::tempdir()?;
        let properties = data.path().join("worker.properties");
        std::fs::write(&properties, worker_lines)?;
        let port = free_port()?;
        let mut command = Command::new(binary("towpath")?);
        command
            .args(["server", "--no-kafka", "--data-dir"])
            .arg(data.path().join("state"))
            .arg(format!("--rest-address=127.0.0.1:{port}"))
            .arg(format!("--grpc-address=127.0.0.1:{}", free_port()?))
            .arg(format!("--peer-address=127.0.0.1:{}", free_port()?))
            .arg(properties);
        let process = Process::spawn(command, tempfile::tempdir_in(logs)?.keep().join("server.log"))?;
        let rest = Rest::new(format!("http://127.0.0.1:{port}"));
        await_worker(&rest).await?;
        Ok(Self {
            process,
            rest,
            _data: data,
        })
    }
}

async fn await_worker(rest: &Rest) -> Outcome<()> {
    let plugins = || async {
        rest.get("/connector-plugins")
            .await
            .is_some_and(|p| p.as_array().is_some_and(|p| !p.is_empty()))
    };
    wait_until("the worker to register", READY, plugins).await?;
    Ok(())
}
