//! Directs each action to the module that performs it, and lends that module only the state that it needs.

pub(super) mod jobs;

use towpath_copy::sink::{Action, Found, Inspection, Lookup, Mark, Page, Pages, Place, TargetError};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, During, Step, TableError};
use towpath_sql_target::settings::OrderedSettings;

use crate::errors::{self, target_error};
use crate::inspection::Inspector;
use crate::link::Link;
use crate::publish::Timing;
use crate::registry::Registry;
use crate::staging::StagingTables;
use crate::transaction::Transaction;
use crate::{changes, journal, locks, lookup, publish, swaps, tables};

/// A connection that holds the sink's lock or runs a job, with the state that is discarded on reconnecting.
pub(super) struct Session {
    link: Link,
    transaction: Transaction,
    registry: Registry,
    staged: StagingTables,
    inspector: Inspector,
    settings: OrderedSettings,
}

impl Session {
    pub(super) fn new(link: Link, transaction: Transaction, settings: &OrderedSettings) -> Self {
        Self {
            link,
            transaction,
            registry: Registry::default(),
            staged: StagingTables::default(),
            inspector: Inspector::default(),
            settings: settings.clone(),
        }
    }

    pub(super) async fn resume_swaps(&mut self) -> Result<(), DbError> {
        Box::pin(swaps::resume(&mut self.link, &mut self.registry, &self.settings)).await
    }

    pub(super) fn marks(&self) -> impl Iterator<Item = Mark> {
        self.transaction.marks()
    }

    pub(super) async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let outcome = self.perform_all(actions).await;
        self.conclude(outcome).await
    }

    pub(super) async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        let outcome = lookup::find(&mut self.link, lookup, found).await;
        self.conclude(outcome.during(Step::Write, &lookup.place)).await
    }

    pub(super) async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>, DbError> {
        journal::read(&mut self.link, &self.transaction, pages).await
    }

    pub(super) async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        let Self {
            link,
            transaction,
            registry,
            inspector,
            ..
        } = self;
        let outcome = inspector.inspect(link, transaction, registry, tables).await;
        self.conclude(outcome).await
    }

    pub(super) async fn close(self) {
        self.link.close().await;
    }

    async fn perform_all(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        let groups: Vec<_> = actions
            .chunk_by(|one, next| {
                matches!(
                    (one, next),
                    (Action::Create(_), Action::Create(_)) | (Action::Publish(_), Action::Publish(_))
                )
            })
            .collect();

        let mut has_ddl_locks = false;
        for group in groups {
            let is_queued = matches!(
                group[0],
                Action::Load(..)
                    | Action::Index { .. }
                    | Action::Write(_)
                    | Action::Append(_)
                    | Action::Trim(_)
                    | Action::Commit(_)
            );

            if !is_queued {
                self.link.flush().await?;
            }
            if !is_queued
                && !has_ddl_locks
                && !matches!(group[0], Action::Begin { .. } | Action::NoWait | Action::Rollback)
            {
                locks::require_ddl_locks(&mut self.link, &self.transaction, actions).await?;
                has_ddl_locks = true;
            }
            self.perform(group, actions).await?;
        }
        self.link.flush().await
    }

    /// Performs or queues a group of `actions`. Only `Create` and `Publish` come in groups of more than one.
    async fn perform(&mut self, group: &[Action], actions: &[Action]) -> Result<(), ActionError> {
        let Self {
            link,
            transaction,
            registry,
            staged,
            settings,
            ..
        } = self;

        match &group[0] {
            Action::Begin { expected, token, .. } => transaction.begin(link, *expected, *token).await,
            Action::Create(_) => tables::create(link, transaction, registry, staged, group).await,
            Action::Load(place, loads) => changes::load(link, transaction, staged, place, loads).await,
            Action::Index {
                staging,
                may_repeat_keys: true,
                ..
            } => changes::delete_repeated_keys(link, transaction, staging).await,
            // `CREATE TABLE` already built the indexes that are needed to apply changes.
            Action::Index { .. } => Ok(()),
            Action::Write(sets) => {
                if link.has_short_waits() {
                    locks::require_write_locks(link, sets).await?;
                }
                for set in sets {
                    changes::write(link, transaction, set).await?;
                }
                Ok(())
            }
            Action::Prune(place, _) => {
                Err(TableError::diverged("a partition was dropped")).during(Step::Prune, place)
            }
            Action::Alter(alterations) => {
                for alteration in alterations {
                    tables::alter(link, transaction, registry, alteration)
                        .await
                        .during(Step::Alter, &alteration.place)?;
                }
                Ok(())
            }
            Action::Rename(place, name) => tables::rename(link, transaction, registry, place, &name.name)
                .await
                .during(Step::Rename, place),
            Action::Publish(_) => {
                let predecessor = settings.predecessor.as_ref();
                let timing = if Action::may_commit_rows(actions) {
                    Timing::AtCommit
                } else {
                    Timing::Now
                };
                publish::publish(link, transaction, registry, staged, predecessor, group, timing).await
            }
            Action::Drop(place) => tables::drop_table(link, transaction, registry, staged, place)
                .await
                .during(Step::Drop, place),
            Action::SetAside(place) => tables::set_aside(link, transaction, place)
                .await
                .during(Step::Rename, place),
            Action::Append(pages) => journal::append(link, transaction, pages).await,
            Action::Trim(pages) => {
                transaction.defer_trim(pages.clone());
                Ok(())
            }
            Action::NoWait => Ok(link.shorten_waits().await?),
            Action::Commit(checkpoint) => {
                Box::pin(swaps::commit(link, transaction, registry, settings, checkpoint)).await
            }
            Action::Rollback => Ok(transaction.rollback(link).await?),
        }
    }

    /// Returns a successful outcome unchanged. After an error, rolls back and explains the error.
    async fn conclude<T>(&mut self, outcome: Result<T, ActionError>) -> Result<T, TargetError> {
        match outcome {
            Ok(value) => Ok(value),
            Err(error) => Err(self.recover(error).await),
        }
    }

    async fn recover(&mut self, error: ActionError) -> TargetError {
        let explained = match (error, self.transaction.rollback(&mut self.link).await) {
            (ActionError::Target(error), _) => return error,
            (ActionError::Database(error), _) | (ActionError::Table(..), Err(error)) => Err(error),
            (ActionError::Table(step, place, error), Ok(())) => {
                let explained = errors::explain(&mut self.link, *error, step, place.role).await;
                explained.map(|(kind, problem)| place.fault(kind, problem))
            }
        };
        explained.map_or_else(|error| target_error(error).into(), TargetError::Table)
    }
}
