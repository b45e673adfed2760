//! Builds indexes and merges reloads on a second connection.
//!
//! Each index commits alone. A merge stays uncommitted until [`Jobs::finish`] adds the fencing token and the
//! checkpoint. A job holds a `ROW SHARE` lock on the `stream` table. The lock blocks no writer, and identifies the
//! job's server process even behind a pooler.

use std::sync::Arc;

use async_trait::async_trait;
use towpath_copy::sink::{Action, Jobs, Place, Target, TargetError};
use towpath_sql_target::background::Background;
use towpath_sql_target::faults::{ActionError, During, Result, Step, TableError};

use super::Session;
use crate::builds::Builds;
use crate::database::Database;
use crate::indexes::{self, Scope};
use crate::link::Link;
use crate::publish::visible_place;
use crate::{PostgresTarget, columns, integrity, state};

/// Makes a busy server notice that the job was dropped. PostgreSQL 13 and servers on Windows reject the setting.
const CHECK_CLIENT: &str = "SET LOCAL client_connection_check_interval = '250ms'";

/// Yields the job's session, or `None` if the server allowed no second connection.
pub(crate) type Job = Background<Result<Option<Session>, TargetError>>;

#[async_trait]
impl Jobs for PostgresTarget {
    fn start(&mut self, actions: &[Action]) {
        let Some(first) = &self.session else {
            return;
        };
        let settings = self.settings.clone();
        let predecessor = first.predecessor.clone();
        let builds = first.builds.for_job();
        let actions = actions.to_vec();

        self.job = Some(Background::spawn(async move {
            let link = match Link::open(&settings.connection).await {
                Ok(link) => link,
                Err(error) => {
                    tracing::warn!(%error, "no second connection, so all tables wait for an index build or merge");
                    return Ok(None);
                }
            };

            let db = Database::new(link, &settings);
            let mut session = Session {
                builds,
                ..Session::new(db, predecessor, 0)
            };
            match session.prepare(&actions).await {
                Ok(()) => Ok(Some(session)),
                Err(error) => Err(session.recover(error).await),
            }
        }));
    }

    fn is_ready(&mut self) -> bool {
        self.job.as_ref().is_none_or(Background::is_finished)
    }

    async fn finish(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let second = match self.take_job() {
            Some(job) => job.join().await??,
            None => None,
        };
        let Some(mut second) = second else {
            return self.execute(actions).await;
        };
        if !is_merge(actions) {
            second.close().await;
            let mut rest = actions.to_vec();
            rest.retain(|action| !matches!(action, Action::Index { .. }));
            return self.execute(&rest).await;
        }
        let first = self.session()?;
        first.types.schedule_cleanup();
        if let Err(error) = second.commit_merge(actions).await {
            return Err(second.recover(error).await);
        }
        first.fence.follow(&second.fence);
        second.close().await;
        Ok(())
    }

    async fn cancel(&mut self) {
        let Some(job) = self.take_job() else {
            return;
        };
        job.abort().await;
        if let Some(session) = &self.session
            && state::terminate_job(session.db.link(), &session.db.own().to_string())
                .await
                .is_err()
        {
            // The error has aborted any open transaction, so the sink must reconnect.
            self.session = None;
        }
    }
}

impl PostgresTarget {
    fn take_job(&mut self) -> Option<Job> {
        // Clear the cache, because even a failed job may have committed indexes and constraints.
        if let Some(session) = &mut self.session {
            session.cache.clear();
        }
        self.job.take()
    }
}

fn is_merge(actions: &[Action]) -> bool {
    actions.iter().any(|action| matches!(action, Action::Publish(_)))
}

impl Session {
    /// Does the slow part of a job's actions.
    async fn prepare(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        let lock = format!("LOCK {}.stream IN ROW SHARE MODE", self.db.own());
        self.db.extend_begin(&lock);
        self.db.run(self.db.link().begin()).await?;
        if self.db.link().attempt(CHECK_CLIENT).await?.is_ok() {
            self.db.extend_begin(CHECK_CLIENT);
        }

        for action in actions {
            if let Action::Index {
                staging,
                is_reload,
                may_repeat_keys,
            } = action
            {
                indexes::index_key(&self.db, staging, *may_repeat_keys)
                    .await
                    .during(Step::Index, staging)?;
                let scope = Scope::after_load(&staging.definition, *is_reload);
                prebuild(&self.db, &self.builds, staging, staging, scope)
                    .await
                    .during(Step::Index, staging)?;
            } else if let Action::Alter(alterations) = action {
                for alteration in alterations {
                    let old = &alteration.place;
                    let new = Place {
                        definition: Arc::clone(&alteration.definition),
                        ..*old
                    };
                    prebuild(&self.db, &self.builds, old, &new, Scope::All)
                        .await
                        .during(Step::Alter, old)?;
                }
            } else if let Action::Publish(publication) = action {
                self.publish(&[publication]).await?;
            }
        }

        if !is_merge(actions) {
            self.db.run("COMMIT").await?;
        }
        Ok(())
    }

    async fn commit_merge(&mut self, actions: &[Action]) -> Result<(), ActionError> {
        self.builds.end_job();
        for action in actions {
            if let Action::Begin { expected, token, .. } = action {
                self.fence.take_token(&self.db, *expected, *token).await?;
            } else if let Action::Publish(publication) = action {
                let visible = visible_place(&publication.staging);
                indexes::build_indexes(&self.db, &self.builds, &visible, Scope::None)
                    .await
                    .during(Step::Publish, &visible)?;
            } else {
                self.perform(std::slice::from_ref(action)).await?;
            }
        }
        Ok(())
    }
}

/// Adds the secondary indexes and `NOT NULL`s of `new`, so that a later `Alter` or `Publish` reads no rows.
async fn prebuild(db: &Database, builds: &Builds, old: &Place, new: &Place, scope: Scope) -> Result<()> {
    integrity::require_intact(db, old).await?;
    if scope != Scope::All {
        return Ok(());
    }

    // Commit and begin again in a single request, which leaves no pause in which a successor could miss the job. The
    // explicit lock makes a lock timeout fail the job, instead of leaving the index to the first connection.
    let next = format!(
        "COMMIT; {}; LOCK ONLY {} IN SHARE MODE",
        db.link().begin(),
        db.table(new)
    );

    for (name, index) in indexes::unbuilt_indexes(db, new, &old.definition).await? {
        db.run(&next).await?;
        // Ignore a rejected index here, because inspections report it.
        if let Err(error @ TableError::Database(_)) =
            indexes::build_index(db, builds, new, &index, &name).await
        {
            return Err(error);
        }
    }

    db.run(&next).await?;
    Ok(columns::set_not_null(db, builds, new).await?)
}
