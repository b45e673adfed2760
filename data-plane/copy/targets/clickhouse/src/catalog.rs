//! Reads what the server has in the copy's two databases. These system tables need no privileges.

use std::collections::{BTreeMap, BTreeSet};

use serde::Deserialize;
use towpath_connect::sql::clickhouse::quote_identifier;

use crate::client::Client;
use crate::errors::{EMPTIED, MISSING_ROW, RequestError, STORAGE_LOST};
use crate::sql::{list, literal};
use crate::storage::{Dependent, Storage, view_comment_prefix};

#[derive(Default)]
pub(crate) struct Catalog {
    /// The objects in the user's database, by name.
    pub(crate) views: BTreeMap<String, Object>,
    /// The objects in the storage database, by name.
    pub(crate) tables: BTreeMap<String, Object>,
    /// The views that read a storage as the sink's do, but have another comment.
    recommented: BTreeSet<String>,
}

/// A table or a view.
#[derive(Deserialize)]
pub(crate) struct Object {
    database: String,
    pub(crate) name: String,
    pub(crate) uuid: String,
    engine: String,
    /// The engine with its clauses. Empty in the user's database.
    pub(crate) engine_full: String,
    pub(crate) comment: String,
    pub(crate) parts: Option<u64>,
    pub(crate) rows: Option<u64>,
    /// The database and name of each materialized view that reads the inserts.
    pub(crate) dependents: Vec<(String, String)>,
}

/// The type of each column, by table and column name.
#[derive(Default)]
pub(crate) struct Columns(pub(crate) BTreeMap<String, BTreeMap<String, String>>);

impl Catalog {
    pub(crate) async fn read(client: &Client) -> Result<Self, RequestError> {
        // Count rows only in the storage database, because counting the rows of a user's table could query another
        // server.
        let query = format!(
            "SELECT database, name, uuid, engine, engine_full, comment, active_parts, total_rows, \
             arrayZip(dependencies_database, dependencies_table) FROM system.tables WHERE database = {} UNION ALL \
             SELECT database, name, uuid, engine, '', comment, NULL, NULL, \
             arrayZip(dependencies_database, dependencies_table) FROM system.tables WHERE database = {}",
            literal(&client.storage_database),
            literal(&client.database)
        );
        let mut catalog = Self::default();
        for object in client.query::<Object>(&query).await? {
            let objects = if object.database == client.database {
                &mut catalog.views
            } else {
                &mut catalog.tables
            };
            objects.insert(object.name.clone(), object);
        }
        catalog.recommented = catalog.find_recommented(client).await?;
        Ok(catalog)
    }

    async fn find_recommented(&self, client: &Client) -> Result<BTreeSet<String>, RequestError> {
        let prefix = view_comment_prefix(client);
        let others = self
            .views
            .values()
            .filter(|view| view.engine == "View" && !view.comment.starts_with(&prefix));
        let names = list(others.map(|view| literal(&view.name)));
        if names.is_empty() {
            return Ok(BTreeSet::new());
        }

        let query = format!(
            "SELECT name, as_select FROM system.tables WHERE database = {} AND name IN ({names})",
            literal(&client.database)
        );
        let database = &client.storage_database;
        let sources = [
            format!(" FROM {database}."),
            format!(" FROM {}.", quote_identifier(database)),
        ];
        let is_own = |sql: &str| {
            sql.contains(" AS _towpath FINAL ") && sources.iter().any(|source| sql.contains(source))
        };
        let views = client.query::<(String, String)>(&query).await?.into_iter();
        Ok(views
            .filter(|(_, sql)| is_own(sql))
            .map(|(name, _)| name)
            .collect())
    }

    /// Returns a storage's table, unless it was dropped, renamed or replaced.
    pub(crate) fn find(&self, storage: &Storage) -> Option<&Object> {
        self.tables
            .get(&storage.table)
            .filter(|table| table.uuid == storage.uuid)
    }

    /// Whether an object that this sink did not create has this name in the user's database.
    pub(crate) fn is_foreign(&self, client: &Client, name: &str) -> bool {
        let is_own =
            |view: &Object| view.engine == "View" && view.comment.starts_with(&view_comment_prefix(client));
        !self.views.get(name).is_none_or(is_own) && !self.recommented.contains(name)
    }

    pub(crate) async fn dependents(
        &self,
        client: &Client,
        table: &str,
    ) -> Result<Vec<Dependent>, RequestError> {
        let mut dependents = Vec::new();
        for (database, name) in self.tables.get(table).map_or(&[][..], |table| &table.dependents) {
            let query = format!(
                "SELECT uuid FROM system.tables WHERE database = {} AND name = {}",
                literal(database),
                literal(name)
            );
            dependents.push(Dependent {
                name: format!("{database}.{name}"),
                uuid: client.query(&query).await?.pop().map(|(uuid,)| uuid),
            });
        }
        Ok(dependents)
    }
}

impl Columns {
    pub(crate) async fn read(client: &Client, database: &str) -> Result<Self, RequestError> {
        let query = format!(
            "SELECT table, name, type FROM system.columns WHERE database = {}",
            literal(database)
        );
        let mut columns = Self::default();
        for (table, name, data_type) in client.query(&query).await? {
            columns.0.entry(table).or_default().insert(name, data_type);
        }
        Ok(columns)
    }

    pub(crate) fn names(&self, table: &str) -> impl Iterator<Item = &str> {
        self.0
            .get(table)
            .into_iter()
            .flat_map(BTreeMap::keys)
            .map(String::as_str)
    }

    pub(crate) fn type_of(&self, table: &str, column: &str) -> Option<&String> {
        self.0.get(table)?.get(column)
    }
}

/// Returns the reason why a committed storage no longer has its rows, if it has lost them.
pub(crate) fn loss(storage: &Storage, catalog: &Catalog) -> Option<&'static str> {
    match catalog.find(storage) {
        Some(_) if storage.lacks_rows => Some(MISSING_ROW),
        Some(table) => (storage.has_rows && table.rows == Some(0)).then_some(EMPTIED),
        None => Some(STORAGE_LOST),
    }
}

/// Returns the reason why a storage cannot take inserts as described, if any. Columns that a user has added are
/// allowed.
pub(crate) fn damage(storage: &Storage, catalog: &Catalog, columns: &Columns) -> Option<&'static str> {
    if catalog.find(storage).is_none() {
        return Some(STORAGE_LOST);
    }
    let mut fields = storage.fields.iter();
    fields
        .any(|field| columns.type_of(&storage.table, &field.name) != Some(&field.data_type.to_string()))
        .then_some("its columns were changed in the target")
}
