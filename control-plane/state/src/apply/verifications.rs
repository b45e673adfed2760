//! Applies verification steps, and interrupts the verifications whose source or sink has changed. The interruption is in
//! the same log entry as its cause, so no leader can miss it.

use std::sync::Arc;

use towpath_types::ConnectorName;

use crate::{ClusterState, Notice, Origin, VerificationChange, VerificationResult, VerificationStep};

impl ClusterState {
    pub(super) fn record_verifications(&mut self, changes: &[VerificationChange], origin: &Origin) {
        for change in changes {
            self.apply_verification_step(&change.connector, &change.step, origin);
        }
    }

    /// Ends the verifications whose source or sink is `changed`. `action` is what happened to it, such as "stopped".
    pub(super) fn interrupt_verifications(&mut self, changed: &ConnectorName, action: &str, origin: &Origin) {
        let interrupted = self.all_verifications().filter_map(|(source, verifications)| {
            let running = verifications.in_progress()?;
            let is_sink = running.request.sink.as_deref() == Some(changed.as_str());
            let side = if is_sink { "sink" } else { "source" };
            (is_sink || source == changed).then(|| {
                let result = VerificationResult::interrupted(&format!("the {side} connector was {action}"));
                let id = running.id.clone();
                (source.clone(), VerificationStep::End { id, result })
            })
        });
        let interrupted: Vec<_> = interrupted.collect();

        let automatic = Origin {
            at_ms: origin.at_ms,
            by: None,
        };
        for (source, step) in interrupted {
            self.apply_verification_step(&source, &step, &automatic);
        }
    }

    pub(super) fn forget_verifications(&mut self, deleted: &ConnectorName) {
        self.tables.verifications.remove(deleted);
        for verifications in self.tables.verifications.values_mut() {
            if !verifications.unresolved.is_empty() {
                Arc::make_mut(verifications).forget_sink(deleted.as_str());
            }
        }
    }

    fn apply_verification_step(&mut self, source: &ConnectorName, step: &VerificationStep, origin: &Origin) {
        if !self.tables.connectors.contains_key(source) {
            return;
        }
        let verifications = Arc::make_mut(self.tables.verifications.entry(source.clone()).or_default());
        if let Some((kind, reason)) = verifications.apply(step, origin) {
            self.record_notice(&Notice::for_connector(&kind, source, reason), origin);
        }
    }
}
