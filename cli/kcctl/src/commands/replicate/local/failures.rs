//! Ends `towpath replicate` when a failure will not be retried, so that a supervisor notices it.

use std::time::Duration;

use tokio::time::sleep;

use crate::api::ApiError;
use crate::commands::diagnosis::without_class;
use crate::failure::ReplicateError;
use crate::session::Session;
use crate::untrusted_text::sanitize_line;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Waits until a connector with `restart.policy=none` has failed. The worker restarts all others.
pub(super) async fn await_final(session: &Session<'_>) -> ReplicateError {
    loop {
        sleep(POLL_INTERVAL).await;
        // Ignore an unavailable API, which the status reports handle.
        if let Ok(Some(error)) = find_final(session).await {
            return error;
        }
    }
}

async fn find_final(session: &Session<'_>) -> Result<Option<ReplicateError>, ApiError> {
    for (name, connector) in session.cluster.stored(false).await? {
        if connector.config.get("restart.policy").map(str::trim) != Some("none") {
            continue;
        }

        let status = session.cluster.status(&name).await?;
        let tasks = status.tasks.into_iter().map(|task| task.status);
        if let Some(failed) = tasks
            .chain([status.connector])
            .find(|unit| unit.state == "FAILED")
        {
            let trace = failed.trace.unwrap_or_default();
            let cause = without_class(&trace);
            return Ok(Some(ReplicateError::Refused {
                message: sanitize_line(&format!("{name} has failed: {}", cause.trim())),
                fix: Some(
                    "fix the cause and run this command again; `restart.policy=none` prevents retries"
                        .to_owned(),
                ),
                is_usage: false,
            }));
        }
    }
    Ok(None)
}
