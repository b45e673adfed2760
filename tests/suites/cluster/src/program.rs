//! A Towpath process that can be started, disrupted and restarted. All of its runs log to one file.

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tokio::time::{Instant, sleep};
use towpath_testkit::Process;
use towpath_testkit::process::ProcessError;

use crate::plan::Machine;
use crate::watch::Watch;

/// SIGTERM must stop a process within this time. Nodes and workers have shorter shutdown deadlines of their own.
const STOP_DEADLINE: Duration = Duration::from_secs(40);
/// How long libfaketime caches the clock offset, in seconds. Reading the file on every call would be slow.
const CLOCK_CACHE_S: &str = "1";

/// How long a starved process runs at a time.
const TIME_SLICE: Duration = Duration::from_millis(10);

/// The error that a node logs when it exits because its store has stopped.
const STORE_STOPPED: &str = "the store of the cluster state has stopped";

/// A process could not be disrupted as planned.
#[derive(Debug, thiserror::Error)]
pub enum ProgramError {
    #[error(transparent)]
    Process(#[from] ProcessError),
    #[error("could not set the clock in `{file}`")]
    Clock {
        file: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// The program to run, and where to run it.
#[derive(Debug)]
pub struct Spec {
    pub machine: Machine,
    /// The command prefix that enters the program's namespaces.
    pub enter: Vec<String>,
    pub binary: PathBuf,
    pub arguments: Vec<String>,
    pub log: PathBuf,
    /// The file that holds the clock offset, and the libraries that apply it.
    pub clock: Option<(PathBuf, String)>,
}

#[derive(Debug)]
pub struct Program {
    spec: Spec,
    process: Option<Process>,
    /// Whether the process has suffered a fault that it is not required to survive.
    may_end: bool,
    watch: Arc<Watch>,
}

/// A process exit that the harness did not cause.
#[derive(Debug)]
pub struct ProcessExit {
    pub how: String,
    pub was_expected: bool,
}

impl Program {
    /// # Errors
    /// When it cannot be started.
    pub fn start(spec: Spec, watch: Arc<Watch>) -> Result<Self, ProgramError> {
        if let Some((file, _)) = &spec.clock {
            set_clock(file, 0)?;
        }
        let mut program = Self {
            spec,
            process: None,
            may_end: false,
            watch,
        };
        program.start_again()?;
        Ok(program)
    }

    /// # Errors
    /// When it cannot be started.
    pub fn start_again(&mut self) -> Result<(), ProgramError> {
        let Spec {
            enter,
            binary,
            arguments,
            log,
            clock,
            ..
        } = &self.spec;

        let mut command = Command::new(&enter[0]);
        command
            .args(&enter[1..])
            .arg(binary)
            .args(arguments)
            .env("NO_COLOR", "1");
        if let Some((file, libraries)) = clock {
            command
                .env("LD_PRELOAD", libraries)
                .env("FAKETIME_TIMESTAMP_FILE", file)
                .env("FAKETIME_CACHE_DURATION", CLOCK_CACHE_S)
                // Fake only the wall clock, because no machine's monotonic clock jumps.
                .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
        }

        self.process = Some(Process::spawn(command, log)?);
        self.may_end = false;
        Ok(())
    }

    /// # Errors
    /// If the process does not exist. The same applies to the methods below.
    pub fn kill(&mut self) -> Result<(), ProgramError> {
        if let Some(mut process) = self.process.take() {
            process.kill()?;
        }
        self.watch.ended(self.spec.machine);
        Ok(())
    }

    pub async fn stop(&mut self) -> Result<(), ProgramError> {
        if let Some(mut process) = self.process.take() {
            process.terminate(STOP_DEADLINE).await?;
        }
        self.watch.ended(self.spec.machine);
        Ok(())
    }

    pub fn freeze(&self) -> Result<(), ProgramError> {
        if let Some(process) = &self.process {
            process.pause()?;
        }
        self.watch.frozen(self.spec.machine);
        Ok(())
    }

    pub fn thaw(&self) -> Result<(), ProgramError> {
        self.watch.thawed(self.spec.machine);
        if let Some(process) = &self.process {
            process.resume()?;
        }
        Ok(())
    }

    /// Lets the process run for only `percent` of the time, as a CPU limit does. Unlike busy loops, this starves
    /// nothing else, and does not depend on the number of cores.
    pub async fn starve(&self, percent: u32, lasts: Duration) -> Result<(), ProgramError> {
        let Some(process) = &self.process else {
            return Ok(());
        };

        let end = Instant::now() + lasts;
        while Instant::now() < end {
            process.pause()?;
            sleep(TIME_SLICE * (100 - percent) / percent).await;
            process.resume()?;
            sleep(TIME_SLICE).await;
        }
        Ok(())
    }

    pub fn jump(&self, seconds: i64) -> Result<(), ProgramError> {
        match &self.spec.clock {
            Some((file, _)) => set_clock(file, seconds),
            None => Ok(()),
        }
    }

    /// Allows the process to exit, possibly after a delay, provided that it logs the reason: a node whose disk is full
    /// drains and then stops. If it keeps running, it must behave correctly.
    pub(crate) fn allow_exit(&mut self) {
        self.may_end = true;
    }

    /// Reaps the process if it has exited on its own, and describes the exit.
    ///
    /// # Errors
    /// If the process does not exist.
    pub(crate) fn try_reap(&mut self) -> Result<Option<ProcessExit>, ProgramError> {
        let Some(process) = &mut self.process else {
            return Ok(None);
        };
        let Some(status) = process.ended()? else {
            return Ok(None);
        };

        let output = process.output()?;
        self.process = None;
        self.watch.ended(self.spec.machine);

        let errors: Vec<&str> = output.lines().filter(|line| line.contains(" ERROR ")).collect();
        let machine = self.spec.machine;
        let last = errors.last().unwrap_or(&"none");
        Ok(Some(ProcessExit {
            how: format!("{machine} exited on its own ({status}); last error: {last}"),
            was_expected: self.may_end && errors.iter().any(|error| error.contains(STORE_STOPPED)),
        }))
    }
}

/// Replaces the file atomically, because the process may read it at any time.
fn set_clock(file: &Path, seconds: i64) -> Result<(), ProgramError> {
    let new = file.with_extension("new");
    std::fs::write(&new, format!("{seconds:+}\n"))
        .and_then(|()| std::fs::rename(&new, file))
        .map_err(|source| ProgramError::Clock {
            file: file.to_owned(),
            source,
        })
}
