//! `towpath certs kubernetes`: fills the empty Secrets of a Helm release, and keeps them current until SIGTERM.
//!
//! The chart cannot generate them itself, because under `helm template` and Argo CD it would do so at every sync. All
//! state is in the Secrets, so the process may be killed at any time. This file reads and writes; [`plan`] decides.

mod access;
mod plan;
#[cfg(test)]
mod tests;
mod trust;

use std::collections::BTreeMap;
use std::io;
use std::time::{Duration, Instant};

use clap::Args;
use tokio::signal::unix::{SignalKind, signal};
use towpath_connect::ConnectorError;
use towpath_kubernetes::{ApiSettings, SecretClient};
use towpath_transport::{AuthorityError, unix_seconds};
use towpath_types::Chain;

use access::{AccessError, AccessFile};
use plan::{ACCESS_FILE, Inputs, Purpose};

const POLL_INTERVAL: Duration = Duration::from_secs(10);
/// Shorter, because pods wait for the first pass, which may run before its Role exists.
const RETRY_INTERVAL: Duration = Duration::from_secs(2);
/// How long passes may fail before the process exits. A restarting pod raises alerts, and a log line does not.
const RETRY_DEADLINE: Duration = Duration::from_secs(300);
/// How long a change of a Secret may take to reach every pod. A kubelet needs about a minute by default.
const PROPAGATION_TIME: Duration = Duration::from_secs(600);

#[derive(Debug, Args)]
pub(super) struct KubernetesArgs {
    /// The Helm release, whose name is the prefix of the Secrets' names
    release: String,
    /// Comma-separated host names and addresses of the nodes
    #[arg(long, required = true, value_delimiter = ',', value_parser = super::host)]
    hosts: Vec<String>,
    /// A Secret whose key access.yaml is merged into the generated access file
    #[arg(long, value_name = "NAME")]
    access_secret: Option<String>,
    /// Update the Secrets once, and exit
    #[arg(long)]
    once: bool,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum KubernetesError {
    #[error(transparent)]
    Api(#[from] ConnectorError),
    #[error(transparent)]
    Authority(#[from] AuthorityError),
    #[error("Secret \"{0}\" does not exist: run `helm upgrade`, or sync the release, to recreate it")]
    Missing(String),
    #[error("the users of the access file are not updated, because of Secret \"{0}\"")]
    Access(String, #[source] AccessError),
    #[error("the handler for SIGTERM cannot be installed")]
    Signal(#[source] io::Error),
}

/// A pass that has brought all Secrets up to date.
#[derive(Debug)]
struct Pass {
    has_updated: bool,
    /// Why the last valid access file stays in use.
    access_error: Option<KubernetesError>,
}

/// The history of the passes, which decides when a CA rotation continues and when the process gives up.
#[derive(Debug)]
struct Progress {
    unchanged_since: Instant,
    last_success: Instant,
    last_error: String,
}

pub(super) async fn run(args: &KubernetesArgs) -> Result<(), KubernetesError> {
    let variable = |name: &str| std::env::var_os(name)?.into_string().ok();
    let client = SecretClient::new(ApiSettings::from_environment(variable));
    let pass = |is_settled| tokio::task::block_in_place(|| reconcile(&client, args, is_settled));
    if args.once {
        return pass(false)?.access_error.map_or(Ok(()), Err);
    }

    let mut terminate = signal(SignalKind::terminate()).map_err(KubernetesError::Signal)?;
    let mut progress = Progress::new(Instant::now());
    loop {
        let now = Instant::now();
        let wait = progress.record(pass(progress.is_settled(now)), now)?;

        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            _ = terminate.recv() => return Ok(()),
        }
    }
}

impl Progress {
    fn new(now: Instant) -> Self {
        Self {
            unchanged_since: now,
            last_success: now,
            last_error: String::new(),
        }
    }

    fn is_settled(&self, now: Instant) -> bool {
        now.duration_since(self.unchanged_since) >= PROPAGATION_TIME
    }

    /// Records the pass that began at `now`. Returns the time until the next one, or the error to exit with.
    fn record(
        &mut self,
        pass: Result<Pass, KubernetesError>,
        now: Instant,
    ) -> Result<Duration, KubernetesError> {
        let pass = match pass {
            Ok(pass) => pass,
            Err(error) if now.duration_since(self.last_success) >= RETRY_DEADLINE => return Err(error),
            Err(error) => {
                self.unchanged_since = now;
                self.warn_once(&error);
                return Ok(RETRY_INTERVAL);
            }
        };

        self.last_success = now;
        if pass.has_updated {
            self.unchanged_since = now;
        }
        match pass.access_error {
            None => self.last_error.clear(),
            // A restart begins the wait for the pods again, so exit only when no step of a CA rotation is left.
            Some(error) if self.is_settled(now) => return Err(error),
            Some(error) => self.warn_once(&error),
        }
        Ok(POLL_INTERVAL)
    }

    fn warn_once(&mut self, error: &KubernetesError) {
        let error = Chain(error).to_string();
        if error != self.last_error {
            tracing::warn!(error, "the Secrets are not current; retrying");
            self.last_error = error;
        }
    }
}

/// Updates the Secrets once. Neither a missing Secret nor a bad access file keeps the other Secrets from being renewed.
fn reconcile(
    client: &SecretClient,
    args: &KubernetesArgs,
    is_settled: bool,
) -> Result<Pass, KubernetesError> {
    let name_of = |purpose: Purpose| format!("{}-{}", args.release, purpose.suffix());
    let mut deferred = None;

    let mut found = BTreeMap::new();
    for purpose in Purpose::ALL {
        match client.get(&name_of(purpose))? {
            Some(secret) => drop(found.insert(purpose, secret)),
            None if purpose == Purpose::Authority => return Err(KubernetesError::Missing(name_of(purpose))),
            None => deferred = Some(KubernetesError::Missing(name_of(purpose))),
        }
    }

    let access = read_access(client, args);
    let inputs = Inputs {
        release: &args.release,
        hosts: &args.hosts,
        access: access.as_ref().ok().cloned(),
        now: unix_seconds(),
        is_settled,
    };
    let current = found
        .iter()
        .map(|(purpose, secret)| (*purpose, secret.data.clone()));
    let wanted = plan::plan(current.collect(), &inputs)?;

    // Stop at the first failed write, because later Secrets depend on earlier ones.
    let mut has_updated = false;
    for (purpose, secret) in &found {
        let data = &wanted[purpose];
        if *data != secret.data {
            client.update(secret, data)?;
            let keys = data.keys().filter(|key| data.get(*key) != secret.data.get(*key));
            let keys: Vec<_> = keys.collect();
            tracing::info!(secret = name_of(*purpose), ?keys, "updated");
            has_updated = true;
        }
    }

    let pass = Pass {
        has_updated,
        access_error: access.err(),
    };
    deferred.map_or(Ok(pass), Err)
}

fn read_access(client: &SecretClient, args: &KubernetesArgs) -> Result<AccessFile, KubernetesError> {
    let Some(name) = &args.access_secret else {
        return Ok(AccessFile::default());
    };

    let secret = client.get(name)?;
    let text = secret.as_ref().and_then(|secret| secret.data.get(ACCESS_FILE));
    text.ok_or(AccessError::Missing)
        .and_then(|text| AccessFile::parse(text))
        .map_err(|error| KubernetesError::Access(name.clone(), error))
}
