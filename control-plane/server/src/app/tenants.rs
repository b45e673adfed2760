//! Lists tenants, applies their quotas, and attaches their allowlists to the requests that workers answer.

use towpath_types::ConnectorConfig;
use towpath_wire::v1;
use towpath_wire::v1::worker_request::Request;

use super::validation::add_error;
use super::{App, REQUEST_DEADLINE};
use crate::error::ApiError;
use crate::guard::Role;
use crate::tenants::{Tenant, TenantSet};

impl App {
    pub(crate) async fn tenants(&self) -> Result<v1::ListTenantsResponse, ApiError> {
        let tenants = self.node.directory.tenants.current();
        let may_view = |tenant: &&Tenant| {
            let mut patterns = tenant.connectors.iter();
            // Check each pattern as if it were a connector name. It then matches only the grants that cover all of the
            // pattern's connectors.
            patterns.all(|pattern| self.permit.may_view(pattern))
        };
        let listed = self.read(|state| {
            let listed = tenants.all().iter().filter(may_view).map(|tenant| v1::Tenant {
                name: tenant.name.clone(),
                connectors: tenant.connectors.clone(),
                quotas: Some(tenant.quotas),
                usage: Some(tenant.usage(state)),
                allow: tenant.allow.clone(),
            });
            listed.collect()
        });
        Ok(v1::ListTenantsResponse {
            tenants: listed.await?,
        })
    }

    /// Reserves a configuration's share of its tenant's quotas. Returns `None` if the connector has no tenant.
    pub(super) async fn reserve_quota(
        &self,
        name: &str,
        config: &ConnectorConfig,
    ) -> Result<Option<u64>, ApiError> {
        let tenants = &self.node.directory.tenants;
        let current = tenants.current();
        let Some(tenant) = current.owner_of(name) else {
            return Ok(None);
        };

        // Do a consistent read first, because a new leader may not have applied its whole log yet.
        self.read(|_| ()).await?;
        let reserved =
            tenants
                .reservations
                .reserve(&*self.node.store, tenant, name, config, REQUEST_DEADLINE);
        reserved.map(Some).map_err(|error| {
            self.permit.note_refusal(error.to_string());
            ApiError::InvalidConfig {
                count: 1,
                lines: vec![error.to_string()],
            }
            .with_code(error.code)
        })
    }

    pub(super) fn release_quota(&self, reservation: Option<u64>) {
        if let Some(id) = reservation {
            self.node.directory.tenants.reservations.release(id);
        }
    }

    /// Adds an error to a validation result if storing the configuration would exceed a quota.
    pub(super) fn validate_quota(
        &self,
        name: &str,
        config: &ConnectorConfig,
        answer: &mut v1::ValidationAnswer,
    ) {
        let tenants = &self.node.directory.tenants;
        let current = tenants.current();
        if let Some(tenant) = current.owner_of(name).filter(|_| self.permit.may_edit(name))
            && let Err(error) = tenants
                .reservations
                .check(&*self.node.store, tenant, name, config)
        {
            add_error(answer, error.key, error.code, &error.to_string());
        }
    }

    /// Returns the allowlists to send with a request to a worker.
    pub(super) fn rules_for(&self, request: &Request) -> Option<v1::TenantRules> {
        let current = self.node.directory.tenants.current();
        self.tenant_of(request, &current)?.rules()
    }

    fn tenant_of<'t>(&self, request: &Request, tenants: &'t TenantSet) -> Option<&'t Tenant> {
        match request {
            Request::Validate(v1::ValidateConfig { config, .. })
            | Request::PreviewTransforms(v1::PreviewTransforms { config, .. }) => {
                let name = name_in(config.as_ref());
                if self.permit.may_edit(name) {
                    return tenants.owner_of(name);
                }
                // Any editor may validate under any name. Validation resolves secrets and connects to hosts, so the
                // caller's own tenant applies.
                let mut all = tenants.all().iter();
                all.find(|tenant| self.permit.patterns(Role::Editor).any(|own| tenant.overlaps(own)))
            }
            Request::CheckSettings(question) => tenants.owner_of(name_in(question.config.as_ref())),
            Request::GroupOffsets(question) => tenants.owner_of(&question.connector),
            Request::ChangeOffsets(question) => tenants.owner_of(&question.connector),
            Request::CleanUp(question) => tenants.owner_of(&question.connector),
            Request::Records(question) => tenants.owner_of(&question.connector),
            Request::Shadow(question) => tenants.owner_of(&question.connector),
            // The other requests carry no configuration.
            _ => None,
        }
    }
}

fn name_in(config: Option<&v1::Config>) -> &str {
    let mut entries = config.into_iter().flat_map(|config| &config.entries);
    let name = entries.find(|entry| entry.key == "name");
    name.and_then(|entry| entry.value.as_deref()).unwrap_or_default()
}
