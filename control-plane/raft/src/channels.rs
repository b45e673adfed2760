//! The gRPC channels to the other nodes.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tonic::transport::{Channel, Error};
use towpath_transport::Dialer;

/// The connect timeout. It is short so that a dead node does not delay heartbeats to the others.
const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);
/// Ping interval and timeout, so that a dead shared connection is replaced.
const KEEPALIVE: Duration = Duration::from_secs(2);

#[derive(Debug)]
pub(crate) struct Channels {
    dialer: Dialer,
    /// Cached channels by address. A std mutex: never held across an await.
    shared: Mutex<BTreeMap<String, Channel>>,
}

impl Channels {
    pub(crate) fn new(dialer: Dialer) -> Self {
        Self {
            dialer,
            shared: Mutex::default(),
        }
    }

    /// Returns a lazy channel: an unreachable address fails on the first request, not here.
    pub(crate) fn to(&self, address: &str) -> Result<Channel, Error> {
        let endpoint = self.dialer.endpoint(address)?.connect_timeout(CONNECT_TIMEOUT);
        if !self.dialer.has_tls() {
            return Ok(self.dialer.connect_lazy(&endpoint));
        }
        // Cache the channel, because openraft asks for a new client for every read outside the lease, and each would
        // otherwise need a TLS handshake.
        let endpoint = endpoint
            .http2_keep_alive_interval(KEEPALIVE)
            .keep_alive_timeout(KEEPALIVE)
            .keep_alive_while_idle(true);
        let mut shared = self.shared.lock().unwrap_or_else(PoisonError::into_inner);
        let channel = shared
            .entry(address.to_owned())
            .or_insert_with(|| self.dialer.connect_lazy(&endpoint));
        Ok(channel.clone())
    }
}
