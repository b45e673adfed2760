//! Builds indexes, and compares or merges reloads, on a second connection.
//!
//! A job stores no mark, and commits only work that can be repeated. A merge stays uncommitted until `finish` adds the
//! checkpoint. All other jobs are completed by the first connection, whose named lock fences `RENAME TABLE`. A job has
//! a named lock of its own, which `cancel` and the next task use to find the job's session.

use std::mem::replace;

use async_trait::async_trait;
use towpath_connect::ConnectorError;
use towpath_copy::sink::{Action, Jobs, Publication, Role, Target, TargetError};
use towpath_sql_target::background::Background;
use towpath_sql_target::comparison::{Keys, publication};
use towpath_sql_target::faults::{ActionError, During, Result, Step};

use super::Session;
use crate::link::Link;
use crate::publish::Timing;
use crate::transaction::Transaction;
use crate::{MySqlTarget, comparison, locks, publish, state, tables};

/// Yields the job's session and the result of its slow work, or `None` if it has no connection. Only a comparison has
/// keys.
pub(crate) type Job = Background<Option<(Session, Result<Option<Keys>, TargetError>)>>;

#[async_trait]
impl Jobs for MySqlTarget {
    fn start(&mut self, actions: &[Action]) {
        if actions.contains(&Action::NoWait) {
            // DDL waits a full second for its lock even with `NoWait`, so the first connection can make the retry.
            self.job = Some(Background::spawn(async { None }));
        } else {
            self.spawn(actions, false);
        }
    }

    fn start_online(&mut self, actions: &[Action]) {
        self.moves.clear();
        self.spawn(actions, true);
    }

    fn is_ready(&mut self) -> bool {
        self.job.as_ref().is_none_or(Background::is_finished)
    }

    async fn finish(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let job = self
            .job
            .take()
            .ok_or_else(|| ConnectorError::retriable("the job has ended"))?;
        let Some((job, outcome)) = job.join().await? else {
            return self.execute(actions).await;
        };

        let first = self.session()?;
        for action in actions {
            if let Action::Publish(Publication { staging, .. }) = action {
                first.staged.learn_from(&job.staged, staging.number);
            }
        }
        if outcome.is_ok() && job.transaction.has_writes() {
            return first.commit_merge(job, actions).await;
        }

        job.link.close().await;
        if let Some(keys) = outcome? {
            return self.publish_differences(actions, &keys).await;
        }

        // Run the actions on the first connection, except `Index`, which would search for repeated keys again. `Alter`
        // and `Publish` find their slow steps already done.
        let rest = actions
            .iter()
            .filter(|action| !matches!(action, Action::Index { .. }));
        self.execute(&Vec::from_iter(rest.cloned())).await
    }

    async fn cancel(&mut self) {
        let Some(job) = self.job.take() else { return };
        job.abort().await;
        // End the job on the server only if the first connection is idle. If it was interrupted or is lost, the next
        // `open` ends the job.
        if let Some(Session { link, .. }) = &mut self.session
            && link.is_idle()
        {
            drop(locks::end_job(link).await);
        }
    }
}

impl MySqlTarget {
    fn spawn(&mut self, actions: &[Action], is_online: bool) {
        let Some(first) = &self.session else { return };
        let lock_holder = first.link.lock_holder().to_owned();
        let staged = first.staged.for_job();
        let registry = first.registry.for_job();
        let settings = self.settings.clone();
        let actions = actions.to_vec();
        self.job = Some(Background::spawn(Box::pin(async move {
            let mut link = match Link::open(&settings).await {
                Ok(link) => link,
                Err(error) => {
                    tracing::warn!(%error, "no second connection, so all tables wait for an index build or merge");
                    return None;
                }
            };
            link.work_for(lock_holder);

            let mut session = Session {
                registry,
                staged,
                ..Session::new(link, Transaction::default(), &settings)
            };
            let outcome = if is_online {
                session.run_online_job(&actions).await
            } else {
                session.run_job(&actions).await.map(|()| None)
            };
            let outcome = session.conclude(outcome).await;
            Some((session, outcome))
        })));
    }

    /// Completes an online publication on the first connection.
    async fn publish_differences(&mut self, actions: &[Action], keys: &Keys) -> Result<(), TargetError> {
        let valid =
            publication(actions).map_or(Ok(()), |(_, visible)| self.moves.require_valid(&visible, keys));
        let first = self.session()?;
        first.conclude(valid).await?;

        let outcome = first.commit_differences(actions, keys).await;
        first.conclude(outcome).await
    }
}

impl Session {
    async fn take_job_lock(&mut self) -> Result<(), ActionError> {
        // Wait for the job lock, which an earlier job holds until it has rolled back.
        let lock = format!("SELECT GET_LOCK({}, 1)", self.link.names().job_lock_name());
        while self.link.value(&lock).await? != "1" {}
        // Check for a successor task now, because one that started before the job took its lock could not have found
        // the job.
        let sinks_lock = self.link.names().lock_name();
        if locks::holder(&mut self.link, &sinks_lock).await? != self.link.lock_holder() {
            return Err(ActionError::Target(TargetError::Fenced));
        }
        Ok(())
    }

    /// Returns the differing keys if the job is a publication.
    async fn run_online_job(&mut self, actions: &[Action]) -> Result<Option<Keys>, ActionError> {
        self.take_job_lock().await?;
        let Self {
            link,
            transaction,
            registry,
            ..
        } = self;

        if let Some((publication, visible)) = publication(actions) {
            let keys =
                comparison::find_differences(link, transaction, registry, &publication.staging, &visible)
                    .await;
            return keys.map(Some).during(Step::Publish, &visible);
        }

        if let [_, Action::Alter(alterations)] = actions {
            for alteration in alterations {
                tables::alter_online(link, transaction, registry, alteration)
                    .await
                    .during(Step::Alter, &alteration.place)?;
            }
        }
        Ok(None)
    }

    async fn commit_differences(&mut self, actions: &[Action], keys: &Keys) -> Result<(), ActionError> {
        for action in actions.chunks(1) {
            let Some((publication, visible)) = publication(action) else {
                self.perform_all(action).await?;
                continue;
            };
            let Self {
                link,
                transaction,
                registry,
                ..
            } = self;
            comparison::publish(link, transaction, registry, &publication.staging, &visible, keys)
                .await
                .during(Step::Publish, &visible)?;
        }
        Ok(())
    }

    async fn run_job(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        self.take_job_lock().await?;
        if actions.iter().any(|action| matches!(action, Action::Publish(_))) {
            return publish::publish(
                &mut self.link,
                &mut self.transaction,
                &mut self.registry,
                &mut self.staged,
                self.settings.predecessor.as_ref(),
                actions,
                Timing::Now,
            )
            .await;
        }

        for action in actions {
            if let Action::Index { .. } | Action::Alter(_) = action {
                self.perform_all(std::slice::from_ref(action)).await?;
                self.link.run("COMMIT").await?;
                self.transaction.forget_writes();
            }
            if let Action::Index {
                staging,
                is_reload: false,
                ..
            } = action
            {
                self.registry
                    .require_intact(&mut self.link, &self.transaction, staging)
                    .await
                    .during(Step::Index, staging)?;
                tables::sync_indexes(&mut self.link, &mut self.registry, staging, Role::Visible)
                    .await
                    .during(Step::Index, staging)?;
            }
        }
        Ok(())
    }

    /// Takes the token and stores the checkpoint in the job's open transaction.
    async fn commit_merge(&mut self, job: Self, actions: &[Action]) -> Result<(), TargetError> {
        let first_link = replace(&mut self.link, job.link);
        self.transaction.adopt_writes(job.transaction);
        // Have the next inspection check these tables again, so that it reports any index that the job could not build.
        for table in self.transaction.written_tables() {
            self.registry.unverify(table);
        }

        let outcome = self.complete_merge(actions).await;
        let outcome = self.conclude(outcome).await;
        replace(&mut self.link, first_link).close().await;
        outcome
    }

    async fn complete_merge(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        for action in actions {
            if let Action::Publish(publication) = action {
                state::forget(&mut self.link, "seen", &[publication.staging.mark()]).await?;
            } else {
                self.perform_all(std::slice::from_ref(action)).await?;
            }
        }
        Ok(())
    }
}
