//! Converts Strimzi's `KafkaConnector` resources to connector documents, and skips other Kubernetes resources.

use serde_json::{Map, Value};
use towpath_types::{ConnectorConfig, TargetState};

use super::{CLASS, Document, DocumentError, Input, MayHold, fields};

const KIND: &str = "KafkaConnector";
const PAUSE_RECONCILIATION: &str = "strimzi.io/pause-reconciliation";
const RESTART_POLICY: &str = "restart.policy";
const HONORED: [&str; 7] = [
    "class",
    "tasksMax",
    "version",
    "config",
    "state",
    "pause",
    "autoRestart",
];

type Members = Map<String, Value>;

pub(super) fn add(input: &mut Input, members: &Members, origin: String) -> Result<(), DocumentError> {
    let kind = fields::text(members, "kind", &origin)?.unwrap_or_default();
    if kind != KIND {
        // Do not skip a resource that looks like a misspelled `KafkaConnector`, because `--prune` would then delete its
        // connector.
        if members
            .get("spec")
            .is_some_and(|spec| spec.get("class").is_some())
        {
            return Err(fields::invalid("kind", "`KafkaConnector`", &origin));
        }
        let is_truncated = KIND.starts_with(&kind) && !members.contains_key("metadata");
        let may_hold = if is_truncated || members.values().any(contains_connector) {
            MayHold::Anything
        } else {
            MayHold::Nothing
        };
        input.skip(origin, format!("its kind is {kind}"), may_hold);
        return Ok(());
    }

    let mut resource = Resource {
        origin: &origin,
        warnings: &mut input.warnings,
    };
    let empty = Members::new();
    let metadata = fields::object(members, "metadata", &origin)?.unwrap_or(&empty);
    let name = fields::text(metadata, "name", &origin)?.ok_or_else(|| resource.missing("metadata.name"))?;
    let annotations = fields::object(metadata, "annotations", &origin)?.unwrap_or(&empty);
    if fields::flag(annotations, PAUSE_RECONCILIATION, &origin)? == Some(true) {
        let reason = format!("`{PAUSE_RECONCILIATION}` is true");
        input.skip(origin, reason, MayHold::Connector(name));
        return Ok(());
    }

    let spec = fields::object(members, "spec", &origin)?.unwrap_or(&empty);
    let labels = fields::object(metadata, "labels", &origin)?.unwrap_or(&empty);
    resource.warn_about_fields(members, spec);
    resource.warn_about_annotations(annotations);
    input.documents.push(Document {
        config: resource.config(&name, spec)?,
        state: Some(resource.state(spec)?),
        strimzi_cluster: fields::text(labels, "strimzi.io/cluster", &origin)?,
        name: Some(name),
        origin,
        ..Document::default()
    });
    Ok(())
}

/// Whether a `KafkaConnector` is nested in `value`, as in an OpenShift `Template`. A reference to one has no `spec`.
fn contains_connector(value: &Value) -> bool {
    match value {
        Value::Object(members) => {
            (value["kind"] == KIND && members.contains_key("spec"))
                || members.values().any(contains_connector)
        }
        Value::Array(items) => items.iter().any(contains_connector),
        _ => false,
    }
}

struct Resource<'a> {
    origin: &'a str,
    warnings: &'a mut Vec<String>,
}

impl Resource<'_> {
    fn missing(&self, field: &'static str) -> DocumentError {
        let origin = self.origin.to_owned();
        DocumentError::MissingField { origin, field }
    }

    fn ignored(&mut self, field: &str, reason: &str) {
        self.warnings
            .push(format!("{}: `{field}` is ignored: {reason}", self.origin));
    }

    fn warn_about_fields(&mut self, members: &Members, spec: &Members) {
        for key in members.keys() {
            if !["apiVersion", "kind", "metadata", "spec", "status"].contains(&key.as_str()) {
                self.ignored(key, "unknown field");
            }
        }
        for key in spec.keys().filter(|key| !HONORED.contains(&key.as_str())) {
            let reason = match key.as_str() {
                "listOffsets" => "use `kcctl get offsets`",
                "alterOffsets" => "use `kcctl patch offsets`",
                _ => "unknown field",
            };
            self.ignored(&format!("spec.{key}"), reason);
        }
    }

    fn warn_about_annotations(&mut self, annotations: &Members) {
        for key in annotations.keys().filter(|key| *key != PAUSE_RECONCILIATION) {
            match key.strip_prefix("strimzi.io/") {
                Some(action) if action.starts_with("restart") => self.ignored(key, "use `kcctl restart`"),
                Some("connector-offsets") => self.ignored(key, "use `kcctl get`, `patch` or `reset offsets`"),
                Some(_) => self.ignored(key, "only Strimzi's operator reads this annotation"),
                None => {}
            }
        }
    }

    fn config(&mut self, name: &str, spec: &Members) -> Result<ConnectorConfig, DocumentError> {
        let origin = self.origin;
        let written = fields::object(spec, "config", origin)?.map(|config| fields::config(config, origin));
        let mut config = ConnectorConfig::new();
        for (key, value) in written.transpose()?.unwrap_or_default() {
            match value {
                Some(value) => config.insert(key, value),
                None => self.ignored(&format!("spec.config.{key}"), "it is null"),
            }
        }

        let class = fields::text(spec, "class", origin)?.ok_or_else(|| self.missing("spec.class"))?;
        let version = fields::text(spec, "version", origin)?;
        for (key, field, value) in [
            ("name", "metadata.name", Some(name.to_owned())),
            (CLASS, "spec.class", Some(class)),
            (
                "tasks.max",
                "spec.tasksMax",
                fields::text(spec, "tasksMax", origin)?,
            ),
            ("connector.plugin.version", "spec.version", version),
            (
                RESTART_POLICY,
                "spec.autoRestart",
                self.restart_policy(spec, &config)?,
            ),
        ] {
            let Some(value) = value else { continue };
            if config.get(key).is_some_and(|written| written != value) {
                self.ignored(
                    &format!("spec.config.{key}"),
                    &format!("`{field}` takes precedence"),
                );
            }
            config.insert(key, value);
        }

        Ok(config)
    }

    /// Returns the `restart.policy` for `autoRestart`, or `None` if the default applies. The default is not written, so
    /// that the configuration equals the one that Strimzi's operator has submitted.
    fn restart_policy(
        &mut self,
        spec: &Members,
        config: &ConnectorConfig,
    ) -> Result<Option<String>, DocumentError> {
        let Some(restart) = fields::object(spec, "autoRestart", self.origin)? else {
            return Ok(None);
        };
        for key in restart.keys().filter(|key| *key != "enabled") {
            let reason = "Towpath restarts a failed task up to 10 times, with its own backoff";
            self.ignored(&format!("spec.autoRestart.{key}"), reason);
        }
        Ok(match fields::flag(restart, "enabled", self.origin)? {
            Some(false) => Some("none".to_owned()),
            _ => config
                .contains_key(RESTART_POLICY)
                .then(|| "on-failure".to_owned()),
        })
    }

    fn state(&mut self, spec: &Members) -> Result<TargetState, DocumentError> {
        let is_paused = fields::flag(spec, "pause", self.origin)?;
        let Some(state) = fields::state(spec, "state", self.origin)? else {
            return Ok(match is_paused {
                Some(true) => TargetState::Paused,
                _ => TargetState::Running,
            });
        };
        if is_paused.is_some() {
            self.ignored("spec.pause", "`spec.state` takes precedence");
        }
        Ok(state)
    }
}
