//! Notices what others have done to the sink's tables, and retries the indexes and `NOT NULL`s that tables still lack.

use std::collections::HashMap;

use tokio::time::Instant;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::messages::{Name, Problem};
use towpath_copy::sink::{FaultKind, Inspection, Place, Role, TargetError};

use super::columns::{Rows, required_columns};
use super::errors::{describe, is_missing, is_permanent};
use super::tables::{COLUMN_SUMMARY, registration};
use super::{Session, indexes};
use crate::error::DbError;
use crate::ordered::backlog::{Backlog, limit_findings};
use crate::ordered::faults::{ActionError, During, Result, Step, TableError, VANISHED, divergence};

/// A registered table as it is now.
#[derive(Debug)]
pub(super) struct Survey {
    name: Name,
    /// Why the table must be loaded again. Empty if it is intact.
    damage: String,
    pub(super) indexes: Vec<String>,
    required: Vec<String>,
}

impl Survey {
    fn is_complete(&self, place: &Place) -> bool {
        indexes::wanted(&place.definition)
            .iter()
            .all(|index| self.indexes.contains(&index.name))
            && self.has_required_columns(place)
    }

    pub(super) fn has_required_columns(&self, place: &Place) -> bool {
        required_columns(&place.definition).all(|name| self.required.iter().any(|other| other == name))
    }
}

type Surveys = HashMap<(u64, Role), Survey>;

impl Session {
    /// Takes no lock on the tables. The catalog does not tell `TRUNCATE` from `VACUUM FULL`: both give a table a new file.
    pub(super) async fn survey(&self, condition: &str) -> Result<Surveys, DbError> {
        let sql = format!(
            "SELECT r.number, r.is_staging, (SELECT nspname FROM pg_namespace WHERE oid = c.relnamespace), c.relname, \
             CASE WHEN NOT r.columns <@ COALESCE(a.columns, '{{}}') THEN 'its columns were changed in the target' \
             WHEN c.oid = r.seen_oid AND c.relfilenode <> r.seen_file \
             THEN 'it was truncated or rewritten in the target' END, \
             (SELECT json_agg((SELECT relname FROM pg_class WHERE oid = indexrelid)) FROM pg_index WHERE indrelid = c.oid), \
             a.required FROM {}.relations r JOIN pg_class c ON c.oid = r.relation, \
             LATERAL (SELECT array_agg({COLUMN_SUMMARY} COLLATE \"default\"), json_agg(attname) FILTER (WHERE attnotnull) \
             FROM pg_attribute WHERE attrelid = c.oid AND attnum > 0) a(columns, required) WHERE {condition}",
            self.own
        );
        let rows = self.link.rows(&sql).await?.into_iter();
        let surveys = rows.filter_map(|[number, is_staging, schema, name, damage, indexes, required]| {
            let role = if is_staging == "t" {
                Role::Staging
            } else {
                Role::Visible
            };
            let [indexes, required] =
                [indexes, required].map(|names| serde_json::from_str(&names).unwrap_or_default());
            Some((
                (number.parse().ok()?, role),
                Survey {
                    name: Name { schema, name },
                    damage,
                    indexes,
                    required,
                },
            ))
        });
        Ok(surveys.collect())
    }

    /// Returns the table's survey, or why the table must be loaded again.
    pub(super) fn intact<'a>(&self, place: &Place, surveys: &'a Surveys) -> Result<&'a Survey, &'a str> {
        let survey = surveys.get(&(place.number, place.role));
        let survey = survey
            .filter(|survey| survey.name == self.name_of(place))
            .ok_or(VANISHED)?;
        if survey.damage.is_empty() {
            Ok(survey)
        } else {
            Err(&survey.damage)
        }
    }

    /// Call this before a table is registered again, which would hide its damage.
    pub(super) async fn require_intact(&self, place: &Place) -> Result<()> {
        let surveys = self.survey(&registration(&[place])).await?;
        self.intact(place, &surveys)
            .map(drop)
            .map_err(TableError::diverged)
    }

    pub(super) async fn inspect(&mut self, places: &[Place]) -> Result<Inspection, TargetError> {
        let mut inspection = Inspection::default();
        if let Err(error) = self.begin(self.committed_token, self.committed_token).await {
            return Err(self.recover(error).await);
        }
        let surveys = match self.survey_all().await {
            Ok(surveys) => surveys,
            Err(error) if is_permanent(&error) && !is_missing(&error) => {
                let message = format!(
                    "the target's tables could not be checked: {}",
                    describe(&error, Step::Alter)
                );
                let fix = format!(
                    "let the sink's user read the system catalogs and use schema {}",
                    self.own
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
        let mut earlier = std::mem::take(&mut self.backlogs);
        for place in places {
            match self.intact(place, &surveys) {
                Err(damage) => inspection
                    .faults
                    .push(place.fault(FaultKind::Diverged, divergence(damage))),
                Ok(survey) if place.role == Role::Staging || survey.is_complete(place) => {}
                Ok(_) => {
                    self.retry(place, earlier.remove(&place.number), &mut inspection)
                        .await?;
                }
            }
        }
        limit_findings(&mut inspection.findings);
        Ok(inspection)
    }

    async fn survey_all(&mut self) -> Result<Surveys, DbError> {
        if self.may_have_unused_types {
            self.may_have_unused_types = self.drop_unused_types().await?;
        }
        let surveys = self.survey("true").await?;
        self.link.run("COMMIT").await?;
        Ok(surveys)
    }

    async fn retry(
        &mut self,
        place: &Place,
        backlog: Option<Backlog>,
        inspection: &mut Inspection,
    ) -> Result<(), TargetError> {
        let start = Instant::now();
        let mut backlog = backlog.unwrap_or_else(|| Backlog::new(start));
        if backlog.is_due(start) {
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
            backlog.record(start, problems);
        }
        inspection.findings.extend(backlog.findings(&self.name_of(place)));
        self.backlogs.insert(place.number, backlog);
        Ok(())
    }

    /// Completes a table in a transaction of its own.
    async fn complete_alone(&mut self, place: &Place) -> Result<Vec<Problem>, ActionError> {
        self.columns.remove(&(place.number, place.role));
        self.begin(self.committed_token, self.committed_token).await?;
        self.match_indexes(place, &place.definition, Rows::Kept)
            .await
            .during(Step::Index, place)?;
        let problems = self.complete(place).await.during(Step::Index, place)?;
        self.link.run("COMMIT").await?;
        Ok(problems)
    }
}
