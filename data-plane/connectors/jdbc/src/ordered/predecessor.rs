//! The default-format sink that `copy.replaces` names.
//!
//! A table is that sink's copy of a source table if its primary key has the comment of [`crate::sink::key_mark`], and
//! the sink has an offset for the source table's topic. The comment alone could be another pipeline's, and the offset
//! alone could have outlived its table.

use std::collections::HashSet;

use towpath_connect::copy::topics::{sanitize, unique_name, without_hash};
use towpath_connect::{ConnectorError, ParsedConfig, Result};
use towpath_copy::keys::REPLACES;
use towpath_copy::messages::Name;

use crate::keys::sink::OFFSETS_TABLE;
use crate::sink::naming;
use crate::sink::offsets::{FENCED, stored_name};
use crate::url::JdbcUrl;

/// The `offsets.table` that pipelines get.
const DEFAULT_OFFSETS_TABLE: &str = "towpath_offsets";

#[derive(Clone, Debug)]
pub(super) struct Predecessor {
    /// The quoted name of its offsets table.
    pub(super) offsets: String,
    connector: String,
}

/// The topics for which the predecessor has offsets.
#[derive(Debug, Default)]
pub(super) struct Topics {
    prefixes: HashSet<String>,
    names: HashSet<String>,
    unhashed: HashSet<String>,
}

impl Predecessor {
    pub(super) fn from_config(parsed: &ParsedConfig, url: &JdbcUrl) -> Result<Option<Self>> {
        let filled = |key| parsed.optional_string(key).filter(|value| !value.is_empty());
        let Some(connector) = filled(REPLACES) else {
            return Ok(None);
        };
        let offsets = filled(OFFSETS_TABLE).unwrap_or(DEFAULT_OFFSETS_TABLE);
        let offsets = naming::parse(offsets, url.database, url.name.as_deref())
            .map_err(|problem| ConnectorError::config(format!("`{OFFSETS_TABLE}`: {problem}")))?;
        Ok(Some(Self {
            offsets: offsets.quoted(url.database),
            connector: stored_name(connector),
        }))
    }

    pub(super) fn topics_query(&self) -> String {
        format!(
            "SELECT topic FROM {} WHERE connector = '{}'",
            self.offsets, self.connector
        )
    }

    /// The statement that waits for the open transactions of the predecessor's tasks, and ends their writes.
    pub(super) fn fence(&self) -> String {
        format!(
            "UPDATE {} SET next_offset = {FENCED} WHERE connector = '{}' AND next_offset < {FENCED}",
            self.offsets, self.connector
        )
    }
}

impl Topics {
    /// Takes the result of [`Predecessor::topics_query`].
    pub(super) fn from_rows(rows: Vec<[String; 1]>) -> Self {
        let mut topics = Self::default();
        for [topic] in rows {
            // A pipeline's name has no dot.
            topics.prefixes.extend(topic.split('.').next().map(str::to_owned));
            topics.unhashed.insert(without_hash(&topic).to_owned());
            topics.names.insert(topic);
        }
        topics
    }

    /// Whether one is this source table's, with any of the source's `topic.naming.*` settings.
    pub(super) fn include(&self, Name { schema, name }: &Name) -> bool {
        self.prefixes.iter().any(|prefix| {
            let plain = format!("{prefix}.{schema}.{name}");
            self.unhashed.contains(&plain)
                || self.names.contains(&sanitize(&plain))
                || self
                    .names
                    .contains(&unique_name(prefix, [schema, name], &[] as &[&str]))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn topics_identify_their_tables_with_and_without_hashes() {
        let hashed = [["a", "b_c"], ["a", "订单"]].map(|table| [unique_name("shop", table, &["a_b"])]);
        let plain = ["shop.a.t", "shop.a.Gr__e"].map(|topic| [topic.to_owned()]);
        let topics = Topics::from_rows([hashed, plain].concat());
        for name in ["b_c", "订单", "t", "Größe"] {
            assert!(topics.include(&Name::new("a", name)), "{name}");
        }
        for (schema, name) in [("a_b", "c"), ("a", "客户"), ("b", "t"), ("a", "T")] {
            assert!(!topics.include(&Name::new(schema, name)), "{name}");
        }
    }
}
