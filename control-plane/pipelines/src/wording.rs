//! Restates findings about generated configurations in the terms of the request that they come from.

use towpath_types::{copy, quoted};

use crate::error::Field;
use crate::glob::{ColumnGlob, Glob};
use crate::pipeline::{Connector, Pipeline, TASKS};
use crate::report::{Code, Finding};
use crate::tables::{EXCLUDE_LIST, INCLUDE_LIST};
use crate::targets::INDEX_PREFIX;

/// Replaces the generated regular expressions that a message quotes with their globs.
pub fn with_globs(text: &str) -> String {
    quoted::replace(text, |name| {
        if let Some(column) = ColumnGlob::from_expression(name) {
            return Some(format!("`{column}`"));
        }
        let (_, expression) = name.strip_prefix("(?-i)(?!(?:")?.split_once(")$)")?;
        Some(format!("`{}`", Glob::from_expression(expression)?))
    })
}

/// The keys that need single records, which only the topic-per-table format has.
const RECORD_KEYS: [&str; 6] = [
    "transforms",
    "predicates",
    "key.converter",
    "value.converter",
    "errors.tolerance",
    "errors.deadletterqueue.topic.name",
];

impl Pipeline {
    /// Adds the request's field to a finding, and names options instead of generated keys.
    pub(crate) fn restate(&self, finding: &mut Finding) {
        // Replace the finding with a general one: both connectors report it, but the cause is the chosen format.
        if !self.is_ordered() && finding.code() == Code::NeedsKafka {
            *finding = Finding::general("a topic per table needs Kafka, but this server runs without it")
                .with_code(Code::NeedsKafka)
                .with_key("ordered")
                .with_fix("use `--ordered`, or start the server with Kafka");
            return;
        }

        let connector = self.connectors().find(|one| one.name == finding.connector);
        let is_custom = |key: &str| connector.is_some_and(|one| one.custom.contains(key));
        if self.is_ordered() && is_custom(&finding.key) && RECORD_KEYS.contains(&finding.key.as_str()) {
            *finding = finding
                .clone()
                .with_fix("remove the setting, or create the pipeline with `--topic-per-table`");
        }

        let origin = origin(&finding.key).filter(|_| !is_custom(&finding.key));
        // A connector reports on its server and tables at these keys, so naming the key would not help the user.
        let is_internal = finding.key.starts_with("copy.") || finding.key == "publication.name";
        let is_generic = origin.is_some() || (is_internal && !is_custom(&finding.key));
        finding.shows_key &= !is_generic;

        let mut message = quoted::replace(&finding.message, |key| {
            let (field, part) = self::origin(key).filter(|_| !is_custom(key))?;
            Some(format!("{part}`{field}`"))
        });
        if let Some((field @ Field("source_url" | "target_urls" | "conditions" | "embeds"), _)) = origin
            && !message.contains(&format!("`{field}`"))
        {
            message = format!("`{field}`: {message}");
        }
        finding.message = message;

        if let Some(connector) = connector {
            finding.field = self.field_of(connector, &finding.key);
        }
    }

    fn field_of(&self, connector: &Connector, key: &str) -> &'static str {
        let [url, settings] = if connector.name == self.source.name {
            ["source_url", "source_config"]
        } else {
            ["target_urls", "sink_config"]
        };
        match key {
            _ if connector.custom.contains(key) => settings,
            "name" | "topic.prefix" => "name",
            "ordered" => "ordered",
            _ => origin(key).map_or(url, |(field, _)| field.0),
        }
    }
}

/// Returns the request field from which a key is generated, and the words that name the key's part of that field.
fn origin(key: &str) -> Option<(Field, &'static str)> {
    let (field, part) = match key {
        "database.hostname" => ("source_url", "the host in "),
        "database.port" => ("source_url", "the port in "),
        "database.dbname" => ("source_url", "the database in "),
        "database.user" => ("source_url", "the user in "),
        "database.password" => ("source_url", "the password in "),
        "database.sslmode" => ("source_url", "`sslmode` in "),
        "database.ssl.mode" => ("source_url", "`ssl-mode` in "),
        "database.sslrootcert" => ("source_url", "the CA file in "),
        "connection.url" => ("target_urls", ""),
        "connection.user" | "connection.username" => ("target_urls", "the user in "),
        "connection.password" => ("target_urls", "the password in "),
        "connection.sslrootcert" => ("target_urls", "the CA file in "),
        INDEX_PREFIX => ("target_urls", "the path in "),
        INCLUDE_LIST => ("tables", ""),
        EXCLUDE_LIST => ("exclude_tables", ""),
        TASKS => ("tasks", ""),
        copy::CASTS => ("casts", ""),
        copy::WHERE => ("conditions", ""),
        copy::EMBED | copy::EMBED_ONLY => ("embeds", ""),
        _ => return None,
    };
    Some((Field(field), part))
}
