//! Tracks which tables are temporarily unreadable, and why. The reader records outages, and `poll` reports them while
//! they last.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use towpath_connect::ConnectorError;

use crate::error::{DbError, Remedy};

/// The last error for each table or query that currently cannot be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outages(Arc<Mutex<BTreeMap<String, Arc<DbError>>>>);

impl Outages {
    pub(crate) fn note(&self, source: &str, error: DbError) {
        self.lock().insert(source.to_owned(), Arc::new(error));
    }

    /// Records a successful read of `source`. This clears connection errors for all tables, but keeps other tables'
    /// statement errors.
    pub(crate) fn end(&self, source: &str) {
        self.lock()
            .retain(|other, error| other != source && error.remedy() == Remedy::Retry);
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    /// The retriable error that `poll` returns when it has no records.
    pub(crate) fn error(&self) -> Option<ConnectorError> {
        let outages = self.lock();
        let (source, error) = outages.first_key_value()?;
        let attempt = format!("could not read {source}");
        Some(ConnectorError::retriable(attempt).with_source(Arc::clone(error)))
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Arc<DbError>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lost() -> DbError {
        DbError::Lost {
            database: "d".to_owned(),
            source: "gone".into(),
        }
    }

    #[test]
    fn successful_read_keeps_only_the_lock_errors_of_other_tables() {
        let outages = Outages::default();
        assert!(outages.error().is_none());
        outages.note("table \"a\"", lost());
        outages.note("table \"b\"", DbError::Busy("locked".into()));
        outages.note("table \"c\"", lost());
        outages.end("table \"c\"");
        assert_eq!(outages.error().unwrap().message(), "could not read table \"b\"");
        outages.end("table \"b\"");
        assert!(outages.is_empty());
    }
}
