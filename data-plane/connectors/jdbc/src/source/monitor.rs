//! Discovers and monitors tables. When a table is added or removed, the connector requests a task reconfiguration.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorContext, ConnectorError, Finding, FindingKind, Severity};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::{DbError, Remedy};
use towpath_sql_client::table::TableId;

use super::filter::TableFilter;
use super::session::{FoundTable, Session};
use super::settings::{Progress, Selection, Settings};
use super::table::find_duplicate_name;
use super::{cursor, engines};

/// How long the database may take to list its tables.
const LIST_TIMEOUT: Duration = Duration::from_secs(60);
/// The retry interval until the first table listing succeeds.
const FIRST_LIST_INTERVAL: Duration = Duration::from_secs(1);
/// The polling interval while a table is missing or the listing fails. It is short so that the finding clears soon
/// after the problem is fixed.
const RECHECK_INTERVAL: Duration = Duration::from_secs(5);
/// After a search for a missing table, the monitor pauses for at least this multiple of the search's duration, to limit
/// the load on the database.
const PAUSE_FACTOR: u32 = 10;
/// The maximum number of table names in a warning.
const MAX_NAMES: usize = 20;

/// The result of listing the database's tables.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Listed {
    pub(crate) tables: Vec<TableId>,
    /// The include list entries that match no table, not even an excluded one.
    pub(crate) missing: Vec<String>,
}

impl Listed {
    /// Returns the missing entries that make the connector degraded. A pattern may be meant for future tables, so it
    /// counts only if there is no table at all.
    pub(crate) fn missing_inputs(&self) -> impl Iterator<Item = &String> {
        self.missing.iter().filter(|entry| self.is_required(entry))
    }

    fn is_required(&self, entry: &str) -> bool {
        self.tables.is_empty() || !entry.contains(['*', '+', '?', '|', '[', '{'])
    }
}

/// The latest table list, shared with the connector. The std mutex is never held across an await.
#[derive(Debug, Default)]
pub(crate) struct Listing {
    latest: Mutex<Option<Listed>>,
}

impl Listing {
    pub(crate) fn latest(&self) -> Option<Listed> {
        self.latest.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Stores the list and returns whether it changed. A different order counts as a change.
    fn replace(&self, listed: Listed) -> bool {
        let mut known = self.latest.lock().unwrap_or_else(PoisonError::into_inner);
        let is_new = known.as_ref() != Some(&listed);
        *known = Some(listed);
        is_new
    }
}

/// Polls the database for its list of tables.
pub(crate) struct Monitor {
    settings: Arc<Settings>,
    listing: Arc<Listing>,
    session: Option<Box<dyn Session>>,
    /// The unmatched filter entries that were last logged.
    logged_missing: Vec<String>,
    /// When the listing began to fail, and its last error.
    failure: Option<(Instant, String)>,
    include_key: &'static str,
}

impl Monitor {
    pub(crate) fn new(
        settings: Arc<Settings>,
        listing: Arc<Listing>,
        session: Box<dyn Session>,
        include_key: &'static str,
    ) -> Self {
        Self {
            settings,
            listing,
            session: Some(session),
            logged_missing: Vec::new(),
            failure: None,
            include_key,
        }
    }

    /// Fetches the initial table list, waiting up to the configured startup limit. If it is not available by then,
    /// [`Self::watch`] keeps trying.
    ///
    /// # Errors
    /// Fails if the database rejects the request or two tables would share a topic.
    pub(crate) async fn load_initial_tables(&mut self) -> Result<(), ConnectorError> {
        match timeout(self.settings.limits.startup, self.refresh()).await {
            Ok(Ok(_)) => Ok(()),
            Ok(Err(error)) if error.remedy() == Remedy::Fail => {
                Err(error.during("could not list the tables"))
            }
            Ok(Err(error)) => {
                self.warn_once(&error);
                Ok(())
            }
            Err(_) => {
                self.session = None;
                tracing::warn!(
                    "listing the tables is taking a long time; tasks will start reading when it completes"
                );
                Ok(())
            }
        }
    }

    /// Polls for table changes until cancelled or until the connector fails.
    pub(crate) async fn watch(mut self, context: ConnectorContext, cancel: CancellationToken) {
        tokio::select! {
            () = cancel.cancelled() => {}
            () = self.refresh_loop(&context) => {}
        }
        if let Some(session) = self.session.take() {
            session.close().await;
        }
    }

    async fn refresh_loop(&mut self, context: &ConnectorContext) {
        let mut listing_time = Duration::ZERO;
        loop {
            context.report_findings(self.findings());
            let longest = match self.listing.latest() {
                None => FIRST_LIST_INTERVAL,
                Some(_) if self.failure.is_some() => RECHECK_INTERVAL,
                Some(listed) if listed.tables.is_empty() || listed.missing_inputs().next().is_some() => {
                    RECHECK_INTERVAL.max(listing_time * PAUSE_FACTOR)
                }
                Some(_) => Duration::MAX,
            };
            let interval = longest.min(self.settings.limits.table_interval);
            sleep(interval.max(Duration::from_millis(1))).await;

            let began = Instant::now();
            let outcome = self.refresh().await;
            listing_time = began.elapsed();
            match outcome {
                Ok(false) => {}
                Ok(true) => {
                    tracing::info!("the list of tables changed");
                    context.request_task_reconfiguration();
                }
                Err(error @ DbError::Setting(_)) => {
                    context.raise_error(error.during("could not continue with these tables"));
                    return;
                }
                Err(error) => self.warn_once(&error),
            }
        }
    }

    fn findings(&self) -> Vec<Finding> {
        let listed = self.listing.latest();
        let mut findings = Vec::new();
        if let Some((since, error)) = &self.failure
            && since.elapsed() >= RECHECK_INTERVAL
        {
            // Report `Failing` if no listing has succeeded yet, because no task has anything to read then.
            let severity = if listed.is_some() {
                Severity::Degraded
            } else {
                Severity::Failing
            };
            let message = format!("the tables cannot be listed, so new ones are not copied: {error}");
            let fix = "check the database and the user's privileges; the connector retries";
            findings.push(Finding::new(FindingKind::Unavailable, severity, message, fix));
        }

        let patterns = listed
            .iter()
            .flat_map(|listed| listed.missing.iter().filter(|entry| !listed.is_required(entry)));
        let patterns: Vec<_> = patterns
            .take(MAX_NAMES)
            .map(|entry| format!("`{entry}`"))
            .collect();
        if !patterns.is_empty() {
            let message = format!("no table matches {} of the include list yet", patterns.join(", "));
            let fix = "correct the pattern, unless it is for future tables";
            findings.push(
                Finding::new(FindingKind::MissingInput, Severity::Notice, message, fix)
                    .with_key(self.include_key),
            );
        }
        findings
    }

    /// Refreshes the table list and returns whether it changed.
    async fn refresh(&mut self) -> Result<bool, DbError> {
        let mut session = match self.session.take() {
            Some(session) => session,
            None => engines::open(&self.settings.connection).await?,
        };
        let listed = timeout(LIST_TIMEOUT, list(session.as_mut(), &self.settings)).await;
        let listed = match listed.map_err(|error| DbError::lost(&self.settings.connection.url, error))? {
            Ok(listed) => listed,
            Err(error) => {
                session.close().await;
                return Err(error);
            }
        };
        self.session = Some(session);
        self.failure = None;
        check(&listed.tables, &self.settings.progress)?;
        self.warn_of_missing(&listed);
        Ok(self.listing.replace(listed))
    }

    /// Logs the error once per outage.
    fn warn_once(&mut self, error: &DbError) {
        let since = self.failure.take().map(|(since, _)| since);
        self.failure = Some((since.unwrap_or_else(Instant::now), Chain(error).to_string()));
        if since.is_none() {
            tracing::warn!(error = %Chain(error), "the tables could not be listed; trying again");
        }
    }

    /// Warns about filter entries that match no table, once for each distinct set of entries.
    fn warn_of_missing(&mut self, listed: &Listed) {
        let settings = &self.settings;
        let database = &settings.connection.url;
        let tables = &listed.tables;
        let mut missing = listed.missing.clone();
        if missing.is_empty() && tables.is_empty() {
            missing.push("any table".to_owned());
        }

        if missing == self.logged_missing {
            return;
        }
        if !missing.is_empty() {
            let names = |names: Vec<String>| names.into_iter().take(MAX_NAMES).collect::<Vec<_>>().join(", ");
            let found = names(tables.iter().map(TableId::to_string).collect());
            let types = settings.selection.types.join(", ");
            let missing = names(missing.clone());
            tracing::warn!(
                %database, %missing, %found, %types,
                "no table matches these filter entries; waiting for them to appear. Check the names, \
                 `schema.pattern`, `catalog.pattern`, `table.types` and the user's rights"
            );
        }
        self.logged_missing = missing;
    }
}

/// Lists the tables that the configuration selects, in the order that JDBC would list them.
pub(crate) async fn list(session: &mut dyn Session, settings: &Settings) -> Result<Listed, DbError> {
    let selection = &settings.selection;
    let database = settings.database();
    let is_of_type = |found: &FoundTable| {
        let mut types = selection.types.iter();
        types.any(|kind| kind.eq_ignore_ascii_case(&found.kind))
    };
    let accepts = |found: &FoundTable| is_of_type(found) && selection.filter.accepts(&found.table, database);

    let mut found = session.tables(selection).await?;
    found.retain(is_of_type);
    let mut existing: Vec<TableId> = found.iter().map(|found| found.table.clone()).collect();
    found.retain(accepts);
    let tables: Vec<TableId> = found.iter().map(|found| found.table.clone()).collect();

    let missing = selection.filter.without_table(&tables, database);
    if !missing.is_empty()
        && let Some(everywhere) = everywhere(settings)
    {
        let missing = TableFilter::new(missing, []);
        let mut others = session.tables(&everywhere).await?;
        others.retain(|other| accepts(other) && missing.accepts(&other.table, database));
        found.extend(without_duplicate_names(others, &tables));
    }

    found.sort();
    let tables: Vec<TableId> = found.into_iter().map(|found| found.table).collect();
    existing.extend_from_slice(&tables);
    let missing = selection.filter.without_table(&existing, database);
    Ok(Listed {
        tables,
        missing: missing.into_iter().map(str::to_owned).collect(),
    })
}

/// Drops tables whose name is not unique, since it is unclear which one the filter means.
fn without_duplicate_names(others: Vec<FoundTable>, tables: &[TableId]) -> Vec<FoundTable> {
    let mut counts: HashMap<String, usize> = HashMap::new();
    let names = others.iter().map(|other| &other.table).chain(tables);
    for table in names {
        *counts.entry(table.name.clone()).or_default() += 1;
    }
    let is_only = |other: &FoundTable| counts.get(&other.table.name) == Some(&1);
    others.into_iter().filter(is_only).collect()
}

/// Returns a selection that searches all MySQL databases, as the Java drivers do by default. It is only a fallback for
/// filter entries that match nothing in the URL's database, because same-named tables in two databases would conflict.
fn everywhere(settings: &Settings) -> Option<Selection> {
    let only_current = settings
        .connection
        .properties
        .any_flag(&["nullDatabaseMeansCurrent", "nullCatalogMeansCurrent"]);
    let is_restricted = settings.selection.catalog_pattern.is_some() || only_current == Some(true);
    (settings.database() == Database::MySql && !is_restricted).then(|| Selection {
        catalog_pattern: Some("%".to_owned()),
        ..settings.selection.clone()
    })
}

/// Checks that these tables have distinct topics and a valid column configuration.
fn check(tables: &[TableId], progress: &Progress) -> Result<(), DbError> {
    if let Some((one, other)) = find_duplicate_name(tables) {
        return Err(DbError::Setting(format!(
            "tables \"{one}\" and \"{other}\" have the same name, so their records would go to the same topic; name \
             one of them by its qualified name in the filter, or narrow `schema.pattern` or `catalog.pattern`"
        )));
    }
    for table in tables {
        cursor::configured(progress, Some(table))?;
    }
    Ok(())
}
