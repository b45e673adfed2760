//! The side process: started, listened to, and started again when it has ended and a plugin is needed.

mod exit;
mod log;
pub(crate) mod monitor;
mod ports;

use std::collections::HashMap;
use std::fs::{DirBuilder, remove_dir_all};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::DirBuilderExt;
use std::os::unix::net::{UnixListener, UnixStream};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::Command;
use std::sync::{Arc, PoisonError, Weak};
use std::time::Duration;

use tokio::sync::Mutex;
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_runtime::plugin::{JAVA_HOST, JAVA_OPTIONS};
use tracing::{info, warn};

pub(crate) use self::exit::Exit;
use self::ports::PortLease;
pub(crate) use self::ports::opens_port;
use crate::blocking::step_aside;
use crate::failure;
use crate::link::{self, Frame, Link, LinkError};
use crate::messages::{DescribedPlugin, FromHost, KnownPlugin, PROTOCOL, ToHost};

/// How long it may take to load all plugins, on a busy machine.
const START: Duration = Duration::from_secs(180);

/// What to start.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// The program, and after it its arguments.
    pub(crate) command: Vec<String>,
    /// Where in the command further options can stand.
    pub(crate) options_end: usize,
    /// Options for a run that only says which plugins there are.
    pub(crate) quick_options: &'static str,
    /// Options that open a port, for the shared process only.
    pub(crate) port_options: String,
    /// Folders and files with plugins, commas between them.
    pub(crate) plugin_path: String,
    /// What its first run has found there.
    pub(crate) known: Vec<KnownPlugin>,
    /// Where it runs; `None` for where the worker does.
    pub(crate) folder: Option<PathBuf>,
    /// It is killed if it answers no ping for this long; `None` for programs that are not pinged.
    pub(crate) stuck_after: Option<Duration>,
}

impl Program {
    /// With more options for the program itself, which come last and so count.
    pub(crate) fn with_options(&self, options: &str) -> Self {
        let mut program = self.clone();
        let arguments = program.command.split_off(self.options_end);
        for option in options.split_whitespace() {
            // A JVM refuses to start with two.
            if is_collector(option) {
                program.command.retain(|earlier| !is_collector(earlier));
            }
            program.command.push(option.to_owned());
        }
        program.options_end = program.command.len();
        program.command.extend(arguments);
        program
    }
}

fn is_collector(option: &str) -> bool {
    let name = option
        .strip_prefix("-XX:+Use")
        .and_then(|rest| rest.strip_suffix("GC"));
    matches!(name, Some("Serial" | "Parallel" | "G1" | "Z" | "Shenandoah"))
}

/// Why the process does not run.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    /// It could not be started at all.
    #[error("`{program}` cannot be started")]
    Start {
        program: String,
        #[source]
        source: io::Error,
    },
    /// No socket for it.
    #[error("no socket can be made in the folder for temporary files, which `TMPDIR` names")]
    Socket(#[source] io::Error),
    /// It ended, or said something that makes no sense.
    #[error("`{program}` does not say which plugins it has: {problem}")]
    Answer { program: String, problem: String },
}

/// The process, and how it is started.
#[derive(Debug)]
pub(crate) struct Host {
    program: Program,
    /// `None` until a plugin is needed.
    running: Mutex<Option<Arc<Process>>>,
    /// Of connectors that want a process of their own, by name and options. Each lasts as long as the connector or one of its
    /// tasks. A std mutex: held for a look, never across an await.
    own: std::sync::Mutex<HashMap<(String, String), Weak<Host>>>,
}

/// One run of it.
#[derive(Debug)]
struct Process {
    folder: SocketFolder,
    /// Its end is what tells the process to end.
    _open: UnixStream,
    exit: Exit,
    _ports: Option<PortLease>,
}

/// Where its socket is. Only for this user: configurations with passwords go over it.
#[derive(Debug)]
struct SocketFolder(PathBuf);

impl SocketFolder {
    fn create() -> io::Result<Self> {
        let name = format!("towpath-plugins-{:016x}", rand::random::<u64>());
        let folder = Self(std::env::temp_dir().join(name));
        DirBuilder::new().mode(0o700).create(&folder.0)?;
        Ok(folder)
    }

    fn socket(&self) -> PathBuf {
        self.0.join("socket")
    }
}

impl Drop for SocketFolder {
    fn drop(&mut self) {
        if let Err(error) = remove_dir_all(&self.0) {
            warn!(%error, folder = %self.0.display(), "the folder of a socket could not be removed");
        }
    }
}

impl Host {
    /// Starts the program to ask for its plugins, and ends it: it runs from when one of them is needed.
    pub(crate) fn ask(mut program: Program) -> Result<(Self, Vec<DescribedPlugin>), HostError> {
        let (_process, plugins) = Process::start(&program.with_options(program.quick_options))?;
        program.known = plugins.iter().filter_map(KnownPlugin::of).collect();
        Ok((Self::new(program), plugins))
    }

    fn new(program: Program) -> Self {
        Self {
            program,
            running: Mutex::default(),
            own: std::sync::Mutex::default(),
        }
    }

    /// The host for the units of a connector: this one, or one of the connector's own.
    pub(crate) fn of_connector(self: &Arc<Self>, name: &str, config: &ConfigMap) -> Arc<Self> {
        if config.get(JAVA_HOST).map(str::trim) != Some("own") {
            return Arc::clone(self);
        }
        let options = config.get(JAVA_OPTIONS).unwrap_or_default().to_owned();
        let mut own = self.own.lock().unwrap_or_else(PoisonError::into_inner);
        own.retain(|_, host| host.strong_count() > 0);
        let key = (name.to_owned(), options);
        if let Some(known) = own.get(&key).and_then(Weak::upgrade) {
            return known;
        }
        let host = Arc::new(Self::new(Program {
            port_options: String::new(),
            ..self.program.with_options(&key.1)
        }));
        own.insert(key, Arc::downgrade(&host));
        host
    }

    /// A connection that begins with this message.
    ///
    /// # Errors
    /// `Retriable` when the process cannot be started now.
    pub(crate) async fn open(&self, first: &ToHost<'_>) -> Result<Link> {
        let process = self.process().await?;
        let stream = tokio::net::UnixStream::connect(process.folder.socket()).await;
        let mut link = Link::new(stream.map_err(failure::away)?, process.exit.clone());
        link.say(first);
        Ok(link)
    }

    /// A connection for one that waits on its thread.
    ///
    /// # Errors
    /// As [`Host::open`].
    pub(crate) fn open_blocking(&self) -> Result<UnixStream> {
        // On a thread without a runtime, since this one may have any or none.
        let process = std::thread::scope(|scope| {
            let started = scope.spawn(|| {
                let runtime = tokio::runtime::Builder::new_current_thread().build();
                runtime.map_err(failure::away)?.block_on(self.process())
            });
            step_aside(|| started.join())
                .map_err(|_panicked| ConnectorError::bug("the start of a process panicked"))?
        })?;
        UnixStream::connect(process.folder.socket()).map_err(failure::away)
    }

    async fn process(&self) -> Result<Arc<Process>> {
        let mut running = self.running.lock().await;
        if let Some(process) = &*running {
            match process.exit.reason() {
                Some(how) => warn!(how, "the process for Java plugins has ended; another is started"),
                None if process.folder.socket().exists() => return Ok(Arc::clone(process)),
                None => warn!("the socket for Java plugins was deleted; their process is replaced"),
            }
        }
        // Releases the ports of the previous process.
        *running = None;
        let (program, ports) = self.program_with_ports();
        let started = tokio::task::spawn_blocking(move || Process::start(&program)).await;
        let (mut process, _plugins) = started
            .map_err(|panicked| ConnectorError::bug(panicked.to_string()))?
            .map_err(failure::away)?;
        process._ports = ports;
        info!("the process for Java plugins runs");
        let process = Arc::new(process);
        *running = Some(Arc::clone(&process));
        Ok(process)
    }

    /// After `plugin.path` has changed, the previous shared JVM may still have the ports.
    fn program_with_ports(&self) -> (Program, Option<PortLease>) {
        let options = &self.program.port_options;
        if options.is_empty() {
            return (self.program.clone(), None);
        }
        let Some(lease) = PortLease::acquire() else {
            warn!(
                "the new JVM starts without the options in `{JAVA_OPTIONS}` that open a port; an older JVM has them"
            );
            return (self.program.clone(), None);
        };
        (self.program.with_options(options), Some(lease))
    }
}

impl Process {
    /// Blocks until it has said which plugins it has.
    fn start(program: &Program) -> Result<(Self, Vec<DescribedPlugin>), HostError> {
        let (name, arguments) = program
            .command
            .split_first()
            .map_or(("", &[][..]), |(name, rest)| (name, rest));
        let folder = SocketFolder::create().map_err(HostError::Socket)?;
        let listener = UnixListener::bind(folder.socket()).map_err(HostError::Socket)?;
        let stream = UnixStream::connect(folder.socket()).map_err(HostError::Socket)?;
        let failed = |source| HostError::Start {
            program: name.to_owned(),
            source,
        };
        let (output, writer) = io::pipe().map_err(failed)?;
        let mut command = Command::new(name);
        command
            .args(arguments)
            // Ctrl-C in a terminal is for the worker, whose tasks still need the process to stop.
            .process_group(0)
            .stdin(OwnedFd::from(listener))
            .stdout(writer.try_clone().map_err(failed)?)
            .stderr(writer);
        if let Some(folder) = &program.folder {
            command.current_dir(folder);
        }
        let child = command.spawn();
        // It holds the listening socket and the pipe too: without this nobody would see that the process has ended.
        drop(command);
        let process = Self {
            folder,
            _open: stream.try_clone().map_err(failed)?,
            _ports: None,
            exit: Exit::watch(child.map_err(failed)?, output).map_err(failed)?,
        };
        let plugins = greet(stream, program).map_err(|problem| HostError::Answer {
            program: name.to_owned(),
            problem: process.exit.reason().unwrap_or_else(|| problem.to_string()),
        })?;
        if let Some(limit) = program.stuck_after {
            monitor::start(&process.folder.socket(), process.exit.clone(), limit).map_err(failed)?;
        }
        Ok((process, plugins))
    }
}

fn greet(mut stream: UnixStream, program: &Program) -> Result<Vec<DescribedPlugin>, LinkError> {
    stream.set_read_timeout(Some(START))?;
    let hello = ToHost::Hello {
        protocol: PROTOCOL,
        plugin_path: &program.plugin_path,
        known: &program.known,
    };
    match link::ask(&mut stream, &hello)? {
        Frame::Message(FromHost::Plugins { plugins }) => Ok(plugins),
        Frame::Message(FromHost::Error(thrown)) => {
            Err(LinkError::Malformed(failure::thrown(thrown).to_string()))
        }
        _ => Err(LinkError::Malformed("something else than its plugins".to_owned())),
    }
}
