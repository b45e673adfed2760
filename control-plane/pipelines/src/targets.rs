//! The targets of `--to`, and which sink connector writes to each.

use towpath_types::{ConnectorConfig, copy};
use towpath_wire::v1::CreatePipelineRequest;

use crate::cluster::StoredConnectors;
use crate::endpoint::Endpoint;
use crate::error::RequestError;
use crate::pipeline::Pipeline;

pub(crate) const INDEX_PREFIX: &str = "copy.index.prefix";

pub(crate) fn parse(request: &CreatePipelineRequest) -> Result<Vec<Endpoint>, RequestError> {
    if request.target_urls.is_empty() {
        return Err(RequestError::NoTarget);
    }
    if request.target_urls.len() > 1 && !request.ordered {
        return Err(RequestError::SeveralTargets);
    }
    let mut targets: Vec<Endpoint> = Vec::new();
    for url in &request.target_urls {
        let to = Endpoint::parse(url).map_err(RequestError::To)?;
        if targets
            .iter()
            .any(|other| other.shares_server_with(&to) && other.path == to.path)
        {
            return Err(RequestError::RepeatedTarget);
        }
        targets.push(to);
    }
    Ok(targets)
}

impl Pipeline {
    /// Gives each ordered sink the name of the stored one with its target, or else the first free name. So a repeated
    /// command can list any of the targets, in any order.
    pub(crate) fn name_sinks(&mut self, stored: &StoredConnectors) {
        if !self.is_ordered() {
            return;
        }
        let first = self.sink().name.clone();
        let numbered = (2..=u32::MAX).map(|number| format!("{first}-{number}"));
        let mut free = std::iter::once(first.clone())
            .chain(numbered)
            .filter(|name| !stored.contains_key(name));
        for sink in &mut self.sinks {
            let known = sinks_of(stored, &self.source.name)
                .find(|(_, config)| target(config) == target(&sink.config));
            let name = known.map(|(name, _)| name.to_owned()).or_else(|| free.next());
            sink.name = name.expect("there are more numbers than connectors");
            // A switch from the default format has chosen these settings.
            if let Some((_, config)) = known.filter(|(_, config)| config.contains_key(copy::REPLACES)) {
                for key in [copy::REPLACES, copy::DEFAULT_SCHEMA] {
                    if let Some(value) = config.get(key).filter(|_| !sink.custom.contains(key)) {
                        sink.config.insert(key, value);
                    }
                }
            }
        }
    }
}

/// The ordered sinks of a source.
pub(crate) fn sinks_of<'a>(
    stored: &'a StoredConnectors,
    source: &str,
) -> impl Iterator<Item = (&'a str, &'a ConnectorConfig)> {
    let all = stored
        .iter()
        .map(|(name, connector)| (name.as_str(), &*connector.config));
    all.filter(move |(_, config)| {
        config.is_ordered_copy() && config.get(copy::SOURCE).map(str::trim) == Some(source)
    })
}

/// Omits the scheme, because `mysql` and `mariadb` reach the same server.
fn target(sink: &ConnectorConfig) -> [&str; 2] {
    let url = sink.get("connection.url").unwrap_or_default();
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    [address, sink.get(INDEX_PREFIX).unwrap_or_default()]
}
