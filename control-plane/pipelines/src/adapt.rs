//! The source's settings that depend on the servers. They are chosen when a pipeline is created, and then kept.

use std::collections::BTreeSet;

use towpath_types::ConnectorConfig;
use towpath_types::debezium::causes::OTHER_ENGINE;
use towpath_types::debezium::topics::{self, CHECK, NAMESPACES, UNIQUE};

use crate::cluster::StoredConnectors;
use crate::endpoint::Engine;
use crate::parameters::tls_mode_for;
use crate::pipeline::Pipeline;
use crate::tables::Table;
use crate::validation::Validation;

const CLASS: &str = "connector.class";
const FAILOVER: &str = "slot.failover";
pub(crate) const TLS_MODE: &str = "database.ssl.mode";
const KEPT_KEYS: [&str; 6] = [
    "slot.name",
    "publication.name",
    "database.server.id",
    FAILOVER,
    UNIQUE,
    NAMESPACES,
];
/// The maximum number of namespaces, which keeps the configuration small. The topic names of further schemas get a
/// hash.
const MAX_NAMESPACES: usize = 1_000;

/// Whether `config` is valid if `checked` is. They may differ in the request to check topics, which is no setting, and in
/// a failover slot, which the validation of `checked` has recommended.
pub fn is_validated_by(config: &ConnectorConfig, checked: &ConnectorConfig) -> bool {
    let mut checked = checked.clone();
    checked.remove(CHECK);
    if config.get(FAILOVER) == Some("true") && !checked.contains_key(FAILOVER) {
        checked.insert(FAILOVER, "true");
    }
    *config == checked
}

impl Pipeline {
    /// Takes the class and the [`KEPT_KEYS`] from the existing source, unless the user has set them.
    pub(crate) fn keep_identity(&mut self, stored: &StoredConnectors) {
        let Some(stored) = stored.get(&self.source.name).map(|source| &source.config) else {
            return;
        };
        let mut keys = Vec::from(KEPT_KEYS);
        if self.is_ordered() && !stored.is_ordered_copy() {
            keys.retain(|key| ![UNIQUE, NAMESPACES].contains(key));
        }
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

    /// Returns the server's engine, if validation recommends a connector class other than the one for the URL.
    pub(crate) fn detected_engine(&self, infos: &Validation) -> Option<Engine> {
        self.other_engine().filter(|_| infos.has_cause(OTHER_ENGINE))
    }

    /// Switches the source to `engine`. Returns whether the TLS mode has yet to be chosen, because MariaDB's class
    /// lacks MySQL's default, `preferred`.
    pub(crate) fn switch_engine(&mut self, engine: Engine) -> bool {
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
    pub(crate) fn adapt(&mut self, infos: &Validation, tables: &[Table]) {
        if infos.recommended(FAILOVER) == ["true"] {
            self.choose(FAILOVER, "true");
        }
        if self.is_ordered() || !infos.defines(UNIQUE) {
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
            Engine::Postgres | Engine::Search { .. } | Engine::Declared => None,
        }
    }

    fn choose(&mut self, key: &str, value: &str) {
        if !self.source.custom.contains(key) {
            self.source.config.insert(key, value);
        }
    }
}
