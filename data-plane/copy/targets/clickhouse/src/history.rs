//! Keeps a table's deleted rows in a *history table*, which no reload replaces and the sink never drops.
//!
//! The history table is named after the storage, and has no stored description. It has a nullable column for each name
//! and type that a field has ever had, so no schema change conflicts with it. Rows are added before their tombstones,
//! and identified by a hash, so that a replay neither loses nor repeats one.

use std::collections::BTreeSet;

use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::sink::{Place, Role};

use crate::catalog::{Catalog, Columns};
use crate::client::Client;
use crate::errors::{ForTable, RequestError, Result};
use crate::inserts::{Change, history_insert};
use crate::session::Session;
use crate::sql::{identifier, list, literal};
use crate::storage::{DURABILITY, Field, Storage};

const DELETED_AT: &str = "_towpath_deleted_at";
const VIEW_SUFFIX: &str = "__history";

/// Whether the rows that this table loses must be kept. A staging table has the same changes as its visible table.
pub(crate) fn is_kept(place: &Place) -> bool {
    place.role == Role::Visible && place.definition.keeps_history()
}

pub(crate) fn table_name(storage: &Storage) -> String {
    format!("_history_{}", storage.final_name())
}

pub(crate) fn view_name(view: &str) -> String {
    format!("{view}{VIEW_SUFFIX}")
}

/// Returns each column of the history table with its value. `values` are those of the fields, in the table `alias`.
pub(crate) fn outputs(storage: &Storage, values: Vec<String>, alias: &str) -> Vec<(String, String)> {
    let number = storage.key.is_empty().then(|| format!("{alias}._row"));
    let identity = digest(values.iter().cloned().chain(number));

    let names = storage.fields.iter().map(|field| identifier(&column_name(field)));
    let mut outputs: Vec<_> = names.zip(values).collect();
    outputs.push(("_id".to_owned(), identity));
    outputs.push((DELETED_AT.to_owned(), "now64(6, 'UTC')".to_owned()));
    outputs
}

impl Session {
    /// Adds rows that are about to be deleted to the history.
    pub(crate) async fn keep_rows(
        &mut self,
        place: &Place,
        storage: &Storage,
        deleted: &[Change],
    ) -> Result<()> {
        if deleted.is_empty() {
            return Ok(());
        }
        self.prepare_history(place, storage).await?;
        let request = history_insert(self, place, storage, deleted)?;
        self.client.execute(request).await.for_table(place)
    }

    /// Adds the stored rows that match `condition` to the history.
    pub(crate) async fn keep_rows_where(&mut self, place: &Place, condition: &str) -> Result<()> {
        let storage = self.storage(place)?;
        self.flush().await?;
        self.prepare_history(place, &storage).await?;

        let values = storage
            .fields
            .iter()
            .map(|field| format!("_towpath.{}", field.quoted()));
        let (names, values): (Vec<_>, Vec<_>) = outputs(&storage, values.collect(), "_towpath")
            .into_iter()
            .unzip();
        let statement = format!(
            "INSERT INTO {} ({}) SELECT {} FROM {} AND {condition} AND {}",
            self.client.table(&table_name(&storage)),
            list(names),
            list(values),
            storage.visible_rows(&self.client),
            self.state.guard()
        );
        self.client.execute(statement).await.for_table(place)
    }

    /// Adds the rows that a reload has not found again to the history. The source has deleted them while the table took
    /// no changes, or without logging it.
    pub(crate) async fn keep_replaced_rows(
        &mut self,
        place: &Place,
        old: &Storage,
        new: &Storage,
    ) -> Result<()> {
        if !is_kept(place) {
            return Ok(());
        }
        // A damaged table cannot be read, and must not block the reload that repairs it.
        let columns = Columns::read(&self.client, &self.client.storage_database).await?;
        if old
            .fields
            .iter()
            .any(|field| columns.type_of(&old.table, &field.name).is_none())
        {
            return Ok(());
        }

        // Compare the old key, or else all common columns. Compare them as text, because their types may have changed.
        let is_common = |field: &&Field| new.fields.iter().any(|other| other.name == field.name);
        let mut compared = old.fields_of(&old.key);
        if compared.is_empty() || !compared.iter().all(is_common) {
            compared = old.fields.iter().filter(is_common).collect();
        }
        let identity = digest(compared.into_iter().map(Field::quoted));
        let mut condition = format!(
            "{identity} NOT IN (SELECT {identity} FROM {})",
            new.current_rows(&self.client)
        );

        // The rows that a new TTL has removed were not deleted.
        let ttl_field = new.layout.expiry.and_then(|(id, _)| new.field(id));
        let is_in_old = |field: &Field| {
            let mut fields = old.fields.iter();
            fields.any(|other| other.name == field.name && other.data_type.scalar.is_time())
        };
        if let Some(unexpired) = new
            .unexpired("_towpath")
            .filter(|_| ttl_field.is_some_and(is_in_old))
        {
            condition = format!("{condition} AND {unexpired}");
        }
        self.keep_rows_where(place, &condition).await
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

        let create = format!(
            "CREATE OR REPLACE VIEW {} DEFINER = CURRENT_USER SQL SECURITY DEFINER AS ({query}) COMMENT {}",
            client.view(&name),
            literal(&comment)
        );
        for statement in prepare_sql(client, storage).into_iter().chain([create]) {
            if let Some(error) = client.attempt(statement).await? {
                return Ok(Some(finding(error.to_string(), "fix the cause in ClickHouse")));
            }
        }
        Ok(None)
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

fn comment_prefix(client: &Client) -> String {
    format!(
        "History kept by Towpath in {}.",
        identifier(&client.storage_database)
    )
}

fn column_name(field: &Field) -> String {
    let data_type = field.data_type.scalar.to_string();
    format!("{}_{:08x}", field.name, crc32fast::hash(data_type.as_bytes()))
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
        format!("ALTER TABLE {table} {}", list(storage.fields.iter().map(add))),
    ]
}

/// Selects the current and the deleted rows. `columns` are those of the history table.
fn view_query(client: &Client, storage: &Storage, columns: &BTreeSet<String>) -> String {
    let current = |field: &Field| format!("_towpath.{} AS {}", field.quoted(), identifier(&field.alias));
    let deleted = |field: &Field| {
        let own = column_name(field);
        let has_other_type = |name: &&String| {
            **name != own && name.rsplit_once('_').is_some_and(|(stem, _)| stem == field.name)
        };
        let data_type = literal(&field.data_type.scalar.to_string());
        let earlier = columns
            .iter()
            .filter(has_other_type)
            .map(|name| format!("accurateCastOrNull(toString({}), {data_type})", identifier(name)));
        format!(
            "coalesce({})",
            list(std::iter::once(identifier(&own)).chain(earlier))
        )
    };

    format!(
        "SELECT {}, CAST(NULL AS Nullable(DateTime64(6, 'UTC'))) AS {DELETED_AT} FROM {} \
         UNION ALL SELECT {}, {DELETED_AT} FROM {} FINAL",
        list(storage.fields.iter().map(current)),
        storage.visible_rows(client),
        list(storage.fields.iter().map(deleted)),
        client.table(&table_name(storage))
    )
}
