//! Limits masking to the secrets of one connector or request. Masking one connector's secret in another connector's
//! message would reveal the secret to that message's reader. A scope also carries the connector's tenant to the host
//! and identity checks, which plugins call without any context.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use towpath_connect::hosts::{self, ForbiddenHost};
use towpath_connect::identities;

use crate::tenant::Tenant;

tokio::task_local! {
    /// The current scope. A task-local, because plugins and libraries log without knowing their connector.
    static CURRENT: SecretScope;
}

/// A scope owns the secrets that are resolved inside it. Inside a scope, only its own and the worker's secrets are
/// masked. Outside any scope, all secrets are masked.
#[derive(Clone, Debug)]
pub struct SecretScope(Owner, Option<Arc<Tenant>>);

/// Compares only the owners: a connector's secrets stay its own when its tenant changes.
impl PartialEq for SecretScope {
    fn eq(&self, other: &Self) -> bool {
        self.0 == other.0
    }
}

impl Eq for SecretScope {}

impl std::hash::Hash for SecretScope {
    fn hash<H: std::hash::Hasher>(&self, state: &mut H) {
        self.0.hash(state);
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
enum Owner {
    Connector(Arc<str>),
    Request(u64),
}

impl SecretScope {
    /// The scope of a stored connector.
    pub fn connector(name: &str) -> Self {
        Self(Owner::Connector(name.into()), None)
    }

    /// Creates a unique scope for an unsaved configuration, whose `name` could be that of another connector.
    pub fn request() -> Self {
        static NEXT: AtomicU64 = AtomicU64::new(0);
        Self(Owner::Request(NEXT.fetch_add(1, Ordering::Relaxed)), None)
    }

    /// Limits the hosts and cloud identities that plugins may use in this scope to those of `tenant`.
    #[must_use]
    pub fn with_tenant(self, tenant: Option<&Arc<Tenant>>) -> Self {
        hosts::enforce_for_tenants(check_host);
        identities::enforce_for_tenants(check_identity);
        Self(self.0, tenant.cloned())
    }

    /// Runs a future in this scope.
    pub fn around<F: Future>(self, future: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self, future)
    }

    /// Runs a function in this scope.
    pub fn enter<R>(self, function: impl FnOnce() -> R) -> R {
        CURRENT.sync_scope(self, function)
    }

    pub(super) fn current() -> Option<Self> {
        CURRENT.try_with(Self::clone).ok()
    }
}

fn check_host(host: &str, port: u16) -> Result<(), ForbiddenHost> {
    let tenant = SecretScope::current().and_then(|scope| scope.1);
    tenant.map_or(Ok(()), |tenant| tenant.check_host(host, port))
}

fn check_identity(name: &str) -> Result<(), String> {
    let tenant = SecretScope::current().and_then(|scope| scope.1);
    tenant.map_or(Ok(()), |tenant| tenant.check_identity(name))
}
