//! Rejects a configuration that its tenant may not use, or that would write code into a plugin folder. The check runs
//! before any plugin can connect or open a file for the configuration.

use towpath_connect::ConfigMap;
use towpath_types::ErrorCode;

use super::report::Report;
use super::{Context, Validation, framework};
use crate::written_files;

/// Returns a result with the common keys and every violation, or `None` if there is no violation.
pub(super) fn rejection(context: &Context<'_>) -> Option<Validation> {
    let Context {
        raw, config, plugin, ..
    } = *context;
    let empty = ConfigMap::new();
    let worker = context.options.worker.config.unwrap_or(&empty);
    let mut violations = written_files::violations(config, plugin.kind());
    if let Some(tenant) = context.options.tenant {
        violations.extend(tenant.plugin_violations(raw, config, plugin, context.plugins));
        violations.extend(tenant.setting_violations(config, plugin.kind(), worker));
    }
    if violations.is_empty() {
        return None;
    }
    let mut report = Report::default();
    context.framework(&mut report, framework::common(), None);
    for violation in &violations {
        report.add_error(&violation.key, violation.to_string());
    }

    let mut codes = violations.iter().filter_map(|violation| violation.code);
    Some(Validation {
        has_forbidden_host: codes.any(|code| code == ErrorCode::ForbiddenHost),
        ..context.outcome(report.finish(context.name, []))
    })
}
