//! Formats a configuration for an error message like Java's `Map.toString()`, with secrets masked.

use towpath_types::ConnectorConfig;
pub(super) use towpath_types::secrets::{HIDDEN, is_secret};

/// Formats the configuration as `{name=x, file=/data/in.txt}`.
pub(crate) fn shown(config: &ConnectorConfig) -> String {
    let entries = config.iter().map(|(key, value)| {
        let value = match value {
            None => "null",
            Some(value) if is_secret(key, value) => HIDDEN,
            Some(value) => value,
        };
        format!("{key}={value}")
    });
    format!("{{{}}}", entries.collect::<Vec<_>>().join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn config_is_formatted_like_a_java_map() {
        let config: ConnectorConfig =
            serde_json::from_str(r#"{"name":"x","file":"/data/in.txt","topic":null}"#).unwrap();
        assert_eq!(shown(&config), "{name=x, file=/data/in.txt, topic=null}");
        assert_eq!(shown(&ConnectorConfig::new()), "{}");
    }

    #[test]
    fn formatted_config_hides_possible_passwords() {
        let config: ConnectorConfig = [
            ("connection.password", "s3cret"),
            ("aws.secret.access.key", "s3cret"),
            ("sasl.jaas.config", "user s3cret"),
            ("connection.url", "jdbc:mysql://u:s3cret@host/db"),
            ("headers", "X-Api-Key: s3cret"),
            ("http.api.url", "https://host/?token=s3cret"),
            ("connection.string", "host=h;Password=s3cret"),
        ]
        .into_iter()
        .collect();
        assert!(!shown(&config).contains("s3cret"));
    }
}
