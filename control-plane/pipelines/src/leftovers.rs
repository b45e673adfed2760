//! Derives from a request how to find a pipeline's slot and publication when its connectors are lost. Their generated name
//! records their owner: it has the pipeline's name, and a hash that includes the first target.

use towpath_types::{Chain, ConnectorConfig, copy};
use towpath_wire::v1::CreatePipelineRequest;

use crate::endpoint::{Endpoint, Engine};
use crate::error::RequestError;
use crate::pipeline::{Pipeline, slot_prefix};

const HASH_DIGITS: usize = 8;

/// How to find what a pipeline has left in its PostgreSQL source.
#[expect(missing_debug_implementations, reason = "holds a password")]
pub struct LeftoverSearch {
    /// A source configuration that connects to the database.
    pub config: ConnectorConfig,
    /// The name that the request's URLs generate. `None` without a built-in target.
    pub exact_name: Option<String>,
}

/// The reason why `--from` cannot be used.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct SourceUrlError(String);

impl LeftoverSearch {
    /// Returns `None` for MySQL and MariaDB, in which a pipeline creates nothing.
    ///
    /// # Errors
    /// If the source's URL is invalid.
    pub fn from_request(request: &CreatePipelineRequest) -> Result<Option<Self>, SourceUrlError> {
        let invalid = |error| SourceUrlError(Chain(&RequestError::From(error)).to_string());
        let from = Endpoint::parse(&request.source_url, &[]).map_err(invalid)?;
        let mut config = ConnectorConfig::from_iter(from.source_settings().map_err(invalid)?);
        if from.engine != Engine::Postgres {
            return Ok(None);
        }
        config.insert("topic.prefix", &request.name);
        config.insert(copy::ORDERED, "true");

        let pipeline = Pipeline::from_request(request, &[]).ok();
        let exact_name =
            pipeline.and_then(|pipeline| Some(pipeline.source.config.get("slot.name")?.to_owned()));
        Ok(Some(Self { config, exact_name }))
    }
}

/// Whether a slot or a publication has a name that is generated for this pipeline.
pub fn is_generated_name(pipeline: &str, name: &str) -> bool {
    name.strip_prefix(&slot_prefix(pipeline))
        .is_some_and(|hash| hash.len() == HASH_DIGITS && hash.bytes().all(|byte| byte.is_ascii_hexdigit()))
}
