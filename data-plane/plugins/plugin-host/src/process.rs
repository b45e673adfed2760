//! Manages the plugin host process: starts it, logs its output, and restarts it on demand after it has exited.

mod exit;
mod log;
pub(crate) mod monitor;
mod ports;
pub(crate) mod running;

use std::collections::HashMap;
use std::ffi::OsString;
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
use towpath_plugin_catalog::{JAVA_HOST, JAVA_OPTIONS};
use tracing::{info, warn};

pub(crate) use self::exit::Exit;
use self::ports::PortLease;
pub(crate) use self::ports::opens_port;
use self::running::Listed;
use crate::blocking::{block_on, run_blocking};
use crate::failure;
use crate::link::{self, Frame, Link, LinkError};
use crate::manifest::files;
use crate::messages::{DescribedPlugin, FromHost, KnownPlugin, Listing, PROTOCOL, ToHost};
use crate::plugin_path::Contents;

/// The startup timeout, long enough to load all plugins on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(180);

/// How to start a plugin host process.
#[derive(Clone, Debug)]
pub(crate) struct Program {
    /// The executable, followed by its arguments.
    pub(crate) command: Vec<String>,
    /// The index in `command` at which further options are inserted.
    pub(crate) options_end: usize,
    /// Extra options for a short run that only lists the plugins.
    pub(crate) quick_options: &'static str,
    /// JVM options that open a port, such as for JMX. Only the shared process gets them.
    pub(crate) port_options: String,
    /// A comma-separated list of plugin directories and files.
    pub(crate) plugin_path: String,
    /// The plugins that [`Host::discover`] found on `plugin_path`, and the bundled ones.
    pub(crate) known: Vec<KnownPlugin>,
    /// Variables that are set in addition to the worker's environment.
    pub(crate) variables: Vec<(&'static str, OsString)>,
    /// The working directory. `None` uses the worker's.
    pub(crate) folder: Option<PathBuf>,
    /// How long a ping may go unanswered before the process is killed. `None` disables pings.
    pub(crate) stuck_after: Option<Duration>,
}

impl Program {
    /// Returns a copy with more options. They come last, so they override earlier ones.
    pub(crate) fn with_options(&self, options: &str) -> Self {
        let mut program = self.clone();
        let arguments = program.command.split_off(self.options_end);
        for option in options.split_whitespace() {
            // Remove any earlier garbage collector option, because a JVM refuses to start if two collectors are
            // selected.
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

/// Why the plugin host process could not be started.
#[derive(Debug, thiserror::Error)]
pub(crate) enum HostError {
    /// The process could not be spawned.
    #[error("`{program}` cannot be started")]
    Start {
        program: String,
        #[source]
        source: io::Error,
    },
    /// The socket for the process could not be created.
    #[error("cannot create a socket in the temporary directory (`TMPDIR`)")]
    Socket(#[source] io::Error),
    /// The process exited or sent an invalid response during the handshake.
    #[error("`{program}` did not list its plugins: {problem}")]
    Answer { program: String, problem: String },
}

/// A plugin host process that is started on demand.
#[derive(Debug)]
pub(crate) struct Host {
    program: Program,
    /// The running process. `None` until a plugin is needed.
    running: Mutex<Option<Arc<Process>>>,
    /// The dedicated hosts for `java.host=own`, by connector name and JVM options. Each lives as long as its connector
    /// or one of the tasks. A std mutex: never held across an await.
    own: std::sync::Mutex<HashMap<(String, String), Weak<Host>>>,
    /// The connector to which this host is dedicated.
    connector: Option<String>,
    /// Set if this host runs nothing itself, but has a host for each version of its folder's files. A std mutex: never
    /// held across an await.
    latest: Option<std::sync::Mutex<Option<Version>>>,
}

/// The host for one state of a plugin folder. Its process exits when a newer version exists and its last user has stopped.
#[derive(Debug)]
struct Version {
    files: Contents,
    host: Arc<Host>,
}

/// One run of the plugin host process.
#[derive(Debug)]
struct Process {
    folder: SocketFolder,
    /// Closing this connection tells the process to exit.
    _open: UnixStream,
    exit: Exit,
    _ports: Option<PortLease>,
    _listed: Option<Listed>,
    pid: u32,
}

/// The directory of the socket. Only the current user can access it, because configurations with passwords are sent
/// over the socket.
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
    /// Runs the program briefly to list its plugins. The process is started again when a plugin is needed.
    pub(crate) fn discover(program: Program) -> Result<(Self, Listing), HostError> {
        let (_process, listing) = Process::start(&program.with_options(program.quick_options))?;
        Ok((Self::new(program).with_known(&listing.plugins), listing))
    }

    /// Adds plugins that the process loads from their locations, without a scan.
    pub(crate) fn with_known(mut self, plugins: &[DescribedPlugin]) -> Self {
        let known = plugins.iter().filter_map(KnownPlugin::from_described);
        self.program.known.extend(known);
        self
    }

    pub(crate) fn new(program: Program) -> Self {
        Self {
            program,
            running: Mutex::default(),
            own: std::sync::Mutex::default(),
            connector: None,
            latest: None,
        }
    }

    /// Makes [`Host::current`] follow the files in the program's folder.
    pub(crate) fn following_files(mut self) -> Self {
        self.latest = Some(std::sync::Mutex::default());
        self
    }

    /// Returns the host in which to start something now. It is a new one if the program's files have changed, because the
    /// running process has the old code.
    pub(crate) fn current(self: &Arc<Self>) -> Arc<Self> {
        let (Some(latest), Some(folder)) = (&self.latest, &self.program.folder) else {
            return Arc::clone(self);
        };

        run_blocking(|| {
            let mut latest = latest.lock().unwrap_or_else(PoisonError::into_inner);
            if let Some(file) = latest.as_ref().and_then(|version| version.files.changed_file()) {
                info!(file = %file.display(), "a plugin's file has changed; what starts from now on gets a new process");
                *latest = None;
            }

            let version = latest.get_or_insert_with(|| Version {
                files: files::inputs(folder),
                host: Arc::new(Self::new(self.program.clone())),
            });
            Arc::clone(&version.host)
        })
    }

    /// Whether this is the Java host. Only the programs of other languages have a folder.
    pub(crate) fn is_java(&self) -> bool {
        self.program.folder.is_none()
    }

    /// Returns a host with a separate process for the same program. The process exits when that host is dropped.
    pub(crate) fn isolated(&self) -> Self {
        Self::new(self.program.clone())
    }

    /// Returns the last lines that the process has printed. Returns `None` while it is starting.
    pub(crate) fn last_output(&self) -> Option<String> {
        self.running.try_lock().ok()?.as_ref()?.exit.last_output()
    }

    /// Starts the process unless it is running.
    ///
    /// # Errors
    /// The same as [`Host::open`].
    pub(crate) async fn start(&self) -> Result<()> {
        self.process().await.map(drop)
    }

    /// Returns the host for a connector and its tasks: this shared one, or a dedicated one with `java.host=own`.
    pub(crate) fn for_connector(self: &Arc<Self>, name: &str, config: &ConfigMap) -> Arc<Self> {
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
        let mut host = Self::new(Program {
            port_options: String::new(),
            ..self.program.with_options(&key.1)
        });
        host.connector = Some(name.to_owned());
        let host = Arc::new(host);
        own.insert(key, Arc::downgrade(&host));
        host
    }

    /// Opens a connection and sends `first`.
    ///
    /// # Errors
    /// `Retriable` when the process cannot be started now.
    pub(crate) async fn open(&self, first: &ToHost<'_>) -> Result<Link> {
        let process = self.process().await?;
        let stream = tokio::net::UnixStream::connect(process.folder.socket()).await;
        let mut link = Link::new(stream.map_err(failure::unreachable)?, process.exit.clone());
        link.send(first);
        Ok(link)
    }

    /// Opens a connection for a caller that uses blocking I/O.
    ///
    /// # Errors
    /// The same as [`Host::open`].
    pub(crate) fn open_blocking(&self) -> Result<(UnixStream, Exit)> {
        let process = block_on(self.process()).map_err(failure::unreachable)??;
        let stream = UnixStream::connect(process.folder.socket()).map_err(failure::unreachable)?;
        Ok((stream, process.exit.clone()))
    }

    async fn process(&self) -> Result<Arc<Process>> {
        let mut running = self.running.lock().await;
        if let Some(process) = &*running {
            match process.exit.reason() {
                Some(how) => warn!(how, "the plugin host process has ended; starting a new one"),
                None if process.folder.socket().exists() => return Ok(Arc::clone(process)),
                None => warn!("the socket of the plugin host process was deleted; replacing the process"),
            }
        }
        // Drop the previous process first, to release its ports.
        *running = None;
        let (program, ports) = self.program_with_ports();
        let started = tokio::task::spawn_blocking(move || Process::start(&program)).await;
        let (mut process, _plugins) = started
            .map_err(|panicked| ConnectorError::bug(panicked.to_string()))?
            .map_err(failure::unreachable)?;
        process._ports = ports;
        process._listed = Some(Listed::new(process.pid, self.connector.clone()));
        info!("the plugin host process has started");
        let process = Arc::new(process);
        *running = Some(Arc::clone(&process));
        Ok(process)
    }

    /// Returns the program, with `port_options` added unless another JVM holds the ports. The previous shared JVM may
    /// still hold them after `plugin.path` has changed.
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
    /// Starts the process and blocks until it has listed its plugins.
    fn start(program: &Program) -> Result<(Self, Listing), HostError> {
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
            .envs(program.variables.iter().cloned())
            // Use a separate process group, so that Ctrl-C does not kill the process before the tasks have stopped.
            .process_group(0)
            .stdin(OwnedFd::from(listener))
            .stdout(writer.try_clone().map_err(failed)?)
            .stderr(writer);
        if let Some(folder) = &program.folder {
            command.current_dir(folder);
        }

        let child = command.spawn();
        // `command` holds copies of the listening socket and the pipe. Close them, or the process's exit would go
        // undetected.
        drop(command);
        let child = child.map_err(failed)?;

        let process = Self {
            folder,
            _open: stream.try_clone().map_err(failed)?,
            _ports: None,
            _listed: None,
            pid: child.id(),
            exit: Exit::watch(child, output).map_err(failed)?,
        };

        let plugins = handshake(stream, program).map_err(|problem| HostError::Answer {
            program: name.to_owned(),
            problem: process.exit.explain(problem).to_string(),
        })?;
        if let Some(limit) = program.stuck_after {
            monitor::start(&process.folder.socket(), process.exit.clone(), limit).map_err(failed)?;
        }
        Ok((process, plugins))
    }
}

fn handshake(mut stream: UnixStream, program: &Program) -> Result<Listing, LinkError> {
    stream.set_read_timeout(Some(START_TIMEOUT))?;
    let hello = ToHost::Hello {
        protocol: PROTOCOL,
        plugin_path: &program.plugin_path,
        known: &program.known,
    };
    match link::ask(&mut stream, &hello)? {
        Frame::Message(FromHost::Plugins(listing)) => Ok(listing),
        Frame::Message(FromHost::Error(thrown)) => {
            Err(LinkError::Malformed(failure::thrown(thrown).to_string()))
        }
        _ => Err(LinkError::Malformed(
            "something other than its plugin list".to_owned(),
        )),
    }
}
