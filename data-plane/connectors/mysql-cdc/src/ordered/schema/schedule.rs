//! Decides when to run a *survey*, which reads table definitions from the server. Also tracks the tables for which a
//! survey becomes outdated before it is adopted.

use std::collections::BTreeSet;

use towpath_cdc::TableId;

/// The state of the surveys in one run. Invariants:
/// - A survey is wanted until this run has listed the server's tables.
/// - A survey can be adopted only once, and only if every statement since its start was noted.
pub(super) struct SurveySchedule {
    /// Whether this run has listed the server's tables. Every run lists them, because changed filters may select
    /// different tables.
    has_listed: bool,
    is_wanted: bool,
    /// What statements have named since the survey in flight began. `None` if no survey is in flight.
    mentioned: Option<Mentioned>,
}

/// The tables and databases that statements have named since a survey began, by `Scope::key`.
#[derive(Default)]
pub(super) struct Mentioned {
    tables: BTreeSet<TableId>,
    dropped_databases: BTreeSet<String>,
}

impl SurveySchedule {
    pub(super) fn new() -> Self {
        Self {
            has_listed: false,
            is_wanted: true,
            mentioned: None,
        }
    }

    pub(super) fn has_listed(&self) -> bool {
        self.has_listed
    }

    pub(super) fn mark_listed(&mut self) {
        self.has_listed = true;
    }

    pub(super) fn is_wanted(&self) -> bool {
        self.is_wanted
    }

    /// Notes whether any table's definition awaits its confirmation.
    pub(super) fn set_unconfirmed(&mut self, has_unconfirmed: bool) {
        self.is_wanted = !self.has_listed || has_unconfirmed;
    }

    /// Begins a survey, and returns whether it lists the server's tables.
    pub(super) fn begin(&mut self) -> bool {
        self.mentioned = Some(Mentioned::default());
        !self.has_listed || !self.is_wanted
    }

    /// Ends the survey, and returns what statements have named since it began. Returns `None` if no survey is in
    /// flight, as after a gap in the binlog.
    pub(super) fn end(&mut self) -> Option<Mentioned> {
        self.mentioned.take()
    }

    pub(super) fn mention_table(&mut self, key: &TableId) {
        if let Some(mentioned) = &mut self.mentioned {
            mentioned.tables.insert(key.clone());
        }
    }

    pub(super) fn mention_dropped_database(&mut self, namespace: String) {
        if let Some(mentioned) = &mut self.mentioned {
            mentioned.dropped_databases.insert(namespace);
        }
    }
}

impl Mentioned {
    pub(super) fn has_table(&self, key: &TableId) -> bool {
        self.tables.contains(key)
    }

    pub(super) fn has_database(&self, namespace: &str) -> bool {
        self.dropped_databases.contains(namespace)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn survey_is_wanted_until_the_tables_are_listed_and_confirmed() {
        let mut schedule = SurveySchedule::new();
        schedule.set_unconfirmed(false);
        assert!(schedule.is_wanted());

        schedule.mark_listed();
        schedule.set_unconfirmed(false);
        assert!(!schedule.is_wanted());
    }

    #[test]
    fn only_statements_during_a_survey_outdate_it() {
        let mut schedule = SurveySchedule::new();
        schedule.mention_dropped_database("before".to_owned());
        schedule.begin();
        schedule.mention_dropped_database("during".to_owned());

        let mentioned = schedule.end().unwrap();

        assert!(mentioned.has_database("during") && !mentioned.has_database("before"));
        assert!(schedule.end().is_none());
    }
}
