//! The health verdicts that the leader sends to a worker that sets `status.failed.after.ms`. They affect only the
//! metrics.

use std::borrow::Cow;
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};

use towpath_runtime::diagnostics::UnitActivity;
use towpath_telemetry::metrics::{Kind, Samples};
use towpath_types::{UnitId, UnitState};
use towpath_wire::v1;

use super::names::CONNECTOR;

#[derive(Debug, Default)]
pub(crate) struct Verdicts {
    /// A std mutex: held only to clone or replace the value, so that a slow scrape cannot block the session.
    latest: Mutex<Arc<v1::WorkerVerdicts>>,
    is_scraped: AtomicBool,
}

impl Verdicts {
    pub(crate) fn replace(&self, verdicts: v1::WorkerVerdicts) {
        *self.latest.lock().unwrap_or_else(PoisonError::into_inner) = Arc::new(verdicts);
    }

    /// Returns whether a verdict has been exported since the last call.
    pub(crate) fn take_scraped(&self) -> bool {
        self.is_scraped.swap(false, Ordering::Relaxed)
    }

    pub(super) fn mark_failed(&self, units: &mut [UnitActivity]) {
        let latest = self.latest();
        let failed: HashSet<UnitId> = latest
            .failed
            .iter()
            .filter_map(|unit| unit.clone().try_into().ok())
            .collect();
        for unit in units.iter_mut().filter(|unit| failed.contains(&unit.unit)) {
            unit.state = UnitState::Failed;
        }
    }

    pub(super) fn write(&self, out: &mut dyn Samples) {
        let latest = self.latest();
        if latest.connectors.is_empty() {
            return;
        }
        self.is_scraped.store(true, Ordering::Relaxed);
        let help = "The health verdict: 0 healthy, 1 degraded, 2 failing";
        out.family("towpath_connector_health", Kind::Gauge, help);
        for health in &latest.connectors {
            out.sample(
                &[(CONNECTOR, Cow::Borrowed(health.name.as_str()))],
                health.verdict().to_gauge(),
            );
        }
    }

    fn latest(&self) -> Arc<v1::WorkerVerdicts> {
        Arc::clone(&self.latest.lock().unwrap_or_else(PoisonError::into_inner))
    }
}
