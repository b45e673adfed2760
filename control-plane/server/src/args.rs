//! Command-line settings. The order of precedence is flags, environment variables, the configuration file, then
//! defaults.

use std::num::NonZeroU32;
use std::path::PathBuf;
use std::time::Duration;

use clap::Parser;
use serde::Deserialize;
use towpath_config_files::text;
use towpath_raft::DEFAULT_ELECTION_TIMEOUT;
use towpath_telemetry::{LogFormat, LogFormatError};
use towpath_transport::with_host;
use towpath_types::{LogLevels, LogLevelsError, NodeId, SettingError};

use crate::config::{
    Backup, Config, DEFAULT_DRAIN_DEADLINE, DEFAULT_GRPC_ADDRESS, DEFAULT_PEER_ADDRESS, DEFAULT_REST_ADDRESS,
    Group, MemberError, MembersFileError, Storage, default_lease, parse_members, read_members,
};
use crate::placement::{Balance, PlacementSettings};
use crate::security::{Security, TlsFlags};

const DEFAULT_DATA_DIR: &str = "towpath-data";
const DEFAULT_LOG: &str = "info";
const ONLY_NODE: u64 = 1;
/// The minimum load measurement interval. A shorter one holds too few of the operating system's clock ticks to measure
/// CPU time.
const MIN_LOAD_INTERVAL_MS: u64 = 100;

/// A Towpath control plane node. Stores connectors, assigns their tasks to workers, and serves the Kafka Connect REST
/// API and the gRPC API for kcctl.
#[derive(Debug, Parser)]
#[command(name = "towpath-control-plane", version = towpath_types::release::description())]
pub(crate) struct Args {
    /// Write the state in --data-dir to a backup file for --restore, then exit. The node must be stopped. No other node
    /// is needed, so this can recover a cluster that has lost its majority
    #[arg(long, value_name = "FILE")]
    export_backup: Option<PathBuf>,
    /// Verify a backup file, list its connectors and the states that --restore would give them, then exit
    #[arg(long, value_name = "FILE", conflicts_with = "export_backup")]
    pub(crate) list_backup: Option<PathBuf>,
    #[command(flatten)]
    node: NodeArgs,
}

/// The flags of a node, which `towpath server` shares.
#[derive(Debug, clap::Args)]
pub struct NodeArgs {
    /// A JSON settings file whose keys are the flag names with underscores: {"rest_address": "0.0.0.0:8083"}
    #[arg(long, env = "TOWPATH_CONFIG")]
    config: Option<PathBuf>,
    #[command(flatten)]
    settings: Settings,
}

#[derive(Debug, Default, clap::Args, Deserialize)]
#[serde(deny_unknown_fields)]
struct Settings {
    /// Listen address of the REST API, host:port or :port [default: 127.0.0.1:8083]
    #[arg(long, env = "TOWPATH_REST_ADDRESS")]
    rest_address: Option<String>,
    /// Listen address for gRPC clients and workers, host:port or :port [default: 127.0.0.1:7083]
    #[arg(long, env = "TOWPATH_GRPC_ADDRESS")]
    grpc_address: Option<String>,
    /// Listen address for the other control plane nodes, host:port or :port [default: 127.0.0.1:7084]
    #[arg(long, env = "TOWPATH_PEER_ADDRESS")]
    peer_address: Option<String>,
    /// Directory of the replicated log; created if missing [default: towpath-data]
    #[arg(long, env = "TOWPATH_DATA_DIR")]
    data_dir: Option<PathBuf>,
    /// Numeric ID of this node [default: 1]
    #[arg(long, env = "TOWPATH_NODE_ID")]
    node_id: Option<u64>,
    /// The nodes of the group, including this one, as comma-separated NUMBER=HOST:PEER_PORT/GRPC_PORT entries. A node
    /// with an empty data directory joins the others. If all of them are running and empty, they form a new group
    #[arg(long, env = "TOWPATH_INITIAL_MEMBERS", conflicts_with = "join")]
    initial_members: Option<String>,
    /// A file with such a list, for a supervisor such as Kubernetes. It overrides --initial-members, and is reread when
    /// it changes. The leader removes an unlisted node once it stops. After SIGTERM, a node keeps running while the
    /// majority needs it
    #[arg(
        long,
        env = "TOWPATH_MEMBERS_FILE",
        value_name = "FILE",
        conflicts_with = "join"
    )]
    members_file: Option<PathBuf>,
    /// Join an existing group if the data directory is empty, through the node with this gRPC address (host:port)
    #[arg(long, env = "TOWPATH_JOIN")]
    join: Option<String>,
    /// If this node forms a new group, start it from this `kcctl cluster backup` file. All data directories must be
    /// empty. Pass it only to the node with the lowest ID; later starts ignore the same file. Workers of the old group are
    /// forgotten, and anything that they still run is stopped when they register
    #[arg(long, env = "TOWPATH_RESTORE", conflicts_with = "join")]
    restore: Option<PathBuf>,
    /// With --restore, stop every connector, so that none runs until you resume it. A connector with a schedule is
    /// paused instead, which suspends the schedule [default: false]
    #[arg(long, env = "TOWPATH_RESTORE_STOPPED")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    restore_stopped: Option<bool>,
    /// Host name or address at which others reach this node, if it listens on all interfaces [default: the host of
    /// --peer-address]
    #[arg(long, env = "TOWPATH_ADVERTISED_HOST")]
    advertised_host: Option<String>,
    /// How long a worker may miss heartbeats before its tasks are reassigned. Use the same value on every node
    /// [default: 3000, or 3.75 election timeouts if that is longer]
    #[arg(long, env = "TOWPATH_LEASE_MS")]
    lease_ms: Option<u64>,
    /// How long the leader may be unresponsive before another is elected. Use the same value on every node. On slow
    /// disks, raise it to eight times the slowest fdatasync [default: 800]
    #[arg(long, env = "TOWPATH_ELECTION_TIMEOUT_MS")]
    election_timeout_ms: Option<u64>,
    /// Reassign the tasks of a disconnected worker immediately if its port refuses connections. Turn this off if a
    /// firewall between nodes and workers may reject connections [default: true]
    #[arg(long, env = "TOWPATH_PROBE_WORKERS")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    probe_workers: Option<bool>,
    /// How long requests in progress may take after SIGTERM [default: 10000]
    #[arg(long, env = "TOWPATH_DRAIN_DEADLINE_MS")]
    drain_deadline_ms: Option<u64>,
    /// Log level, or log levels per module [default: info]
    #[arg(long, env = "TOWPATH_LOG")]
    log: Option<String>,
    /// Log format: `text`, or `json` for one object per line [default: text]
    #[arg(long, env = "TOWPATH_LOG_FORMAT")]
    log_format: Option<String>,
    /// What to balance across the workers. Use the same value on every node [default: count]
    #[arg(long, env = "TOWPATH_BALANCE", help_heading = "Placement")]
    balance: Option<Balance>,
    /// A label in `worker.labels`, such as `zone`, across whose values each connector's tasks are spread. Use the same
    /// value on every node
    #[arg(long, env = "TOWPATH_ZONE_LABEL", help_heading = "Placement")]
    zone_label: Option<String>,
    /// How often the load of the tasks is measured, at least 100 [default: 10000]
    #[arg(long, env = "TOWPATH_LOAD_INTERVAL_MS", help_heading = "Placement")]
    load_interval_ms: Option<u64>,
    /// This node's PEM certificate, with the common name `node:NAME`. Enables TLS on all ports
    #[arg(
        long,
        env = "TOWPATH_TLS_CERT",
        help_heading = "Security",
        value_name = "FILE"
    )]
    tls_cert: Option<PathBuf>,
    /// The certificate's private key [default: read from the --tls-cert file]
    #[arg(long, env = "TOWPATH_TLS_KEY", help_heading = "Security", value_name = "FILE")]
    tls_key: Option<PathBuf>,
    /// The certificate authorities (CAs) that issue node, worker and user certificates
    #[arg(long, env = "TOWPATH_TLS_CA", help_heading = "Security", value_name = "FILE")]
    tls_ca: Option<PathBuf>,
    /// The certificate revocation lists (CRLs) of those CAs
    #[arg(long, env = "TOWPATH_TLS_CRL", help_heading = "Security", value_name = "FILE")]
    tls_crl: Option<PathBuf>,
    /// The private key of a CA created by `towpath certs`, used to issue certificates for join tokens
    #[arg(
        long,
        env = "TOWPATH_TLS_CA_KEY",
        help_heading = "Security",
        value_name = "FILE"
    )]
    tls_ca_key: Option<PathBuf>,
    /// Refuse to start if any port would accept plain text
    #[arg(long, env = "TOWPATH_REQUIRE_TLS", help_heading = "Security")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    require_tls: Option<bool>,
    /// Refuse every connection that has no client certificate
    #[arg(long, env = "TOWPATH_REQUIRE_CLIENT_CERT", help_heading = "Security")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    require_client_cert: Option<bool>,
    /// Accept plain text from any client in addition to TLS, while a cluster migrates to TLS
    #[arg(long, env = "TOWPATH_ALLOW_PLAIN_TEXT", help_heading = "Security")]
    #[arg(num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    allow_plain_text: Option<bool>,
    /// A YAML file with users and their roles. Without it, any client may do anything
    #[arg(
        long,
        env = "TOWPATH_ACCESS_FILE",
        help_heading = "Security",
        value_name = "FILE"
    )]
    access_file: Option<PathBuf>,
    /// A file to which changes and denied requests are appended as JSON lines
    #[arg(
        long,
        env = "TOWPATH_AUDIT_LOG",
        help_heading = "Security",
        value_name = "FILE"
    )]
    audit_log: Option<PathBuf>,
    /// Rate limit per user, or per address for anonymous clients [default: 1000 with --access-file, else no limit]
    #[arg(long, env = "TOWPATH_MAX_REQUESTS_PER_SECOND", help_heading = "Security")]
    max_requests_per_second: Option<NonZeroU32>,
    /// Concurrency limit per user, or per address for anonymous clients [default: 256 with --access-file, else no
    /// limit]
    #[arg(long, env = "TOWPATH_MAX_CONCURRENT_REQUESTS", help_heading = "Security")]
    max_concurrent_requests: Option<NonZeroU32>,
}

/// Why the settings cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("the configuration file `{}` cannot be read", .path.display())]
    Read { path: PathBuf, source: std::io::Error },
    #[error("the configuration file `{}` is not a JSON object with known settings", .path.display())]
    Parse {
        path: PathBuf,
        source: serde_json::Error,
    },
    #[error("`log` (also `--log` and `TOWPATH_LOG`) cannot be used")]
    Log(#[from] LogLevelsError),
    #[error("`log_format` (also `--log-format` and `TOWPATH_LOG_FORMAT`) cannot be used")]
    LogFormat(#[from] LogFormatError),
    #[error("`load_interval_ms` is {0}, but it must be at least {MIN_LOAD_INTERVAL_MS}")]
    LoadInterval(u64),
    #[error("`initial_members` cannot be used")]
    Members(#[from] MemberError),
    #[error("`restore` forms a new group, so it cannot be combined with `join`: remove one of them")]
    JoinAndRestore,
    #[error("the members file `{}` cannot be used", .path.display())]
    MembersFile { path: PathBuf, source: MembersFileError },
    #[error(transparent)]
    Security(#[from] SettingError),
}

/// A node's settings, from all their sources.
#[derive(Debug)]
pub struct ResolvedSettings {
    pub config: Config,
    /// Whether `--require-tls` is set.
    pub requires_tls: bool,
    pub(crate) log: LogLevels,
    pub(crate) log_format: LogFormat,
    /// If set, the program writes a backup to this file instead of running a node.
    pub(crate) export_backup: Option<PathBuf>,
}

impl Args {
    pub(crate) fn choose(self) -> Result<ResolvedSettings, SettingsError> {
        Ok(ResolvedSettings {
            export_backup: self.export_backup,
            ..self.node.resolve()?
        })
    }
}

impl NodeArgs {
    /// Combines the flags with the settings file and the defaults.
    ///
    /// # Errors
    /// If a file cannot be read, or a setting is invalid.
    pub fn resolve(self) -> Result<ResolvedSettings, SettingsError> {
        let file = self.config.map(read).transpose()?.unwrap_or_default();
        self.settings.or(file).complete()
    }

    /// Returns the configured log levels and format, so that logging can start first. An unreadable file is skipped
    /// here, and reported by [`Self::resolve`].
    pub fn log_settings(&self) -> (Option<String>, Option<String>) {
        let file = self.config.clone().and_then(|path| read(path).ok());
        let file = file.unwrap_or_default();
        (
            self.settings.log.clone().or(file.log),
            self.settings.log_format.clone().or(file.log_format),
        )
    }
}

fn read(path: PathBuf) -> Result<Settings, SettingsError> {
    let text = match text::read(&path) {
        Ok(text) => text,
        Err(source) => return Err(SettingsError::Read { path, source }),
    };
    serde_json::from_str(&text).map_err(|source| SettingsError::Parse { path, source })
}

impl Settings {
    fn or(self, other: Self) -> Self {
        Self {
            rest_address: self.rest_address.or(other.rest_address),
            grpc_address: self.grpc_address.or(other.grpc_address),
            peer_address: self.peer_address.or(other.peer_address),
            data_dir: self.data_dir.or(other.data_dir),
            node_id: self.node_id.or(other.node_id),
            initial_members: self.initial_members.or(other.initial_members),
            members_file: self.members_file.or(other.members_file),
            join: self.join.or(other.join),
            restore: self.restore.or(other.restore),
            restore_stopped: self.restore_stopped.or(other.restore_stopped),
            advertised_host: self.advertised_host.or(other.advertised_host),
            lease_ms: self.lease_ms.or(other.lease_ms),
            election_timeout_ms: self.election_timeout_ms.or(other.election_timeout_ms),
            probe_workers: self.probe_workers.or(other.probe_workers),
            drain_deadline_ms: self.drain_deadline_ms.or(other.drain_deadline_ms),
            log: self.log.or(other.log),
            log_format: self.log_format.or(other.log_format),
            balance: self.balance.or(other.balance),
            zone_label: self.zone_label.or(other.zone_label),
            load_interval_ms: self.load_interval_ms.or(other.load_interval_ms),
            tls_cert: self.tls_cert.or(other.tls_cert),
            tls_key: self.tls_key.or(other.tls_key),
            tls_ca: self.tls_ca.or(other.tls_ca),
            tls_crl: self.tls_crl.or(other.tls_crl),
            tls_ca_key: self.tls_ca_key.or(other.tls_ca_key),
            require_tls: self.require_tls.or(other.require_tls),
            require_client_cert: self.require_client_cert.or(other.require_client_cert),
            allow_plain_text: self.allow_plain_text.or(other.allow_plain_text),
            access_file: self.access_file.or(other.access_file),
            audit_log: self.audit_log.or(other.audit_log),
            max_requests_per_second: self.max_requests_per_second.or(other.max_requests_per_second),
            max_concurrent_requests: self.max_concurrent_requests.or(other.max_concurrent_requests),
        }
    }

    fn security(&self) -> Result<Security, SettingError> {
        let tls = TlsFlags {
            certificate: self.tls_cert.clone(),
            key: self.tls_key.clone(),
            ca: self.tls_ca.clone(),
            crl: self.tls_crl.clone(),
            ca_key: self.tls_ca_key.clone(),
            requires_tls: self.require_tls == Some(true),
            requires_client_certificate: self.require_client_cert == Some(true),
            allows_plain_text: self.allow_plain_text == Some(true),
        };
        Ok(Security {
            access_file: self.access_file.clone(),
            audit_log: self.audit_log.clone(),
            max_requests_per_second: self.max_requests_per_second,
            max_concurrent_requests: self.max_concurrent_requests,
            ..tls.load()?
        })
    }

    fn placement(&self) -> Result<PlacementSettings, SettingsError> {
        let load_interval = match self.load_interval_ms {
            None => PlacementSettings::default().load_interval,
            Some(ms) if ms < MIN_LOAD_INTERVAL_MS => return Err(SettingsError::LoadInterval(ms)),
            Some(ms) => Duration::from_millis(ms),
        };
        Ok(PlacementSettings {
            balance: self.balance.unwrap_or_default(),
            zone_label: self.zone_label.clone().filter(|label| !label.is_empty()),
            load_interval,
        })
    }

    fn group(&self) -> Result<Group, SettingsError> {
        if let Some(file) = self.members_file.clone() {
            return match read_members(&file) {
                Ok(members) => Ok(Group::Managed { file, members }),
                Err(source) => Err(SettingsError::MembersFile { path: file, source }),
            };
        }

        Ok(match (&self.initial_members, &self.join) {
            (Some(members), _) => Group::Members(parse_members(members)?),
            (None, Some(_)) if self.restore.is_some() => return Err(SettingsError::JoinAndRestore),
            (None, Some(via)) => Group::Join(via.clone()),
            (None, None) => Group::Alone,
        })
    }

    fn complete(self) -> Result<ResolvedSettings, SettingsError> {
        let security = self.security()?;
        let placement = self.placement()?;
        let group = self.group()?;

        let or = |value: Option<String>, default: &str| value.unwrap_or_else(|| default.to_owned());
        let storage = Storage::Disk {
            data_dir: self.data_dir.unwrap_or_else(|| DEFAULT_DATA_DIR.into()),
            node: NodeId(self.node_id.unwrap_or(ONLY_NODE)),
            peer_address: with_host(or(self.peer_address, DEFAULT_PEER_ADDRESS)),
            advertised_host: self.advertised_host,
            group,
            restore: self.restore.map(|file| Backup {
                file,
                stops_connectors: self.restore_stopped == Some(true),
            }),
        };

        let election_timeout = self
            .election_timeout_ms
            .map_or(DEFAULT_ELECTION_TIMEOUT, Duration::from_millis);
        let config = Config {
            rest_address: with_host(or(self.rest_address, DEFAULT_REST_ADDRESS)),
            grpc_address: with_host(or(self.grpc_address, DEFAULT_GRPC_ADDRESS)),
            storage,
            lease: self
                .lease_ms
                .map_or(default_lease(election_timeout), Duration::from_millis),
            probes_workers: self.probe_workers.unwrap_or(true),
            placement,
            election_timeout,
            drain_deadline: self
                .drain_deadline_ms
                .map_or(DEFAULT_DRAIN_DEADLINE, Duration::from_millis),
            reports_start: false,
            lacks_kafka: false,
            security,
            rest_listeners: Vec::new(),
        };

        Ok(ResolvedSettings {
            config,
            requires_tls: self.require_tls == Some(true),
            export_backup: None,
            log: or(self.log, DEFAULT_LOG).parse()?,
            log_format: self
                .log_format
                .as_deref()
                .map(str::parse)
                .transpose()?
                .unwrap_or_default(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn setting_precedence_is_flag_then_file_then_default() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(
            file.path(),
            r#"{"rest_address":"0.0.0.0:1","grpc_address":"0.0.0.0:2"}"#,
        )
        .unwrap();
        let path = file.path().to_str().unwrap();
        let args = Args::parse_from(["x", "--config", path, "--rest-address", "0.0.0.0:9"]);
        let ResolvedSettings { config, log, .. } = args.choose().unwrap();
        assert_eq!(
            (
                config.rest_address.as_str(),
                config.grpc_address.as_str(),
                log.as_ref()
            ),
            ("0.0.0.0:9", "0.0.0.0:2", DEFAULT_LOG)
        );
        assert_eq!(config.lease, crate::config::DEFAULT_LEASE);
    }

    #[test]
    fn default_lease_scales_with_the_election_timeout() {
        let lease_ms = |arguments: &[&str]| {
            let args = Args::parse_from([&["x"][..], arguments].concat());
            args.choose().unwrap().config.lease.as_millis()
        };
        assert_eq!(lease_ms(&["--election-timeout-ms=4000"]), 15_000);
        assert_eq!(lease_ms(&["--election-timeout-ms=400"]), 3_000);
        assert_eq!(
            lease_ms(&["--election-timeout-ms=4000", "--lease-ms=9000"]),
            9_000
        );
    }

    #[test]
    fn a_misspelt_setting_is_an_error() {
        let file = tempfile::NamedTempFile::new().unwrap();
        std::fs::write(file.path(), r#"{"rest_adress":"0.0.0.0:1"}"#).unwrap();
        let args = Args::parse_from(["x", "--config", file.path().to_str().unwrap()]);
        assert!(matches!(args.choose(), Err(SettingsError::Parse { .. })));
    }

    #[test]
    fn members_file_overrides_the_initial_members_and_must_list_a_node() {
        let file = tempfile::NamedTempFile::new().unwrap();
        let path = file.path().to_str().unwrap();
        let storage = |text: &str| {
            std::fs::write(path, text).unwrap();
            let args = Args::parse_from(["x", "--initial-members=1=a:1/2", "--members-file", path]);
            args.choose().map(|chosen| chosen.config.storage)
        };

        let Ok(Storage::Disk {
            group: Group::Managed { members, .. },
            ..
        }) = storage("\u{feff}1=a:1/2,\r\n2=b:3/4\r\n3=[::1]:5/6\r\n")
        else {
            panic!("the file is not used")
        };
        let addresses: Vec<_> = members.values().map(|member| &*member.api_address).collect();
        assert_eq!(addresses, ["a:2", "b:4", "[::1]:6"]);

        for text in ["\n", "1=a:1"] {
            assert!(
                matches!(storage(text), Err(SettingsError::MembersFile { .. })),
                "{text:?}"
            );
        }
    }
}
