//! The connection to a cluster, which every command that needs one receives.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::OnceCell;

use crate::api::{AWAIT_WORKER, ApiError, Cluster, ConfigWarning};
use crate::failure::CommandError;
use crate::printer::Printer;
use crate::target::Target;

/// The number of concurrent requests when their order does not matter.
pub(crate) const CONCURRENT_REQUESTS: usize = 16;

/// The printer and the cluster that a command uses.
pub(crate) struct Session<'a> {
    pub(crate) printer: &'a Printer,
    pub(crate) cluster: Cluster,
    /// The cluster's URL without credentials, for messages.
    pub(crate) url: String,
    /// How long to wait for an operation to complete.
    pub(crate) timeout: Duration,
    /// Whether the cluster is Towpath. Set when a command first needs to know.
    pub(crate) is_towpath: OnceCell<bool>,
    /// Whether to look for the operator. False from the start with a password or token, because the operator cannot use
    /// a cluster with logins, and the audit log would record a tenant's attempt to list the workers.
    pub(crate) should_look_for_operator: Cell<bool>,
    /// The configuration warnings that the command has printed, by connector.
    pub(crate) printed_warnings: RefCell<BTreeMap<String, Vec<ConfigWarning>>>,
}

impl<'a> Session<'a> {
    pub(crate) async fn open(
        printer: &'a Printer,
        target: Target,
        timeout: Duration,
    ) -> Result<Self, CommandError> {
        printer.waiting_for(target.shown.clone());
        Ok(Self {
            printer,
            cluster: Cluster::connect(&target, timeout).await?,
            url: target.shown,
            timeout,
            is_towpath: OnceCell::new(),
            should_look_for_operator: Cell::new(target.authorization.is_none()),
            printed_warnings: RefCell::default(),
        })
    }

    /// Runs `request`, and retries it while no worker is available. It must be safe to repeat.
    pub(crate) async fn with_worker<T>(
        &self,
        request: impl AsyncFn() -> Result<T, ApiError>,
    ) -> Result<T, ApiError> {
        let attempt = async || {
            let result = Box::pin(request()).await;
            if result.as_ref().is_err_and(ApiError::lacks_worker) {
                self.printer.waiting_for("a worker");
            }
            result
        };
        AWAIT_WORKER.run(self.timeout, attempt).await
    }
}
