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
    #[error("the access file is not updated, because of Secret \"{0}\"")]
    Access(String, #[source] AccessError),
    #[error("the handler for SIGTERM cannot be installed")]
    Signal(#[source] io::Error),
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    Unchanged,
    Updated,
}

pub(super) async fn run(args: &KubernetesArgs) -> Result<(), KubernetesError> {
    let variable = |name: &str| std::env::var_os(name)?.into_string().ok();
    let client = SecretClient::new(ApiSettings::from_environment(variable));
    let pass = |is_settled| tokio::task::block_in_place(|| reconcile(&client, args, is_settled));
    if args.once {
        return pass(false).map(drop);
    }

    let mut terminate = signal(SignalKind::terminate()).map_err(KubernetesError::Signal)?;
    let mut unchanged_since = Instant::now();
    let mut last_success = Instant::now();
    let mut last_error = String::new();
    loop {
        let outcome = pass(unchanged_since.elapsed() >= PROPAGATION_TIME);
        if !matches!(outcome, Ok(Outcome::Unchanged)) {
            unchanged_since = Instant::now();
        }

        let wait = match outcome {
            Ok(_) => {
                last_success = Instant::now();
                last_error.clear();
                POLL_INTERVAL
            }
            Err(error) if last_success.elapsed() >= RETRY_DEADLINE => return Err(error),
            Err(error) => {
                let error = Chain(&error).to_string();
                if error != last_error {
                    tracing::warn!(error, "the Secrets are not current; retrying");
                    last_error = error;
                }
                RETRY_INTERVAL
            }
        };

        tokio::select! {
            () = tokio::time::sleep(wait) => {}
            _ = terminate.recv() => return Ok(()),
        }
    }
}

/// Updates the Secrets once. Neither a missing Secret nor a bad access file keeps the other Secrets from being renewed.
fn reconcile(
    client: &SecretClient,
    args: &KubernetesArgs,
    is_settled: bool,
) -> Result<Outcome, KubernetesError> {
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

    let access = read_access(client, args).map_err(|error| deferred = Some(error));
    let inputs = Inputs {
        release: &args.release,
        hosts: &args.hosts,
        access: access.ok(),
        now: unix_seconds(),
        is_settled,
    };
    let current = found
        .iter()
        .map(|(purpose, secret)| (*purpose, secret.data.clone()));
    let wanted = plan::plan(current.collect(), &inputs)?;

    // Stop at the first failed write, because later Secrets depend on earlier ones.
    let mut outcome = Outcome::Unchanged;
    for (purpose, secret) in &found {
        let data = &wanted[purpose];
        if *data != secret.data {
            client.update(secret, data)?;
            let keys = data.keys().filter(|key| data.get(*key) != secret.data.get(*key));
            let keys: Vec<_> = keys.collect();
            tracing::info!(secret = name_of(*purpose), ?keys, "updated");
            outcome = Outcome::Updated;
        }
    }
    deferred.map_or(Ok(outcome), Err)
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
