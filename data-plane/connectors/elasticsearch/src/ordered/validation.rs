//! Checks that the search engine can take the source's tables, without changing it.

use std::collections::{HashMap, HashSet};
use std::time::Duration;

use reqwest::Method;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConfigWarning, Result};
use towpath_copy::keys::{ORDERED, REPLACES};
use towpath_copy::messages::Problem;
use towpath_copy::sink::Settings;
use towpath_copy::translation::Checked;

use super::cluster::{Cluster, object};
use super::errors::{SERVERLESS, SHARD_FIX};
use super::indexes::{blockage, free_name_advice};
use super::names::alias_of;
use super::settings::CHECK_TABLES;

/// The time limit for all checks, because a user is waiting.
const DEADLINE: Duration = Duration::from_secs(8);
const SHARD_LIMIT: &str = "/_cluster/settings?include_defaults=true&flat_settings=true";
/// The first version that has `require_alias`. All versions of OpenSearch have it.
const MIN_ELASTICSEARCH: [u32; 2] = [7, 10];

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
    let version = &cluster.optional(&Method::GET, "/").await?["version"];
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
    let mut checked = settings.translator(cluster.names.clone()).check(config);
    warnings.append(&mut checked.warnings);
    if checked.tables.is_empty() {
        return Ok(());
    }
    check_indexes(&cluster, &settings, &checked, warnings).await
}

async fn check_indexes(
    cluster: &Cluster,
    settings: &Settings,
    checked: &Checked,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<()> {
    let replaced = check_replaced(cluster, checked, warnings).await?;
    let mut holders = HashMap::new();
    for (index, found) in cluster
        .list(
            &cluster.names.prefix_pattern(),
            "/_alias?expand_wildcards=open,closed",
        )
        .await?
    {
        holders.extend(
            object(&found["aliases"])
                .into_iter()
                .map(|(alias, _)| (alias, index.clone())),
        );
        holders.insert(index.clone(), index);
    }
    let mut new_indexes = 0;
    for name in checked.tables.iter().map(alias_of) {
        let Some(holder) = holders.get(name).filter(|_| !replaced.contains(name)) else {
            new_indexes += 1;
            continue;
        };
        // For a new sink, these are an earlier sink's with the same name, which may have copied another source.
        let is_own = settings.is_existing && cluster.names.serial(holder).is_some();
        if is_own {
            warnings.push(Settings::own_copy_warning(name));
            continue;
        }
        let message = format!(
            "index \"{name}\" already exists, but a new copy writes only to indexes that it creates; {}",
            free_name_advice(holder, name)
        );
        warnings.push(ConfigWarning::new(CHECK_TABLES, message));
    }
    if let Some(free) = free_shards(cluster).await?.filter(|free| *free < 2 * new_indexes) {
        let message = format!(
            "the cluster has room for {free} more shards, but each of {new_indexes} tables needs two by default, and two \
             more during a reload; {SHARD_FIX}"
        );
        warnings.push(ConfigWarning::new("connection.url", message));
    }
    Ok(())
}

/// Returns the names of the predecessor's indexes that the tables will replace.
async fn check_replaced(
    cluster: &Cluster,
    checked: &Checked,
    warnings: &mut Vec<ConfigWarning>,
) -> Result<HashSet<String>> {
    let (pattern, mut replaced) = (cluster.names.prefix_pattern(), HashSet::new());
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
        if let Some(Problem { reason, fix }) = settings.get(name).and_then(|found| blockage(name, found)) {
            let message = format!("table \"{source}\" would be parked: {reason}; {fix}");
            warnings.push(ConfigWarning::new(ORDERED, message));
        }
        replaced.insert(index);
    }
    Ok(replaced)
}

/// Returns `None` if the user may not monitor the cluster.
async fn free_shards(cluster: &Cluster) -> Result<Option<u64>> {
    let settings = cluster.optional(&Method::GET, SHARD_LIMIT).await?;
    let health = cluster.optional(&Method::GET, "/_cluster/health").await?;
    let limit = |level: &str| {
        settings[level]["cluster.max_shards_per_node"]
            .as_str()?
            .parse::<u64>()
            .ok()
    };
    let limit = ["transient", "persistent", "defaults"]
        .into_iter()
        .find_map(limit);
    let counts = ["active_shards", "initializing_shards", "unassigned_shards"];
    let used: u64 = counts
        .into_iter()
        .filter_map(|count| health[count].as_u64())
        .sum();
    Ok(limit
        .zip(health["number_of_data_nodes"].as_u64())
        .map(|(limit, nodes)| (limit * nodes).saturating_sub(used)))
}
