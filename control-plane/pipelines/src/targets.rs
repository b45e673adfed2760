//! The targets of `--to`, and which sink connector writes to each.

use towpath_types::database_url::DatabaseUrl;
use towpath_types::{ConnectorConfig, copy};
use towpath_wire::v1::CreatePipelineRequest;

use crate::cluster::{Cluster, ClusterError, DeclaredTarget, StoredConnectors};
use crate::endpoint::Endpoint;
use crate::error::{RequestError, UrlError};
use crate::pipeline::Pipeline;

pub(crate) const INDEX_PREFIX: &str = "copy.index.prefix";

/// Asks for the workers' targets only if a URL's scheme is not built in, so that other requests do not wait for a worker.
pub(crate) async fn declared(
    cluster: &dyn Cluster,
    request: &CreatePipelineRequest,
) -> Result<Vec<DeclaredTarget>, ClusterError> {
    let is_unknown = |url: &String| matches!(Endpoint::parse(url, &[]), Err(UrlError::Scheme(_)));
    if request.target_urls.iter().any(is_unknown) {
        return cluster.declared_targets().await;
    }
    Ok(Vec::new())
}

pub(crate) fn parse(
    request: &CreatePipelineRequest,
    declared: &[DeclaredTarget],
) -> Result<Vec<Endpoint>, RequestError> {
    if request.target_urls.is_empty() {
        return Err(RequestError::NoTarget);
    }
    if request.target_urls.len() > 1 && !request.ordered {
        return Err(RequestError::SeveralTargets);
    }

    let mut targets: Vec<Endpoint> = Vec::new();
    for url in &request.target_urls {
        let to = Endpoint::parse(url, declared).map_err(RequestError::To)?;
        if let Some(target) = to.declared.as_ref().filter(|_| !request.ordered) {
            return Err(RequestError::OrderedTarget(target.declaration.title.clone()));
        }
        if targets
            .iter()
            .any(|other| other.server() == to.server() && other.path == to.path)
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
                .find(|(_, config)| target(config) == target(&sink.config))
                .or_else(|| {
                    sinks_of(stored, &self.source.name).find(|(_, config)| is_alias(config, &sink.config))
                });

            // Keep the stored spelling of the host, so that the sink does not differ.
            if let Some((_, config)) = known
                && let Some(own) = url_of(&sink.config)
            {
                let url = format!("{}://{}", own.scheme, target(config)[0]);
                sink.config.insert("connection.url", url.as_str());
            }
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

/// Whether two sinks have one target, if `localhost` and its addresses count as one host.
fn is_alias(one: &ConnectorConfig, other: &ConnectorConfig) -> bool {
    let place = |sink| {
        let url = url_of(sink)?;
        let [_, prefix] = target(sink);
        // A generated URL always has a port, so no default is needed.
        Some((
            url.servers(0).collect::<Vec<_>>(),
            [url.login, url.path, url.query, prefix],
        ))
    };
    place(one).is_some_and(|one| Some(one) == place(other))
}

fn url_of(sink: &ConnectorConfig) -> Option<DatabaseUrl<'_>> {
    DatabaseUrl::parse(sink.get("connection.url")?)
}

/// Identifies a sink's target. Omits the scheme, because `mysql` and `mariadb` reach the same server.
fn target(sink: &ConnectorConfig) -> [&str; 2] {
    let url = sink.get("connection.url").unwrap_or_default();
    let address = DatabaseUrl::parse(url).map_or(url, |url| url.rest);
    [address, sink.get(INDEX_PREFIX).unwrap_or_default()]
}
