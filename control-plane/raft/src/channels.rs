//! One kept gRPC channel to each of the other nodes, so that an election needs neither a lookup nor a handshake.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tonic::transport::{Channel, Error};
use towpath_transport::Dialer;

/// The connect timeout. It is short so that a node that has moved is soon tried at its new address.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);
/// Ping interval and timeout. Nothing else ends a connection to a machine that is lost.
const KEEPALIVE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Channels {
    dialer: Dialer,
    /// The channels by address. A std mutex: never held across an await.
    kept: Mutex<BTreeMap<String, Channel>>,
}

impl Channels {
    pub(crate) fn new(dialer: Dialer) -> Self {
        Self {
            dialer,
            kept: Mutex::default(),
        }
    }

    /// Returns a lazy channel: an unreachable address fails on the first request, not here.
    pub(crate) fn to(&self, address: &str) -> Result<Channel, Error> {
        let mut kept = self.lock();
        if let Some(channel) = kept.get(address) {
            return Ok(channel.clone());
        }

        let endpoint = self
            .dialer
            .endpoint(address)?
            .connect_timeout(CONNECT_TIMEOUT)
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true);
        let channel = self.dialer.connect_lazy(&endpoint);
        kept.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Makes the next request open a new connection. Requests in flight continue.
    pub(crate) fn discard(&self, address: &str) {
        self.lock().remove(address);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Channel>> {
        self.kept.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
