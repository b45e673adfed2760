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

fn document(printer: &Printer, connector: &Connector) -> Value {
    let (name, mut config) = (&connector.name, connector.config.clone());
    for (key, _) in connector.secrets() {
        let in_variable = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
        let variable: String = format!("{name}_{key}").chars().map(in_variable).collect();
        let reference = format!("${{env:{}}}", variable.to_ascii_uppercase());
        printer.warning(&format!(
            "{name}: `{key}` is printed as `{reference}`; before you apply the file, set that variable and the `env` \
             config provider on the workers, or write another reference"
        ));
        config.insert(key, reference);
    }
    json!({"name": name, "config": config})
}
