//! Finds the users' views that truncate decimals.
//!
//! ClickHouse fixes the types of a view's columns when the view is created, and casts every result to them. After
//! [`crate::storage::scales`] has raised a scale, an older view on the copy's view therefore cuts off the new places.
//! The server does not list a view's dependents, so the candidates are the views whose SQL has the name of an affected
//! view.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::Deserialize;
use towpath_connect::{Finding, FindingKind, Severity};

use crate::catalog::Catalog;
use crate::client::Client;
use crate::errors::RequestError;
use crate::history;
use crate::names::history_view_name;
use crate::storage::scales::MIN_SHOWN_SCALE;
use crate::storage::{STORAGE_COMMENT, Storage};
use crate::types::MAX_PRECISION;

/// How long the stream waits while the server derives the types of one view.
const DESCRIBE_SECONDS: u32 = 2;

/// The last findings, which stay valid until one of the views changes.
#[derive(Default)]
pub(super) struct UserViews {
    views: Vec<View>,
    findings: Vec<Finding>,
}

/// A view with columns of 76 digits, which can be one of the copy's own.
#[derive(Deserialize, PartialEq)]
struct View {
    database: String,
    name: String,
    comment: String,
    query: String,
    /// The name and type of each such column.
    columns: Vec<(String, String)>,
}

impl UserViews {
    /// Reports each view that has fewer places than its query now returns, if the sink's user may see it.
    pub(super) async fn find_truncating_views(
        &mut self,
        client: &Client,
        tables: &[(u64, Arc<Storage>)],
        catalog: &Catalog,
    ) -> Result<Vec<Finding>, RequestError> {
        let mut names = BTreeSet::new();
        let mut raised = BTreeSet::new();
        for (_, storage) in tables {
            // A history can need more places than its table.
            let has_history = catalog.views.contains_key(&history_view_name(&storage.view));
            for field in storage.fields.iter().filter(|field| field.digits.is_some()) {
                if storage.is_raised(field) {
                    raised.insert(field.alias.as_str());
                } else if !has_history {
                    continue;
                }
                names.insert(storage.view.as_str());
            }
        }
        if names.is_empty() {
            return Ok(Vec::new());
        }

        let views = read_views(client).await?;
        if views != self.views {
            let mut findings = Vec::new();
            for view in find_readers(client, &views, names) {
                let column = view.find_truncated_column(client, &raised).await?;
                findings.extend(column.map(|column| view.finding(column)));
            }
            *self = Self { views, findings };
        }
        Ok(self.findings.clone())
    }
}

async fn read_views(client: &Client) -> Result<Vec<View>, RequestError> {
    // Skip the other database engines, because listing their tables can query another server.
    let is_local = "database IN (SELECT name FROM system.databases \
                    WHERE engine IN ('Atomic', 'Ordinary', 'Replicated') AND name != 'system')";
    let query = format!(
        "SELECT database, name, comment, as_select, columns FROM \
         (SELECT database, name, comment, as_select FROM system.tables \
         WHERE {is_local} AND engine IN ('View', 'MaterializedView')) AS views JOIN \
         (SELECT database AS owner, table, arraySort(groupArray((name, type))) AS columns FROM system.columns \
         WHERE {is_local} AND type LIKE '%Decimal({MAX_PRECISION},%' GROUP BY database, table) AS decimals \
         ON database = owner AND name = table ORDER BY database, name"
    );
    client.query(&query).await
}

/// Returns the users' views whose SQL has one of the `names`, or the name of another such view.
fn find_readers<'a>(client: &Client, views: &'a [View], names: BTreeSet<&'a str>) -> Vec<&'a View> {
    let prefixes = [STORAGE_COMMENT.to_owned(), history::views::comment_prefix(client)];
    let is_own = |view: &View| prefixes.iter().any(|prefix| view.comment.starts_with(prefix));
    let mut others: Vec<_> = views.iter().filter(|view| !is_own(view)).collect();
    let mut pending = Vec::from_iter(names);
    let mut readers = Vec::new();
    while let Some(name) = pending.pop() {
        for view in others.extract_if(.., |view| view.query.contains(name)) {
            pending.push(&view.name);
            readers.push(view);
        }
    }
    readers
}

impl View {
    /// Returns a column with a lower scale than the view's query has now. If the sink's user may not run that query,
    /// only the columns with one of the `raised` names are checked.
    async fn find_truncated_column(
        &self,
        client: &Client,
        raised: &BTreeSet<&str>,
    ) -> Result<Option<&str>, RequestError> {
        let describe = format!(
            "DESCRIBE ({}) SETTINGS describe_compact_output = 1, max_execution_time = {DESCRIBE_SECONDS}",
            self.query
        );
        let current: Option<BTreeMap<_, _>> = match client.query::<(String, String)>(&describe).await {
            Err(error) if error.is_outage() => return Err(error),
            outcome => outcome.ok().map(BTreeMap::from_iter),
        };

        let is_truncated = |name: &str, fixed: u8| match &current {
            Some(types) => types.get(name).and_then(|now| parse_scale(now)) > Some(fixed),
            None => fixed == MIN_SHOWN_SCALE && raised.contains(name),
        };
        let mut columns = self.columns.iter();
        let column =
            columns.find(|(name, fixed)| parse_scale(fixed).is_some_and(|fixed| is_truncated(name, fixed)));
        Ok(column.map(|(name, _)| name.as_str()))
    }

    fn finding(&self, column: &str) -> Finding {
        let message = format!(
            "view \"{}.{}\" truncates the values of \"{column}\", because it keeps the types from its creation, and the \
             copy now has more decimal places",
            self.database, self.name
        );
        let fix = "recreate the view without a column list, as in `CREATE OR REPLACE VIEW NAME AS SELECT …`; for a \
                   materialized view, recreate its table too";
        Finding::new(FindingKind::IncompleteCopy, Severity::Degraded, message, fix)
    }
}

/// Returns the scale of the first decimal of 76 digits in a type, such as `Nullable(Decimal(76, 10))`.
fn parse_scale(data_type: &str) -> Option<u8> {
    let (_, rest) = data_type.split_once(&format!("Decimal({MAX_PRECISION}, "))?;
    rest.split_once(')')?.0.parse().ok()
}
