//! Ends `towpath replicate` when a failure will not be retried, so that a supervisor notices it.

use std::time::Duration;

use tokio::time::sleep;
use towpath_kcctl::embedded::{Client, Error, sanitize_line, without_class};

use super::error::CopyError;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until a connector with `restart.policy=none` has failed. The worker restarts all others.
pub(super) async fn await_final(client: &Client<'_>) -> CopyError {
    loop {
        sleep(POLL_INTERVAL).await;
        // Ignore an unavailable API, which the status reports handle.
        if let Ok(Some(error)) = find_final(client).await {
            return error;
        }
    }
}

async fn find_final(client: &Client<'_>) -> Result<Option<CopyError>, Error> {
    for (name, connector) in client.stored(false).await? {
        if connector.config.get("restart.policy").map(str::trim) != Some("none") {
            continue;
        }

        let Some(status) = client.find_status(&name).await? else {
            continue;
        };
        let tasks = status.tasks.into_iter().map(|task| task.status);
        if let Some(failed) = tasks
            .chain([status.connector])
            .find(|unit| unit.state == "FAILED")
        {
            let trace = failed.trace.unwrap_or_default();
            let cause = without_class(&trace);
            let message = sanitize_line(&format!("{name} has failed: {}", cause.trim()));
            return Ok(Some(CopyError::NotRetried(message)));
        }
    }
    Ok(None)
}
