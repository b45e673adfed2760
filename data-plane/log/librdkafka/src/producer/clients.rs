//! The librdkafka clients of a producer. The first client knows all topics. More clients are added under
//! [load](super::load).

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};

use rdkafka::ClientConfig;
use tokio::sync::Notify;

use super::Shared;
use super::load::Load;
use crate::error::ClientError;
use crate::native::{Client, Queue};

/// A producer's clients. The list is never empty.
pub(super) type Clients = Arc<[Arc<Native>]>;

/// A librdkafka client and its event queue.
#[derive(Debug)]
pub(super) struct Native {
    pub(super) queue: Queue,
    pub(super) client: Arc<Client>,
    /// The latest statistics of an additional client. They are reported together with the first client's statistics.
    statistics: Mutex<Option<String>>,
    /// The partition counts of the topics that an additional client knows.
    pub(super) topics: Mutex<HashMap<Arc<str>, usize>>,
}

impl Native {
    pub(super) fn new(
        config: &ClientConfig,
        ready: &Arc<Notify>,
        load: &Arc<Load>,
    ) -> Result<Arc<Self>, ClientError> {
        let client = Arc::new(Client::producer(config, load.observer())?);
        Ok(Arc::new(Self {
            queue: Queue::main(&client, Arc::clone(ready)),
            client,
            statistics: Mutex::default(),
            topics: Mutex::default(),
        }))
    }

    pub(super) fn statistics(&self) -> Option<String> {
        self.statistics
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .clone()
    }

    pub(super) fn keep_statistics(&self, json: String) {
        *self.statistics.lock().unwrap_or_else(PoisonError::into_inner) = Some(json);
    }
}

impl Shared {
    pub(super) fn new_client(&self) -> Result<Arc<Native>, ClientError> {
        Native::new(&self.config, &self.ready, &self.load)
    }

    pub(super) fn clients(&self) -> Clients {
        Arc::clone(&self.clients.lock().unwrap_or_else(PoisonError::into_inner))
    }

    /// Returns the first client.
    pub(super) fn native(&self) -> Arc<Native> {
        Arc::clone(&self.clients()[0])
    }

    /// Replaces the clients. The caller must hold the lock of the topics.
    pub(super) fn set_clients(&self, clients: Clients) {
        *self.clients.lock().unwrap_or_else(PoisonError::into_inner) = clients;
    }

    /// Reads a client's fatal error. An error that follows a purge is ignored, because that client is being replaced.
    pub(super) fn fatal<T>(&self, read: impl Fn(&Client) -> Option<T>) -> Option<T> {
        let find = || self.clients().iter().find_map(|native| read(&native.client));
        find()?;
        let _no_replacement = self.topics();
        find().filter(|_| !self.replacement.is_purging())
    }
}
