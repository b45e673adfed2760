//! The requests that list and change indexes and aliases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Map, Value as Json, json};
use towpath_connect::{ConfigMap, ConnectorError, Result};
use towpath_copy::keys::REPLACES;
use towpath_copy::messages::Name;

use super::errors::{RetryWindow, SERVERLESS};
use super::names::Names;
use super::settings::PREFIX;
use crate::admin::{Admin, encoded};
use crate::client::Client;
use crate::config::{Batching, Settings};
use crate::events::api::acknowledged;
use crate::events::index::copied_table;
use crate::flavour::Flavour;
use crate::reason::EngineError;
use crate::requests::{parsed, path};

const SETTINGS: &str = "/_settings/index.uuid,index.history.uuid,index.blocks.*,index.verified_before_close?expand_wildcards=all";
const TEMPLATES: &str = "/_index_template?filter_path=*.name,*.*.index_patterns,*.*.priority";

pub(super) type Object = Map<String, Json>;
/// The definitions of each index's aliases, by name.
pub(super) type Aliases = BTreeMap<String, Object>;

/// One sink's view of the search engine.
pub(super) struct Cluster {
    pub(super) admin: Admin,
    pub(super) names: Arc<Names>,
    pub(super) batching: Batching,
    /// The default-format sink whose indexes the first loads replace.
    pub(super) predecessor: Option<String>,
    retry_backoff: Duration,
}

impl Cluster {
    pub(super) fn new(connector: &str, config: &ConfigMap) -> Result<Arc<Self>> {
        let Settings {
            connection, batching, ..
        } = Settings::read(Flavour::from_config(config), config)?;
        Ok(Arc::new(Self {
            admin: Admin::new(Arc::new(Client::new(&connection)?), &connection),
            names: Arc::new(Names::new(
                config.get(PREFIX).unwrap_or_default().trim(),
                connector,
            )),
            batching,
            predecessor: config
                .get(REPLACES)
                .map(str::trim)
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
            retry_backoff: connection.retry_backoff,
        }))
    }

    pub(super) fn from_config(config: &ConfigMap) -> Result<Arc<Self>> {
        Self::new(config.get("name").unwrap_or_default(), config)
    }

    pub(super) fn retry_window(&self) -> RetryWindow {
        RetryWindow::new(self.retry_backoff)
    }

    /// Returns a response that has a member for each index behind `name`, of which there may be none.
    pub(super) async fn list(&self, name: &str, endpoint: &str) -> Result<Object> {
        let answer = self.admin.ask(&Method::GET, &path(name, endpoint), None).await?;
        if answer.status == 404 && EngineError::from_body(&answer.body).kind == "index_not_found_exception" {
            return Ok(Object::new());
        }
        parsed(&answer, "reading", name)
    }

    /// Lists the settings that identify an index, and those that block it.
    pub(super) async fn settings(&self, name: &str) -> Result<Object> {
        self.list(name, SETTINGS).await
    }

    /// Lists the indexes behind `pattern` that the predecessor created, with their source tables.
    pub(super) async fn replaceable(&self, pattern: &str) -> Result<BTreeMap<String, Name>> {
        let Some(predecessor) = &self.predecessor else {
            return Ok(BTreeMap::new());
        };
        let found = self
            .list(
                pattern,
                "/_mapping?expand_wildcards=open,closed&filter_path=**.mappings._meta",
            )
            .await?;
        let copies = found.into_iter().filter_map(|(index, definition)| {
            let [schema, name] = copied_table(&index, &definition, predecessor)?;
            Some((index, Name { schema, name }))
        });
        Ok(copies.collect())
    }

    /// Lists the indexes that the sink has named.
    pub(super) async fn aliases(&self) -> Result<Aliases> {
        let found = self
            .list(&self.names.own_pattern(), "/_alias?expand_wildcards=all")
            .await?;
        let own = found
            .into_iter()
            .filter(|(name, _)| self.names.serial(name).is_some());
        Ok(own
            .map(|(name, index)| (name, object(&index["aliases"])))
            .collect())
    }

    /// Returns the response to a request that the copy can do without, or null if it is refused.
    pub(super) async fn optional(&self, method: &Method, path: &str) -> Result<Json> {
        let answer = self.admin.ask(method, path, None).await?;
        Ok(parsed(&answer, "reading", path).unwrap_or_default())
    }

    /// Returns the content of the template for an alias's name if the search engine would not apply it to the index, as when
    /// its pattern is exactly that name. OpenSearch's `_simulate_index` fails for an alias that exists.
    pub(super) async fn missed_template(&self, alias: &str, index: &str) -> Result<Object> {
        let all = self.optional(&Method::GET, TEMPLATES).await?;
        let applies = |template: &Json, name: &str| {
            let patterns = template["index_template"]["index_patterns"]
                .as_array()
                .into_iter()
                .flatten();
            patterns
                .filter_map(Json::as_str)
                .any(|pattern| matches_pattern(pattern, name))
        };
        let best = all["index_templates"]
            .as_array()
            .into_iter()
            .flatten()
            .filter(|template| applies(template, alias))
            .max_by_key(|template| template["index_template"]["priority"].as_u64());
        let Some(name) = best
            .filter(|best| !applies(best, index))
            .and_then(|best| best["name"].as_str())
        else {
            return Ok(Object::new());
        };
        let path = format!("/_index_template/_simulate/{}", encoded(name));
        let answer = self.admin.ask(&Method::POST, &path, None).await?;
        let mut content = object(&parsed::<Json>(&answer, "reading the template for", alias)?["template"]);
        content.retain(|part, _| ["settings", "mappings", "aliases"].contains(&part.as_str()));
        Ok(content)
    }

    /// Creates an index unless it exists. Returns its definition, which includes what templates have added.
    pub(super) async fn create(&self, name: &str, body: &Json, shown_name: &str) -> Result<Json> {
        let answer = self.admin.ask(&Method::PUT, &path(name, ""), Some(body)).await?;
        let error = EngineError::from_body(&answer.body);
        // Validation cannot detect this without the privilege `monitor`.
        if error.reason.contains("serverless mode") {
            return Err(ConnectorError::config(SERVERLESS));
        }
        if error.kind != "resource_already_exists_exception" {
            acknowledged(&answer, "creating", shown_name)?;
        }
        Ok(self.list(name, "").await?.remove(name).unwrap_or_default())
    }

    pub(super) async fn update(&self, name: &str, endpoint: &str, body: Json) -> Result<()> {
        let answer = self
            .admin
            .ask(&Method::PUT, &path(name, endpoint), Some(&body))
            .await?;
        acknowledged(&answer, "updating", name)
    }

    /// Applies the actions atomically.
    pub(super) async fn change_aliases(&self, actions: Vec<Json>) -> Result<()> {
        if actions.is_empty() {
            return Ok(());
        }
        let answer = self
            .admin
            .ask(&Method::POST, "/_aliases", Some(&json!({ "actions": actions })))
            .await?;
        acknowledged(&answer, "changing the aliases of", &self.names.own_pattern())
    }

    pub(super) async fn delete(&self, name: &str) -> Result<()> {
        let answer = self
            .admin
            .ask(&Method::DELETE, &path(name, "?ignore_unavailable=true"), None)
            .await?;
        acknowledged(&answer, "deleting", name)
    }
}

/// In a pattern, `*` stands for any text.
fn matches_pattern(pattern: &str, name: &str) -> bool {
    let mut parts = pattern.split('*');
    let (Some(first), Some(last)) = (parts.next(), parts.next_back()) else {
        return pattern == name;
    };
    let middle = name.strip_prefix(first).and_then(|rest| rest.strip_suffix(last));
    middle
        .and_then(|middle| parts.try_fold(middle, |rest, part| Some(rest.split_once(part)?.1)))
        .is_some()
}

pub(super) fn object(value: &Json) -> Object {
    value.as_object().cloned().unwrap_or_default()
}

pub(super) fn add_alias(index: &str, alias: &str, definition: &Json) -> Json {
    let mut action = Json::Object(object(definition));
    (action["index"], action["alias"]) = (index.into(), alias.into());
    json!({ "add": action })
}

pub(super) fn remove_alias(index: &str, alias: &str) -> Json {
    json!({ "remove": { "index": index, "alias": alias } })
}
