//! A mock identity provider that serves its endpoints over TLS and signs tokens.

mod endpoints;

use std::path::Path;
use std::sync::Arc;

use serde_json::Value;
use towpath_testkit::http::Mock;

pub(super) use self::endpoints::CLIENT_SECRET;
use self::endpoints::{Endpoints, new_key};

/// The registered address of the web UI, behind a proxy with a path prefix. No test connects to it.
pub(super) const REDIRECT_URL: &str = "https://proxy.invalid/connect/ui";

pub(super) struct Provider {
    pub(super) url: String,
    endpoints: Arc<Endpoints>,
    _server: Mock,
}

impl Provider {
    pub(super) fn start(identity: &Path) -> Self {
        let (server, endpoints) = Endpoints::serve(REDIRECT_URL, Some(identity));
        Self {
            url: server.url.clone(),
            endpoints,
            _server: server,
        }
    }

    pub(super) fn replace_key(&self) {
        *self.endpoints.key.lock().unwrap() = new_key();
    }

    /// Signs a valid token for a member of `group`, with `changes` overriding its claims.
    pub(super) fn token(&self, group: &str, changes: &Value) -> String {
        self.endpoints.token(group, changes)
    }
}
