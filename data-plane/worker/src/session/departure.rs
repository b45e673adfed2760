//! Tells the control plane that this worker is stopping, before the worker releases any connector or task. The
//! session's `Goodbye` follows once nothing runs on the worker.

use tonic::transport::Channel;
use towpath_backoff::Backoff;
use towpath_connect::error::Chain;
use towpath_wire::v1;
use towpath_wire::v1::workers_client::WorkersClient;
use tracing::{info, warn};

use super::{FIRST_RECONNECT, MAX_RECONNECT};
use crate::reconcile::Departure;

/// Waits until the worker starts to shut down, then asks the control plane to drain it: to assign it nothing new and
/// move its connectors and tasks elsewhere. Retries until acknowledged, or until the session ends.
///
/// The drain applies only to this process, so a restarted worker gets assignments again.
pub(super) async fn announce(channel: Channel, worker_id: String, process_id: String, departure: Departure) {
    departure.begun.cancelled().await;
    let mut client = WorkersClient::new(channel);
    let mut backoff = Backoff::new(FIRST_RECONNECT, MAX_RECONNECT);
    let request = v1::DrainWorkerRequest {
        name: worker_id,
        process_id,
    };
    while let Err(refused) = client.drain(request.clone()).await {
        if backoff.attempts() == 0 {
            warn!(
                error = %Chain(&refused),
                "the control plane has not acknowledged this worker's shutdown; until it does, units are handed over only at exit"
            );
        }
        tokio::time::sleep(backoff.next_wait()).await;
    }
    info!("this worker is stopping and hands over each unit as it ends");
    departure.noted.cancel();
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use tokio::sync::mpsc;
    use tokio::task::JoinSet;
    use tonic::transport::{Endpoint, Server};
    use tonic::{Request, Response, Status};
    use towpath_wire::v1::workers_server::{Workers, WorkersServer};

    use super::*;

    /// A control plane that rejects the first `left` drain requests.
    struct Refusing {
        left: Arc<AtomicUsize>,
        asked: mpsc::Sender<String>,
    }

    #[tonic::async_trait]
    impl Workers for Refusing {
        async fn list(
            &self,
            _request: Request<v1::ListWorkersRequest>,
        ) -> Result<Response<v1::ListWorkersResponse>, Status> {
            Err(Status::unimplemented("list"))
        }
        async fn get(&self, _request: Request<v1::GetWorkerRequest>) -> Result<Response<v1::Worker>, Status> {
            Err(Status::unimplemented("get"))
        }
        async fn drain(
            &self,
            request: Request<v1::DrainWorkerRequest>,
        ) -> Result<Response<v1::DrainWorkerResponse>, Status> {
            let request = request.into_inner();
            assert_eq!(request.process_id, "first", "not the next process");
            self.asked.send(request.name).await.unwrap();
            let take = |left: usize| left.checked_sub(1);
            match self.left.try_update(Ordering::Relaxed, Ordering::Relaxed, take) {
                Ok(_) => Err(Status::unavailable("no leader")),
                Err(_) => Ok(Response::new(v1::DrainWorkerResponse {})),
            }
        }
        async fn undrain(
            &self,
            _request: Request<v1::UndrainWorkerRequest>,
        ) -> Result<Response<v1::UndrainWorkerResponse>, Status> {
            Err(Status::unimplemented("undrain"))
        }
        async fn list_loggers(
            &self,
            _request: Request<v1::ListLoggersRequest>,
        ) -> Result<Response<v1::ListLoggersResponse>, Status> {
            Err(Status::unimplemented("list_loggers"))
        }
        async fn set_log_level(
            &self,
            _request: Request<v1::SetLogLevelRequest>,
        ) -> Result<Response<v1::SetLogLevelResponse>, Status> {
            Err(Status::unimplemented("set_log_level"))
        }
    }

    #[tokio::test]
    async fn departure_announcement_is_retried_until_acknowledged() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let (asked, mut heard) = mpsc::channel(8);
        let left = Arc::new(AtomicUsize::new(1));
        let service = WorkersServer::new(Refusing { left, asked });
        let incoming = tokio_stream::wrappers::TcpListenerStream::new(listener);
        let mut tasks = JoinSet::new();
        tasks.spawn(async {
            let server = Server::builder().add_service(service);
            server.serve_with_incoming(incoming).await.unwrap();
        });
        let channel = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let departure = Departure::default();
        let announced = announce(
            channel.connect().await.unwrap(),
            "w1:8083".to_owned(),
            "first".to_owned(),
            departure.clone(),
        );
        tasks.spawn(announced);
        tokio::task::yield_now().await;
        assert!(heard.try_recv().is_err(), "it runs");

        departure.begun.cancel();
        assert_eq!(heard.recv().await.unwrap(), "w1:8083");
        assert!(!departure.noted.is_cancelled(), "it was refused");
        assert_eq!(heard.recv().await.unwrap(), "w1:8083");
        departure.noted.cancelled().await;
    }
}
