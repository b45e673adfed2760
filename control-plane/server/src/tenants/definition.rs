//! Parses and checks the `tenants` section of the access file.

use std::collections::BTreeMap;
use std::num::NonZeroU64;

use serde::Deserialize;
use towpath_types::{matches_pattern, patterns_overlap};
use towpath_wire::v1;

/// The `tenants` section, by name.
#[derive(Default, Deserialize)]
pub(crate) struct TenantDefinitions(BTreeMap<String, Definition>);

#[derive(Deserialize)]
#[serde(
    deny_unknown_fields,
    expecting = "a map with `connectors`, and `quotas` or `allow`"
)]
struct Definition {
    connectors: Vec<String>,
    #[serde(default)]
    quotas: Quotas,
    /// The allowlists. An `allow` without entries allows nothing, so it must not be deserialized as `None`.
    #[serde(default, deserialize_with = "present")]
    allow: Option<Allowlists>,
}

#[derive(Default, Deserialize)]
#[serde(deny_unknown_fields)]
struct Quotas {
    connectors: Option<u64>,
    tasks: Option<u64>,
    record_rate: Option<NonZeroU64>,
    byte_rate: Option<NonZeroU64>,
}

#[derive(Default, Deserialize)]
#[serde(default, deny_unknown_fields)]
struct Allowlists {
    topics: Vec<String>,
    read_only_topics: Vec<String>,
    groups: Vec<String>,
    classes: Option<Vec<String>>,
    java_classes: Vec<String>,
    secrets: Vec<String>,
    files: Vec<String>,
    hosts: Vec<String>,
    client_overrides: Vec<String>,
    identities: Vec<String>,
    /// Accepted and ignored: `identities` is always enforced.
    #[serde(rename = "strict_identities")]
    _strict_identities: bool,
}

fn present<'de, D: serde::Deserializer<'de>>(deserializer: D) -> Result<Option<Allowlists>, D::Error> {
    Ok(Some(Option::deserialize(deserializer)?.unwrap_or_default()))
}

#[derive(Debug, PartialEq)]
pub(crate) struct Tenant {
    pub(crate) name: String,
    /// The patterns of its connectors' names.
    pub(crate) connectors: Vec<String>,
    pub(crate) quotas: v1::TenantQuotas,
    /// `None` if the tenant has only quotas.
    pub(crate) allow: Option<v1::TenantAllowlists>,
}

/// All tenants, sorted by name. A connector belongs to at most one.
#[derive(Debug, Default, PartialEq)]
pub(crate) struct TenantSet(Vec<Tenant>);

impl Tenant {
    fn new(name: String, definition: Definition) -> Result<Self, String> {
        let Definition {
            connectors,
            quotas,
            allow,
        } = definition;

        if name.is_empty() || !name.chars().all(is_name_character) {
            return Err(format!(
                "tenant \"{name}\" needs a name of letters, digits, `.`, `_` and `-`"
            ));
        }
        if connectors.is_empty() || connectors.contains(&String::new()) {
            return Err(format!(
                "`tenants.{name}.connectors` needs patterns of connector names, such as `{name}-*`"
            ));
        }

        let mut topics = allow
            .iter()
            .flat_map(|allow| allow.topics.iter().chain(&allow.read_only_topics));
        if let Some(topic) = topics.find(|topic| !topic.chars().all(|c| c == '*' || is_name_character(c))) {
            return Err(format!(
                "`tenants.{name}.allow` lists the topic `{topic}`: write a topic name in which `*` matches any text, not a \
                 regular expression"
            ));
        }
        let mut hosts = allow.iter().flat_map(|allow| &allow.hosts);
        if let Some(host) = hosts.find(|host| !looks_like_host(host)) {
            return Err(format!(
                "`tenants.{name}.allow.hosts` lists `{host}`: write `db.example.com`, `*.example.com`, `10.0.0.0/8` or \
                 `[fd00::/8]`, with or without `:PORT`"
            ));
        }

        Ok(Self {
            name,
            connectors,
            quotas: v1::TenantQuotas {
                connectors: quotas.connectors,
                tasks: quotas.tasks,
                record_rate: quotas.record_rate.map(NonZeroU64::get),
                byte_rate: quotas.byte_rate.map(NonZeroU64::get),
            },
            allow: allow.map(|allow| v1::TenantAllowlists {
                topics: allow.topics,
                read_only_topics: allow.read_only_topics,
                groups: allow.groups,
                classes: allow.classes.unwrap_or_else(|| vec!["*".to_owned()]),
                java_classes: allow.java_classes,
                secrets: allow.secrets,
                files: allow.files,
                hosts: allow.hosts,
                client_overrides: allow.client_overrides,
                identities: allow.identities,
                // Workers of release 0.1.7 enforce `identities` for object storage only if this is set.
                strict_identities: true,
            }),
        })
    }

    pub(crate) fn owns(&self, connector: &str) -> bool {
        self.connectors
            .iter()
            .any(|pattern| matches_pattern(pattern, connector))
    }

    /// Whether a name that matches `pattern` can be one of this tenant's.
    pub(crate) fn overlaps(&self, pattern: &str) -> bool {
        self.connectors.iter().any(|own| patterns_overlap(own, pattern))
    }

    /// Returns the allowlists to send to a worker, if there are any.
    pub(crate) fn rules(&self) -> Option<v1::TenantRules> {
        self.allow.as_ref().map(|allow| v1::TenantRules {
            name: self.name.clone(),
            allow: Some(allow.clone()),
        })
    }
}

fn is_name_character(c: char) -> bool {
    c.is_ascii_alphanumeric() || "._-".contains(c)
}

/// Whether an entry looks like a host. This rejects URLs, misplaced wildcards and bad ports before they can fail
/// running connectors. Workers do the actual parsing.
fn looks_like_host(entry: &str) -> bool {
    let host = match entry.rsplit_once(':') {
        Some((host, port)) if port.parse::<u16>().is_ok() => host,
        _ => entry,
    };
    let (address, prefix) = host.split_once('/').unwrap_or((host, "0"));
    let name = address.strip_prefix("*.").unwrap_or(address);
    let is_name = !name.is_empty() && name.chars().all(is_name_character);
    (is_name && prefix.parse::<u8>().is_ok()) || (host.starts_with('[') && host.ends_with(']'))
}

impl TenantSet {
    /// Checks the definitions. The error continues a sentence about the access file.
    pub(crate) fn new(definitions: TenantDefinitions) -> Result<Self, String> {
        let mut tenants: Vec<Tenant> = Vec::new();
        for (name, definition) in definitions.0 {
            let tenant = Tenant::new(name, definition)?;
            for pattern in &tenant.connectors {
                if let Some(other) = tenants.iter().find(|other| other.overlaps(pattern)) {
                    return Err(format!(
                        "a connector that matches `{pattern}` could belong to both tenants \"{}\" and \"{}\": make their \
                         patterns disjoint",
                        other.name, tenant.name
                    ));
                }
            }
            tenants.push(tenant);
        }
        Ok(Self(tenants))
    }

    pub(crate) fn all(&self) -> &[Tenant] {
        &self.0
    }

    pub(crate) fn owner_of(&self, connector: &str) -> Option<&Tenant> {
        self.0.iter().find(|tenant| tenant.owns(connector))
    }
}
