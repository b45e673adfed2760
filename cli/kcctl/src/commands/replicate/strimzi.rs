//! `replicate --strimzi`: prints the connectors as `KafkaConnector` resources, and the commands that create their Secrets.

use serde_json::{Value, json};
use towpath_wire::v1::{PipelinePlan, PlannedConnector};

use super::files;
use crate::commands::pipelines::plan;
use crate::failure::ReplicateError;
use crate::output::{self, Format, quoted_yaml};
use crate::printer::Printer;
use crate::untrusted_text::sanitize_trace;

/// The prefix of a reference to a Secret. The operator declares this provider for every `KafkaConnect`.
const SECRET_REFERENCE: &str = "${strimzisecrets:";
const TASKS: &str = "tasks.max";
const MAX_LABEL_LENGTH: usize = 63;

/// The `KafkaConnect` resource whose workers run the pipeline.
pub(super) struct KafkaConnect<'a> {
    namespace: &'a str,
    name: &'a str,
}

impl<'a> KafkaConnect<'a> {
    /// Parses the resource's name. Also checks that the pipeline's name is valid in a resource name, because each
    /// `KafkaConnector` must have exactly the name of its connector.
    pub(super) fn parse(text: &'a str, pipeline: &str) -> Result<Self, ReplicateError> {
        if !is_resource_name(&format!("{pipeline}-source")) {
            return Err(ReplicateError::ResourceName);
        }
        let is_label = |part: &str| is_resource_name(part) && part.len() <= MAX_LABEL_LENGTH;
        match text.split_once('/') {
            Some((namespace, name)) if is_label(namespace) && is_label(name) => Ok(Self { namespace, name }),
            _ => Err(ReplicateError::KafkaConnect),
        }
    }

    pub(super) fn print(&self, printer: &Printer, plan: &PipelinePlan, format: Format) {
        // Warn about reusing a name, because only a pipeline that the server creates is checked for, and cleared of,
        // what a deleted pipeline has left.
        if plan::is_new(plan) {
            printer.warning(
                "if a deleted pipeline had this NAME, the resources continue from its offsets and topics, and may \
                 not copy the existing rows; for a new copy, choose an unused NAME",
            );
        }

        let resources: Vec<_> = plan
            .connectors
            .iter()
            .map(|connector| self.resource(connector))
            .collect();
        if format == Format::Json {
            let list = json!({"apiVersion": "v1", "kind": "List", "items": resources});
            output::print(printer, format, &list);
        } else {
            for resource in &resources {
                printer.line("---");
                printer.lines(&quoted_yaml::lines(resource));
            }
        }

        let commands: Vec<_> = plan
            .connectors
            .iter()
            .filter_map(|connector| self.secret_commands(connector))
            .collect();
        if !commands.is_empty() {
            printer.status(
                "The resources refer to Secrets. To create them and let the workers read them, set each shell variable \
                 below to its password or key, without percent-encoding, and run:",
            );
            printer.status(&sanitize_trace(&commands.join("\n")));
        }
    }

    fn resource(&self, connector: &PlannedConnector) -> Value {
        let Self { namespace, name } = self;
        let secret = secret_name(connector);
        let reference = |key: &str| format!("{SECRET_REFERENCE}{namespace}/{secret}:{}}}", secret_key(key));
        let planned = plan::config(connector, reference);

        let mut config = planned.clone();
        // Move these keys from `config` to the resource's own fields, because the operator ignores them in `config`.
        let mut take = |key: &str| {
            config.remove(key);
            planned.get(key).map(str::trim)
        };

        let tasks = take(TASKS).unwrap_or("1");
        let tasks = tasks.parse::<u32>().map_or_else(|_| json!(tasks), Value::from);
        let mut spec = json!({"class": take("connector.class"), "tasksMax": tasks});
        if let Some(version) = take("connector.plugin.version") {
            spec["version"] = json!(version);
        }
        spec["config"] = json!(config);

        json!({
            "apiVersion": "kafka.strimzi.io/v1",
            "kind": "KafkaConnector",
            "metadata": {"name": connector.name, "namespace": namespace, "labels": {"strimzi.io/cluster": name}},
            "spec": spec,
        })
    }

    fn secret_commands(&self, connector: &PlannedConnector) -> Option<String> {
        let Self { namespace, name } = self;
        let option = |key: &str| {
            let variable = files::variable(connector, key);
            // A shell variable cannot start with a digit.
            let prefix = if variable.starts_with(char::is_numeric) {
                "_"
            } else {
                ""
            };
            format!(
                " --from-literal={}=\"${{{prefix}{variable}:?}}\"",
                secret_key(key)
            )
        };

        let options: String = plan::secret_keys(connector).map(option).collect();
        let create = format!("kubectl -n {namespace} create");
        let secret = secret_name(connector);
        (!options.is_empty()).then(|| {
            format!(
                "{create} secret generic {secret}{options}\n\
                 {create} role {secret} --verb=get --resource=secrets --resource-name={secret}\n\
                 {create} rolebinding {secret} --role={secret} --serviceaccount={namespace}:{name}-connect"
            )
        })
    }
}

fn is_resource_name(name: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_lowercase() || c.is_ascii_digit();
    name.starts_with(is_plain) && name.ends_with(is_plain) && name.chars().all(|c| is_plain(c) || c == '-')
}

/// Returns the name of a connector's Secret. Each connector has its own, so that adding a target changes no existing
/// object.
fn secret_name(connector: &PlannedConnector) -> String {
    format!("{}-login", connector.name)
}

fn secret_key(setting: &str) -> String {
    setting.replace(
        |c: char| !c.is_ascii_alphanumeric() && !matches!(c, '.' | '-'),
        "_",
    )
}
