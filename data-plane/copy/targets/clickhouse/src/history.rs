//! Keeps a table's deleted rows in a *history table*, which no reload replaces and the sink never drops.
//!
//! The history table is named after the storage, and has no stored description. It has a nullable column for each name
//! and type that a field has ever had, so no schema change conflicts with it. Rows are added before their tombstones,
//! and identified by a hash, so that a replay neither loses nor repeats one.

mod hiding;
mod reloads;

use std::collections::BTreeSet;
use std::ops::Range;

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::sink::{Place, Role};

pub(crate) use self::reloads::gap;
use crate::catalog::{Catalog, Columns};
use crate::client::{Client, Request};
use crate::dialect::stem;
use crate::errors::{ForTable, RequestError, Result};
use crate::session::Session;
use crate::sql::{identifier, list, literal};
use crate::storage::{DURABILITY, Field, Storage, scales};
use crate::writer::inserts::{Change, history_insert};

const DELETED_AT: &str = "_towpath_deleted_at";
/// The column that says whether the view shows a row. See [`hiding`] and [`Session::undo_kept_appends`].
const STATUS: &str = "_status";
const TABLE_PREFIX: &str = "_history_";
const VIEW_SUFFIX: &str = "__history";

/// Whether the rows that this table loses must be kept. A staging table has the same changes as its visible table.
pub(crate) fn is_kept(place: &Place) -> bool {
    place.role == Role::Visible && place.definition.keeps_history()
}

pub(crate) fn table_name(storage: &Storage) -> String {
    format!("{TABLE_PREFIX}{}", storage.final_name())
}

pub(crate) fn view_name(view: &str) -> String {
    format!("{view}{VIEW_SUFFIX}")
}

/// Returns each column of the history table with its value. `values` are those of the fields, in the table `alias`.
pub(crate) fn outputs(storage: &Storage, values: Vec<String>, alias: &str) -> Vec<(String, String)> {
    let identity = identity(storage, &values, alias);
    let names = storage.fields.iter().map(|field| identifier(&column_name(field)));
    let mut outputs: Vec<_> = names.zip(values).collect();
    outputs.push(("_id".to_owned(), identity));
    outputs.push((DELETED_AT.to_owned(), "now64(6, 'UTC')".to_owned()));
    outputs
}

fn identity(storage: &Storage, values: &[String], alias: &str) -> String {
    let number = storage.key.is_empty().then(|| format!("{alias}._row"));
    digest(values.iter().cloned().chain(number))
}

/// Returns the values of the fields in the table `_towpath`, with NULL for the `omitted` ones.
fn stored_values(storage: &Storage, omitted: &BTreeSet<String>) -> Vec<String> {
    let value = |field: &Field| {
        if omitted.contains(&field.name) {
            "NULL".to_owned()
        } else {
            format!("_towpath.{}", field.quoted())
        }
    };
    storage.fields.iter().map(value).collect()
}

impl Session {
    /// Adds rows that are about to be deleted to the history. `numbers` has each keyless row's `_row`.
    pub(crate) async fn keep_rows(
        &mut self,
        place: &Place,
        storage: &Storage,
        deleted: &[Change],
        numbers: &[u64],
    ) -> Result<()> {
        if deleted.is_empty() {
            return Ok(());
        }
        let request = |session: &mut Self| Ok(history_insert(session, place, storage, deleted, numbers)?);
        self.insert_history(place, storage, request).await
    }

    /// Adds the stored rows that match `condition` to the history.
    pub(crate) async fn keep_rows_where(&mut self, place: &Place, condition: &str) -> Result<()> {
        self.keep_rows_without(place, condition, &BTreeSet::new()).await
    }

    async fn keep_rows_without(
        &mut self,
        place: &Place,
        condition: &str,
        omitted: &BTreeSet<String>,
    ) -> Result<()> {
        let storage = self.storage(place)?;
        self.flush().await?;

        let outputs = outputs(&storage, stored_values(&storage, omitted), "_towpath");
        let (names, values): (Vec<_>, Vec<_>) = outputs.into_iter().unzip();
        let statement = format!(
            "INSERT INTO {} ({}) SELECT {} FROM {} AND {condition} AND {}",
            self.client.table(&table_name(&storage)),
            list(names),
            list(values),
            storage.visible_rows(&self.client),
            self.state.guard()
        );
        self.insert_history(place, &storage, |_| Ok(statement.clone().into()))
            .await
    }

    /// Takes back the keyless rows that an abandoned transaction has added and then truncated, because its replay records
    /// them under other numbers. `ranges` has their numbers.
    pub(crate) async fn undo_kept_appends(&self, storage: &Storage, ranges: &[Range<u64>]) -> Result<()> {
        let is_appended = |range: &Range<u64>| format!("(_row >= {} AND _row < {})", range.start, range.end);
        let table = self.client.table(&table_name(storage));
        let statement = format!(
            "INSERT INTO {table} (_id, {STATUS}) SELECT _id, 'undone' FROM {table} \
             WHERE _id IN (SELECT {} FROM {} AS _towpath WHERE {}) AND {}",
            identity(storage, &stored_values(storage, &BTreeSet::new()), "_towpath"),
            self.client.table(&storage.table),
            Vec::from_iter(ranges.iter().map(is_appended)).join(" OR "),
            self.state.guard()
        );
        // The server refuses if the table has no history.
        self.client.attempt(statement).await?;
        Ok(())
    }

    /// Sends `request`, and repeats it once if the user has dropped the history table since it was prepared.
    async fn insert_history(
        &mut self,
        place: &Place,
        storage: &Storage,
        request: impl Fn(&mut Self) -> Result<Request>,
    ) -> Result<()> {
        self.prepare_history(place, storage).await?;
        let first = request(self)?;
        match self.client.execute(first).await {
            Err(error) if error.is_any(&["UNKNOWN_TABLE"]) => self.prepared_histories.clear(),
            outcome => return outcome.for_table(place),
        }

        self.prepare_history(place, storage).await?;
        let second = request(self)?;
        self.client.execute(second).await.for_table(place)
    }

    /// Adds the rows of a table that is about to be dropped to the history, which outlasts it.
    pub(crate) async fn keep_dropped_rows(&mut self, place: &Place) -> Result<()> {
        if let Some(storage) = self.state.storage(place.mark())
            && self.can_keep(place, storage).await?
        {
            self.keep_rows_where(place, "true").await?;
        }
        Ok(())
    }

    /// Whether the table has a history, and is intact. A damaged table must not block its own reload or removal.
    async fn can_keep(&self, place: &Place, storage: &Storage) -> Result<bool> {
        if !is_kept(place) {
            return Ok(false);
        }
        let columns = Columns::read(&self.client, &self.client.storage_database).await?;
        let mut fields = storage.fields.iter();
        Ok(fields.all(|field| columns.type_of(&storage.table, &field.name).is_some()))
    }

    async fn prepare_history(&mut self, place: &Place, storage: &Storage) -> Result<()> {
        if !storage.layout.has_history {
            self.state
                .update(place.mark(), |storage| storage.layout.has_history = true);
        }
        for statement in prepare_sql(&self.client, storage) {
            if !self.prepared_histories.contains(&statement) {
                self.client.execute(statement.clone()).await.for_table(place)?;
                self.prepared_histories.insert(statement);
            }
        }
        Ok(())
    }

    /// Creates or updates the view of a table's current and deleted rows, if the table has or needs a history.
    pub(crate) async fn check_history(
        &self,
        place: &Place,
        storage: &Storage,
        catalog: &Catalog,
        columns: &Columns,
    ) -> Result<Option<Finding>, RequestError> {
        let client = &self.client;
        let existing = columns.0.get(&table_name(storage));
        if existing.is_none() && !is_kept(place) {
            return Ok(None);
        }

        let name = view_name(&storage.view);
        let finding = |reason: String, fix| {
            let message = format!("the view \"{name}\" cannot be created: {reason}");
            Finding::new(FindingKind::Setting, Severity::Degraded, message, fix)
        };
        if catalog.is_foreign(client, &name) || self.state.storages().any(|other| other.view == name) {
            return Ok(Some(finding(
                "its name is taken".to_owned(),
                "rename the other table or view",
            )));
        }

        let mut names: BTreeSet<_> = existing.into_iter().flat_map(|own| own.keys().cloned()).collect();
        let known = names.len();
        names.extend(storage.fields.iter().map(column_name));
        let query = view_query(client, storage, &names);
        let version = crc32fast::hash(format!("{} {query}", client.login.user).as_bytes());
        let comment = format!(
            "{}{} ({version:08x})",
            comment_prefix(client),
            identifier(&table_name(storage))
        );
        if names.len() == known
            && catalog
                .views
                .get(&name)
                .is_some_and(|view| view.comment == comment)
        {
            return Ok(None);
        }

        let refused = |error: RequestError| finding(error.to_string(), "fix the cause in ClickHouse");
        for statement in prepare_sql(client, storage) {
            if let Some(error) = client.attempt(statement).await? {
                return Ok(Some(refused(error)));
            }
        }

        // The rows of replaced storages can need more digits than the current rows.
        let known = storage.fields.iter().filter(|field| field.digits.is_some());
        let values = known.map(|field| (field, deleted_value(field, &names))).collect();
        let mut widened = storage.clone();
        widened.widen(&scales::measure(client, &table_name(storage), values).await?);

        let create = format!(
            "CREATE OR REPLACE VIEW {} DEFINER = CURRENT_USER SQL SECURITY DEFINER AS ({}) COMMENT {}",
            client.view(&name),
            view_query(client, &widened, &names),
            literal(&comment)
        );
        Ok(client.attempt(create).await?.map(refused))
    }

    /// Reports each history that stays with an earlier table of the same name, as after a swap of two source tables.
    pub(crate) fn find_hidden_histories(
        &self,
        tables: &[Place],
        catalog: &Catalog,
        columns: &Columns,
    ) -> Vec<Finding> {
        let keeping = tables.iter().filter(|place| is_kept(place));
        let storages: Vec<_> = keeping
            .filter_map(|place| self.state.storage(place.mark()))
            .collect();
        let in_use: BTreeSet<_> = storages.iter().map(|storage| table_name(storage)).collect();

        let finding = |storage: &Storage| {
            let own = table_name(storage);
            let earlier = format!("{TABLE_PREFIX}{}", stem(&storage.view));
            (!in_use.contains(&earlier) && catalog.tables.get(&earlier)?.rows > Some(0)).then_some(())?;

            let own_columns = columns.0.get(&own)?;
            let common = columns
                .0
                .get(&earlier)?
                .keys()
                .filter(|name| own_columns.contains_key(*name));
            let common = list(common.map(|name| identifier(name)));
            let [own, earlier] = [own, earlier].map(|name| self.client.table(&name));
            let message = format!(
                "\"{}\" lacks the history of an earlier table with its name, which is in {earlier}",
                view_name(&storage.view)
            );
            let fix = format!(
                "to merge them, run in ClickHouse: INSERT INTO {own} ({common}) SELECT {common} FROM {earlier}; \
                 DROP TABLE {earlier}"
            );
            Some(Finding::new(
                FindingKind::IncompleteCopy,
                Severity::Notice,
                message,
                fix,
            ))
        };
        storages.iter().filter_map(|storage| finding(storage)).collect()
    }

    /// Drops the history views whose table was renamed or dropped, or whose history table the user has dropped.
    pub(crate) async fn drop_history_views(&self, catalog: &Catalog) -> Result<(), RequestError> {
        let prefix = comment_prefix(&self.client);
        for view in catalog
            .views
            .values()
            .filter(|view| view.comment.starts_with(&prefix))
        {
            let is_needed = self.state.storages().any(|storage| {
                view.name.strip_suffix(VIEW_SUFFIX) == Some(&storage.view)
                    && catalog.tables.contains_key(&table_name(storage))
            });
            if !is_needed {
                self.client
                    .attempt(format!("DROP VIEW IF EXISTS {}", self.client.view(&view.name)))
                    .await?;
            }
        }
        Ok(())
    }
}

pub(crate) fn comment_prefix(client: &Client) -> String {
    format!(
        "History kept by Towpath in {}.",
        identifier(&client.storage_database)
    )
}

fn column_name(field: &Field) -> String {
    let data_type = field.data_type.scalar.to_string();
    format!("{}_{:08x}", field.name, crc32fast::hash(data_type.as_bytes()))
}

/// The inverse of [`column_name`]. Returns `None` for the sink's own columns.
fn field_name(column: &str) -> Option<&str> {
    let (name, _) = column.rsplit_once('_')?;
    (!column.starts_with('_')).then_some(name)
}

/// Returns an expression that hashes the text of `values`.
fn digest(values: impl Iterator<Item = String>) -> String {
    let texts = values.map(|value| format!("toString({value})"));
    format!("sipHash128(toString(tuple({})))", list(texts))
}

/// Returns the statements that give the history table a column for each field. They can be repeated.
fn prepare_sql(client: &Client, storage: &Storage) -> [String; 2] {
    let table = client.table(&table_name(storage));
    let add = |field: &Field| {
        format!(
            "ADD COLUMN IF NOT EXISTS {} {}",
            identifier(&column_name(field)),
            field.data_type.scalar.nullable()
        )
    };
    [
        format!(
            "CREATE TABLE IF NOT EXISTS {table} (_id FixedString(16), {DELETED_AT} DateTime64(6, 'UTC')) \
             ENGINE ReplacingMergeTree ORDER BY _id SETTINGS {DURABILITY}"
        ),
        format!(
            "ALTER TABLE {table} ADD COLUMN IF NOT EXISTS {STATUS} Enum8('shown' = 0, 'withheld' = 1, 'undone' = 2), {}",
            list(storage.fields.iter().map(add))
        ),
    ]
}

/// Returns a field's value in the history table, whose columns are `columns`.
fn deleted_value(field: &Field, columns: &BTreeSet<String>) -> String {
    let own = column_name(field);
    let has_other_type = |name: &&String| **name != own && field_name(name) == Some(&field.name);
    let data_type = literal(&field.data_type.scalar.to_string());
    let earlier = columns
        .iter()
        .filter(has_other_type)
        .map(|name| format!("accurateCastOrNull(toString({}), {data_type})", identifier(name)));
    format!(
        "coalesce({})",
        list(std::iter::once(identifier(&own)).chain(earlier))
    )
}

/// Selects the current and the deleted rows. `columns` are those of the history table.
fn view_query(client: &Client, storage: &Storage, columns: &BTreeSet<String>) -> String {
    let deleted = |field: &Field| storage.show(field, deleted_value(field, columns), true);
    format!(
        "SELECT {}, CAST(NULL AS Nullable(DateTime64(6, 'UTC'))) AS {DELETED_AT} FROM {} \
         UNION ALL SELECT {}, {DELETED_AT} FROM {} AS _towpath FINAL WHERE _towpath.{STATUS} = 'shown'",
        storage.shown_columns(),
        storage.visible_rows(client),
        list(storage.fields.iter().map(deleted)),
        client.table(&table_name(storage))
    )
}
