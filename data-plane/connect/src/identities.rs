//! Prevents tenants from using the worker's cloud identity without permission. This is not a stable API.

use std::sync::OnceLock;

pub type TenantCheck = fn(&str) -> Result<(), String>;

static TENANT_CHECK: OnceLock<TenantCheck> = OnceLock::new();

/// Checks that the tenant may use an identity: `aws`, `google`, `azure`, or the ARN of a role that the worker would
/// assume. As with [`crate::hosts::check`], the tenant is known only in a call from the runtime.
///
/// # Errors
/// If the connector's tenant may not use the identity. The message is meant to be prefixed with the configuration key.
pub fn check(name: &str) -> Result<(), String> {
    TENANT_CHECK.get().map_or(Ok(()), |check| check(name))
}

/// Makes [`check`] apply `tenant_check`. Only the first call has an effect.
pub fn enforce_for_tenants(tenant_check: TenantCheck) {
    TENANT_CHECK.get_or_init(|| tenant_check);
}
