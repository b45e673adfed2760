//! Checks the logins of a worker configuration at startup, so that a worker that cannot log in never takes tasks.

use towpath_connect::{ConfigMap, ErrorCode, SettingError};
use towpath_kafka_api::Client;
use towpath_key_stores::JavaOptions;

use crate::clients::own_settings;
use crate::config::{self, Layer};

/// The prefixes of login settings' names, after the client's prefix. `-D` is an option in `KAFKA_OPTS`.
const LOGIN_KEYS: [&str; 4] = ["security.", "sasl.", "ssl.", "-D"];

/// Checks the TLS and SASL settings of the worker itself and under `admin.`, `producer.` and `consumer.`, and logs in to
/// Kerberos if they use it. Contacts no broker. Call it before any client is created.
///
/// # Errors
/// The first setting that makes a login impossible.
pub fn prepare_logins(worker: &ConfigMap) -> Result<(), SettingError> {
    let options = JavaOptions::from_env();
    if let Some(path) = options.property("javax.net.ssl.trustStore")
        && options.ssl_setting("ssl.truststore.location").is_none()
    {
        tracing::warn!(
            path,
            "`-Djavax.net.ssl.trustStore` in `KAFKA_OPTS` does not exist and is ignored"
        );
    }

    let own = own_settings(worker);
    let none = ConfigMap::new();
    for (client, prefix, inherited) in [
        (Client::Admin, "", &none),
        (Client::Admin, "admin.", &own),
        (Client::Producer, "producer.", &none),
        (Client::Consumer, "consumer.", &none),
    ] {
        let mut settings = own_settings(&worker.with_prefix(prefix));
        for (key, _) in settings.clone().iter().filter(|(key, _)| !is_login_key(key)) {
            settings.remove(key);
        }

        let layers =
            [("", inherited), (prefix, &settings)].map(|(prefix, settings)| Layer { prefix, settings });
        match config::translate(client, &[], &layers) {
            Ok(translated) => translated.local.kerberos.map_or(Ok(()), |login| login.start())?,
            Err(error) => first_fatal(error.problems, worker, prefix).map_or(Ok(()), Err)?,
        }
    }
    Ok(())
}

fn is_login_key(key: &str) -> bool {
    LOGIN_KEYS.iter().any(|start| key.starts_with(start))
}

fn first_fatal(problems: Vec<SettingError>, worker: &ConfigMap, prefix: &str) -> Option<SettingError> {
    let is_set = |key: &str| worker.get(key).is_some_and(|text| !text.trim().is_empty());
    // A worker may leave the credentials to each connector's overrides. Only the admin client, which the worker itself
    // connects with, must be complete.
    let is_admin = prefix == "admin.";
    let has_no_entry =
        !is_set(&format!("{prefix}sasl.jaas.config")) && !matches!(config::client_entry(), Ok(Some(_)));
    let has_no_password = !is_set(&format!("{prefix}ssl.keystore.password"));
    let inherits_protocol = is_admin && worker.get("admin.security.protocol").is_none();

    problems.into_iter().find_map(|mut problem| {
        let name = problem.key.strip_prefix(prefix).unwrap_or(&problem.key);
        let may_be_unset = name.starts_with(if has_no_entry {
            "sasl."
        } else {
            "sasl.oauthbearer."
        });
        let lacks_credentials = name == config::JAAS_OPTION
            || problem.code == Some(ErrorCode::MissingCredentials)
            || (name == "ssl.keystore.location" && has_no_password)
            || (may_be_unset && !is_set(&format!("{prefix}{name}")));

        if !is_login_key(name) || (lacks_credentials && !is_admin) {
            return None;
        }
        let is_inherited = name.starts_with("-D") || (is_admin && is_set(&problem.key)) || inherits_protocol;
        if !is_inherited {
            problem.key = format!("{prefix}{name}");
        }
        Some(problem)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    const PLAIN: &str = "PlainLoginModule required username=a password=b;";

    fn refusal(prefix: &str, settings: &[(&str, &str)]) -> Option<String> {
        let mut worker = ConfigMap::new();
        worker.insert(format!("{prefix}security.protocol"), "SASL_SSL");
        for (key, value) in settings {
            worker.insert(format!("{prefix}{key}"), *value);
        }
        let error = prepare_logins(&worker).err()?;
        Some(format!("{} {}", error.key, error.reason()))
    }

    #[test]
    fn invalid_login_setting_error_names_the_prefixed_key() {
        let plain = [("sasl.mechanism", "PLAIN"), ("sasl.jaas.config", PLAIN)];
        for prefix in ["", "admin.", "producer.", "consumer."] {
            assert_eq!(refusal(prefix, &[plain[0], plain[1], ("retries", "x")]), None);
            for (settings, key) in [
                (&[("sasl.mechanism", "DIGEST-MD5")][..], "sasl.mechanism"),
                (&[plain[1]], "sasl.jaas.config"),
                (
                    &[plain[0], plain[1], ("ssl.truststore.location", "/nonexistent")],
                    "ssl.truststore.location",
                ),
            ] {
                let refusal = refusal(prefix, settings).unwrap();
                assert!(refusal.starts_with(&format!("{prefix}{key} ")), "{refusal}");
            }
        }
    }

    #[test]
    fn sasl_credentials_are_optional_at_startup_only_for_task_clients() {
        let mechanism = [("sasl.mechanism", "PLAIN")];
        for prefix in ["producer.", "consumer."] {
            assert_eq!(refusal(prefix, &mechanism), None);
        }
        for prefix in ["", "admin."] {
            let refusal = refusal(prefix, &mechanism).unwrap();
            assert!(
                refusal.starts_with(&format!("{prefix}sasl.jaas.config must be set")),
                "{refusal}"
            );
        }
    }

    #[test]
    fn credentials_of_a_token_login_are_optional_at_startup_only_for_task_clients() {
        let strimzi = "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler";
        for login in [
            ("sasl.oauthbearer.token.endpoint.url", "https://localhost/token"),
            ("sasl.login.callback.handler.class", strimzi),
        ] {
            let jaas = ("sasl.jaas.config", "OAuthBearerLoginModule required;");
            let settings = [("sasl.mechanism", "OAUTHBEARER"), jaas, login];
            assert_eq!(refusal("producer.", &settings), None);
            assert!(refusal("", &settings).unwrap().starts_with("sasl.jaas.config "));
        }
    }

    #[test]
    fn keystore_password_is_optional_at_startup_only_for_task_clients() {
        let store = concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../../support/key-stores/stores/client.p12"
        );
        let settings = [("security.protocol", "SSL"), ("ssl.keystore.location", store)];
        assert_eq!(refusal("producer.", &settings), None);
        assert!(
            refusal("", &settings)
                .unwrap()
                .starts_with("ssl.keystore.location ")
        );
    }

    #[test]
    fn prepare_logins_requires_worker_credentials_but_not_task_credentials() {
        let mut worker = ConfigMap::new();
        for prefix in ["", "producer.", "consumer."] {
            worker.insert(format!("{prefix}security.protocol"), "SASL_SSL");
            worker.insert(format!("{prefix}sasl.mechanism"), "PLAIN");
        }
        worker.insert("sasl.jaas.config", PLAIN);
        worker.insert("consumer.sasl.jaas.config", "PlainLoginModule required;");
        assert_eq!(prepare_logins(&worker), Ok(()));

        worker.insert("sasl.jaas.config", "PlainLoginModule required;");
        assert_eq!(prepare_logins(&worker).unwrap_err().key, "sasl.jaas.config");
    }
}
