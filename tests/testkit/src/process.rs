//! Runs a binary as a child process that can be monitored, paused and stopped. Its output goes to a file, because an
//! unread pipe would block it.

use std::fs::{File, OpenOptions};
use std::io::{Read, Seek, SeekFrom, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use rustix::process::{Pid, Signal, kill_process};

use crate::waiting::{TimedOut, wait_until};

mod usage;

pub use usage::{Usage, children_of};

/// How much of a crashed process's output a failing test prints.
const QUOTED_LINES: usize = 20;

/// A binary was not found, or a process could not be started, watched or ended.
#[derive(Debug, thiserror::Error)]
pub enum ProcessError {
    #[error("could not find the folder of the running test")]
    TestFolder(#[source] std::io::Error),
    #[error("could not find the binary `{0}`: build it first with `cargo build --workspace --bins`")]
    NotBuilt(PathBuf),
    #[error("could not open `{path}` for the output of a process")]
    Output {
        path: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("could not start {command}")]
    Start {
        command: String,
        #[source]
        source: std::io::Error,
    },
    #[error("could not ask for the state of \"{name}\"")]
    State {
        name: String,
        #[source]
        source: std::io::Error,
    },
    #[error("could not send a signal to \"{name}\"")]
    Signal {
        name: String,
        #[source]
        source: std::io::Error,
    },
    #[error("could not read what \"{name}\" uses from /proc: {what}")]
    Usage { name: String, what: &'static str },
    #[error("\"{name}\" ended ({status}) before it printed `{text}`; it printed:\n{output}")]
    EndedEarly {
        name: String,
        status: ExitStatus,
        text: String,
        output: String,
    },
    #[error(transparent)]
    TimedOut(#[from] TimedOut),
}

/// Returns the path of a workspace binary, or of `examples/NAME`. Cargo puts them in the profile's folder, and tests in
/// its subfolder `build`.
pub fn binary(name: &str) -> Result<PathBuf, ProcessError> {
    let program = std::env::current_exe().map_err(ProcessError::TestFolder)?;
    let profile = program.ancestors().find(|folder| folder.join("build").is_dir());
    let path = profile.unwrap_or(Path::new(".")).join(name);
    if path.is_file() {
        Ok(path)
    } else {
        Err(ProcessError::NotBuilt(path))
    }
}

pub(crate) fn kill_children() {
    for child in children_of(std::process::id()) {
        if let Some(pid) = Pid::from_raw(child.cast_signed()) {
            // An error means that the process has already exited.
            kill_process(pid, Signal::KILL).ok();
        }
    }
}

/// A running process. Dropping it kills it.
#[derive(Debug)]
pub struct Process {
    name: String,
    child: Child,
    log: PathBuf,
    /// The offset at which this process's output starts. The file may also contain the output of an earlier process.
    log_start: u64,
}

impl Process {
    /// Starts the command; its standard output and error are appended to the file `log`.
    pub fn spawn(mut command: Command, log: impl Into<PathBuf>) -> Result<Self, ProcessError> {
        let log = log.into();
        let name = Path::new(command.get_program())
            .file_name()
            .map_or_else(String::new, |name| name.to_string_lossy().into_owned());
        let file = OpenOptions::new().create(true).append(true).open(&log);
        let opened = file.and_then(|file| Ok((file.metadata()?.len(), file.try_clone()?, file)));
        let (log_start, for_errors, for_output) = opened.map_err(|source| ProcessError::Output {
            path: log.clone(),
            source,
        })?;
        command.stdin(Stdio::null()).stdout(for_output).stderr(for_errors);
        let child = command.spawn().map_err(|source| ProcessError::Start {
            command: format!("{command:?}"),
            source,
        })?;
        Ok(Self {
            name,
            child,
            log,
            log_start,
        })
    }

    pub fn id(&self) -> u32 {
        self.child.id()
    }

    /// Returns the exit status if the process has exited.
    pub fn ended(&mut self) -> Result<Option<ExitStatus>, ProcessError> {
        self.child.try_wait().map_err(|source| ProcessError::State {
            name: self.name.clone(),
            source,
        })
    }

    /// Simulates a crash with SIGKILL, and waits for the process to exit.
    pub fn kill(&mut self) -> Result<ExitStatus, ProcessError> {
        self.child
            .kill()
            .and_then(|()| self.child.wait())
            .map_err(|source| ProcessError::Signal {
                name: self.name.clone(),
                source,
            })
    }

    /// Sends SIGTERM and waits for the process to exit.
    pub async fn terminate(&mut self, deadline: Duration) -> Result<ExitStatus, ProcessError> {
        self.signal(Signal::TERM)?;
        self.wait(deadline).await
    }

    /// Freezes the process with SIGSTOP. Its connections stay open.
    pub fn pause(&self) -> Result<(), ProcessError> {
        self.signal(Signal::STOP)
    }

    /// Resumes the process with SIGCONT. The clock has advanced in the meantime.
    pub fn resume(&self) -> Result<(), ProcessError> {
        self.signal(Signal::CONT)
    }

    /// Waits for the process to exit on its own.
    pub async fn wait(&mut self, deadline: Duration) -> Result<ExitStatus, ProcessError> {
        let what = format!("\"{}\" to end", self.name);
        wait_until(&what, deadline, || std::future::ready(self.ended().transpose())).await?
    }

    /// Waits until the process prints a line that contains `text`, and returns that line. Fails immediately if the
    /// process exits first.
    pub async fn wait_for_line(&mut self, text: &str, deadline: Duration) -> Result<String, ProcessError> {
        let what = format!("\"{}\" to print `{text}`", self.name);
        wait_until(&what, deadline, || std::future::ready(self.look_for_line(text))).await?
    }

    /// Checks the output once. `Ok` ends the wait, with the line or the reason why it will never come. `Err` describes
    /// the output so far.
    fn look_for_line(&mut self, text: &str) -> Result<Result<String, ProcessError>, String> {
        // Check for an exit before reading, so that output printed just before the exit is not missed.
        let ended = self.ended();
        let output = match self.output() {
            Ok(output) => output,
            Err(error) => return Ok(Err(error)),
        };

        if let Some(line) = output.lines().find(|line| line.contains(text)) {
            return Ok(Ok(line.to_owned()));
        }
        match ended {
            Ok(None) => Err(output
                .lines()
                .last()
                .map_or("no output".to_owned(), |line| format!("`{line}`"))),
            Ok(Some(status)) => Ok(Err(ProcessError::EndedEarly {
                name: self.name.clone(),
                status,
                text: text.to_owned(),
                output,
            })),
            Err(error) => Ok(Err(error)),
        }
    }

    /// Returns the process's output so far.
    pub fn output(&self) -> Result<String, ProcessError> {
        let mut output = Vec::new();
        File::open(&self.log)
            .and_then(|mut file| {
                file.seek(SeekFrom::Start(self.log_start))?;
                file.read_to_end(&mut output)
            })
            .map_err(|source| ProcessError::Output {
                path: self.log.clone(),
                source,
            })?;
        Ok(String::from_utf8_lossy(&output).into_owned())
    }

    /// Returns the process's memory and CPU usage.
    pub fn usage(&self) -> Result<Usage, ProcessError> {
        Usage::of(self.child.id()).map_err(|what| ProcessError::Usage {
            name: self.name.clone(),
            what,
        })
    }

    /// Returns the exit status and the relevant output, if the process has failed or one of its threads has panicked.
    fn crash_report(&mut self) -> Option<String> {
        let status = self.ended().ok()?;
        let output = self.output().ok()?;
        let lines: Vec<_> = output.lines().collect();

        let panic = lines.iter().position(|line| line.contains("panicked at"));
        let failure = status.filter(|status| !status.success());
        let start = panic.or(failure.map(|_| lines.len().saturating_sub(QUOTED_LINES)))?;

        let quoted: Vec<_> = lines.into_iter().skip(start).take(QUOTED_LINES).collect();
        let state = status.map_or("panicked".to_owned(), |status| format!("ended ({status})"));
        Some(format!("\"{}\" {state}:\n{}", self.name, quoted.join("\n")))
    }

    fn signal(&self, signal: Signal) -> Result<(), ProcessError> {
        let pid = i32::try_from(self.child.id()).ok().and_then(Pid::from_raw);
        let pid = pid.expect("the kernel's process ids are positive and fit an i32");
        kill_process(pid, signal).map_err(|error| ProcessError::Signal {
            name: self.name.clone(),
            source: error.into(),
        })
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        // A client sees only a lost connection, and the log is deleted with the test's folder.
        if std::thread::panicking()
            && let Some(report) = self.crash_report()
        {
            writeln!(std::io::stderr(), "{report}").ok();
        }

        // An error means that the process has already exited.
        self.kill().ok();
    }
}

#[cfg(test)]
mod tests;
