//! Detects outside changes to the copy: deleted, restored or emptied indexes, and removed aliases.

use serde_json::json;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Finding, FindingKind, Severity};
use towpath_copy::sink::{FaultKind, Inspection, Place, Role};
use towpath_search_client::requests::{self, from_all_shards, path};

use crate::cluster::Cluster;
use crate::errors::{Result, diverged, index_lost, is_transient};
use crate::state::State;
use crate::writer::Writer;
use crate::{aliases, vectors};

pub(crate) async fn inspect(
    cluster: &Cluster,
    state: &State,
    writer: &mut Writer,
    tables: &[Place],
) -> Result<Inspection> {
    let mut inspection = Inspection::default();
    match check(cluster, state, writer, tables, &mut inspection).await {
        Ok(()) => {}
        Err(error) if is_transient(&error) => return Err(error.into()),
        Err(error) => inspection.findings.push(finding(
            FindingKind::CheckFailed,
            Severity::Degraded,
            "cannot check the copy's indexes",
            &error,
        )),
    }
    Ok(inspection)
}

async fn check(
    cluster: &Cluster,
    state: &State,
    writer: &mut Writer,
    tables: &[Place],
    inspection: &mut Inspection,
) -> Result<(), ConnectorError> {
    let settings = cluster.settings(&cluster.names.own_pattern()).await?;
    let aliases = cluster.aliases().await?;
    writer.forget_deleted_indexes(&aliases);

    let mut probed = Vec::new();
    let mut wanted = Vec::new();
    for place in tables {
        let Some(index) = state
            .index(place.mark())
            .filter(|index| state.is_intact(index, &settings))
        else {
            inspection
                .faults
                .push(place.fault(FaultKind::Diverged, index_lost()));
            continue;
        };

        let holders = aliases
            .iter()
            .filter(|(_, names)| names.contains_key(&index.alias));
        if place.role == Role::Visible && !index.is_private && holders.map(|(name, _)| name).ne([&index.name])
        {
            inspection
                .faults
                .push(diverged(place, "its alias was removed or changed in the target"));
        } else if vectors::are_omitted(cluster, index).await? {
            inspection.faults.push(diverged(place, vectors::NOT_STORED));
        } else if let Some(id) = writer.sentinel(&index.name) {
            wanted.push(json!({ "_index": index.name, "_id": id, "_source": false }));
            probed.push((place, &index.name));
        }
    }

    if let Some(error) = aliases::delete_unused(cluster, state, &aliases).await {
        inspection.findings.push(finding(
            FindingKind::Setting,
            Severity::Notice,
            "an index that the copy no longer uses remains",
            &error,
        ));
    }

    if wanted.is_empty() {
        return Ok(());
    }
    let admin = &cluster.admin;
    let sentinels = requests::documents(admin, wanted).await?;
    for (sentinel, (place, index)) in sentinels.into_iter().zip(probed) {
        if sentinel.found || sentinel.error.is_some() {
            continue;
        }

        // Reload only if the whole index is empty. Finding single missing documents is left to `kcctl verify`.
        requests::refresh(admin, index).await?;
        let answer = admin.search(&path(index, "/_count"), None).await?;
        if from_all_shards(&answer, "counting the documents of", index)?["count"] == 0 {
            inspection
                .faults
                .push(diverged(place, "its index was emptied in the target"));
        }
    }
    Ok(())
}

fn finding(kind: FindingKind, severity: Severity, subject: &str, error: &ConnectorError) -> Finding {
    let message = format!("{subject}: {}", Chain(error));
    Finding::new(kind, severity, message, "")
}
