//! Applies changes, one at a time and in log order. Nothing else modifies the state. A handler that rejects a change does
//! so before modifying anything.

mod connectors;
mod crashes;
mod events;
mod offsets;
mod records;
mod runs;
mod tasks;
mod units;
mod verifications;
mod workers;

pub use events::{cause_in, is_wrapper};
pub(crate) use units::mark_unassigned;

use events::Happened;
use towpath_types::Protocol;

use crate::{Applied, ApplyError, Change, ClusterState, Detail, LoggerLevel, LoggerSetting, Origin, Outcome};

/// The result of a change handler.
struct Effect {
    changed: Changed,
    detail: Detail,
    happened: Vec<Happened>,
}

#[derive(Clone, Copy)]
enum Changed {
    Nothing,
    /// Data that does not affect assignments: offsets, topics, states and loggers.
    Facts,
    /// Data that affects which worker should run which unit.
    Layout,
}

impl Effect {
    const NOTHING: Self = Self {
        changed: Changed::Nothing,
        detail: Detail::Done,
        happened: Vec::new(),
    };
    const FACTS: Self = Self {
        changed: Changed::Facts,
        detail: Detail::Done,
        happened: Vec::new(),
    };
    const LAYOUT: Self = Self {
        changed: Changed::Layout,
        detail: Detail::Done,
        happened: Vec::new(),
    };

    fn facts_if(has_changed: bool) -> Self {
        if has_changed { Self::FACTS } else { Self::NOTHING }
    }

    fn with(self, detail: Detail) -> Self {
        Self { detail, ..self }
    }

    fn after(self, happened: Happened) -> Self {
        Self {
            happened: vec![happened],
            ..self
        }
    }
}

type Handled = Result<Effect, ApplyError>;

impl ClusterState {
    /// Applies a change. This is deterministic: every node gets the same outcome and the same state.
    pub fn apply(&mut self, change: &Change) -> Outcome {
        self.apply_from(change, None)
    }

    /// Like [`apply`](Self::apply), but also records events if `origin` is given. Revisions and outcomes do not depend
    /// on `origin`.
    pub fn apply_from(&mut self, change: &Change, origin: Option<&Origin>) -> Outcome {
        let unknown = Origin::default();
        let origin = origin.or_else(|| change.needs_origin().then_some(&unknown));

        let effect = self.handle(change, origin)?;
        if let Some(origin) = origin {
            self.record_events(change, &effect, origin);
            self.update_records(change, origin);
        }

        let (next, _) = self.next();
        match effect.changed {
            Changed::Nothing => {}
            Changed::Facts => self.tables.revision = next,
            Changed::Layout => {
                self.tables.revision = next;
                self.index.layout = next;
            }
        }

        Ok(Applied {
            revision: self.tables.revision,
            detail: effect.detail,
        })
    }

    fn handle(&mut self, change: &Change, origin: Option<&Origin>) -> Handled {
        match change {
            Change::PutConnector {
                name,
                config,
                kind,
                expect,
                initial_state,
                implementation,
                user_state,
                difference: _,
            } => {
                let submitted = connectors::Submitted {
                    config,
                    kind: *kind,
                    initial_state: *initial_state,
                    implementation: *implementation,
                    user_state: *user_state,
                    origin,
                };
                self.put_connector(name, &submitted, *expect)
            }
            Change::DeleteConnector { name, .. } => self.delete_connector(name),
            Change::SetTargetState(update) => self.set_target_state(update),
            Change::RestartUnits { name, scope, filter } => self.restart_units(name, *scope, *filter),
            Change::RegisterWorker(registration) => self.register_worker(registration),
            Change::RemoveWorker { from, reason } => self.remove_worker(from, *reason),
            Change::ExpireCrashes { connectors, as_of } => Ok(self.expire_crashes(connectors, *as_of)),
            Change::SetDraining {
                worker,
                draining,
                process,
            } => self.set_draining(worker, process.as_ref(), *draining),
            Change::AssignUnits { assignments } => Ok(self.assign_units(assignments)),
            Change::UnassignUnits { revocations, settled } => Ok(self.unassign_units(revocations, settled)),
            Change::SetPin { unit, pin } => Ok(self.set_pin(unit, pin.as_ref())),
            Change::ReportUnitStates { from, reports } => self.report_unit_states(from, reports),
            Change::PutTaskConfigs {
                from,
                connector,
                epoch,
                configs,
            } => self.put_task_configs(from, connector, *epoch, configs),
            Change::CommitOffsets { from, commits } => self.commit_offsets(from, commits),
            Change::AlterOffsets {
                connector,
                changes,
                in_kafka,
            } => self.alter_offsets(connector, changes, in_kafka),
            Change::ResetOffsets { connector, in_kafka } => self.reset_offsets(connector, in_kafka),
            Change::AlterSinkOffsets { connector, .. } => self.alter_offsets(connector, &[], &[]),
            Change::RecordTopics { from, topics } => self.record_topics(from, topics),
            Change::ResetTopics { connector } => Ok(self.reset_topics(connector)),
            Change::UseJoinToken { id, expires_s, at_s } => self.use_join_token(id, *expires_s, *at_s),
            Change::SetLoggerLevel { logger, level, at_ms } => {
                Ok(self.set_logger_level(logger, *level, *at_ms))
            }
            Change::RaiseProtocol { to } => Ok(self.raise_protocol(*to)),
            Change::MarkReplayed(mark) => {
                self.mark_replayed(mark);
                Ok(Effect::NOTHING)
            }
            Change::SetIdentity(identity) => {
                self.tables.identity.update(identity);
                Ok(Effect::NOTHING)
            }
            // These affect only what `update_records` maintains.
            Change::SaveOffsets(_)
            | Change::Notices(_)
            | Change::Runs(_)
            | Change::Losses { .. }
            | Change::Verifications { .. } => Ok(Effect::NOTHING),
        }
    }

    fn raise_protocol(&mut self, to: Protocol) -> Effect {
        if to <= self.tables.protocol {
            return Effect::NOTHING;
        }
        self.tables.protocol = to;
        Effect::FACTS
    }

    fn use_join_token(&mut self, id: &str, expires_s: u64, at_s: u64) -> Handled {
        /// How long a token is remembered after its expiry, in case the next leader's clock is behind.
        const MARGIN_S: u64 = 86_400;
        let used = &mut self.tables.used_join_tokens;
        if used.contains_key(id) {
            return Err(ApplyError::JoinTokenUsed);
        }
        used.retain(|_, expiry| expiry.saturating_add(MARGIN_S) > at_s);
        used.insert(id.to_owned(), expires_s);
        Ok(Effect::FACTS)
    }

    fn set_logger_level(&mut self, logger: &str, level: LoggerLevel, at_ms: u64) -> Effect {
        // As in Kafka Connect, setting the current level again is a no-op and keeps the last-modified time.
        if self
            .tables
            .loggers
            .get(logger)
            .is_some_and(|setting| setting.level == level)
        {
            return Effect::NOTHING;
        }
        self.tables.loggers.insert(
            logger.to_owned(),
            LoggerSetting {
                level,
                last_modified_ms: at_ms,
            },
        );
        Effect::FACTS
    }
}
