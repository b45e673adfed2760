//! The two systems that are compared. Each has one worker with the test connectors, and both use the same Kafka.

mod java;
mod rest;
mod towpath;

use std::path::{Path, PathBuf};
use std::time::Duration;

use towpath_testkit::{Process, Service, Services, wait_until};

pub(crate) use self::rest::{Answer, Request, Rest, with_original_defaults};

use crate::Outcome;

/// How long a system may take to be ready on a busy machine. Kafka Connect reads every class on its `plugin.path` first.
const READY: Duration = Duration::from_secs(300);

/// One of the two systems.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Side {
    Java,
    Towpath,
}

impl Side {
    pub(crate) const BOTH: [Self; 2] = [Self::Java, Self::Towpath];

    pub(crate) fn letter(self) -> char {
        match self {
            Self::Java => 'j',
            Self::Towpath => 't',
        }
    }

    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Java => "Kafka Connect",
            Self::Towpath => "Towpath",
        }
    }
}

/// The addresses and directories of a run.
#[derive(Clone, Debug)]
pub(crate) struct Environment {
    /// The broker's `host:port`.
    pub(crate) kafka: String,
    /// The schema registry, if Avro is to be compared.
    pub(crate) registry: Option<String>,
    /// The folder of `tests/services`.
    pub(crate) services: PathBuf,
    /// The directory for this run's files.
    pub(crate) folder: PathBuf,
    /// An ID included in all of this run's topic names, because other runs may have left topics behind.
    pub(crate) run: u16,
    /// The Java plugins that both systems load, if any.
    pub(crate) jars: Option<Jars>,
    /// The directory of Debezium's connectors, which only Kafka Connect loads, if CDC is to be compared.
    pub(crate) debezium: Option<String>,
    /// Set if both systems run the plugins of `scripted/`.
    pub(crate) scripted: Option<Scripted>,
}

/// The workers' settings for the `calls` area.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Scripted {
    pub(crate) is_exactly_once: bool,
}

impl Scripted {
    pub(crate) const COMMIT_INTERVAL_MS: u64 = 1000;
}

impl Environment {
    /// Where the plugins of `java/` are built.
    fn own_plugins(&self) -> PathBuf {
        self.folder.join("plugins")
    }

    /// The lines that both workers' configurations end with.
    fn worker_lines(&self) -> String {
        let Some(scripted) = self.scripted else {
            return "offset.flush.interval.ms=300\n".to_owned();
        };
        let support = if scripted.is_exactly_once {
            "enabled"
        } else {
            "disabled"
        };
        // Use generous timeouts. Neither system obeys the rules after a timeout, so a busy machine must not cause one.
        format!(
            "offset.flush.interval.ms={}\n\
             offset.flush.timeout.ms=15000\n\
             task.shutdown.graceful.timeout.ms=20000\n\
             exactly.once.source.support={support}\n",
            Scripted::COMMIT_INTERVAL_MS
        )
    }

    fn plugin_path(&self) -> String {
        let own = self.own_plugins().display().to_string();
        let shared = self.jars.as_ref().map(|jars| &jars.connectors);
        match shared.or(self.debezium.as_ref()) {
            Some(connectors) => format!("{own},{connectors}"),
            None => own,
        }
    }
}

/// The directories of the real Java connectors, of Towpath's plugin host, and of the JDK.
#[derive(Clone, Debug)]
pub(crate) struct Jars {
    pub(crate) connectors: String,
    pub(crate) host: String,
    java_home: String,
}

impl Jars {
    pub(crate) async fn fetch(connectors: &[&str]) -> Outcome<Self> {
        let services = Services::require(&[]).await?;
        let folder = async |arguments: &[&str]| {
            let printed = services.tool(Service::JavaPlugins, arguments).await;
            printed.map(|printed| printed.trim().to_owned())
        };
        Ok(Self {
            connectors: folder(&[&["plugins"], connectors].concat()).await?,
            host: folder(&["host"]).await?,
            java_home: folder(&["java"]).await?,
        })
    }
}

/// Both systems. Their processes end when this is dropped.
#[derive(Debug)]
pub(crate) struct Systems {
    pub(crate) environment: Environment,
    java: Rest,
    towpath: Rest,
    java_log: PathBuf,
    _processes: Vec<Process>,
}

impl Systems {
    pub(crate) async fn start(environment: Environment) -> Outcome<Self> {
        let java = java::start(&environment)?;
        let towpath = towpath::start(&environment)?;
        let systems = Self {
            java: Rest::new(java.port),
            towpath: Rest::new(towpath.port),
            java_log: java.log,
            _processes: [java.processes, towpath.processes]
                .into_iter()
                .flatten()
                .collect(),
            environment,
        };
        for side in Side::BOTH {
            systems.await_ready(side).await?;
        }
        Ok(systems)
    }

    pub(crate) fn rest(&self, side: Side) -> &Rest {
        match side {
            Side::Java => &self.java,
            Side::Towpath => &self.towpath,
        }
    }

    /// What the Java worker has logged so far.
    pub(crate) fn java_log(&self) -> Outcome<String> {
        Ok(String::from_utf8_lossy(&std::fs::read(&self.java_log)?).into_owned())
    }

    async fn await_ready(&self, side: Side) -> Outcome<()> {
        let rest = self.rest(side);
        let has_plugins = || async {
            let plugins = rest.get("/connector-plugins").await;
            plugins.is_some_and(|plugins| plugins.to_string().contains(crate::keys::SOURCE))
        };
        wait_until(&format!("{} to be ready", side.name()), READY, has_plugins)
            .await
            .map_err(|error| format!("{error}; see the logs in {}", self.environment.folder.display()))?;
        Ok(())
    }
}

/// The processes of one started system.
struct Started {
    /// The REST API's port.
    port: u16,
    log: PathBuf,
    processes: Vec<Process>,
}

fn log_of(folder: &Path, name: &str) -> PathBuf {
    folder.join(format!("{name}.log"))
}
