//! Sets up a worker that runs only ordered copies, through a local log instead of Kafka.

use std::error::Error;
use std::fs::DirBuilder;
use std::io::{self, ErrorKind};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use towpath_config::environment::setting_variables;
use towpath_config::worker_config::keys::{LOG_MAX_BYTES, MIN_LOG_BYTES};
use towpath_connect::ConfigMap;
use towpath_kafka_api::KafkaClients;
use towpath_local_log::{LocalLog, OpenError, check_space};
use towpath_types::SettingError;
use towpath_worker::WorkerSettings;
use tracing::warn;

const FULL_DISK_RETRY: Duration = Duration::from_secs(1);
/// How long to wait before the second attempt to lock the log, which `--status` locks for an instant.
const LOCK_RETRY: Duration = Duration::from_millis(200);

#[derive(Debug, Args)]
pub(crate) struct LogArgs {
    /// The size limit of the local log, such as `64MiB` or `10GiB` [default: a quarter of the disk, at most 10GiB]
    #[arg(long, env = "TOWPATH_LOG_LIMIT", value_name = "SIZE", value_parser = parse_size)]
    log_limit: Option<i64>,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum NoKafkaError {
    #[error("the data directory `{}` cannot be created", .0.display())]
    Directory(PathBuf, #[source] io::Error),
    #[error(transparent)]
    Log(#[from] OpenError),
}

impl LogArgs {
    pub(crate) fn apply(&self, config: &mut ConfigMap) {
        if let Some(bytes) = self.log_limit {
            config.insert(LOG_MAX_BYTES, bytes.to_string());
        }
    }
}

/// Returns the default worker configuration.
pub(crate) fn worker_config() -> ConfigMap {
    // `bootstrap.servers` is required, but no client uses it.
    let mut config = crate::dev::worker_config("no-kafka.invalid:9092");
    // With a constant ID, a restarted worker replaces its killed predecessor without waiting for the lease.
    config.insert("worker.id", "local");
    config
}

/// Adds the defaults to a user's worker configuration, unless it expects Kafka or a cluster.
pub(crate) fn complete(config: &mut ConfigMap) -> Result<(), SettingError> {
    for (key, _) in config.iter() {
        if key.ends_with("bootstrap.servers")
            || ["offset.storage.topic", "control.plane.endpoints"].contains(&key)
        {
            let problem = "cannot be combined with `--no-kafka` (`TOWPATH_NO_KAFKA`): remove one of them";
            return Err(SettingError::new(key, problem));
        }
    }

    // The worker reads these variables only together with one that names Kafka's brokers or topics.
    let variables = setting_variables(config, &towpath_worker::variables()).join(", ");
    if !variables.is_empty() {
        warn!(
            variables,
            "these variables have no effect with `--no-kafka`; pass their settings in a worker properties file"
        );
    }

    for (key, value) in worker_config().iter() {
        if !config.contains_key(key) {
            config.insert(key, value.unwrap_or_default());
        }
    }
    Ok(())
}

/// Opens the log in `data_dir`, and restricts the worker to ordered copies. Waits while the disk is full.
pub(crate) async fn open(
    data_dir: &Path,
    settings: &mut WorkerSettings,
) -> Result<Arc<dyn KafkaClients>, NoKafkaError> {
    settings.runtime.lacks_kafka = true;
    // The cluster gets no identity, so that it can later move to any Kafka cluster and `group.id`.
    settings.group_id.clear();
    let mut log = retry_while_full(data_dir, || attach_log(data_dir, settings)).await;
    if matches!(log, Err(NoKafkaError::Log(OpenError::Locked(_)))) {
        tokio::time::sleep(LOCK_RETRY).await;
        log = retry_while_full(data_dir, || attach_log(data_dir, settings)).await;
    }
    let log = log?;

    // Check for free space now that the log has released its own. Without space, the control plane would fail to start.
    let checked = retry_while_full(data_dir, || check_space(data_dir)).await;
    checked.map_err(|error| NoKafkaError::Directory(data_dir.to_owned(), error))?;
    Ok(log)
}

/// Repeats `attempt` for as long as it fails because the disk of `data_dir` is full.
pub(crate) async fn retry_while_full<T, E: Error + 'static>(
    data_dir: &Path,
    mut attempt: impl FnMut() -> Result<T, E>,
) -> Result<T, E> {
    let mut has_warned = false;
    loop {
        match attempt() {
            Err(error) if is_disk_full(&error) => {}
            outcome => return outcome,
        }
        if !has_warned {
            warn!(data_dir = %data_dir.display(), "the disk is full; waiting to start until you free some space");
            has_warned = true;
        }
        tokio::time::sleep(FULL_DISK_RETRY).await;
    }
}

fn is_disk_full(error: &(dyn Error + 'static)) -> bool {
    let kind = error.downcast_ref().map(io::Error::kind);
    matches!(kind, Some(ErrorKind::StorageFull | ErrorKind::QuotaExceeded))
        || error.source().is_some_and(is_disk_full)
}

/// Opens the log in `data_dir`, and makes the worker's ordered copies use it.
pub(crate) fn attach_log(
    data_dir: &Path,
    settings: &mut WorkerSettings,
) -> Result<Arc<dyn KafkaClients>, NoKafkaError> {
    // Create the directory as private, because the control plane stores passwords here, and restricts access only to a
    // directory that it creates itself.
    let created = DirBuilder::new().recursive(true).mode(0o700).create(data_dir);
    created.map_err(|error| NoKafkaError::Directory(data_dir.to_owned(), error))?;
    let limit = settings.config.get(LOG_MAX_BYTES);
    let limit = limit.and_then(|bytes| bytes.trim().parse().ok());
    let log: Arc<dyn KafkaClients> = Arc::new(LocalLog::open(&data_dir.join("log"), limit)?);
    settings.local_log = Some(Arc::clone(&log));
    Ok(log)
}

fn parse_size(text: &str) -> Result<i64, &'static str> {
    let units = [("MiB", 1 << 20), ("GiB", 1 << 30), ("TiB", 1 << 40), ("", 1)];
    let bytes = units.into_iter().find_map(|(unit, factor)| {
        let count: i64 = text.strip_suffix(unit)?.trim().parse().ok()?;
        count.checked_mul(factor)
    });
    bytes
        .filter(|bytes| *bytes >= MIN_LOG_BYTES)
        .ok_or("write a whole number of bytes, `MiB`, `GiB` or `TiB`, at least `1MiB`")
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[tokio::test]
    async fn only_a_full_disk_is_retried() {
        let mut kinds = vec![ErrorKind::PermissionDenied, ErrorKind::StorageFull];
        let outcome = retry_while_full(Path::new("data"), || {
            let error = OpenError::Io(PathBuf::new(), kinds.pop().unwrap().into());
            Err::<(), _>(NoKafkaError::Log(error))
        });
        assert!(outcome.await.is_err());
        assert_eq!(kinds, []);
    }

    proptest! {
        #[test]
        fn size_is_exact_or_refused(count in any::<i64>(), shift in 0..64_u32) {
            let count = count >> shift;
            for (unit, bits) in [("", 0), ("MiB", 20), (" GiB", 30), ("TiB", 40)] {
                let expected = i64::try_from(i128::from(count) << bits).ok().filter(|bytes| *bytes >= 1 << 20);
                assert_eq!(parse_size(&format!("{count}{unit}")).ok(), expected);
            }
            for unit in ["MB", ".5GiB", "é", "MiBMiB"] {
                assert!(parse_size(&format!("{count}{unit}")).is_err());
            }
        }
    }
}
