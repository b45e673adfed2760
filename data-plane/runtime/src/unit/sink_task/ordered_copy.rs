//! Starts the sink of an ordered copy, and judges its progress by its reports.

use std::time::Duration;

use tokio::time::{sleep, timeout};
use towpath_connect::SinkTaskContext;
use towpath_kafka_api::{ClientOwner, Subscription};

use crate::diagnostics::NO_PROGRESS_AFTER;
use crate::unit::supervise::UnitContext;

/// How long and how often a starting task looks for the topic that its source is about to create.
const TOPIC_TIMEOUT: Duration = Duration::from_secs(2);
const TOPIC_INTERVAL: Duration = Duration::from_millis(50);
/// How long an announced step, such as building a large table's indexes, counts as progress.
const MAX_ACTIVITY: Duration = Duration::from_secs(3600);

pub(super) fn with_reporter(requests: SinkTaskContext, context: &UnitContext) -> SinkTaskContext {
    let spec = &context.spec;
    if !context.handling.exchanges_reports {
        return requests;
    }
    requests.with_copy_reporter(
        context
            .environment
            .diagnostics
            .copies()
            .open_outbox(&spec.unit, spec.epoch),
    )
}

/// Waits briefly for the topic. A consumer that subscribes before it exists notices it only seconds later.
pub(super) async fn await_topic(context: &UnitContext, owner: &ClientOwner, subscription: &Subscription) {
    if let Subscription::Topics(topics) = subscription
        && context.handling.has_private_topic
    {
        let exists = async {
            while is_missing(context, owner, topics).await {
                sleep(TOPIC_INTERVAL).await;
            }
        };
        // Ignore a timeout, because the consumer reports the topic later if it is still missing.
        let _outcome = context
            .stop
            .run_until_cancelled(timeout(TOPIC_TIMEOUT, exists))
            .await;
    }
}

async fn is_missing(context: &UnitContext, owner: &ClientOwner, topics: &[String]) -> bool {
    let ids = context.environment.clients.topic_ids(owner, topics).await;
    ids.is_ok_and(|ids| ids.is_empty())
}

/// Whether the task's copy reports show that a long-running call is still making progress.
pub(super) fn shows_progress(context: &UnitContext) -> bool {
    let latest = context
        .environment
        .diagnostics
        .copies()
        .report_of(&context.spec.unit);
    latest.is_some_and(|(report, changed_at)| {
        changed_at.elapsed() < report.activity.map_or(NO_PROGRESS_AFTER, |_| MAX_ACTIVITY)
    })
}
