//! Copies a backlog with [`Helpers`]: the task polls ahead, and sends the converted batches in poll order. No batch is
//! in progress when the loop commits or pauses, so commits and pauses work as they do without helpers.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use futures::future::try_join;
use towpath_connect::{ConnectorError, Result, SourceRecord};

use super::SourceLoop;
use super::cores::Core;
use super::dispatch::Dispatcher;
use super::parallel::Helpers;
use super::polling::{MAX_POLL_WAIT, Polling};
use super::traced::Untraced;

/// How long a task polls ahead before it finishes its batches and returns to its loop.
pub(super) const STRETCH: Duration = Duration::from_millis(250);

impl SourceLoop {
    /// Takes the helpers if conversion is keeping the task busy, and its limits let it work ahead.
    pub(super) fn take_helpers(&mut self) -> Option<Box<Helpers>> {
        let helpers = self.helpers.as_mut()?;
        let may_work_ahead = !self.throttle.is_limited() && self.sending.allows_work_ahead();
        if may_work_ahead && Core::are_several() && helpers.demand.wants_help(Instant::now()) {
            return self.helpers.take();
        }

        helpers.release();
        None
    }

    /// Sends a batch, then polls and sends further batches for about [`STRETCH`].
    pub(super) async fn copy_backlog(
        &mut self,
        mut helpers: Box<Helpers>,
        records: Vec<SourceRecord>,
    ) -> Result<()> {
        let _core = Core::occupy();
        helpers.push(records, self.polling.offset.take());

        let (polling, mut dispatcher) = self.split();
        let copied = copy(polling, &mut dispatcher, &mut helpers).await;
        self.helpers = Some(helpers);
        copied
    }
}

async fn copy(polling: &mut Polling, dispatcher: &mut Dispatcher<'_>, helpers: &mut Helpers) -> Result<()> {
    let context = dispatcher.context;
    let until = Instant::now() + STRETCH;
    let meter = Arc::clone(&context.monitor.meter);
    let mut outcome = Ok(());

    while Instant::now() < until && !context.stop.is_cancelled() {
        if !helpers.has_room() {
            send_next(dispatcher, helpers).await?;
            continue;
        }

        let is_polled = AtomicBool::new(false);
        let poll = async {
            let polled = polling.poll(MAX_POLL_WAIT, &meter, context).await;
            is_polled.store(true, Ordering::Relaxed);
            Ok::<_, ConnectorError>(polled)
        };
        // Send the earlier batches during the poll, so that a slow poll does not delay them.
        let meanwhile = async {
            let mut has_more = true;
            while has_more && !is_polled.load(Ordering::Relaxed) {
                has_more = send_next(dispatcher, helpers).await?;
            }
            Ok(())
        };

        match try_join(poll, meanwhile).await?.0 {
            Ok(Some(records)) => helpers.push(records, polling.offset.take()),
            ended => {
                outcome = ended.map(drop);
                break;
            }
        }
    }

    while send_next(dispatcher, helpers).await? {}
    outcome
}

/// Sends the oldest batch, also while the task is stopping. Returns false if there is none, or no more can be sent.
async fn send_next(dispatcher: &mut Dispatcher<'_>, helpers: &mut Helpers) -> Result<bool> {
    let Some((attempts, offset)) = helpers.next(dispatcher.processing).await? else {
        return Ok(false);
    };
    let sent = dispatcher.convert_and_send(attempts, &mut Untraced).await?;
    if sent.is_none() {
        // Invariant 1: no later record or offset may follow a batch that was sent in part.
        helpers.discard();
        return Ok(false);
    }
    if let Some(offset) = offset {
        dispatcher.acknowledged.tracker.submit_offset(offset);
    }
    Ok(true)
}
