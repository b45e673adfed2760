//! Detects indexes that someone else has deleted, restored, emptied or taken the alias from.

use reqwest::Method;
use serde_json::json;
use towpath_connect::error::Chain;
use towpath_connect::{ConnectorError, Finding, FindingKind, Severity};
use towpath_copy::sink::{FaultKind, Inspection, Place, Role};

use super::Session;
use super::errors::{Result, diverged, is_transient, vanished};
use crate::requests::{self, from_all_shards, path};

impl Session {
    pub(super) async fn inspect(&mut self, tables: &[Place]) -> Result<Inspection> {
        let mut inspection = Inspection::default();
        match self.check(tables, &mut inspection).await {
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

    async fn check(&mut self, tables: &[Place], inspection: &mut Inspection) -> Result<(), ConnectorError> {
        let settings = self.cluster.settings(&self.cluster.names.own_pattern()).await?;
        let aliases = self.cluster.aliases().await?;
        self.witnesses.retain(|index, _| aliases.contains_key(index));
        let (mut witnessed, mut wanted) = (Vec::new(), Vec::new());
        for place in tables {
            let Some(index) = self
                .state
                .index(place.mark())
                .filter(|index| self.state.is_intact(index, &settings))
            else {
                inspection
                    .faults
                    .push(place.fault(FaultKind::Diverged, vanished()));
                continue;
            };
            let holders = aliases
                .iter()
                .filter(|(_, names)| names.contains_key(&index.alias));
            if place.role == Role::Visible && holders.map(|(name, _)| name).ne([&index.name]) {
                inspection
                    .faults
                    .push(diverged(place, "its alias was removed or changed in the target"));
            } else if let Some(id) = self.witnesses.get(&index.name) {
                wanted.push(json!({ "_index": index.name, "_id": id, "_source": false }));
                witnessed.push((place, &index.name));
            }
        }
        if let Some(error) = self.delete_unused(&aliases).await {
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
        let admin = &self.cluster.admin;
        for (witness, (place, index)) in requests::documents(admin, wanted)
            .await?
            .into_iter()
            .zip(witnessed)
        {
            if witness.found || witness.error.is_some() {
                continue;
            }
            // A few missing documents are left to a verification, like edited ones.
            requests::refresh(admin, index).await?;
            let answer = admin.ask(&Method::GET, &path(index, "/_count"), None).await?;
            if from_all_shards(&answer, "counting the documents of", index)?["count"] == 0 {
                inspection
                    .faults
                    .push(diverged(place, "its index was emptied in the target"));
            }
        }
        Ok(())
    }
}

fn finding(kind: FindingKind, severity: Severity, subject: &str, error: &ConnectorError) -> Finding {
    let message = format!("{subject}: {}", Chain(error));
    Finding::new(kind, severity, message, "")
}
