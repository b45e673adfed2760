//! Creates, reads, updates and deletes connectors.

use std::collections::BTreeMap;
use std::sync::Arc;

use towpath_raft::Reads as _;
use towpath_rest::events::{COPY_RETAINED, SLOT_RETAINED};
use towpath_state::{ApplyError, Change, ConfigRevision, Connector, Detail, Expect, Notice};
use towpath_types::{ConnectorConfig, ConnectorName, TargetState};
use towpath_wire::v1;

use super::command_line::SettingsChange;
use super::copy_leftovers::retained_copy;
use super::events::{difference, signed, wire_caller};
use super::slots::retained_slot;
use super::validation::Validated;
use super::{App, ConnectorView, Expansion, ListedConnector, TasksView, unexpected};
use crate::error::ApiError;
use crate::runs::TargetChange;

/// Maximum attempts for a patch that conflicts with concurrent configuration changes.
const MAX_PATCH_ATTEMPTS: usize = 5;

const NAME: &str = "name";

#[derive(Debug, PartialEq)]
pub(crate) struct NewConnector {
    /// The connector's name. Empty if the request has none, which validation rejects.
    pub(crate) name: String,
    pub(crate) config: ConnectorConfig,
    pub(crate) initial_state: TargetState,
}

impl App {
    pub(crate) async fn create(&self, new: NewConnector) -> Result<ConnectorView, ApiError> {
        self.create_validated(new, None).await
    }

    /// Like [`Self::create`]. `answer` is a worker's validation of the configuration, if this request already has one.
    pub(super) async fn create_validated(
        &self,
        new: NewConnector,
        answer: Option<v1::ValidationAnswer>,
    ) -> Result<ConnectorView, ApiError> {
        self.require_settings_owner(SettingsChange::Create)?;
        let config = with_name(new.config, &new.name)?;
        let valid = self.check_unless_answered(&new.name, config, answer).await?;
        let (view, _) = self.put(valid, Expect::MustNotExist, new.initial_state).await?;
        Ok(view)
    }

    pub(crate) async fn get(&self, name: &str) -> Result<ConnectorView, ApiError> {
        let found = self
            .read(|state| state.connector_info(name).map(ConnectorView::from))
            .await?;
        found
            .map(|view| self.visible(view))
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
    }

    pub(crate) async fn list(&self, expansion: Expansion) -> Result<Vec<ListedConnector>, ApiError> {
        self.read(|state| {
            let overdue = self.node.directory.overdue(state);
            let without_kafka = self.node.directory.without_kafka();
            let overlay = self.node.directory.overlay();
            let listed = state
                .list()
                .filter(|name| self.permit.may_view(name.as_str()))
                .map(|name| {
                    let mut listed = ListedConnector::from_state(state, name, expansion, &without_kafka);
                    listed.status = listed
                        .status
                        .map(|status| overlay.apply(status.without(&overdue, state), state));
                    self.visible_in_list(listed)
                });
            listed.collect()
        })
        .await
    }

    /// Lists the configuration revisions, oldest first. No value is masked.
    pub(crate) async fn history(&self, name: &str) -> Result<v1::ListRevisionsResponse, ApiError> {
        let found = self.read(|state| state.connector(name).map(Connector::revisions));
        let revisions = found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;
        let visible = |kept: &ConfigRevision| wire_revision(kept, &self.visible_config(name, &kept.config));
        Ok(v1::ListRevisionsResponse {
            revisions: revisions.iter().map(visible).collect(),
        })
    }

    pub(crate) async fn tasks(&self, name: &str) -> Result<TasksView, ApiError> {
        let found = self.read(|state| {
            let connector = state.connector_info(name)?.name.clone();
            Some(TasksView {
                connector,
                configs: state
                    .task_configs(name)?
                    .map(|config| self.visible_config(name, config))
                    .collect(),
            })
        });
        found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
    }

    /// Creates or updates a connector. An existing connector keeps its target state, and its tasks keep running until
    /// there are new task configurations. Also returns whether the connector was created.
    pub(crate) async fn put_config(
        &self,
        name: &str,
        config: ConnectorConfig,
    ) -> Result<(ConnectorView, bool), ApiError> {
        self.require_settings_owner(SettingsChange::Configure)?;
        let config = with_name(config, name)?;
        let valid = self.check(name, config).await?;
        let before = self
            .read(|state| state.connector_info(name).map(ConnectorView::from))
            .await?;
        let (view, created) = self.put(valid, Expect::Any, TargetState::Running).await?;
        Ok(match before {
            Some(before) => (updated(&before, view), created),
            None => (view, created),
        })
    }

    /// Changes some keys; a key that is null in the patch is removed.
    pub(crate) async fn patch_config(
        &self,
        name: &str,
        patch: &ConnectorConfig,
    ) -> Result<ConnectorView, ApiError> {
        self.require_settings_owner(SettingsChange::Configure)?;
        for _ in 0..MAX_PATCH_ATTEMPTS {
            let before = self.get(name).await?;
            let config = patched(&before.config, patch);
            refuse_other_name(&config, name)?;
            let valid = self.check(name, config).await?;
            let expect = Expect::ConfigRevision(before.revision);
            match self.put(valid, expect, before.user_state).await {
                Ok((view, _)) => return Ok(updated(&before, view)),
                Err(ApiError::ConcurrentChange) => {}
                Err(error) => return Err(error),
            }
        }
        Err(ApiError::ConcurrentChange)
    }

    pub(crate) async fn delete(&self, name: &str) -> Result<(), ApiError> {
        self.require_settings_owner(SettingsChange::DeleteConnector(name))?;
        let targets = self.connected_targets();
        let (slot, copy) = self
            .read(|state| (retained_slot(state, name), retained_copy(state, name, &targets)))
            .await?;
        self.delete_with_notices(name, slot, copy).await
    }

    /// Deletes a connector, and records the advice about the slot and the parts of a copy that it leaves behind.
    pub(super) async fn delete_with_notices(
        &self,
        name: &str,
        slot: Option<String>,
        copy: Option<String>,
    ) -> Result<(), ApiError> {
        let not_found = || ApiError::ConnectorNotFound(name.to_owned());
        let known = ConnectorName::new(name).map_err(|_| not_found())?;
        self.audit_change(name, &ConnectorConfig::new(), &BTreeMap::new());

        let retained = [(SLOT_RETAINED, slot.clone()), (COPY_RETAINED, copy)].into_iter();
        let notices =
            retained.filter_map(|(kind, advice)| Some(Notice::for_connector(kind, &known, advice?)));
        let notices = notices.collect();

        match self
            .propose(Change::DeleteConnector { name: known, notices })
            .await?
        {
            Ok(_) => {
                self.node.directory.copies.forget(name);
                if let Some(advice) = slot {
                    tracing::warn!(connector = name, "{advice}");
                }
                Ok(())
            }
            Err(ApplyError::ConnectorNotFound { .. }) => Err(not_found()),
            Err(other) => Err(unexpected(other)),
        }
    }

    fn audit_change(&self, name: &str, after: &ConnectorConfig, described: &BTreeMap<String, bool>) {
        self.permit.note_difference_of(name, || {
            let before = self.node.store.read_local(|state| {
                let connector = state.connector(name)?;
                Some((connector.config_revision, Arc::clone(&connector.config)))
            });
            let (revision, config) = before.unwrap_or_default();
            difference(revision, &config, after, described)
        });
    }

    /// Stores a configuration. The returned view describes the connector as if it were new: created with
    /// `requested` as its initial state, and with no tasks.
    async fn put(
        &self,
        valid: Validated,
        expect: Expect,
        requested: TargetState,
    ) -> Result<(ConnectorView, bool), ApiError> {
        let name = valid.name.as_str().to_owned();
        self.audit_change(&name, &valid.config, &valid.described_keys);
        self.load_claims_for(valid.claims.as_deref().unwrap_or_default())
            .await?;
        let quota = self.reserve_quota(&name, &valid.config).await?;
        let claims = self
            .reserve_claims(&valid, requested)
            .inspect_err(|_| self.release_quota(quota))?;

        let difference = self.node.store.read_local(|state| {
            let before = state.connector(&name)?;
            Some(difference(
                before.config_revision,
                &before.config,
                &valid.config,
                &valid.described_keys,
            ))
        });

        let initial = TargetChange::at_creation(&valid.config, requested);
        let change = Change::PutConnector {
            name: valid.name.clone(),
            config: Arc::clone(&valid.config),
            kind: valid.kind,
            expect,
            initial_state: initial.target,
            implementation: valid.implementation,
            user_state: initial.user_state,
            difference,
        };

        let outcome = self.propose(change).await?;
        self.record_claims(&valid);
        self.release_claims(claims);
        self.release_quota(quota);

        let applied = outcome.map_err(|refusal| match refusal {
            ApplyError::AlreadyExists { .. } => ApiError::AlreadyExists(name),
            ApplyError::ConnectorNotFound { .. } => ApiError::ConnectorNotFound(name),
            ApplyError::RevisionConflict { .. } => ApiError::ConcurrentChange,
            other => unexpected(other),
        })?;

        let view = ConnectorView {
            name: valid.name,
            config: valid.config,
            task_count: 0,
            kind: valid.kind,
            target: initial.target,
            user_state: requested,
            revision: applied.revision,
        };
        Ok((view, applied.detail == Detail::Created))
    }
}

/// Returns the view of an updated connector. An update keeps the connector's states, and initially its tasks.
fn updated(before: &ConnectorView, stored: ConnectorView) -> ConnectorView {
    ConnectorView {
        target: before.target,
        user_state: before.user_state,
        task_count: before.task_count,
        ..stored
    }
}

/// Adds the connector's name to its configuration, as the last key, if it is missing.
fn with_name(mut config: ConnectorConfig, name: &str) -> Result<ConnectorConfig, ApiError> {
    refuse_other_name(&config, name)?;
    if config.get(NAME).is_none() {
        config.insert(NAME, name);
    }
    Ok(config)
}

fn refuse_other_name(config: &ConnectorConfig, name: &str) -> Result<(), ApiError> {
    match config.get(NAME) {
        Some(configured) if configured != name => Err(ApiError::NameMismatch {
            configured: configured.to_owned(),
            requested: name.to_owned(),
        }),
        _ => Ok(()),
    }
}

fn patched(config: &ConnectorConfig, patch: &ConnectorConfig) -> ConnectorConfig {
    let mut config = config.clone();
    for (key, value) in patch.iter() {
        match value {
            Some(value) => config.insert(key, value),
            None => {
                config.remove(key);
            }
        }
    }
    config
}

fn wire_revision(kept: &ConfigRevision, config: &ConnectorConfig) -> v1::ConfigRevision {
    let submission = kept.submission.as_ref();
    v1::ConfigRevision {
        revision: kept.revision.get(),
        time_ms: submission.map(|submission| signed(submission.at_ms)),
        by: submission
            .and_then(|submission| submission.by.as_deref())
            .map(wire_caller),
        config: Some(config.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(json: &str) -> ConnectorConfig {
        serde_json::from_str(json).unwrap()
    }

    fn json(config: &ConnectorConfig) -> String {
        serde_json::to_string(config).unwrap()
    }

    #[test]
    fn name_is_appended_to_the_config_if_absent_and_replaced_in_place_if_null() {
        assert_eq!(
            json(&with_name(config(r#"{"b":"1"}"#), "x").unwrap()),
            r#"{"b":"1","name":"x"}"#
        );
        let with_null = config(r#"{"name":null,"b":"1"}"#);
        assert_eq!(
            json(&with_name(with_null, "x").unwrap()),
            r#"{"name":"x","b":"1"}"#
        );
        let error = with_name(config(r#"{"name":" x"}"#), "x").unwrap_err();
        assert_eq!(
            error.to_string(),
            "Connector name configuration ( x) doesn't match connector name in the URL (x)"
        );
    }

    #[test]
    fn patch_replaces_adds_and_removes_config_keys() {
        let before = config(r#"{"a":"1","b":"2","c":"3"}"#);
        let patch = config(r#"{"b":null,"c":"4","d":"5","unknown":null}"#);
        assert_eq!(json(&patched(&before, &patch)), r#"{"a":"1","c":"4","d":"5"}"#);
    }
}
