//! A history in a temporary file.

use std::path::PathBuf;
use std::sync::Arc;

use serde_json::{Value as Json, json};
use tempfile::TempDir;
use towpath_cdc::{CommonSettings, TableId};
use towpath_connect::{ConfigDef, ConfigMap, OffsetMap, SchemaBuilder};
use towpath_connector_kit::{ConnectorClass, Values};
use towpath_mysql_ddl::{Known, Options, Session};
use towpath_mysql_history::{Applied, HistorySettings, Schemas, Scope, define_keys};
use towpath_mysql_wire::Flavor;

pub(crate) const ONLY_TABLES: (&str, &str) =
    ("schema.history.internal.store.only.captured.tables.ddl", "true");

#[derive(Clone, Copy)]
pub(crate) struct Class;

impl ConnectorClass for Class {
    fn keys(self) -> ConfigDef {
        define_keys(towpath_cdc::keys::define(
            ConfigDef::new(),
            towpath_cdc::keys::Defaults::MYSQL,
        ))
        .read_as_null(|key| {
            matches!(
                key,
                "database.include.list" | "database.exclude.list" | "snapshot.locking.mode"
            )
        })
    }
}

pub(crate) struct History {
    directory: TempDir,
    flavor: Flavor,
    settings: ConfigMap,
    /// Every table of this database is captured, unless its name starts with an underscore.
    pub(crate) database: String,
}

impl History {
    pub(crate) fn new(flavor: Flavor, settings: &[(&str, &str)]) -> Self {
        Self {
            directory: TempDir::new().unwrap(),
            flavor,
            settings: settings.iter().copied().collect(),
            database: "shop".to_owned(),
        }
    }

    fn path(&self) -> PathBuf {
        self.directory.path().join("history")
    }

    pub(crate) fn write(&self, lines: &[impl ToString]) {
        let lines: Vec<_> = lines.iter().map(ToString::to_string).collect();
        std::fs::write(self.path(), lines.join("\n")).unwrap();
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        std::fs::read_to_string(self.path())
            .unwrap()
            .lines()
            .map(str::to_owned)
            .collect()
    }

    pub(crate) async fn open(&self) -> Schemas {
        let mut config = self.settings.clone();
        config.insert("topic.prefix", "db");
        config.insert(
            "schema.history.internal",
            "io.debezium.storage.file.history.FileSchemaHistory",
        );
        config.insert(
            "schema.history.internal.file.filename",
            self.path().to_str().unwrap(),
        );
        let values = Values::parse(Class, &config).unwrap();
        let common = CommonSettings::read(&values, "database").unwrap();
        let settings = HistorySettings::read(&values, &common).unwrap();
        let (tables, databases) = (self.database.clone(), self.database.clone());
        let scope = Scope {
            flavor: self.flavor,
            options: Options {
                is_mariadb: self.flavor == Flavor::MariaDb,
                release: common.modes.release,
                ignores_case: false,
                keeps_comments: false,
            },
            common,
            source_schema: SchemaBuilder::new_struct()
                .name("io.debezium.connector.mysql.Source")
                .build()
                .unwrap(),
            captures: Arc::new(move |id| id.namespace == tables && !id.name.starts_with('_')),
            captures_database: Arc::new(move |name| name == databases),
            admits_gtid_source: Arc::new(|source| source != "9-9"),
        };
        Schemas::open(&settings, scope, None).await.unwrap()
    }

    pub(crate) async fn recover(&self, position: &Json) -> Option<Schemas> {
        let mut schemas = self.open().await;
        schemas
            .recover(&offset(position))
            .await
            .unwrap()
            .then_some(schemas)
    }

    pub(crate) fn id(&self, name: &str) -> TableId {
        TableId {
            namespace: self.database.clone(),
            name: name.to_owned(),
        }
    }

    /// The tables of the database, such as `a(x,y) b?`. The question mark stands for an unknown definition.
    pub(crate) fn summary(&self, schemas: &Schemas) -> String {
        let describe = |(id, known): (&TableId, &Known)| match known {
            Known::Table(table) => {
                let columns: Vec<_> = table.columns.iter().map(|column| column.name.as_str()).collect();
                format!("{}({})", id.name, columns.join(","))
            }
            Known::Unknown(_) => format!("{}?", id.name),
        };
        let tables = schemas
            .catalog()
            .tables()
            .filter(|(id, _)| id.namespace == self.database);
        let mut tables: Vec<_> = tables.map(describe).collect();
        tables.sort();
        tables.join(" ")
    }
}

pub(crate) fn offset(json: &Json) -> OffsetMap {
    serde_json::from_str(&json.to_string()).unwrap()
}

pub(crate) fn at(pos: u64) -> Json {
    json!({"file": "log.000001", "pos": pos})
}

/// A record without `tableChanges`.
pub(crate) fn record(position: &Json, ddl: &str) -> Json {
    json!({"source": {"server": "db"}, "position": position, "databaseName": "shop", "ddl": ddl})
}

pub(crate) fn snapshot_start(mut position: Json) -> Json {
    position["snapshot"] = true.into();
    let mut start = record(
        &position,
        "SET character_set_server=latin1, collation_server=latin1_swedish_ci",
    );
    start["databaseName"] = "".into();
    start
}

pub(crate) async fn apply(schemas: &mut Schemas, sql: &str, position: &Json) -> Applied {
    let session = Session {
        database: "shop",
        ..Session::default()
    };
    schemas
        .apply(sql, session, None, &offset(position))
        .await
        .unwrap()
}
