//! `replicate --dry-run`: prints the connectors as documents for `kcctl apply`, without passwords.

use serde_json::{Value, json};
use towpath_wire::v1::{PipelinePlan, PlannedConnector};

use crate::commands::pipelines::plan;
use crate::output::{self, Documents, Format};
use crate::printer::Printer;
use crate::untrusted_text::sanitize_line;

pub(crate) fn print(printer: &Printer, plan: &PipelinePlan, format: Format) {
    let documents: Vec<_> = plan
        .connectors
        .iter()
        .map(|connector| document(printer, connector))
        .collect();
    if format == Format::Json {
        output::print(printer, format, &documents);
    } else {
        let mut yaml = Documents::new(printer, Format::Yaml);
        documents.iter().for_each(|document| yaml.print(document));
    }
}

/// The name of the environment variable for a secret setting.
pub(super) fn variable(connector: &PlannedConnector, key: &str) -> String {
    let name = format!("{}_{key}", connector.name).to_ascii_uppercase();
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn document(printer: &Printer, connector: &PlannedConnector) -> Value {
    let name = &connector.name;
    let config = plan::config(connector, |key| {
        let reference = format!("${{env:{}}}", variable(connector, key));
        printer.warning(&sanitize_line(&format!(
            "{name}: `{key}` is printed as `{reference}`; before you apply the file, set that variable and the `env` \
             config provider on the workers, or write another reference"
        )));
        reference
    });
    json!({"name": name, "config": config})
}
