//! Checks JSON text against its JSON Schema, for `json.fail.invalid.schema` and the strict compatibility checks.

use jsonschema::{Draft, Retrieve, Uri, Validator};
use serde_json::Value as Json;
use towpath_connect::{ConnectorError, Result};

use crate::schema::document::Documents;

/// Compiles a validator for a schema.
///
/// # Errors
/// `Data` if the schema is invalid, for example because of an unresolvable reference.
pub(crate) fn validator(documents: Documents) -> Result<Validator> {
    let schema = documents.root();
    let mut options = jsonschema::options()
        .with_retriever(References(documents.clone()))
        .with_base_uri(schema.base().as_str());
    if schema.json.get("$schema").is_none() {
        options = options.with_draft(Draft::Draft7);
    }
    options.build(schema.json).map_err(|problem| {
        ConnectorError::data(format!(
            "cannot compile the JSON Schema for validation: {problem}"
        ))
    })
}

/// Validates a JSON document.
///
/// # Errors
/// `Data` with the location and the violated constraint. The message never includes the value.
pub(crate) fn check(validator: &Validator, text: &[u8]) -> Result<()> {
    let value: Json = serde_json::from_slice(text)
        .map_err(|cause| ConnectorError::data("the text is no JSON").with_source(cause))?;
    validator.validate(&value).map_err(|problem| {
        let place = problem.instance_path().to_string();
        let place = if place.is_empty() {
            "the value".to_owned()
        } else {
            format!("`{place}`")
        };
        ConnectorError::data(format!(
            "{place} does not fit the JSON Schema: {}",
            problem.masked()
        ))
    })
}

/// Resolves references only among the schemas from the registry. It never fetches anything else.
struct References(Documents);

impl Retrieve for References {
    fn retrieve(
        &self,
        uri: &Uri<String>,
    ) -> std::result::Result<Json, Box<dyn std::error::Error + Send + Sync>> {
        let found = self.0.at(uri.as_str());
        found.cloned().ok_or_else(|| {
            format!("{uri} is not among the references of the schema, and nothing is fetched from elsewhere")
                .into()
        })
    }
}
