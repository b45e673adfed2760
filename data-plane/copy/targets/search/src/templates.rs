//! Notices that an index template has changed since a table's index was created. Only a reload applies such a change.

use std::collections::BTreeMap;
use std::time::Duration;

use serde_json::json;
use tokio::time::Instant;
use towpath_connect::error::Chain;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_copy::keys::shell_word;
use towpath_copy::sink::{Place, Role};
use tracing::debug;

use crate::cluster::Cluster;
use crate::errors::Result;
use crate::indexes::{has_outdated_template, template_digest};
use crate::state::{Index, State};

/// The time between rounds of checks. A check delays the stream, and needs the cluster's master node.
const ROUND_INTERVAL: Duration = Duration::from_secs(30);
const MAX_INDEXES_PER_ROUND: usize = 10;
const MAX_NAMES: usize = 3;

/// Checks the searchable indexes in turn.
#[derive(Default)]
pub(crate) struct TemplateWatch {
    /// The last result for each index, by its name.
    results: BTreeMap<String, Checked>,
    round_due_at: Option<Instant>,
}

#[derive(Default)]
struct Checked {
    at: Option<Instant>,
    /// The digest of the simulated templates, if the result is known.
    digest: Option<String>,
    is_outdated: bool,
}

impl TemplateWatch {
    /// Runs the checks that are due, and returns a notice if any index is outdated.
    pub(crate) async fn inspect(
        &mut self,
        cluster: &Cluster,
        state: &mut State,
        tables: &[Place],
    ) -> Option<Finding> {
        let visible = tables.iter().filter(|place| place.role == Role::Visible);
        let mut indexes: Vec<_> = visible
            .filter_map(|place| state.index(place.mark()).cloned())
            .filter(|index| !index.is_private && !index.template_digest.is_empty())
            .collect();

        let now = Instant::now();
        if self.round_due_at.is_none_or(|due_at| due_at <= now) {
            self.round_due_at = Some(now + ROUND_INTERVAL);
            self.results.retain(|name, _| state.owner(name).is_some());
            indexes.sort_by_key(|index| self.results.get(&index.name).and_then(|checked| checked.at));

            for index in indexes.iter().take(MAX_INDEXES_PER_ROUND) {
                let checked = self.results.entry(index.name.clone()).or_default();
                checked.at = Some(now);
                if let Err(error) = checked.update(cluster, state, index).await {
                    debug!(index = index.name, error = %Chain(&error), "index template not checked");
                }
            }
        }

        indexes.retain(|index| {
            self.results
                .get(&index.name)
                .is_some_and(|checked| checked.is_outdated)
        });
        notice(cluster, &indexes)
    }
}

impl Checked {
    async fn update(&mut self, cluster: &Cluster, state: &mut State, index: &Index) -> Result<()> {
        let mut simulated = cluster.simulate(&index.alias, &index.name).await?;
        if simulated.is_null() {
            return Ok(());
        }
        if simulated["mappings"].is_null() {
            simulated["mappings"] = json!({});
        }

        // Confirm a difference by creating an index, because a simulation lacks legacy templates and the sink's own
        // settings.
        let digest = template_digest(&simulated);
        if self.digest.as_ref() != Some(&digest) {
            self.is_outdated =
                digest != index.template_digest && has_outdated_template(cluster, state, index).await?;
            self.digest = Some(digest);
        }
        Ok(())
    }
}

fn notice(cluster: &Cluster, outdated: &[Index]) -> Option<Finding> {
    let mut names: Vec<_> = outdated
        .iter()
        .map(|index| format!("\"{}\"", index.alias))
        .collect();
    names.sort_unstable();
    names.truncate(MAX_NAMES);

    (!names.is_empty()).then(|| {
        let message = format!(
            "{} index(es) have older mappings or analyzers than their index template, such as {}",
            outdated.len(),
            names.join(", ")
        );
        let fix = format!(
            "to apply the template, run `kcctl resync {}`; add table names to reload only those",
            shell_word(&cluster.source)
        );
        Finding::new(FindingKind::Setting, Severity::Notice, message, fix)
    })
}
