//! Starts, locates and disrupts the real servers that a test needs, by calling `tests/services`. Only that script knows
//! how each server is installed and started.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::process::Output;
use std::time::Duration;

use tempfile::TempDir;
use tokio::process::Command;

use crate::repository_root;

mod addresses;

pub use addresses::{Collector, Database, SecureKafka, SecureSearch};

/// The timeout for a `tests/services` command. It is long because the first start of a server downloads it.
const COMMAND_DEADLINE: Duration = Duration::from_secs(15 * 60);

/// The folder in which `tests/services` records each successful installation, during `tests/run` only.
const INSTALLED: &str = "installed";

const MYSQL_OPTIONS: &str = "TOWPATH_MYSQL_OPTIONS";

/// A server that `tests/services` knows.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Service {
    Kafka,
    /// The brokers of [`Service::KAFKA_CLUSTER`].
    Kafka1,
    Kafka2,
    Kafka3,
    /// Kafka behind TLS, with SASL and with client certificates.
    KafkaSecure,
    /// MIT Kerberos's KDC, for the GSSAPI login of `KafkaSecure`.
    Kdc,
    /// The Java Kafka Connect runtime.
    Connect,
    MariaDb,
    /// A replica of `MariaDb`. Starting it starts `MariaDb` too. For [private](Services::private) servers.
    MariaDbReplica,
    /// MySQL with GTIDs.
    MySql,
    /// A replica of `MySql`. Starting it starts `MySql` too. For [private](Services::private) servers.
    MySqlReplica,
    /// A replica set of one node. Its tool runs Python with a PyMongo `client`.
    MongoDb,
    Postgres,
    /// The primary of `PostgresStandby`.
    PostgresPrimary,
    /// A standby that can take over logical slots. It starts `PostgresPrimary` too.
    PostgresStandby,
    /// Pools the connections to `Postgres`, and starts it too.
    PgBouncer,
    OpenSearch,
    /// OpenSearch behind TLS and basic authentication.
    OpenSearchSecure,
    /// Elastic's test distribution, which has no scripting, data streams or security.
    Elasticsearch,
    /// A schema registry with Confluent's API.
    Apicurio,
    /// The OpenTelemetry collector.
    Otelcol,
    Prometheus,
    /// For [`crate::link::Link`].
    Toxiproxy,
    ClickHouse,
    Minio,
    Azurite,
    FakeGcs,
    /// Not a server: its tool reads objects from MinIO, Azurite and fake-gcs-server.
    Objects,
    /// Not a server: Java connectors and the host that runs them. Its tool prints their locations.
    JavaPlugins,
    /// Not a server: the browser and its WebDriver.
    Chromium,
    /// Not a server: Python's gRPC libraries.
    Python,
    /// Not a server: protoc with its Go and Java plugins.
    Protoc,
}

impl Service {
    /// Three brokers with a separate controller. Topics have three replicas by default, of which two must be in sync.
    pub const KAFKA_CLUSTER: [Self; 3] = [Self::Kafka1, Self::Kafka2, Self::Kafka3];

    /// The server's name on the `tests/services` command line.
    pub fn name(self) -> &'static str {
        match self {
            Self::Kafka => "kafka",
            Self::Kafka1 => "kafka-1",
            Self::Kafka2 => "kafka-2",
            Self::Kafka3 => "kafka-3",
            Self::KafkaSecure => "kafka-secure",
            Self::Kdc => "kdc",
            Self::Connect => "connect",
            Self::MariaDb => "mariadb",
            Self::MariaDbReplica => "mariadb-replica",
            Self::MySql => "mysql",
            Self::MySqlReplica => "mysql-replica",
            Self::MongoDb => "mongodb",
            Self::Postgres => "postgres",
            Self::PostgresPrimary => "postgres-primary",
            Self::PostgresStandby => "postgres-standby",
            Self::PgBouncer => "pgbouncer",
            Self::OpenSearch => "opensearch",
            Self::OpenSearchSecure => "opensearch-secure",
            Self::Elasticsearch => "elasticsearch",
            Self::Apicurio => "apicurio",
            Self::Otelcol => "otelcol",
            Self::Prometheus => "prometheus",
            Self::Toxiproxy => "toxiproxy",
            Self::ClickHouse => "clickhouse",
            Self::Minio => "minio",
            Self::Azurite => "azurite",
            Self::FakeGcs => "fake-gcs",
            Self::Objects => "objects",
            Self::JavaPlugins => "java-plugins",
            Self::Chromium => "chromium",
            Self::Python => "python",
            Self::Protoc => "protoc",
        }
    }
}

/// Servers could not be started, located or stopped.
#[derive(Debug, thiserror::Error)]
pub enum ServicesError {
    #[error("could not run `tests/services {arguments}`")]
    Run {
        arguments: String,
        #[source]
        source: std::io::Error,
    },
    #[error("`tests/services {arguments}` did not end within {COMMAND_DEADLINE:?}")]
    Hangs { arguments: String },
    #[error("`tests/services {arguments}` did not succeed:\n{output}")]
    Refused { arguments: String, output: String },
    #[error("could not make a folder for servers of its own in `{folder}`")]
    Folder {
        folder: PathBuf,
        #[source]
        source: std::io::Error,
    },
    #[error("could not read the servers' addresses from `{file}`")]
    Addresses {
        file: PathBuf,
        #[source]
        source: std::io::Error,
    },
}

/// Running servers and their addresses.
#[derive(Debug)]
pub struct Services {
    folder: PathBuf,
    addresses: BTreeMap<String, String>,
    private: Option<TempDir>,
    /// An environment variable that configures the servers, and its value.
    configuration: Option<(&'static str, String)>,
}

impl Services {
    /// Returns the servers that all tests share, and starts those that are not running. They keep running until
    /// `tests/run` ends, or until `tests/services down`.
    ///
    /// Stopping a shared server disturbs every other test, so use [`Services::private`] for that.
    pub async fn require(needed: &[Service]) -> Result<Self, ServicesError> {
        let mut services = Self::shared();
        services.up(needed).await?;
        Ok(services)
    }

    /// Installs servers or tools. If that is impossible in a test of `tests/run`, the test ends here, and is listed as
    /// not run.
    pub async fn install(needed: &[Service]) -> Result<(), ServicesError> {
        if let Some(test) = std::env::var_os("NEXTEST_TEST_NAME")
            && Self::shared().folder.join(INSTALLED).is_dir()
            && !Self::available(&test.to_string_lossy(), needed).await?
        {
            // Kill the test's processes first, because no destructor runs, and they would outlive the test.
            crate::process::kill_children();
            #[expect(
                clippy::disallowed_methods,
                reason = "the test has its own process, and no other way to be skipped"
            )]
            std::process::exit(0);
        }
        Ok(())
    }

    /// Like [`Self::install`], for a test that can continue without the servers. `part` names what is then not run.
    pub async fn available(part: &str, needed: &[Service]) -> Result<bool, ServicesError> {
        let shared = Self::shared();
        let names = needed.iter().map(|service| service.name());
        if names
            .clone()
            .all(|name| shared.folder.join(INSTALLED).join(name).exists())
        {
            return Ok(true);
        }
        let arguments: Vec<&str> = ["available", part].into_iter().chain(names).collect();
        match shared.run(&arguments).await {
            Ok(_) => Ok(true),
            Err(ServicesError::Refused { output, .. }) if output.contains("not run: ") => Ok(false),
            Err(error) => Err(error),
        }
    }

    fn shared() -> Self {
        Self {
            folder: shared_folder(),
            addresses: BTreeMap::new(),
            private: None,
            configuration: None,
        }
    }

    /// Starts empty servers for this test alone. Dropping the value stops them and deletes their data.
    pub async fn private(needed: &[Service]) -> Result<Self, ServicesError> {
        Self::start_private(needed, None).await
    }

    /// A [private](Self::private) Kafka with additional lines in its configuration.
    pub async fn private_kafka(configuration: &str) -> Result<Self, ServicesError> {
        let configuration = ("TOWPATH_KAFKA_CONFIGURATION", configuration.to_owned());
        Self::start_private(&[Service::Kafka], Some(configuration)).await
    }

    /// [Private](Self::private) servers, where MySQL, MariaDB and their replicas get additional command-line options,
    /// separated by spaces.
    pub async fn private_mysql(needed: &[Service], options: &str) -> Result<Self, ServicesError> {
        Self::start_private(needed, Some((MYSQL_OPTIONS, options.to_owned()))).await
    }

    /// Replaces the options of [`Self::private_mysql`] for later starts and restarts.
    pub fn set_mysql_options(&mut self, options: &str) {
        self.configuration = Some((MYSQL_OPTIONS, options.to_owned()));
    }

    async fn start_private(
        needed: &[Service],
        configuration: Option<(&'static str, String)>,
    ) -> Result<Self, ServicesError> {
        let shared = shared_folder();
        let made = std::fs::create_dir_all(&shared)
            .and_then(|()| tempfile::Builder::new().prefix("private-").tempdir_in(&shared));
        let folder = made.map_err(|source| ServicesError::Folder {
            folder: shared,
            source,
        })?;
        let mut services = Self {
            folder: folder.path().to_owned(),
            addresses: BTreeMap::new(),
            private: Some(folder),
            configuration,
        };
        services.up(needed).await?;
        Ok(services)
    }

    /// Returns the value of `TOWPATH_SERVICES_DIR` with which a script reaches these servers.
    pub fn folder(&self) -> &Path {
        &self.folder
    }

    /// Stops the server gracefully and restarts it with the same port and data. Returns when it responds.
    pub async fn restart(&self, service: Service) -> Result<(), ServicesError> {
        self.run(&["restart", service.name()]).await.map(drop)
    }

    /// Kills the server, simulating a crash.
    pub async fn kill(&self, service: Service) -> Result<(), ServicesError> {
        self.run(&["kill", service.name()]).await.map(drop)
    }

    /// Stops the server gracefully.
    pub async fn stop(&self, service: Service) -> Result<(), ServicesError> {
        self.run(&["stop", service.name()]).await.map(drop)
    }

    /// Starts a server that was stopped or killed, on the same port and data. Returns when it answers.
    pub async fn start(&self, service: Service) -> Result<(), ServicesError> {
        self.run(&["start", service.name()]).await.map(drop)
    }

    /// Runs the server's own command-line client and returns what it printed to standard output.
    pub async fn tool(&self, service: Service, arguments: &[&str]) -> Result<String, ServicesError> {
        Self::install(&[service]).await?;
        let command = format!("{}-tool", service.name());
        let output = self.run(&[&[command.as_str()], arguments].concat()).await?;
        Ok(String::from_utf8_lossy(&output.stdout).into_owned())
    }

    /// Returns the path of a client such as `pg_dump`, in the version of the PostgreSQL server.
    pub async fn postgres_client(name: &str) -> Result<PathBuf, ServicesError> {
        let folder = Self::shared().tool(Service::Postgres, &["clients"]).await?;
        Ok(Path::new(folder.trim_end()).join(name))
    }

    async fn up(&mut self, needed: &[Service]) -> Result<(), ServicesError> {
        let names = needed.iter().map(|service| service.name());
        // Skip the script if the servers are ready. Hundreds of tests call this, and the script takes longer than many
        // of them.
        if !names.clone().all(|name| is_ready(&self.folder.join(name))) {
            Self::install(needed).await?;
            let arguments: Vec<&str> = std::iter::once("up").chain(names).collect();
            self.run(&arguments).await?;
        }
        self.addresses = addresses::read(&self.folder).map_err(|source| ServicesError::Addresses {
            file: self.folder.clone(),
            source,
        })?;
        Ok(())
    }

    async fn run(&self, arguments: &[&str]) -> Result<Output, ServicesError> {
        let shown = || arguments.join(" ");
        let mut command = Command::new(launcher());
        command
            .args(arguments)
            .env("TOWPATH_SERVICES_DIR", &self.folder)
            .kill_on_drop(true);
        if let Some((variable, value)) = &self.configuration {
            command.env(variable, value);
        }
        if self.private.is_some() {
            for variable in fixed_ports() {
                command.env_remove(variable);
            }
        }

        let output = tokio::time::timeout(COMMAND_DEADLINE, command.output())
            .await
            .map_err(|_| ServicesError::Hangs { arguments: shown() })?
            .map_err(|source| ServicesError::Run {
                arguments: shown(),
                source,
            })?;

        if output.status.success() {
            return Ok(output);
        }
        let errors = String::from_utf8_lossy(&output.stderr).into_owned();
        Err(ServicesError::Refused {
            arguments: shown(),
            output: errors,
        })
    }
}

impl Drop for Services {
    fn drop(&mut self) {
        if let Some(folder) = &self.private {
            // The command reports its own errors, and `tests/services down` stops anything that it leaves behind.
            std::process::Command::new(launcher())
                .arg("down")
                .env("TOWPATH_SERVICES_DIR", folder.path())
                .status()
                .ok();
        }
    }
}

/// Whether the server in this folder has published its addresses, and its process still exists.
fn is_ready(folder: &Path) -> bool {
    let process = std::fs::read_to_string(folder.join("pid")).unwrap_or_default();
    let exists = |(pid, _start_time)| Path::new("/proc").join(pid).exists();
    folder.join("env").exists() && process.split_once(' ').is_some_and(exists)
}

fn launcher() -> PathBuf {
    repository_root().join("tests/services")
}

/// The directory of the shared servers: `TOWPATH_SERVICES_DIR`, or the default of `tests/services`.
fn shared_folder() -> PathBuf {
    let by_default =
        || std::env::temp_dir().join(format!("towpath-services-{}", rustix::process::getuid().as_raw()));
    std::env::var_os("TOWPATH_SERVICES_DIR").map_or_else(by_default, |folder| Path::new(&folder).to_owned())
}

/// The environment variables that pin ports. Private servers must not inherit them, or they would collide with the
/// shared servers.
fn fixed_ports() -> impl Iterator<Item = OsString> {
    let is_fixed_port = |name: &str| name.starts_with("TOWPATH_") && name.ends_with("_PORT");
    std::env::vars_os()
        .map(|(name, _)| name)
        .filter(move |name| name.to_str().is_some_and(is_fixed_port))
}
