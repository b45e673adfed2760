//! The source's settings that depend on the servers. They are chosen when a pipeline is created, and then kept.

use std::collections::BTreeSet;

use towpath_types::debezium::topics::{self, NAMESPACES, UNIQUE};

use super::endpoint::Engine;
use super::parameters::tls_mode_for;
use super::pipeline::Pipeline;
use super::tables::Table;
use crate::api::{ConfigInfos, StoredConnectors};

const CLASS: &str = "connector.class";
const FAILOVER: &str = "slot.failover";
pub(super) const TLS_MODE: &str = "database.ssl.mode";
const KEPT_KEYS: [&str; 6] = [
    "slot.name",
    "publication.name",
    "database.server.id",
    FAILOVER,
    UNIQUE,
    NAMESPACES,
];
/// Keeps the configuration small. The topics of further schemas get a hash.
const MAX_NAMESPACES: usize = 1_000;

impl Pipeline {
    /// Takes the class and the [`KEPT_KEYS`] from the existing source, unless the user has set them.
    pub(super) fn keep_identity(&mut self, stored: &StoredConnectors) {
        let Some(stored) = stored.get(&self.source.name).map(|source| &source.config) else {
            return;
        };
        let mut keys = Vec::from(KEPT_KEYS);
        if let Some(engine) = self
            .other_engine()
            .filter(|other| stored.get(CLASS) == Some(other.source_class()))
        {
            keys.extend(self.switch_engine(engine).then_some(TLS_MODE));
        }
        if stored.get(CLASS) == self.source.config.get(CLASS) {
            for (key, value) in keys.into_iter().filter_map(|key| Some((key, stored.get(key)?))) {
                self.choose(key, value);
            }
        }
    }

    /// The server's engine, if validation advises another class than that of the URL.
    pub(super) fn detected_engine(&self, infos: &ConfigInfos) -> Option<Engine> {
        let errors = infos.errors().flat_map(|(_, messages)| messages);
        let mut messages = errors.chain(infos.warnings.iter().map(|warning| &warning.message));
        let other = self.other_engine()?;
        let advice = format!("`{CLASS}={}`", other.source_class());
        messages.any(|message| message.contains(&advice)).then_some(other)
    }

    /// Returns whether the TLS mode has yet to be chosen, because MariaDB's class lacks MySQL's default, `preferred`.
    pub(super) fn switch_engine(&mut self, engine: Engine) -> bool {
        let config = &mut self.source.config;
        let mode = config
            .get(TLS_MODE)
            .and_then(|mode| tls_mode_for(engine, mode.trim()));
        self.from = engine;
        config.insert(CLASS, engine.source_class());
        if let Some(mode) = mode {
            config.insert(TLS_MODE, mode);
            return false;
        }
        config.remove(TLS_MODE);
        self.source.custom.remove(TLS_MODE);
        engine == Engine::MariaDb
    }

    /// Adds the settings of a new source that the workers and the database support.
    pub(super) fn adapt(&mut self, infos: &ConfigInfos, tables: &[Table]) {
        if infos.recommended(FAILOVER) == ["true"] {
            self.choose(FAILOVER, "true");
        }
        if self.is_ordered() || !infos.defaults().contains_key(UNIQUE) {
            return;
        }
        self.choose(UNIQUE, "true");
        let schemas: BTreeSet<_> = tables.iter().map(|table| table.schema.as_str()).collect();
        let schemas = schemas
            .into_iter()
            .filter(|name| name.contains('_') && name.chars().all(topics::is_valid));
        let schemas: Vec<_> = schemas.take(MAX_NAMESPACES).collect();
        if !schemas.is_empty() && self.source.config.get(UNIQUE) == Some("true") {
            self.choose(NAMESPACES, &schemas.join(","));
        }
    }

    fn other_engine(&self) -> Option<Engine> {
        match self.from {
            Engine::MySql => Some(Engine::MariaDb),
            Engine::MariaDb => Some(Engine::MySql),
            Engine::Postgres | Engine::Search { .. } => None,
        }
    }

    fn choose(&mut self, key: &str, value: &str) {
        if !self.source.custom.contains(key) {
            self.source.config.insert(key, value);
        }
    }
}
