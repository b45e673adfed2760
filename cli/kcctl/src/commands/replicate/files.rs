//! `replicate --dry-run`: prints the connectors as documents for `kcctl apply`, without passwords.

use serde_json::{Value, json};

use super::pipeline::{Connector, Pipeline};
use crate::output::{self, Documents, Format};
use crate::printer::Printer;

pub(super) fn print(printer: &Printer, pipeline: &Pipeline, format: Format) {
    let documents = Vec::from_iter(
        pipeline
            .connectors()
            .map(|connector| document(printer, connector)),
    );
    if format == Format::Json {
        output::print(printer, format, &documents);
    } else {
        let mut yaml = Documents::new(printer, Format::Yaml);
        documents.iter().for_each(|document| yaml.print(document));
    }
}

/// The name of the environment variable for a secret setting.
pub(super) fn variable(connector: &Connector, key: &str) -> String {
    let name = format!("{}_{key}", connector.name).to_ascii_uppercase();
    name.replace(|c: char| !c.is_ascii_alphanumeric(), "_")
}

fn document(printer: &Printer, connector: &Connector) -> Value {
    let (name, mut config) = (&connector.name, connector.config.clone());
    for (key, _) in connector.secrets() {
        let reference = format!("${{env:{}}}", variable(connector, key));
        printer.warning(&format!(
            "{name}: `{key}` is printed as `{reference}`; before you apply the file, set that variable and the `env` \
             config provider on the workers, or write another reference"
        ));
        config.insert(key, reference);
    }
    json!({"name": name, "config": config})
}
