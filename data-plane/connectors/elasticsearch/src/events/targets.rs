//! Checks the indexes of the listed topics before a connector with `change.events.reload` is created.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use towpath_connect::Result;
use towpath_connect::config_def::ConfigWarning;
use towpath_connect::error::Chain;
use towpath_connector_kit::{SettingError, change_events};
use towpath_search_client::admin::Admin;
use towpath_search_client::client::Client;
use towpath_search_client::config::Connection;
use towpath_search_client::names::valid_index_name;

use super::api::Api;
use crate::config::events::{EventSettings, INDEX_FORMAT, RELOAD, TOPIC_PLACEHOLDER};

/// The time limit for all indexes, because a user is waiting.
const DEADLINE: Duration = Duration::from_secs(8);

/// Returns each topic with its index, or nothing if the indexes are not checked or depend on the events.
fn indexes<'t>(settings: &EventSettings, topics: &'t [String]) -> Vec<(&'t str, Arc<str>)> {
    let format = &settings.index_format;
    if !settings.reloads || change_events::uses_source(format) {
        return Vec::new();
    }
    let index = |topic| valid_index_name(&format.replace(TOPIC_PLACEHOLDER, topic)).into();
    topics
        .iter()
        .map(|topic| (topic.as_str(), index(topic)))
        .collect()
}

/// Finds topics whose different names give the same index name.
pub(crate) fn collisions(settings: &EventSettings, topics: &[String]) -> Vec<SettingError> {
    if !settings.index_format.contains(TOPIC_PLACEHOLDER) {
        return Vec::new();
    }
    let mut first_topics = HashMap::new();
    let collision = |(topic, index): (_, Arc<str>)| {
        let first = *first_topics.entry(Arc::clone(&index)).or_insert(topic);
        let message = format!(
            "gives \"{first}\" and \"{topic}\" the same index, \"{index}\"; rename one, or copy it with a connector \
             that has another format"
        );
        (first != topic).then(|| SettingError::new(INDEX_FORMAT, message))
    };
    indexes(settings, topics)
        .into_iter()
        .filter_map(collision)
        .collect()
}

/// Warns about existing indexes. A warning has the key [`RELOAD`] only if the connector could destroy data: the index has
/// documents, belongs to another connector, or could not be checked. `kcctl replicate` refuses a new pipeline on that key.
/// With `accepts_copies`, an index that this connector has created may have documents.
pub(crate) async fn warnings(
    settings: &EventSettings,
    connection: &Connection,
    connector: &str,
    topics: &[String],
    accepts_copies: bool,
) -> Vec<ConfigWarning> {
    let mut names: Vec<Arc<str>> = indexes(settings, topics)
        .into_iter()
        .map(|(_, index)| index)
        .collect();
    names.sort_unstable();
    names.dedup();

    let mut warnings = Vec::new();
    let unchecked = |subject: &str, reason: String| {
        ConfigWarning::new(RELOAD, format!("cannot check {subject} for documents: {reason}"))
    };
    let check = async {
        let api = Api::new(Admin::new(Arc::new(Client::new(connection)?), connection));
        for name in &names {
            warnings.extend(match warning(&api, name, connector, accepts_copies).await {
                Ok(warning) => warning,
                Err(error) => Some(unchecked(&format!("index \"{name}\""), Chain(&error).to_string())),
            });
        }
        Result::<()>::Ok(())
    };

    let reason = match tokio::time::timeout(DEADLINE, check).await {
        Ok(Ok(())) => return warnings,
        Ok(Err(error)) => Chain(&error).to_string(),
        Err(_elapsed) => format!("the check took more than {} s", DEADLINE.as_secs()),
    };
    warnings.push(unchecked("all indexes", reason));
    warnings
}

async fn warning(
    api: &Api,
    name: &Arc<str>,
    connector: &str,
    accepts_copies: bool,
) -> Result<Option<ConfigWarning>> {
    const ADVICE: &str = "delete the index, or choose another name";
    let Some(index) = api.read(name).await? else {
        return Ok(None);
    };

    let (key, problem) = if index.has_other_connector(connector) {
        (
            RELOAD,
            format!("belongs to connector \"{}\"", index.meta.connector),
        )
    } else if !(accepts_copies && index.is_created_by_sink()) && api.count_visible(name).await? > 0 {
        (
            RELOAD,
            "has documents, and a reload or truncation deletes them".to_owned(),
        )
    } else if !index.is_created_by_sink() {
        let problem =
            "was not created by the sink, so a column that no longer fits its mapping fails the task";
        (INDEX_FORMAT, problem.to_owned())
    } else {
        return Ok(None);
    };

    let message = format!("index \"{name}\" {problem}; {ADVICE}");
    Ok(Some(ConfigWarning::new(key, message)))
}
