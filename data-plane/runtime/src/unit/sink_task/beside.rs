//! The parts of a sink's loop that keep working while a call to the task is in progress, and the requests that the task
//! sends them.

use async_trait::async_trait;
use tokio::sync::{mpsc, oneshot};
use towpath_connect::error::Chain;
use towpath_connect::sink::ReportFlusher;
use towpath_connect::{ConnectorError, Result, SinkTaskContext};

use super::consumer::Consumer;
use super::side_output::SideOutput;
use super::traced::SinkTraces;

/// A call of [`SinkTaskContext::flush_reports`] that waits for its result.
pub(super) type FlushRequest = oneshot::Sender<Result<bool>>;

pub(super) struct Beside<'l> {
    pub(super) consumer: &'l mut Consumer,
    pub(super) side_output: &'l mut SideOutput,
    pub(super) traces: Option<&'l mut SinkTraces>,
}

impl Beside<'_> {
    /// Sends the dead letters and other records that the task has queued.
    ///
    /// # Errors
    /// When a reported record is not tolerated, or a write has failed.
    pub(super) async fn take_reported(&mut self, requests: &SinkTaskContext) -> Result<()> {
        let outgoing = match &self.traces {
            Some(traces) => traces.take_outgoing(requests),
            None => requests.take_outgoing(),
        };
        for place in &outgoing.failed_at {
            self.consumer.assignment.record_failure(place);
        }
        self.side_output.write(outgoing).await
    }

    pub(super) async fn answer(&mut self, request: FlushRequest, requests: &SinkTaskContext) {
        let flushed = match self.take_reported(requests).await {
            Ok(()) => self.side_output.flush().await,
            Err(error) => Err(error),
        };

        let flushed = flushed.map_err(|error| {
            let copy = ConnectorError::external(Chain(&error).to_string());
            self.side_output.fail_after_call(error);
            copy
        });
        // Ignore a send error, because the task may have stopped waiting for the result.
        request.send(flushed).ok();
    }
}

/// Returns a receiver that gets a request each time the task calls [`SinkTaskContext::flush_reports`].
pub(super) fn flush_requests(requests: &SinkTaskContext) -> mpsc::Receiver<FlushRequest> {
    let (sender, receiver) = mpsc::channel(1);
    requests.set_report_flusher(Box::new(Flusher(sender)));
    receiver
}

#[derive(Debug)]
struct Flusher(mpsc::Sender<FlushRequest>);

#[async_trait]
impl ReportFlusher for Flusher {
    async fn flush(&self) -> Result<bool> {
        let stopped = || ConnectorError::external("the task has stopped");
        let (request, flushed) = oneshot::channel();
        self.0.send(request).await.map_err(|_| stopped())?;
        flushed.await.map_err(|_| stopped())?
    }
}
