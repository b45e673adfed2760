//! Reports damaged tables, drops unused types, and retries missing indexes and `NOT NULL` constraints.

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::messages::Problem;
use towpath_copy::sink::{FaultKind, Inspection, Place, Role, TargetError};
use towpath_sql_client::error::DbError;
use towpath_sql_target::faults::{ActionError, During, Step, divergence};
use towpath_sql_target::retries::{RetrySchedule, limit_findings};

use super::Session;
use crate::columns::Rows;
use crate::errors::{describe, is_missing, is_permanent};
use crate::integrity::{self, TableStates};
use crate::{concurrent, indexes, publish};

impl Session {
    pub(crate) async fn inspect(&mut self, places: &[Place]) -> Result<Inspection, TargetError> {
        let mut inspection = Inspection::default();
        if let Err(error) = self.begin_without_checkpoint().await {
            return Err(self.recover(error).await);
        }

        let table_states = match self.clean_up_and_read_states().await {
            Ok(table_states) => table_states,
            Err(error) if is_permanent(&error) && !is_missing(&error) => {
                let message = format!(
                    "the target's tables could not be checked: {}",
                    describe(&error, Step::Alter)
                );
                let fix = format!(
                    "let the sink's user read the system catalogs and use schema {}",
                    self.db.own()
                );
                inspection.findings.push(Finding::new(
                    FindingKind::CheckFailed,
                    Severity::Degraded,
                    message,
                    fix,
                ));
                self.recover(error.into()).await;
                return Ok(inspection);
            }
            Err(error) => return Err(self.recover(error.into()).await),
        };

        let mut earlier = self.builds.take_schedules();
        for place in places {
            match integrity::intact(self.db.own(), place, &table_states) {
                Err(damage) => inspection
                    .faults
                    .push(place.fault(FaultKind::Diverged, divergence(damage))),
                Ok(table_state) if place.role == Role::Staging || table_state.is_complete(place) => {}
                Ok(_) => {
                    self.retry(place, earlier.remove(&place.number), &mut inspection)
                        .await?;
                }
            }
        }

        limit_findings(&mut inspection.findings);
        Ok(inspection)
    }

    pub(crate) async fn find_job_blocker(&mut self) -> Result<Option<Finding>, TargetError> {
        match concurrent::find_blocker(&self.db).await {
            Ok(finding) => Ok(finding),
            // An administrator can revoke access to `pg_stat_activity`.
            Err(error) if is_permanent(&error) => {
                self.recover(error.into()).await;
                Ok(None)
            }
            Err(error) => Err(self.recover(error.into()).await),
        }
    }

    async fn clean_up_and_read_states(&mut self) -> Result<TableStates, DbError> {
        self.types.clean_up(&self.db).await?;
        let table_states = integrity::read_table_states(&self.db, "true").await?;
        self.db.run("COMMIT").await?;
        Ok(table_states)
    }

    async fn retry(
        &mut self,
        place: &Place,
        schedule: Option<RetrySchedule>,
        inspection: &mut Inspection,
    ) -> Result<(), TargetError> {
        let start = Instant::now();
        let mut schedule = schedule.unwrap_or_else(|| RetrySchedule::new(start));
        if schedule.is_due(start) {
            let problems = match self.complete_alone(place).await {
                Ok(problems) => problems,
                Err(error) => match self.recover(error).await {
                    TargetError::Table(fault) if fault.kind == FaultKind::Diverged => {
                        inspection.faults.push(fault);
                        Vec::new()
                    }
                    TargetError::Table(fault) => vec![fault.problem],
                    error @ (TargetError::Target(_) | TargetError::Fenced) => return Err(error),
                },
            };
            schedule.record(start, problems);
        }

        inspection
            .findings
            .extend(schedule.findings(&self.db.own().name_of(place)));
        self.builds.keep_schedule(place.number, schedule);
        Ok(())
    }

    /// Adds a table's missing indexes and constraints in a separate transaction.
    async fn complete_alone(&mut self, place: &Place) -> Result<Vec<Problem>, ActionError> {
        self.cache.forget_place(place);
        self.begin_without_checkpoint().await?;
        self.db.link().shorten_lock_timeout().await?;
        indexes::drop_outdated_indexes(&self.db, place, &place.definition, Rows::Kept)
            .await
            .during(Step::Index, place)?;
        let problems = publish::complete(&self.db, &self.builds, place)
            .await
            .during(Step::Index, place)?;
        self.db.run("COMMIT").await?;
        Ok(problems)
    }
}
