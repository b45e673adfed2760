//! The requests that list and change indexes and aliases.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Map, Value as Json, json};
use towpath_connect::{ConfigDef, ConfigMap, ConnectorError, Result};
use towpath_copy::keys::{EMBED, REPLACES, SEARCHABLE, SOURCE};
use towpath_copy::messages::Name;
use towpath_search_client::admin::{Admin, encoded};
use towpath_search_client::client::Client;
use towpath_search_client::config::{Batching, keys, read_batching, read_connection};
use towpath_search_client::flavour::Flavour;
use towpath_search_client::index::copied_table;
use towpath_search_client::reason::EngineError;
use towpath_search_client::requests::{acknowledged, parsed, path};

use crate::errors::{RetryWindow, SERVERLESS};
use crate::names::Names;
use crate::{PREFIX, is_embed_only, vectors};

const SETTINGS: &str = "/_settings/index.uuid,index.history.uuid,index.blocks.*,index.verified_before_close,\
     index.default_pipeline,index.final_pipeline?expand_wildcards=all";
const TEMPLATES: &str = "/_index_template?filter_path=*.name,*.*.index_patterns,*.*.priority";

pub(crate) type Object = Map<String, Json>;
/// Maps each index name to its aliases, and each alias name to its definition.
pub(crate) type Aliases = BTreeMap<String, Object>;

/// The client for the search engine, with the sink's settings and index names.
pub(crate) struct Cluster {
    pub(crate) admin: Admin,
    pub(crate) names: Arc<Names>,
    pub(crate) batching: Batching,
    /// The topic-per-table sink named in `copy.replaces`. This copy replaces that sink's indexes with its own.
    pub(crate) replaced_sink: Option<String>,
    /// The source connector, for advice in messages.
    pub(crate) source: String,
    retry_backoff: Duration,
}

impl Cluster {
    pub(crate) fn new(connector: &str, config: &ConfigMap) -> Result<Arc<Self>> {
        let flavour = Flavour::from_config(config);
        let definition = keys::proxy(keys::batching(keys::connection(ConfigDef::new()), flavour));
        let values = definition.parse(config)?;
        let connection = read_connection(flavour, config, &values)?;
        let mut names = Names::new(config.get(PREFIX).unwrap_or_default().trim(), connector);
        let rules = config.get(EMBED).unwrap_or_default().parse();
        names.embed_rules =
            rules.map_err(|error| ConnectorError::config(format!("cannot parse `{EMBED}`: {error}")))?;
        if is_embed_only(config) {
            let tables = config.get(SEARCHABLE).unwrap_or_default().parse();
            let tables = tables
                .map_err(|error| ConnectorError::config(format!("cannot parse `{SEARCHABLE}`: {error}")))?;
            names.searchable = Some(tables);
        }

        Ok(Arc::new(Self {
            source: config.get(SOURCE).unwrap_or_default().trim().to_owned(),
            admin: Admin::new(Arc::new(Client::new(&connection)?), &connection),
            names: Arc::new(names),
            batching: read_batching(&values),
            replaced_sink: config
                .get(REPLACES)
                .map(str::trim)
                .filter(|name| !name.is_empty())
                .map(str::to_owned),
            retry_backoff: connection.retry_backoff,
        }))
    }

    pub(crate) fn from_config(config: &ConfigMap) -> Result<Arc<Self>> {
        Self::new(config.get("name").unwrap_or_default(), config)
    }

    pub(crate) fn retry_window(&self) -> RetryWindow {
        RetryWindow::new(self.retry_backoff)
    }

    /// Sends `GET /{name}{endpoint}`. The result has one entry per matching index, and is empty if none exists.
    pub(crate) async fn list(&self, name: &str, endpoint: &str) -> Result<Object> {
        let answer = self
            .admin
            .request(&Method::GET, &path(name, endpoint), None)
            .await?;
        if answer.status == 404 && EngineError::from_body(&answer.body).kind == "index_not_found_exception" {
            return Ok(Object::new());
        }
        parsed(&answer, "reading", name)
    }

    /// Lists the settings that identify an index, block it, or name its ingest pipelines.
    pub(crate) async fn settings(&self, name: &str) -> Result<Object> {
        self.list(name, SETTINGS).await
    }

    /// Like [`Self::settings`] for one index. Returns JSON null if it does not exist.
    pub(crate) async fn index_settings(&self, name: &str) -> Result<Json> {
        Ok(self.settings(name).await?.remove(name).unwrap_or_default())
    }

    /// Lists the indexes that match `pattern` and were created by [`Self::replaced_sink`], with their source tables.
    pub(crate) async fn replaceable(&self, pattern: &str) -> Result<BTreeMap<String, Name>> {
        let Some(replaced_sink) = &self.replaced_sink else {
            return Ok(BTreeMap::new());
        };
        let found = self
            .list(
                pattern,
                "/_mapping?expand_wildcards=open,closed&filter_path=**.mappings._meta",
            )
            .await?;
        let copies = found.into_iter().filter_map(|(index, definition)| {
            let [schema, name] = copied_table(&index, &definition, replaced_sink)?;
            Some((index, Name { schema, name }))
        });
        Ok(copies.collect())
    }

    /// Lists the sink's own indexes with their aliases.
    pub(crate) async fn aliases(&self) -> Result<Aliases> {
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

    /// Sends a request that is not essential. Returns JSON null if the search engine rejects it.
    pub(crate) async fn try_request(&self, method: &Method, path: &str) -> Result<Json> {
        let answer = self.admin.request(method, path, None).await?;
        Ok(parsed(&answer, "reading", path).unwrap_or_default())
    }

    /// Returns the content of the index template that matches `alias` but not `index`, which the sink must apply
    /// itself. Patterns are matched here because OpenSearch's `_simulate_index` fails for an existing alias.
    async fn alias_template(&self, alias: &str, index: &str) -> Result<Object> {
        let all = self.try_request(&Method::GET, TEMPLATES).await?;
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
        let answer = self.admin.request(&Method::POST, &path, None).await?;
        let mut content = object(&parsed::<Json>(&answer, "reading the template for", alias)?["template"]);
        content.retain(|part, _| ["settings", "mappings", "aliases"].contains(&part.as_str()));
        Ok(content)
    }

    /// Returns what templates would give a new index, or JSON null if the user may not simulate them.
    pub(crate) async fn simulate(&self, alias: &str, index: &str) -> Result<Json> {
        let own = self.alias_template(alias, index).await?;
        if !own.is_empty() {
            return Ok(own.into());
        }
        let path = format!("/_index_template/_simulate_index/{}", encoded(index));
        let answer = self.try_request(&Method::POST, &path).await?;
        Ok(if answer.is_null() {
            answer
        } else {
            object(&answer["template"]).into()
        })
    }

    /// Creates a table's index with the template that matches `alias`. Returns the index's definition, and the
    /// template's aliases that must still be added.
    pub(crate) async fn create_for_alias(&self, alias: &str, index: &str) -> Result<(Json, Object)> {
        let mut template = self.alias_template(alias, index).await?;
        let aliases = object(&template.remove("aliases").unwrap_or_default());
        let mut body = Json::from(template);
        let mut definition = self.create(index, &body, alias).await?;

        // Recreate an index that would not store its vectors, because that setting cannot be changed later.
        if let Some(key) = vectors::omitting_setting(self, index, &definition["mappings"]).await? {
            self.delete(index).await?;
            body["settings"] = vectors::disable(&body["settings"], key);
            definition = self.create(index, &body, alias).await?;
        }
        Ok((definition, aliases))
    }

    /// Creates an index unless it exists. Returns its definition, which includes what templates have added.
    pub(crate) async fn create(&self, name: &str, body: &Json, shown_name: &str) -> Result<Json> {
        let answer = self
            .admin
            .request(&Method::PUT, &path(name, ""), Some(body))
            .await?;
        let error = EngineError::from_body(&answer.body);
        // Report serverless mode here too, because validation cannot detect it without the privilege `monitor`.
        if error.reason.contains("serverless mode") {
            return Err(ConnectorError::config(SERVERLESS));
        }
        if error.kind != "resource_already_exists_exception" {
            acknowledged(&answer, "creating", shown_name)?;
        }
        Ok(self.list(name, "").await?.remove(name).unwrap_or_default())
    }

    pub(crate) async fn update(&self, name: &str, endpoint: &str, body: Json) -> Result<()> {
        let answer = self
            .admin
            .request(&Method::PUT, &path(name, endpoint), Some(&body))
            .await?;
        acknowledged(&answer, "updating", name)
    }

    /// Applies the actions atomically.
    pub(crate) async fn change_aliases(&self, actions: Vec<Json>) -> Result<()> {
        if actions.is_empty() {
            return Ok(());
        }
        let answer = self
            .admin
            .request(&Method::POST, "/_aliases", Some(&json!({ "actions": actions })))
            .await?;
        acknowledged(&answer, "changing the aliases of", &self.names.own_pattern())
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<()> {
        let answer = self
            .admin
            .request(&Method::DELETE, &path(name, "?ignore_unavailable=true"), None)
            .await?;
        acknowledged(&answer, "deleting", name)
    }
}

/// Whether the name matches the pattern, in which `*` stands for any text.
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

pub(crate) fn object(value: &Json) -> Object {
    value.as_object().cloned().unwrap_or_default()
}

pub(crate) fn add_alias(index: &str, alias: &str, definition: &Json) -> Json {
    let mut action = Json::Object(object(definition));
    action["index"] = index.into();
    action["alias"] = alias.into();
    json!({ "add": action })
}

pub(crate) fn remove_alias(index: &str, alias: &str) -> Json {
    json!({ "remove": { "index": index, "alias": alias } })
}
