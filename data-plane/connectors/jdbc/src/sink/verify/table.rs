//! A table that is being verified: which of its columns are compared, and the queries that read them. A scan pages by
//! key, so that no lock or snapshot lasts longer than one page.

use std::collections::{BTreeSet, HashSet};
use std::sync::Arc;

use towpath_connect::Value;
use towpath_connect::verify::{RowKey, TargetRow};
use towpath_sql_client::database::Database;
use towpath_sql_client::error::DbError;
use towpath_sql_client::table::TableId;

use super::expected::{Binding, Comparison};
use super::session::{ColumnType, Page, Role, TargetSession};
use super::values::{self, Rounding};
use crate::sink::binding::bind;
use crate::sink::cell::Kind;
use crate::sink::layout::{Field, Layout};
use crate::sink::settings::SinkSettings;
use crate::sink::store::{Coupling, Fallback, TableColumn, TableFacts, Target, TargetColumn, UniqueKey};
use crate::sink::tables::{Wanted, has_rows};

/// The size at which a page of a scan is cut off. Pages aim for half of it, because the rows beyond it are read twice.
const MAX_PAGE_BYTES: usize = 4 << 20;
/// The number of rows in the first page, and the factor by which pages grow. It is small because rows may be large.
const PAGE_GROWTH: usize = 16;
/// The maximum number of keys in one query. SQLite limits the depth of an expression to 1,000.
const KEYS_PER_QUERY: usize = 200;

pub(super) struct ComparedTable<S: TargetSession> {
    id: TableId,
    /// The description from the first use. `None` if the table did not exist, or is ignored.
    facts: Option<TableFacts>,
    is_ignored: bool,
    unique_keys: Vec<UniqueKey>,
    /// The key's columns, in the order of the first record's key. Empty until there is such a record.
    key: Vec<String>,
    /// The indexes into `key`, in the order of the table's index.
    index_order: Vec<usize>,
    /// The compared columns, beginning with those of `key`.
    names: Vec<Arc<str>>,
    types: Vec<S::Type>,
    pub(super) omitted: Vec<(String, String)>,
    /// The columns that have rounded a value.
    pub(super) rounded: BTreeSet<Arc<str>>,
    pub(super) has_exact_text: bool,
    scan: Option<Scan>,
}

/// The position of a scan.
#[derive(Clone)]
struct Scan {
    after: Option<RowKey>,
    /// The greatest key at the start, so that the scan ends although rows are added.
    last: RowKey,
    limit: usize,
}

impl<S: TargetSession> ComparedTable<S> {
    pub(super) async fn describe(session: &mut S, id: TableId) -> Result<Self, DbError> {
        let facts = session.store().describe(&id).await?;
        let unique_keys = session.unique_keys(&id).await?;
        Ok(Self::new(id, facts, unique_keys))
    }

    fn new(id: TableId, facts: Option<TableFacts>, unique_keys: Vec<UniqueKey>) -> Self {
        Self {
            id,
            facts,
            is_ignored: false,
            unique_keys,
            key: Vec::new(),
            index_order: Vec::new(),
            names: Vec::new(),
            types: Vec::new(),
            omitted: Vec::new(),
            rounded: BTreeSet::new(),
            has_exact_text: false,
            scan: None,
        }
    }

    /// Treats the table as if it did not exist, for as long as it has no rows.
    pub(super) async fn ignore_if_empty(&mut self, session: &mut S) -> Result<(), DbError> {
        if self.facts.is_some() && !has_rows(session.store(), S::DATABASE, &self.id).await? {
            *self = Self::new(self.id.clone(), None, Vec::new());
            self.is_ignored = true;
        }
        Ok(())
    }

    /// Binds a layout as the sink does. Each field without a column gets one that has no type.
    pub(super) fn target(&self, settings: &SinkSettings, layout: &Layout) -> Arc<Target> {
        let mut facts = self.facts.clone().unwrap_or_else(|| TableFacts {
            fingerprint: None,
            kind: "TABLE".to_owned(),
            columns: Vec::new(),
            coupling: Coupling::Independent,
            has_single_key: true,
        });

        let fields = layout.fields.iter();
        let absent = fields.filter(|field| layout.column(&facts, &field.name).is_none());
        let absent = absent.map(|field| TableColumn {
            name: field.name.clone(),
            sql_type: String::new(),
            declared: String::new(),
            compares_bytes: true,
            is_nullable: true,
            fallback: Fallback::Null,
        });
        let absent: Vec<TableColumn> = absent.collect();
        facts.columns.extend(absent);

        let wanted = Wanted {
            table: &self.id,
            layout,
            for_deletes: false,
        };
        Arc::new(bind(settings, wanted, 0, &facts))
    }

    /// See [`TargetReader::definition`](towpath_connect::verify::TargetReader::definition).
    pub(super) fn definition(&self) -> Vec<(String, String)> {
        let describe = |column: &TableColumn| {
            let is_declared = !column.declared.is_empty();
            let sql_type = if is_declared {
                &column.declared
            } else {
                &column.sql_type
            };
            let not_null = if column.is_nullable { "" } else { " NOT NULL" };
            let fallback = match column.fallback {
                Fallback::Null => "",
                Fallback::Constant | Fallback::Sequence => " with a default",
                Fallback::Identity | Fallback::Generated => " GENERATED",
            };
            (column.name.clone(), format!("{sql_type}{not_null}{fallback}"))
        };

        let columns = self.facts.iter().flat_map(|facts| &facts.columns).map(describe);
        let primary = self.unique_keys.iter().find(|key| key.is_primary);
        let primary = primary.map(|key| ("PRIMARY KEY".to_owned(), key.columns.join(", ")));
        columns.chain(primary).collect()
    }

    pub(super) fn has_key(&self) -> bool {
        !self.key.is_empty()
    }

    /// Identifies rows by the target's key, unless there is a key already.
    pub(super) fn set_key(&mut self, session: &S, target: &Target) -> Result<(), DbError> {
        if self.has_key() {
            return Ok(());
        }

        let key: Vec<String> = target.key_names().map(str::to_owned).collect();
        if self.facts.is_some() {
            self.index_order = index_order(&self.unique_keys, &key).ok_or_else(|| {
                DbError::Setting(format!(
                    "table \"{}\" has no primary key or unique index on exactly ({}), the key of its records; create \
                     one. If the source's key has changed and the sink follows it, backfill the table instead",
                    self.id,
                    key.join(", ")
                ))
            })?;
            let types = target.keys.iter().map(|index| {
                let column = &target.columns[*index];
                session.column_type(column, Role::Key).map_err(|reason| {
                    DbError::Setting(format!(
                        "key column \"{}\" of table \"{}\" cannot be compared: {reason}; verify the table without the sink",
                        column.name, self.id
                    ))
                })
            });
            self.types = types.collect::<Result<_, _>>()?;
            self.names = key.iter().map(|name| name.as_str().into()).collect();
        }
        self.key = key;
        Ok(())
    }

    /// Adds the columns that a layout writes. Columns that no record writes are never read.
    pub(super) fn add_columns(&mut self, session: &S, layout: &Layout, target: &Target) {
        for field in &layout.fields {
            let column = self
                .facts
                .as_ref()
                .and_then(|facts| layout.column(facts, &field.name));
            let Some(name) = column.map(|column| column.name.clone()) else {
                continue;
            };
            if self.position(&name).is_some() || self.is_omitted(&name) {
                continue;
            }

            let column_type = match target.columns.iter().find(|column| column.name == name) {
                Some(column) => session.column_type(column, role(layout, column)),
                None => Err("the database generates its values".to_owned()),
            };
            match column_type {
                Ok(column_type) => {
                    self.names.push(name.into());
                    self.types.push(column_type);
                }
                Err(reason) => self.omitted.push((name, reason)),
            }
        }
    }

    /// Returns how the target's rows are compared. The target's columns must have been added first.
    pub(super) fn binding(&self, target: &Arc<Target>, rounding: Rounding) -> Binding<S::Type> {
        let comparison = |column: &TargetColumn| match self.position(&column.name) {
            Some(index) => Comparison::As(self.types[index].clone()),
            None if self.is_omitted(&column.name) => Comparison::Omitted,
            None => Comparison::NoColumn,
        };
        let columns = target.columns.iter();
        Binding {
            table: self.id.to_string().into(),
            target: Arc::clone(target),
            columns: columns
                .map(|column| (Arc::from(column.name.as_str()), comparison(column)))
                .collect(),
            key: self.key_in(target),
            rounding,
            has_exact_text: self.has_exact_text,
        }
    }

    fn column(&self, name: &str) -> Option<&TableColumn> {
        self.facts
            .as_ref()?
            .columns
            .iter()
            .find(|column| column.name == name)
    }

    fn position(&self, name: &str) -> Option<usize> {
        self.names.iter().position(|other| **other == *name)
    }

    fn is_omitted(&self, name: &str) -> bool {
        self.omitted.iter().any(|(other, _)| other == name)
    }

    /// Returns the indexes of the key's columns in a target, or `None` if that has another key.
    fn key_in(&self, target: &Target) -> Option<Vec<usize>> {
        let find = |name: &String| {
            let mut keys = target.keys.iter().copied();
            keys.find(|index| target.columns[*index].name == *name)
        };
        let key: Option<Vec<usize>> = self.key.iter().map(find).collect();
        key.filter(|key| key.len() == target.keys.len())
    }

    pub(super) async fn scan(&mut self, session: &mut S) -> Result<Vec<TargetRow>, DbError> {
        let page = self.next_page(session).await;
        let (rows, scan) = self.if_unchanged(session, page).await?;
        self.scan = scan;
        Ok(rows)
    }

    pub(super) async fn fetch(&self, session: &mut S, keys: &[RowKey]) -> Result<Vec<TargetRow>, DbError> {
        let rows = self.rows_with_keys(session, keys).await;
        self.if_unchanged(session, rows).await
    }

    /// Returns the result of a read unless the table's definition has changed. The check follows the read, because an
    /// earlier check could race with DDL. A change is also reported in place of the read's own error.
    async fn if_unchanged<T>(&self, session: &mut S, result: Result<T, DbError>) -> Result<T, DbError> {
        let current = match Self::describe(session, self.id.clone()).await {
            Ok(current) => current,
            Err(error) => return result.and(Err(error)),
        };
        let is_unchanged = match (&self.facts, &current.facts) {
            (Some(before), Some(after)) => {
                before.columns == after.columns && index_order(&current.unique_keys, &self.key).is_some()
            }
            (None, Some(_)) if self.is_ignored => !has_rows(session.store(), S::DATABASE, &self.id).await?,
            (before, after) => before.is_none() && after.is_none(),
        };
        if is_unchanged {
            return result;
        }
        Err(DbError::Missing(
            "it was created, altered or dropped during the verification; verify it again".to_owned(),
        ))
    }

    async fn next_page(&self, session: &mut S) -> Result<(Vec<TargetRow>, Option<Scan>), DbError> {
        let scan = match self.scan.clone() {
            Some(scan) => Some(scan),
            None => self.begin_scan(session).await?,
        };
        let Some(mut scan) = scan else {
            return Ok((Vec::new(), None));
        };
        let Some(clauses) = self.page_clauses(&scan) else {
            return Err(unusable_key());
        };
        let (rows, bytes) = self.read(session, &clauses, MAX_PAGE_BYTES).await?;
        if let Some(row) = rows.last() {
            if scan.after.as_ref() == Some(&row.key) {
                return Err(unusable_key());
            }
            let fitting = MAX_PAGE_BYTES / 2 / (bytes / rows.len()).max(1);
            scan.after = Some(row.key.clone());
            scan.limit = fitting.clamp(1, scan.limit * PAGE_GROWTH);
        }
        Ok((rows, Some(scan)))
    }

    /// Starts a scan. Returns `None` if the table has no rows.
    async fn begin_scan(&self, session: &mut S) -> Result<Option<Scan>, DbError> {
        if self.facts.is_none() {
            return Ok(None);
        }

        // Reject a table with null keys, because a unique index allows any number of nulls, and no comparison finds
        // them.
        for name in &self.key {
            let table = self.id.quoted(S::DATABASE);
            let column = S::DATABASE.quoted(name);
            let sql = format!("SELECT 1 FROM {table} WHERE {column} IS NULL LIMIT 1");
            let is_nullable = self.column(name).is_some_and(|column| column.is_nullable);
            if is_nullable && !session.store().read(&sql).await?.is_empty() {
                return Err(DbError::Setting(format!(
                    "its key column \"{name}\" is null in some rows, so they cannot be told apart; delete those rows"
                )));
            }
        }

        let clauses = format!("ORDER BY {} LIMIT 1", self.order("DESC"));
        let (mut rows, _) = self.read(session, &clauses, MAX_PAGE_BYTES).await?;
        Ok(rows.pop().map(|row| Scan {
            after: None,
            last: row.key,
            limit: PAGE_GROWTH,
        }))
    }

    async fn rows_with_keys(&self, session: &mut S, keys: &[RowKey]) -> Result<Vec<TargetRow>, DbError> {
        let mut found = Vec::new();
        if self.facts.is_none() {
            return Ok(found);
        }
        for clauses in self.key_clauses(keys) {
            found.extend(self.read(session, &clauses, usize::MAX).await?.0);
        }
        // Remove duplicates, because keys that differ only in case may select the same row in different queries.
        let mut seen = HashSet::new();
        found.retain(|row| seen.insert(row.key.clone()));
        Ok(found)
    }

    /// Returns the rows that the clauses select, up to a size, and their size.
    async fn read(
        &self,
        session: &mut S,
        clauses: &str,
        max_bytes: usize,
    ) -> Result<(Vec<TargetRow>, usize), DbError> {
        let sql = self.select(clauses);
        let page = session.read(sql, &self.types, Page::new(max_bytes)).await?;
        if let Some(index) = page.unreadable {
            return Err(DbError::Setting(format!(
                "column \"{}\" has a value that cannot be compared, such as text that is not UTF-8 or a key that does \
                 not suit the column's type; correct it, or verify the table without the sink",
                self.names[index]
            )));
        }
        let rows: Option<Vec<TargetRow>> = page.rows.into_iter().map(|values| self.row(values)).collect();
        Ok((rows.ok_or_else(unusable_key)?, page.bytes))
    }

    fn row(&self, mut values: Vec<Value>) -> Option<TargetRow> {
        if !self.has_exact_text {
            values.iter_mut().skip(self.key.len()).for_each(values::normalize);
        }
        let key = values.iter().take(self.key.len()).map(values::key_text);
        let key = key.collect::<Option<RowKey>>()?;
        let cells = self.names.iter().cloned().zip(values.into_iter().map(Some));
        Some(TargetRow {
            key,
            cells: cells.collect(),
        })
    }

    fn select(&self, clauses: &str) -> String {
        let columns = self.types.iter().enumerate();
        let columns = columns.map(|(index, column_type)| column_type.select(self.qualified_column(index)));
        let columns: Vec<String> = columns.collect();
        let table = self.id.quoted(S::DATABASE);
        format!("SELECT {} FROM {table} AS t {clauses}", columns.join(","))
    }

    /// Returns a column's name with the table's alias. Without the alias, `ORDER BY` would sort by the selected
    /// expression of the same name.
    fn qualified_column(&self, index: usize) -> String {
        format!("t.{}", S::DATABASE.quoted(&self.names[index]))
    }

    fn order(&self, direction: &str) -> String {
        let term = |index: &usize| format!("{} {direction}", self.qualified_column(*index));
        self.index_order.iter().map(term).collect::<Vec<_>>().join(",")
    }

    /// Pairs each key column with its literal, in the order of the index. Returns `None` if no row can have the key.
    fn terms(&self, key: &[String]) -> Option<Vec<(String, String)>> {
        let term = |index: &usize| {
            Some((
                self.qualified_column(*index),
                self.types[*index].literal(key.get(*index)?)?,
            ))
        };
        self.index_order.iter().map(term).collect()
    }

    fn page_clauses(&self, scan: &Scan) -> Option<String> {
        let mut condition = self.bound(&scan.last, "<=")?;
        if let Some(after) = &scan.after {
            condition = format!("{} AND {condition}", self.bound(after, ">")?);
        }
        Some(format!(
            "WHERE {condition} ORDER BY {} LIMIT {}",
            self.order("ASC"),
            scan.limit
        ))
    }

    /// Compares the key's columns with a key lexicographically.
    fn bound(&self, key: &[String], operator: &str) -> Option<String> {
        let mut terms = self.terms(key)?;
        if S::DATABASE != Database::MySql {
            let (columns, literals): (Vec<String>, Vec<String>) = terms.into_iter().unzip();
            return Some(format!(
                "({}) {operator} ({})",
                columns.join(","),
                literals.join(",")
            ));
        }
        // Expand the comparison column by column, because MySQL and MariaDB do not use an index range for a row
        // comparison.
        let (column, literal) = terms.pop()?;
        let strict = operator.trim_end_matches('=');
        let mut condition = format!("{column} {operator} {literal}");
        for (column, literal) in terms.iter().rev() {
            condition = format!("({column} {strict} {literal} OR ({column} = {literal} AND {condition}))");
        }
        Some(condition)
    }

    /// Returns the `WHERE` clauses of the queries for these keys.
    fn key_clauses(&self, keys: &[RowKey]) -> Vec<String> {
        let conditions = keys.iter().filter_map(|key| {
            let terms = self.terms(key)?.into_iter();
            let terms: Vec<String> = terms
                .map(|(column, literal)| format!("{column} = {literal}"))
                .collect();
            Some(format!("({})", terms.join(" AND ")))
        });
        let conditions: Vec<String> = conditions.collect();
        let chunks = conditions.chunks(KEYS_PER_QUERY);
        chunks
            .map(|chunk| format!("WHERE {}", chunk.join(" OR ")))
            .collect()
    }
}

/// Finds a unique index on exactly these columns, and returns their indexes in its order.
fn index_order(unique_keys: &[UniqueKey], key: &[String]) -> Option<Vec<usize>> {
    let position = |name: &String| key.iter().position(|other| other == name);
    let mut candidates = unique_keys
        .iter()
        .filter(|unique| unique.columns.len() == key.len());
    candidates.find_map(|unique| unique.columns.iter().map(position).collect())
}

/// The role of a column that is not part of the key.
fn role(layout: &Layout, column: &TargetColumn) -> Role {
    // The sink treats Debezium's JSON type as plain text in a flattened record.
    let has_json_schema = |field: &Field| {
        field.origin == column.origin
            && field
                .semantic
                .as_ref()
                .is_some_and(|semantic| semantic.kind == Kind::Json)
    };
    if column.field_type.kind == Kind::Json || layout.fields.iter().any(has_json_schema) {
        Role::Json
    } else {
        Role::Plain
    }
}

fn unusable_key() -> DbError {
    DbError::Setting(
        "a row has a key by which it cannot be found again; verify the table without the sink".to_owned(),
    )
}
