//! The connection to a cluster, which every command that needs one receives.

use std::time::Duration;

use crate::api::Cluster;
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
        })
    }
}
