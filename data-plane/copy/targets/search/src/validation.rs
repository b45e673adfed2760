//! Read-only checks that the search engine can hold a copy of the source's tables.

use std::collections::{BTreeSet, HashMap, HashSet};
use std::mem::take;
use std::time::Duration;

use reqwest::Method;
use serde_json::{Value as Json, json};
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConfigWarning, Result};
use towpath_copy::adoption;
use towpath_copy::keys::{CHECK_TABLES, EMBED, EMBED_ONLY, ORDERED, REPLACES, SEARCHABLE};
use towpath_copy::messages::{Name, Problem};
use towpath_copy::sink::{Settings, Stored};
use towpath_copy::translation::{Checked, Embeddings};
use towpath_search_client::admin::encoded;
use towpath_search_client::client::{Body, HttpResponse};
use towpath_search_client::scroll::{SCROLL_FIX, SCROLL_PATH};

use crate::caveats;
use crate::cluster::{Cluster, object};
use crate::errors::{SERVERLESS, SHARD_FIX};
use crate::indexes::{free_name_advice, write_block};
use crate::names::alias_of;
use crate::state::State;

/// The time limit for all checks, because a user is waiting.
const DEADLINE: Duration = Duration::from_secs(11);
const SHARD_LIMIT: &str = "/_cluster/settings?include_defaults=true&flat_settings=true";
/// The first version that has `require_alias`. All versions of OpenSearch have it.
const MIN_ELASTICSEARCH: [u32; 2] = [7, 10];
/// Amazon OpenSearch Service's default number of primary shards, which no cluster setting shows.
const AMAZON_PRIMARIES: u64 = 5;
const AMAZON_DOMAINS: [&str; 2] = [".es.amazonaws.com", ".on.aws"];

pub(crate) async fn warnings(config: &ConfigMap) -> Vec<ConfigWarning> {
    let mut warnings = Vec::new();
    let reason = match tokio::time::timeout(DEADLINE, check(config, &mut warnings)).await {
        Ok(Ok(())) => return warnings,
        Ok(Err(error)) => Chain(&error).to_string(),
        Err(_elapsed) => format!("the check took more than {} s", DEADLINE.as_secs()),
    };
    warnings.push(ConfigWarning::new(
        CHECK_TABLES,
        format!("cannot check the target's indexes: {reason}"),
    ));
    warnings
}

async fn check(config: &ConfigMap, warnings: &mut Vec<ConfigWarning>) -> Result<()> {
    let cluster = Cluster::from_config(config)?;
    let version = &cluster.try_request(&Method::GET, "/").await?["version"];
    if version["build_flavor"] == "serverless" {
        warnings.push(ConfigWarning::blocking(ORDERED, SERVERLESS));
        return Ok(());
    }
    if let (Some(number), None) = (version["number"].as_str(), version["distribution"].as_str())
        && number
            .split('.')
            .map_while(|part| part.parse::<u32>().ok())
            .lt(MIN_ELASTICSEARCH)
    {
        let message =
            format!("the target is Elasticsearch {number}, but an ordered copy needs 7.10 or later");
        warnings.push(ConfigWarning::blocking(ORDERED, message));
        return Ok(());
    }

    let settings = Settings::from_config(config)?;
    let translator = settings.translator(cluster.names.clone());
    let mut checked = translator.check(config);
    warnings.append(&mut checked.warnings);
    if checked.tables.is_empty() {
        return Ok(());
    }

    let embeddings = translator.embeddings(&checked.engine, checked.definitions.iter());
    for message in embeddings.selection_warnings(&checked.definitions) {
        warnings.push(ConfigWarning::new(EMBED_ONLY, message));
    }
    let hidden_count = keep_searchable(&embeddings, &mut checked);
    warnings.extend(caveats::warnings(
        &checked.definitions,
        !cluster.names.embed_rules.is_empty(),
    ));
    for (_, Problem { reason, fix }) in &embeddings.problems {
        warnings.push(ConfigWarning::new(ORDERED, format!("{reason}; {fix}")));
    }
    warnings.extend(
        embeddings
            .warnings
            .iter()
            .map(|message| ConfigWarning::new(EMBED, message.clone())),
    );

    check_permissions(&cluster, warnings).await;
    let mut adopted = BTreeSet::new();
    if let Some(source) = adoption::requested(config) {
        let tables: Vec<_> = checked
            .sources
            .iter()
            .cloned()
            .zip(checked.tables.clone())
            .collect();
        let read = || Box::pin(async { State::read(&cluster).await?.to_stored().await });
        let stored = read().await?;
        adopted = adoption::find_own(source, &tables, &stored, read(), warnings).await?;
        warnings.extend(deletion_warning(&embeddings, &stored));
    }

    let new_indexes = check_indexes(&cluster, &settings, &checked, &adopted, warnings).await?;
    let new_hidden = if settings.is_existing { 0 } else { hidden_count };
    let url = config.get("connection.url").unwrap_or_default();
    warnings.extend(check_shards(&cluster, url, new_indexes + new_hidden).await?);
    Ok(())
}

/// Names the searchable indexes of an earlier copy that `copy.embed.only` would delete.
fn deletion_warning(embeddings: &Embeddings, stored: &Stored) -> Option<ConfigWarning> {
    let state = stored.decode().ok()?;
    let aliases = state.tables.iter().filter_map(|table| {
        let visible = table.visible.as_deref().filter(|visible| !visible.is_hidden)?;
        let is_deleted = !embeddings.is_searchable(table.source()?);
        is_deleted.then(|| format!("\"{}\"", alias_of(visible)))
    });
    let aliases: Vec<_> = aliases.collect();

    let message = format!(
        "`{EMBED_ONLY}` deletes {} searchable index(es) of the earlier copy, such as {}",
        aliases.len(),
        aliases.first()?
    );
    Some(ConfigWarning::new(SEARCHABLE, message))
}

/// Removes the tables that get no alias from `checked`. Returns how many of them get a hidden index.
fn keep_searchable(embeddings: &Embeddings, checked: &mut Checked) -> u64 {
    let mut hidden_count = 0;
    checked.definitions.retain(|source| {
        let is_searchable = embeddings.is_searchable(source);
        hidden_count += u64::from(!is_searchable && !embeddings.omits(source));
        is_searchable
    });

    let ids: HashSet<_> = checked.definitions.iter().map(|source| source.id).collect();
    let tables = take(&mut checked.sources)
        .into_iter()
        .zip(take(&mut checked.tables));
    (checked.sources, checked.tables) = tables.filter(|(_, table)| ids.contains(&table.id)).unzip();
    hidden_count
}

/// Tests OpenSearch's cluster permissions for bulk and scroll requests, using an index and a scroll that do not exist.
async fn check_permissions(cluster: &Cluster, warnings: &mut Vec<ConfigWarning>) {
    let admin = &cluster.admin;
    let is_forbidden = |answer: Result<HttpResponse>| answer.is_ok_and(|answer| answer.status == 403);
    // This delete changes nothing: only a delete with an external version would create the missing index.
    let delete =
        json!({ "delete": { "_index": cluster.names.probe_index(), "_id": "-" } }).to_string() + "\n";
    if is_forbidden(
        admin
            .send(&Method::POST, "/_bulk", Body::Lines(delete.as_bytes()))
            .await,
    ) {
        let message = "the user may not send bulk requests, so nothing would be copied; grant `write` on the \
             indexes, and in OpenSearch the cluster permission `cluster_composite_ops`";
        warnings.push(ConfigWarning::new("connection.username", message));
    }
    let scroll = json!({ "scroll_id": "-" });
    if is_forbidden(admin.request(&Method::DELETE, SCROLL_PATH, Some(&scroll)).await) {
        let message =
            format!("the user may not clear scrolls, and too many open ones stop the copy; {SCROLL_FIX}");
        warnings.push(ConfigWarning::new("connection.username", message));
    }
}

/// Warns about index names that are already taken. Returns how many tables need a new index.
async fn check_indexes(
    cluster: &Cluster,
    settings: &Settings,
    checked: &Checked,
    adopted: &BTreeSet<Name>,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<u64> {
    let replaced = check_replaced(cluster, checked, warnings).await?;

    let mut holders = HashMap::new();
    let pattern = cluster.names.prefix_pattern();
    let indexes = cluster.list(&pattern, "/_alias?expand_wildcards=open,closed");
    for (index, found) in indexes.await? {
        for (alias, _) in object(&found["aliases"]) {
            holders.insert(alias, index.clone());
        }
        holders.insert(index.clone(), index);
    }

    let mut new_indexes = 0;
    for (source, name) in checked.sources.iter().zip(checked.tables.iter().map(alias_of)) {
        let Some(holder) = holders.get(name).filter(|_| !replaced.contains(name)) else {
            new_indexes += 1;
            continue;
        };
        // A matching index name is not enough: an earlier sink with the same name may have copied another source.
        let is_own = settings.is_existing || adopted.contains(source);
        if is_own && cluster.names.serial(holder).is_some() {
            warnings.extend(settings.is_existing.then(|| Settings::own_copy_warning(name)));
            continue;
        }

        let message = format!(
            "index \"{name}\" already exists, but a new copy writes only to indexes that it creates; {}",
            free_name_advice(holder, name)
        );
        warnings.push(ConfigWarning::new(CHECK_TABLES, message));
    }
    Ok(new_indexes)
}

/// Checks the indexes of the sink in `copy.replaces`. Returns the names of those that this copy will replace.
async fn check_replaced(
    cluster: &Cluster,
    checked: &Checked,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<HashSet<String>> {
    let pattern = cluster.names.prefix_pattern();
    let mut replaced = HashSet::new();
    let copies = cluster.replaceable(&pattern).await?;
    if copies.is_empty() {
        return Ok(replaced);
    }

    let settings = cluster.settings(&pattern).await?;
    let tables: HashMap<_, _> = checked.sources.iter().zip(&checked.tables).collect();
    for (index, source) in copies {
        let Some(name) = tables.get(&source).copied().map(alias_of) else {
            continue;
        };
        if name != index {
            let message = format!(
                "table \"{source}\" gets the new copy \"{name}\"; index \"{index}\" will no longer be updated"
            );
            warnings.push(ConfigWarning::new(REPLACES, message));
            continue;
        }
        if let Some(Problem { reason, fix }) = settings.get(name).and_then(|found| write_block(name, found)) {
            let message = format!("table \"{source}\" would be parked: {reason}; {fix}");
            warnings.push(ConfigWarning::new(ORDERED, message));
        }
        replaced.insert(index);
    }
    Ok(replaced)
}

async fn check_shards(cluster: &Cluster, url: &str, new_indexes: u64) -> Result<Option<ConfigWarning>> {
    let settings = cluster.try_request(&Method::GET, SHARD_LIMIT).await?;
    let health = cluster.try_request(&Method::GET, "/_cluster/health").await?;
    let path = format!(
        "/_index_template/_simulate_index/{}",
        encoded(&cluster.names.probe_index())
    );
    let simulated = cluster
        .try_request(&Method::POST, &path)
        .await
        .unwrap_or_default();
    let each = shards_per_index(url, &settings, &simulated["template"]["settings"]["index"]);
    let too_few = free_shards(&settings, &health).filter(|free| *free < each * new_indexes);
    Ok(too_few.map(|free| {
        let message = format!(
            "the cluster has room for {free} more shards, but each of {new_indexes} tables needs {each} by default, and \
             {each} more during a reload; {SHARD_FIX}"
        );
        ConfigWarning::new("connection.url", message)
    }))
}

fn shards_per_index(url: &str, settings: &Json, template: &Json) -> u64 {
    let is_amazon = AMAZON_DOMAINS.iter().any(|domain| url.contains(domain));
    let primaries = number(&template["number_of_shards"]).or(is_amazon.then_some(AMAZON_PRIMARIES));
    let replicas = number(&template["number_of_replicas"])
        .or(cluster_setting(settings, "cluster.default_number_of_replicas"));
    primaries.unwrap_or(1) * (1 + replicas.unwrap_or(1))
}

/// Returns how many more shards the cluster allows, or `None` if the user may not monitor the cluster.
fn free_shards(settings: &Json, health: &Json) -> Option<u64> {
    let limit = cluster_setting(settings, "cluster.max_shards_per_node")?;
    let counts = ["active_shards", "initializing_shards", "unassigned_shards"];
    let used: u64 = counts
        .into_iter()
        .filter_map(|count| health[count].as_u64())
        .sum();
    Some((limit * health["number_of_data_nodes"].as_u64()?).saturating_sub(used))
}

fn cluster_setting(settings: &Json, key: &str) -> Option<u64> {
    ["transient", "persistent", "defaults"]
        .into_iter()
        .find_map(|level| number(&settings[level][key]))
}

fn number(setting: &Json) -> Option<u64> {
    setting.as_str()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn templates_take_precedence_over_the_default_shards_of_the_cluster() {
        let amazon = "https://shop.eu-west-1.es.amazonaws.com";
        let zones = json!({ "persistent": { "cluster.default_number_of_replicas": "2" } });
        let template = json!({ "number_of_shards": "3", "number_of_replicas": "0" });
        assert_eq!(shards_per_index("http://search", &Json::Null, &Json::Null), 2);
        assert_eq!(shards_per_index(amazon, &Json::Null, &Json::Null), 10);
        assert_eq!(shards_per_index(amazon, &zones, &Json::Null), 15);
        assert_eq!(shards_per_index(amazon, &zones, &template), 3);
    }
}
