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

/// The keys of the transform `Compute` that hold expressions or types, without the names of fields and headers.
const EXPRESSION_KEYS: [&str; 8] = [
    "keep.if",
    "remove",
    "schema.key",
    "schema.value",
    "set.header",
    "set.key",
    "set.topic",
    "set.value",
];

/// Returns the key in lower case, with dots between its words.
fn normalize(key: &str) -> String {
    key.to_ascii_lowercase().replace(['_', '-'], ".")
}

/// Whether a key's value is almost certainly a secret. This is the narrowest test, for values that are masked wherever
/// they occur in a message.
pub fn is_password_key(key: &str) -> bool {
    let name = normalize(key);
    (name.ends_with(TOKEN) || NAMES.iter().any(|word| name.ends_with(word))) && !is_expression_key(key)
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
    if is_expression_key(key) {
        return string_literals(value).any(|literal| looks_secret(key, literal));
    }
    looks_secret(key, value)
}

/// Whether a key is one in which `Compute` or `Condition` takes an expression or a type. Its name may end with a field
/// such as `password`, but only a string literal in its value can be a secret.
fn is_expression_key(key: &str) -> bool {
    let mut parts = key.splitn(3, '.');
    match (parts.next(), parts.nth(1)) {
        (Some("predicates"), Some(key)) => key == "condition",
        (Some("transforms"), Some(key)) => EXPRESSION_KEYS.iter().any(|known| {
            let rest = key.strip_prefix(known);
            rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('.'))
        }),
        _ => false,
    }
}

/// Returns the text between quotes. An escaped or nested quote only adds pieces.
fn string_literals(expression: &str) -> impl Iterator<Item = &str> {
    let quoted = |quote| expression.split(quote).skip(1).step_by(2);
    quoted('\'').chain(quoted('"')).filter(|text| !text.is_empty())
}

fn looks_secret(key: &str, value: &str) -> bool {
    let key = normalize(key);
    let lower_case = value.to_ascii_lowercase();
    NAMES.iter().chain(&HINTS).any(|word| key.contains(word))
        || (key.contains("headers") && value.contains(':'))
        || ["password", "pwd=", "bearer ", "token=", "secret=", "key=", "sig="]
            .iter()
            .any(|word| lower_case.contains(word))
        || (value.contains([':', '/']) && value.contains('@'))
}

/// Finds the passwords in a setting: its whole value, or parts of a URL, a connection string or a header.
pub fn passwords_in<'v>(key: &str, value: &'v str) -> impl Iterator<Item = &'v str> + use<'v> {
    let whole = is_password_key(key).then_some(value);
    whole.into_iter().chain(in_urls(value)).chain(in_options(value))
}

/// Finds passwords of the form `scheme://user:password@host`.
fn in_urls(value: &str) -> impl Iterator<Item = &str> {
    value.split("://").skip(1).filter_map(|rest| {
        let (login, _) = rest.split(['/', '?', ';']).next()?.rsplit_once('@')?;
        Some(login.split_once(':')?.1)
    })
}

/// Finds `password=…` in a connection string or JAAS entry, and `Bearer …` or `Basic …` in a header value.
fn in_options(value: &str) -> impl Iterator<Item = &str> {
    let leads = [
        "password=",
        "Password=",
        "PASSWORD=",
        "pwd=",
        "Pwd=",
        "PWD=",
        "Secret=",
        "secretKey=",
        "Bearer ",
        "bearer ",
        "password = ",
        "Basic ",
    ];

    let rests = leads
        .into_iter()
        .flat_map(|lead| value.split(lead).skip(1).map(move |rest| (lead, rest)));
    rests.filter_map(|(lead, rest)| match rest.split_at_checked(1)? {
        (quote @ ("\"" | "'"), rest) => rest.split(quote).next(),
        _ if lead.contains('=') => rest.split(['&', ';', ' ']).next(),
        _ => rest.split([';', ' ', '|', ',']).next(),
    })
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

    #[test]
    fn only_a_literal_makes_an_expression_secret() {
        for (key, expression, expected) in [
            ("transforms.t.set.value.password", "hmac(value.password)", false),
            ("transforms.t.schema.value.token", "int64", false),
            ("transforms.t.remove", "value.password", false),
            (
                "transforms.t.keep.if",
                "value.a.endsWith('@x.org') ? true : false",
                false,
            ),
            ("predicates.p.condition", "has(value.password)", false),
            ("transforms.t.set.header.Authorization", "'abc'", true),
            ("transforms.t.set.value.url", "\"https://a:b@c\"", true),
            ("transforms.t.hmac.secret", "abc", true),
            ("transforms.t.set.password", "abc", true),
        ] {
            assert_eq!(is_secret(key, expression), expected, "{key}");
        }
        assert!(!is_password_key("transforms.t.set.value.password"));
    }

    #[test]
    fn a_password_in_an_odbc_style_connection_string_is_found() {
        let found: Vec<_> = in_options("jdbc:databricks://h;UID=token;PWD=dapi123;SSL=1").collect();
        assert_eq!(found, ["dapi123"]);
    }
}
