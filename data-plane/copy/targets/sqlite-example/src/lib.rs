//! An example target for ordered copies: `kcctl replicate --ordered --to sqlite:///PATH`. Read this file first, and
//! then `actions.rs`.
//!
//! It is kept short, and is not for production. A file holds one copy. Only keys are indexed, so cascades and changes to
//! keyless tables scan the table. A reload drops any indexes and triggers that a user has added.

mod actions;
mod database;
mod dialect;
mod reader;
mod rows;
mod state;

use std::path::PathBuf;
use std::sync::Arc;

use async_trait::async_trait;
use towpath_connect::config_def::KeyResult;
use towpath_connect::database_url::file_path;
use towpath_connect::target::{TargetDeclaration, URL};
use towpath_connect::{ConfigMap, ConfigWarning, ConnectorError, Plugin, Result, TopicPartition};
use towpath_connector_kit::SettingError;
use towpath_copy::sink::{
    Action, CopyConnector, FaultKind, Found, Inspection, Lookup, Page, Pages, Place, Settings, Stored,
    Target, TargetError, TargetPlugin,
};
use towpath_copy::translation::{Dialect, Translator};
use towpath_copy::verify::TargetReader;

use crate::database::{Database, table_error, target_error};
use crate::dialect::SqliteDialect;
use crate::reader::Reader;

/// The plugins of this crate.
pub fn plugins() -> Vec<Plugin> {
    vec![CopyConnector::<SqliteTarget>::plugin(
        "com.example.SqliteSinkConnector",
        env!("CARGO_PKG_VERSION"),
    )]
}

/// A SQLite file that holds a copy. SQLite can roll back DDL too, so the default `Atomicity::Full` applies.
#[derive(Debug)]
pub struct SqliteTarget {
    sink: String,
    database: Database,
}

#[async_trait]
impl Target for SqliteTarget {
    fn from_config(connector: &str, config: &ConfigMap) -> Result<Self> {
        Ok(Self {
            sink: connector.to_owned(),
            database: Database::new(path(config)?),
        })
    }

    async fn open(&mut self) -> Result<Stored, TargetError> {
        self.database.disconnect();
        let sink = self.sink.clone();
        Ok(self.database.run(move |db| state::open(db, &sink)).await?)
    }

    fn dialect(&self) -> Arc<dyn Dialect> {
        Arc::new(SqliteDialect)
    }

    async fn execute(&mut self, actions: &[Action]) -> Result<(), TargetError> {
        let actions = actions.to_vec();
        self.database
            .run(move |db| actions.iter().try_for_each(|action| actions::perform(db, action)))
            .await
    }

    /// Returns every row, which is correct because the sink filters them. A real target uses an index.
    async fn find(&mut self, lookup: &Lookup, found: &mut Found) -> Result<(), TargetError> {
        let Lookup { place, columns, .. } = lookup.clone();
        let rows = self.database.run(move |db| {
            rows::find_all(db, &place, &columns).map_err(table_error(&place, FaultKind::Diverged))
        });
        *found = rows.await?;
        Ok(())
    }

    async fn read_journal(&mut self, pages: &Pages) -> Result<Vec<Page>, TargetError> {
        let pages = pages.clone();
        let read = self
            .database
            .run(move |db| state::read_journal(db, &pages).map_err(target_error));
        Ok(read.await?)
    }

    /// Detects dropped tables and columns. Deleted rows are noticed only when the source changes one of them.
    async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection, TargetError> {
        let mut inspection = Inspection::default();
        for place in tables {
            let place = place.clone();
            let probe = self
                .database
                .run(move |db| rows::probe(db, &place).map_err(table_error(&place, FaultKind::Diverged)));
            match probe.await {
                Err(TargetError::Table(fault)) => inspection.faults.push(fault),
                other => other?,
            }
        }
        Ok(inspection)
    }

    async fn close(&mut self) {
        self.database.disconnect();
    }
}

#[async_trait]
impl TargetPlugin for SqliteTarget {
    fn declaration() -> TargetDeclaration {
        TargetDeclaration::file("SQLite", &["sqlite"], "sqlite:///PATH")
    }

    async fn validate(config: &ConfigMap, results: &mut [KeyResult]) -> Vec<ConfigWarning> {
        let (Ok(path), Ok(settings)) = (path(config), Settings::from_config(config)) else {
            // Return no warnings, because `results` already has these errors.
            return Vec::new();
        };

        if path.is_dir() || !path.parent().is_some_and(std::path::Path::is_dir) {
            let error = SettingError::new(URL, "must name a file in a directory that exists on the worker");
            SettingError::add_to_results(vec![error], results);
        }

        settings
            .translator(Arc::new(SqliteDialect))
            .check(config)
            .warnings
    }

    async fn reset(config: &ConfigMap, offsets: &[(TopicPartition, Option<i64>)]) -> Result<()> {
        let sink = config.get("name").unwrap_or_default().to_owned();
        let offsets = offsets.to_vec();
        let mut database = Database::new(path(config)?);
        let reset = database.run(move |db| {
            let stored = state::open(db, &sink)?;
            state::reset(db, stored.token, &stored.reset_stream(&offsets)?).map_err(target_error)
        });
        reset.await
    }

    async fn reader(config: &ConfigMap) -> Result<Box<dyn TargetReader>> {
        let translator = Translator::from_config(Arc::new(SqliteDialect), config)?;
        Ok(Box::new(Reader::new(Database::new(path(config)?), translator)))
    }
}

fn path(config: &ConfigMap) -> Result<PathBuf> {
    let path = config.get(URL).and_then(file_path).map(PathBuf::from);
    path.ok_or_else(|| ConnectorError::config(format!("`{URL}` must have the form `sqlite:///PATH`")))
}
