//! The targets of `--to`, and which sink connector writes to each.

use towpath_types::ConnectorConfig;

use super::ReplicateArgs;
use super::endpoint::Endpoint;
use super::pipeline::Pipeline;
use crate::api::StoredConnectors;
use crate::commands::copy::sinks_of;
use crate::failure::ReplicateError;

pub(super) const INDEX_PREFIX: &str = "copy.index.prefix";

pub(super) fn parse(args: &ReplicateArgs) -> Result<Vec<Endpoint>, ReplicateError> {
    if args.to.len() > 1 && !args.ordered {
        return Err(ReplicateError::SeveralTargets);
    }
    let mut targets: Vec<Endpoint> = Vec::new();
    for url in &args.to {
        let to = Endpoint::parse(url).map_err(ReplicateError::To)?;
        if targets
            .iter()
            .any(|other| other.shares_server_with(&to) && other.path == to.path)
        {
            return Err(ReplicateError::RepeatedTarget);
        }
        targets.push(to);
    }
    Ok(targets)
}

impl Pipeline {
    /// Gives each ordered sink the name of the stored one with its target, or else the first free name. So a repeated
    /// command can list any of the targets, in any order.
    pub(super) fn name_sinks(&mut self, stored: &StoredConnectors) {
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
        }
    }
}

/// Omits the scheme, because `mysql` and `mariadb` reach the same server.
fn target(sink: &ConnectorConfig) -> [&str; 2] {
    let url = sink.get("connection.url").unwrap_or_default();
    let address = url.split_once("://").map_or(url, |(_, address)| address);
    [address, sink.get(INDEX_PREFIX).unwrap_or_default()]
}
