//! The health verdicts that a caller may read, and acknowledgements of known loss. Viewers can read traces and
//! warnings, so only the keys of rows are masked.

use std::collections::BTreeSet;

use http::StatusCode;
use towpath_state::{Change, ClusterState, Difference, KeyChange, LossChange, LossStep, Notice};
use towpath_types::ConnectorName;
use towpath_types::copy::row_key;
use towpath_wire::v1;

use super::{App, unexpected};
use crate::error::ApiError;
use crate::guard::{Need, Role};
use crate::health::Verdicts;
use crate::losses::listed;

impl App {
    pub(crate) async fn verdict(&self, name: &str) -> Result<v1::ConnectorHealth, ApiError> {
        let found = self.read(|state| {
            let name = state.connector_info(name)?.name;
            self.verdicts_of(state, std::iter::once(name)).pop()
        });
        found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))
    }

    /// Returns the verdicts of the connectors that the caller may view, sorted by name.
    pub(crate) async fn verdicts(&self) -> Result<Vec<v1::ConnectorHealth>, ApiError> {
        self.read(|state| {
            let visible = state.list().filter(|name| self.permit.may_view(name.as_str()));
            self.verdicts_of(state, visible)
        })
        .await
    }

    /// Clears the open gaps of these tables or topics, or all open gaps if `inputs` is empty. Returns the number of
    /// gaps cleared.
    pub(crate) async fn acknowledge_loss(&self, name: &str, inputs: &[String]) -> Result<u64, ApiError> {
        let found = self.read(|state| {
            Some((
                state.connector_info(name)?.name.clone(),
                state.connector(name)?.losses.clone(),
            ))
        });
        let (connector, losses) = found
            .await?
            .ok_or_else(|| ApiError::ConnectorNotFound(name.to_owned()))?;

        let inputs: BTreeSet<_> = inputs.iter().collect();
        // Cleared gaps count as known, so that a repeated request succeeds.
        let known: BTreeSet<_> = losses
            .all()
            .flat_map(|loss| loss.gaps.keys())
            .map(|scope| &scope.name)
            .collect();
        if let Some(unknown) = inputs.difference(&known).next() {
            return Err(ApiError::Refused {
                status: StatusCode::BAD_REQUEST,
                message: format!(
                    "\"{unknown}\" has no known loss in connector {name}: name a table or topic from its verdict, or \
                     none to acknowledge all"
                ),
            });
        }

        let mut ids = BTreeSet::new();
        let mut changes = Vec::new();
        for loss in losses.all() {
            let gaps: Vec<_> = loss
                .open_gaps()
                .filter(|(scope, _)| inputs.is_empty() || inputs.contains(&scope.name))
                .collect();
            ids.extend(gaps.iter().map(|(_, gap)| gap.id));
            changes.extend((!gaps.is_empty()).then(|| KeyChange {
                key: loss.text.code.clone(),
                before: Some(listed(gaps.iter().map(|(scope, _)| *scope))),
                after: None,
            }));
        }
        let count = ids.len() as u64;
        if count == 0 {
            return Ok(0);
        }

        let notice = |change: &KeyChange| {
            let reason = format!("{}: {}", change.key, change.before.as_deref().unwrap_or_default());
            Notice::for_connector("LOSS_ACKNOWLEDGED", &connector, reason)
        };
        let step = LossStep::Clear {
            ids,
            verification: None,
        };
        let notices = changes.iter().map(notice).collect();
        let clear = Change::Losses {
            changes: vec![LossChange { connector, step }],
            notices,
        };

        self.permit.note_difference(|| Difference {
            changes,
            ..Difference::default()
        });
        self.propose(clear).await?.map_err(unexpected)?;
        Ok(count)
    }

    fn verdicts_of<'a>(
        &self,
        state: &ClusterState,
        names: impl Iterator<Item = &'a ConnectorName>,
    ) -> Vec<v1::ConnectorHealth> {
        let verdicts = Verdicts::new(state, &self.node.directory);
        names
            .filter_map(|name| self.visible_verdict(&verdicts, name))
            .collect()
    }

    pub(super) fn visible_verdict(
        &self,
        verdicts: &Verdicts<'_>,
        name: &ConnectorName,
    ) -> Option<v1::ConnectorHealth> {
        let mut health = verdicts.get(name, |other| self.permit.may_view(other))?;
        for reason in &mut health.reasons {
            reason.message = self.with_visible_keys(name.as_str(), &reason.message);
        }
        Some(health)
    }

    /// Hides the keys of rows in a connector's message, unless the caller may read the connector's records.
    pub(super) fn with_visible_keys(&self, connector: &str, message: &str) -> String {
        if self
            .permit
            .has_role_for(Need::Connector(Role::Operator), Some(connector))
        {
            message.to_owned()
        } else {
            row_key::redact(message)
        }
    }
}
