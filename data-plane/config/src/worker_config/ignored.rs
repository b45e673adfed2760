//! Known worker keys that have no effect.

use super::{Membership, WorkerConfig, WorkerKind, config_providers, keys, providers_of};

impl WorkerConfig {
    /// Returns the keys that only Kafka Connect's Java worker uses, or only the other kind of Towpath worker.
    pub fn inapplicable_keys(&self) -> Vec<&str> {
        let distributed = keys::definition(WorkerKind::Distributed);
        let standalone = keys::definition(WorkerKind::Standalone);
        let is_for_other_kind = |key: &str| match self.membership {
            Membership::Cluster(_) => standalone.knows(key) && !distributed.knows(key),
            Membership::Standalone { .. } => {
                (distributed.knows(key) || key.starts_with(keys::OFFSETS_PREFIX)) && !standalone.knows(key)
            }
        };
        let keys = self.file.iter().map(|(key, _)| key);
        keys.filter(|key| keys::is_java_only(key) || is_for_other_kind(key))
            .collect()
    }

    /// Returns the keys that have no effect, each with what the worker does instead. A key is omitted if its value
    /// already matches what the worker does.
    pub fn keys_without_effect(&self) -> Vec<(String, String)> {
        let kind = match self.membership {
            Membership::Cluster(_) => WorkerKind::Distributed,
            Membership::Standalone { .. } => WorkerKind::Standalone,
        };
        let declared = keys::definition(kind).warnings(&self.file).into_iter();
        let declared = declared.map(|warning| (warning.key, warning.message));

        let conditional = self.conditionally_ignored_keys().into_iter();
        let conditional = conditional.map(|(key, reason)| (key, reason.to_owned()));

        declared.chain(conditional).collect()
    }

    /// Returns the keys whose effect depends on other keys, or that have no definition.
    fn conditionally_ignored_keys(&self) -> Vec<(String, &'static str)> {
        let keys = self.file.iter();
        let mut found: Vec<(String, &'static str)> = keys
            .filter_map(|(key, value)| {
                Some((
                    key.to_owned(),
                    self.instead_of(key, value.unwrap_or_default().trim())?,
                ))
            })
            .collect();

        let providers = providers_of(&self.file).filter(|(_, class, _)| class.is_none());
        found.extend(providers.map(|(alias, ..)| {
            (
                format!("{}.{alias}.class", keys::CONFIG_PROVIDERS),
                "it is not set",
            )
        }));

        for provider in config_providers(&self.file)
            .iter()
            .filter(|provider| provider.reads_files())
        {
            let prefix = format!("{}.{}.", keys::CONFIG_PROVIDERS, provider.alias);
            for (key, value) in self.file.with_prefix(&prefix).iter() {
                if key != "class" && (key != "param.allowed.paths" || value == Some("")) {
                    found.push((
                        format!("{prefix}{key}"),
                        "only a list in `param.allowed.paths` limits which files are read",
                    ));
                }
            }
        }
        found
    }

    fn instead_of(&self, key: &str, value: &str) -> Option<&'static str> {
        if keys::is_removed(key) {
            return Some("Kafka Connect removed it in version 3.0");
        }
        match key {
            keys::ADMIN_LISTENERS => {
                Some("the logger endpoints are served on the same listeners as the rest of the REST API")
            }
            "access.control.allow.methods"
                if !value.is_empty() && self.http_headers.allow_origin.is_empty() =>
            {
                Some("it applies only together with `access.control.allow.origin`")
            }
            _ => None,
        }
    }
}
