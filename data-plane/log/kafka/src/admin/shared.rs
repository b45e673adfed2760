//! Shares an admin client between operations that have the same settings. Managed brokers limit the rate of new
//! connections, and an idle client keeps threads running, so a client is closed shortly after its last use.

use std::collections::{HashMap, HashSet};
use std::ops::Deref;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rdkafka::admin::AdminClient;
use rdkafka::error::{KafkaError, KafkaResult};
use tokio::task::JoinSet;
use towpath_librdkafka::{
    Authenticated, ConnectionError, DropOnThread, ErrorCode, LoggingContext, take_connection_error,
};

use crate::config::Settings;

/// How long a client is kept after the start of its last operation.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5);

/// An admin client. It is dropped on another thread, so cancelling a request does not block.
pub(super) struct KafkaAdmin {
    client: DropOnThread<Authenticated<AdminClient<LoggingContext>>>,
    /// The last connection error. librdkafka reports it once, but it concerns every waiting operation.
    error: Mutex<Option<ConnectionError>>,
}

impl KafkaAdmin {
    pub(super) fn new(settings: &Settings) -> KafkaResult<Arc<Self>> {
        Ok(Arc::new(Self {
            client: DropOnThread::new(Authenticated::admin(&settings.to_client_config())?),
            error: Mutex::default(),
        }))
    }

    pub(super) fn connection_error(&self) -> Option<ConnectionError> {
        let mut error = self.error();
        *error = take_connection_error(self.inner()).or(error.take());
        error.clone()
    }

    pub(super) fn forget_connection_errors(&self) {
        take_connection_error(self.inner());
        *self.error() = None;
    }

    fn error(&self) -> MutexGuard<'_, Option<ConnectionError>> {
        self.error.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Deref for KafkaAdmin {
    type Target = AdminClient<LoggingContext>;

    fn deref(&self) -> &Self::Target {
        &self.client
    }
}

/// A deletion request to a group's coordinator, which some brokers do not support. When the request is unsupported,
/// librdkafka releases its main queue once too often (in `rd_kafka_coord_req_fsm`), and aborts the process when that
/// client is destroyed.
#[derive(Clone, Copy, PartialEq, Eq, Hash)]
pub(super) enum Deletion {
    Group,
    Offsets,
}

/// The clients that were used recently.
#[derive(Default)]
pub(crate) struct SharedAdmins {
    entries: Mutex<HashMap<Settings, Entry>>,
    unsupported: Mutex<HashSet<(Settings, Deletion)>>,
}

struct Entry {
    client: Arc<KafkaAdmin>,
    /// The task that removes this entry. Replacing the entry aborts it.
    _expiry: JoinSet<()>,
}

impl SharedAdmins {
    /// Returns the client with these settings. A client that has had a connection error is replaced, so that an
    /// operation never fails with an error from before it began.
    pub(super) fn get(self: &Arc<Self>, settings: &Settings) -> KafkaResult<Arc<KafkaAdmin>> {
        let mut entries = self.entries();
        let client = match entries.remove(settings) {
            Some(entry) if entry.client.connection_error().is_none() => entry.client,
            _ => KafkaAdmin::new(settings)?,
        };

        let admins = Arc::downgrade(self);
        let key = settings.clone();
        let mut expiry = JoinSet::new();
        expiry.spawn(async move {
            tokio::time::sleep(IDLE_TIMEOUT).await;
            if let Some(admins) = admins.upgrade() {
                admins.entries().remove(&key);
            }
        });

        let entry = Entry {
            client: Arc::clone(&client),
            _expiry: expiry,
        };
        entries.insert(settings.clone(), entry);
        Ok(client)
    }

    /// Returns an unshared client for a deletion request, unless the brokers are known not to support the request.
    pub(super) fn for_deletion(
        &self,
        settings: &Settings,
        deletion: Deletion,
    ) -> KafkaResult<Arc<KafkaAdmin>> {
        if self.unsupported().contains(&(settings.clone(), deletion)) {
            return Err(KafkaError::Global(ErrorCode::UnsupportedFeature));
        }
        KafkaAdmin::new(settings)
    }

    /// Records that the brokers do not support `deletion`, and leaks the client that tried it, because destroying that
    /// client would abort the process. No other client will try the request, which bounds the leak.
    pub(super) fn mark_unsupported(&self, settings: &Settings, deletion: Deletion, client: Arc<KafkaAdmin>) {
        self.unsupported().insert((settings.clone(), deletion));
        std::mem::forget(client);
    }

    fn unsupported(&self) -> MutexGuard<'_, HashSet<(Settings, Deletion)>> {
        self.unsupported.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn entries(&self) -> MutexGuard<'_, HashMap<Settings, Entry>> {
        self.entries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
