//! A call into the task may take minutes. This keeps the consumer in its group meanwhile, and updates the status if the
//! task is paused.

use std::convert::Infallible;
use std::time::Duration;

use tokio::time::Instant;
use towpath_kafka_api::GroupConsumer;

use crate::unit::supervise::UnitContext;
use crate::unit::task_start::Activity;

/// Well below any usable `max.poll.interval.ms`.
const TICK: Duration = Duration::from_millis(500);

/// Awaits a call into the task while keeping the consumer in its group.
pub(super) async fn with_keepalive<T>(
    call: impl Future<Output = T>,
    consumer: &mut dyn GroupConsumer,
    activity: &mut Activity,
    context: &UnitContext,
) -> T {
    tokio::select! {
        // Poll the call first, so that no timer is created if it returns immediately.
        biased;
        outcome = call => outcome,
        never = keep_alive(consumer, activity, context) => match never {},
    }
}

async fn keep_alive(
    consumer: &mut dyn GroupConsumer,
    activity: &mut Activity,
    context: &UnitContext,
) -> Infallible {
    let began = Instant::now();
    let mut shown = None;
    loop {
        tokio::time::sleep(TICK).await;
        consumer.stay();
        // PAUSED normally means that everything is flushed, so an ordinary call gets time to finish first.
        if began.elapsed() >= context.environment.settings.graceful_timeout {
            activity.report_while_busy(&mut shown, context);
        }
    }
}
