//! Chooses a record's index or data stream. Names are derived from the topic after transforms (SMTs). The original
//! topic is used only to look up explicit mappings such as `topic.index.map`.

use std::sync::Arc;

const MAX_INDEX_NAME: usize = 255;
const MAX_NAMESPACE: usize = 100;

/// The index or data stream that a record is written to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Target {
    pub(crate) name: Arc<str>,
    /// Whether the target is a data stream, which accepts only new documents that have `@timestamp`.
    pub(crate) is_data_stream: bool,
    pub(crate) creation: Creation,
}

/// The resource to create before the first record is written to a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Creation {
    /// Nothing is created, because the configuration declares that the target exists.
    Nothing,
    Index,
    /// A data stream. If `template` is set, an index template with that timestamp field is created first.
    DataStream {
        template: Option<Arc<str>>,
    },
}

/// The configured naming scheme for data streams.
#[derive(Clone, Debug)]
pub(crate) enum DataStreams {
    /// `kind-dataset-namespace`.
    Parts {
        kind: String,
        dataset: String,
        namespace: String,
    },
    /// `prefix-topic`.
    Prefix {
        prefix: Option<String>,
        template: Option<Arc<str>>,
    },
}

/// Existing indexes, data streams or aliases, by topic.
#[derive(Clone, Debug)]
pub(crate) struct Existing {
    pub(crate) names: Vec<(String, String)>,
    pub(crate) data_streams: bool,
}

#[derive(Clone, Debug)]
pub(crate) struct Naming {
    /// Explicit `(topic, index)` mappings.
    pub(crate) indexes: Vec<(String, String)>,
    pub(crate) existing: Option<Existing>,
    pub(crate) data_streams: Option<DataStreams>,
}

impl Naming {
    pub(crate) fn has_data_streams(&self) -> bool {
        let existing = self.existing.as_ref();
        existing.map_or(self.data_streams.is_some(), |existing| existing.data_streams)
    }

    /// Returns the target for a record in `topic`, which was `original` before transforms. Returns `None` if topics are
    /// mapped to [`Existing`] resources and this topic has no mapping.
    pub(crate) fn target(&self, topic: &str, original: &str) -> Option<Target> {
        if let Some(existing) = &self.existing {
            return Some(Target {
                name: listed(&existing.names, topic, original)?.into(),
                is_data_stream: existing.data_streams,
                creation: Creation::Nothing,
            });
        }

        if let Some(streams) = &self.data_streams {
            return Some(Target {
                name: data_stream_name(streams, topic).into(),
                is_data_stream: true,
                creation: Creation::DataStream {
                    template: match streams {
                        DataStreams::Prefix { template, .. } => template.clone(),
                        DataStreams::Parts { .. } => None,
                    },
                },
            });
        }

        let name = match listed(&self.indexes, topic, original) {
            Some(index) => index.to_owned(),
            None => index_name(topic),
        };
        Some(Target {
            name: name.into(),
            is_data_stream: false,
            creation: Creation::Index,
        })
    }

    /// Whether records are written to data streams.
    pub(crate) fn uses_data_streams(&self) -> bool {
        self.data_streams.is_some()
            || self
                .existing
                .as_ref()
                .is_some_and(|existing| existing.data_streams)
    }
}

fn listed<'a>(names: &'a [(String, String)], topic: &str, original: &str) -> Option<&'a str> {
    let of = |wanted: &str| names.iter().find(|(topic, _)| topic == wanted);
    of(topic).or_else(|| of(original)).map(|(_, name)| name.as_str())
}

/// Converts a topic name into a valid index name.
pub(crate) fn index_name(topic: &str) -> String {
    let name: String = topic.to_lowercase().chars().take(MAX_INDEX_NAME).collect();
    let name = name.strip_prefix(['-', '_']).unwrap_or(&name);
    match name {
        "." => "dot".to_owned(),
        ".." => "dotdot".to_owned(),
        name => name.to_owned(),
    }
}

fn data_stream_name(streams: &DataStreams, topic: &str) -> String {
    match streams {
        DataStreams::Parts {
            kind,
            dataset,
            namespace,
        } => {
            let namespace = namespace.replace("${topic}", &topic.to_lowercase());
            let namespace: String = namespace.chars().take(MAX_NAMESPACE).collect();
            format!("{kind}-{dataset}-{namespace}")
        }
        DataStreams::Prefix {
            prefix: Some(prefix), ..
        } => format!("{prefix}-{}", index_name(topic)),
        DataStreams::Prefix { prefix: None, .. } => index_name(topic),
    }
}

#[cfg(test)]
mod tests;
