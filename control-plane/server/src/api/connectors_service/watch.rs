//! The connector watch stream. Each watcher has a task, which ends when the client disconnects or the node stops.

use std::sync::Arc;

use tokio::sync::{Semaphore, mpsc};
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Response, Status};
use towpath_types::Revision;
use towpath_wire::v1;
use towpath_wire::v1::connector_event;

use crate::app::{Event, Watcher};
use crate::grpc::{GrpcApi, MAX_WATCHERS};

/// Maximum events buffered for a client. While the client is slow, the watcher coalesces changes to one per connector.
const MAX_UNREAD: usize = 64;

type Sender = mpsc::Sender<Result<v1::ConnectorEvent, Status>>;
type Events = ReceiverStream<Result<v1::ConnectorEvent, Status>>;

impl GrpcApi {
    pub(super) fn begin_watch(&self, watcher: Watcher) -> Result<Response<Events>, Status> {
        let Ok(slot) = Arc::<Semaphore>::clone(&self.watchers).try_acquire_owned() else {
            return Err(Status::resource_exhausted(format!(
                "there are {MAX_WATCHERS} watchers already: try again"
            )));
        };
        let (sender, events) = mpsc::channel(MAX_UNREAD);
        let stop = self.stop.clone();
        self.tracker.spawn(async move {
            let _slot = slot;
            tokio::select! {
                () = follow(watcher, &sender) => {}
                () = sender.closed() => {}
                () = stop.cancelled() => {}
            }
        });
        Ok(Response::new(ReceiverStream::new(events)))
    }
}

async fn follow(mut watcher: Watcher, sender: &Sender) {
    while let Some((revision, events)) = watcher.next().await {
        for event in events {
            if sender.send(Ok(message(revision, event))).await.is_err() {
                return;
            }
        }
    }
    let over =
        Status::unavailable("this node of the control plane is no longer the leader: start the watch again");
    // If the client has disconnected or its buffer is full, the stream just ends.
    let _told = sender.try_send(Err(over)).is_ok();
}

fn message(revision: Revision, event: Event) -> v1::ConnectorEvent {
    let (name, event) = match event {
        Event::Updated(listed) => (
            listed.name.clone(),
            connector_event::Event::Updated((&*listed).into()),
        ),
        Event::Deleted(name) => (name, connector_event::Event::Deleted(v1::Deleted {})),
    };
    v1::ConnectorEvent {
        revision: revision.get(),
        name: name.into(),
        event: Some(event),
    }
}
