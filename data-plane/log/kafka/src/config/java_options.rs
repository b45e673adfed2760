//! Applies the JAAS file and the trust store that `KAFKA_OPTS` names to a client that has no settings of its own for them.
//! Kafka's Java clients do not use `javax.net.ssl.keyStore`, so it is not applied either.

use std::path::Path;
use std::sync::OnceLock;

use towpath_config_files::text;
use towpath_key_stores::JavaOptions;

use super::draft::Draft;

pub(crate) const JAAS_OPTION: &str = "-Djava.security.auth.login.config";
const TRUST_STORE_OPTION: &str = "-Djavax.net.ssl.trustStore";

pub(super) fn apply(draft: &mut Draft<'_>) {
    let protocol = draft.get("security.protocol").unwrap_or_default();
    let protocol = protocol.to_ascii_uppercase();
    if protocol.starts_with("SASL_") && draft.filled("sasl.jaas.config").is_none() {
        match client_entry() {
            Ok(Some(entry)) => draft.inherit("sasl.jaas.config", entry, JAAS_OPTION),
            Ok(None) => {}
            Err(message) => draft.problem(JAAS_OPTION, message.as_str()),
        }
    }
    const LOCATION: &str = "ssl.truststore.location";
    const PASSWORD: &str = "ssl.truststore.password";
    let options = JavaOptions::from_env();
    if draft.filled(LOCATION).is_none()
        && let Some(path) = options.ssl_setting(LOCATION)
    {
        // Inherit the location even if `ssl.truststore.certificates` is set, because that key takes precedence over any
        // location.
        draft.inherit(LOCATION, path, TRUST_STORE_OPTION);
        let password = options.ssl_setting(PASSWORD).unwrap_or_default();
        draft.inherit(PASSWORD, password, TRUST_STORE_OPTION);
    }
}

/// Returns the JAAS file's `KafkaClient` entry. As in Java, the file is read once.
pub(crate) fn client_entry() -> &'static Result<Option<String>, String> {
    static ENTRY: OnceLock<Result<Option<String>, String>> = OnceLock::new();
    ENTRY.get_or_init(|| {
        let options = JavaOptions::from_env();
        let Some(path) = options.jaas_file() else {
            return Ok(None);
        };
        let file = text::read(Path::new(path))
            .map_err(|cause| format!("in `KAFKA_OPTS` names `{path}`, which cannot be read: {cause}"))?;
        Ok(options.jaas_entry(&file, "KafkaClient"))
    })
}
