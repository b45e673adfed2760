//! Heuristics that detect secret configuration values when no plugin has declared their type.

/// The placeholder for a masked value.
pub const HIDDEN: &str = "[hidden]";

/// Words that name a secret in a key. A dot also stands for `_` and `-`.
const NAMES: [&str; 19] = [
    "passw",
    "passwd",
    "password",
    "passphrase",
    "pwd",
    "secret",
    "secretkey",
    "secret.key",
    "secret.access.key",
    "account.key",
    "sas.key",
    "jaas",
    "jaas.config",
    "apikey",
    "api.key",
    "private.key",
    "keystore.key",
    "key.pem",
    "user.info",
];
/// A word that names a secret only at the end of a key. For example, `oauth2.token.url` is not a secret.
const TOKEN: &str = "token";
/// Words that occur in the keys of secrets, but also in those of harmless settings.
const HINTS: [&str; 8] = [
    TOKEN,
    "credential",
    "accesskey",
    "access.key",
    "private",
    "certificate",
    "authorization",
    "request.header.",
];

/// The beginnings of the keys whose values name columns, such as `users.password`.
const COLUMN_LISTS: [&str; 4] = [
    "column.exclude.list",
    "column.mask.hash.",
    "column.mask.with.",
    "column.truncate.to.",
];

/// Returns the key in lower case, with dots between its words.
fn normalize(key: &str) -> String {
    key.to_ascii_lowercase().replace(['_', '-'], ".")
}

/// Whether a key's value is almost certainly a secret. This is the narrowest test, for values that are masked wherever
/// they occur in a message.
pub fn is_password_key(key: &str) -> bool {
    let key = normalize(key);
    key.ends_with(TOKEN) || NAMES.iter().any(|name| key.ends_with(name))
}

/// Returns a regular expression for the lower-case keys that the web UI edits in a password field. It omits `HINTS`,
/// which also match harmless settings whose values users need to see.
pub fn password_field_pattern() -> String {
    format!("{}|{TOKEN}$", NAMES.join("|").replace('.', "[._-]"))
}

/// Whether a value may be a secret. This is the widest test, for configurations that are shown or stored. It errs
/// toward masking (invariant 8), and also checks the value, because URLs often contain passwords.
pub fn is_secret(key: &str, value: &str) -> bool {
    if COLUMN_LISTS.iter().any(|prefix| key.starts_with(prefix)) {
        return false;
    }

    let key = normalize(key);
    let lower_case = value.to_ascii_lowercase();
    NAMES.iter().chain(&HINTS).any(|word| key.contains(word))
        || (key.contains("headers") && value.contains(':'))
        || ["password", "pwd=", "bearer ", "token=", "secret=", "key=", "sig="]
            .iter()
            .any(|word| lower_case.contains(word))
        || (value.contains([':', '/']) && value.contains('@'))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn password_keys_are_also_classified_as_secrets() {
        for key in [
            "connection.PASSWORD",
            "client.secret",
            "bearer.auth.token",
            "basic.auth.user.info",
            "sasl.jaas.config",
            "ssl.keystore.key",
            "ssh.passphrase",
            "datadog.api.key",
            "snowflake.private.key",
            "tls.key.pem",
            "service.api_key",
            "header.X-API-Key",
            "iceberg.catalog.s3.secret-access-key",
            "camel.component.aws2-s3.secretKey",
            "azure.storage.account.key",
            "azure.servicebus.sas.key",
            "db.pwd",
        ] {
            assert!(is_password_key(key) && is_secret(key, "x"), "{key}");
        }
    }

    #[test]
    fn credential_related_keys_are_secrets_but_not_password_keys() {
        for key in [
            "oauth2.token.url",
            "basic.auth.credentials.source",
            "password.file",
        ] {
            assert!(!is_password_key(key) && is_secret(key, "x"), "{key}");
        }
        assert!(is_secret("connection.url", "jdbc:databricks://h;UID=token;PWD=x"));
        assert!(!is_secret("key.converter", "x"));
    }
}
