//! Applies the verification steps that a command's origin carries, and interrupts the verifications whose source or sink
//! the command changes. The interruption is in the same log entry as the change, so no leader can miss it.

use std::sync::Arc;

use towpath_types::{ConnectorName, TargetState};

use crate::{ClusterState, Command, Notice, Origin, VerificationResult, VerificationStep};

impl ClusterState {
    /// Applies the origin's verification steps, and interrupts the verifications that the command invalidates. Call
    /// this after the command has been applied, and before the revision is raised.
    pub(super) fn record_verifications(&mut self, command: &Command, origin: &Origin) {
        for change in &origin.verifications {
            self.apply_verification_step(&change.connector, &change.step, origin);
        }

        let Some((changed, action)) = self.interruption(command) else {
            return;
        };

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
            ..Origin::default()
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

    /// Returns the connector whose verifications the command invalidates, and what happened to it.
    fn interruption<'c>(&self, command: &'c Command) -> Option<(&'c ConnectorName, &'static str)> {
        if let Command::PutConnector { name, .. } = command {
            let is_changed = self.tables.connectors.get(name)?.config_revision == self.next().0;
            return is_changed.then_some((name, "reconfigured"));
        }
        if let Command::DeleteConnector { name } = command {
            return Some((name, "deleted"));
        }
        // Interrupt at the stop, which every change of offsets requires first. Interrupting at the offset change would
        // be too late, because the change reaches Kafka before it reaches the Raft log.
        if let Command::SetTargetState { name, target } = command {
            return (*target == TargetState::Stopped).then_some((name, "stopped"));
        }
        None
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
