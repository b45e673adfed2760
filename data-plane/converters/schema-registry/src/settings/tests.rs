//! Tests for parsing typical user configurations.

use super::*;

fn config(entries: &[(&str, &str)]) -> ConfigMap {
    [("schema.registry.url", "http://registry:8081")]
        .iter()
        .chain(entries)
        .copied()
        .collect()
}

fn read_value(entries: &[(&str, &str)]) -> Result<(Connection, Settings)> {
    read(&config(entries), ConverterRole::Value)
}

fn error(entries: &[(&str, &str)]) -> String {
    read_value(entries).unwrap_err().to_string()
}

/// Returns the `Authorization` header for the first URL.
fn authorization(entries: &[(&str, &str)]) -> Option<String> {
    match read_value(entries).unwrap().0.login {
        Login::Urls(mut users) => users.swap_remove(0).map(|header| header.expose().to_owned()),
        Login::Fixed(header) => Some(header.expose().to_owned()),
        Login::OAuth(oauth) => {
            let client = oauth.tokens.request().headers["authorization"].to_str().unwrap();
            Some(format!("{} {client}", oauth.tokens.request().url))
        }
    }
}

#[test]
fn each_credentials_source_builds_its_authorization_header() {
    // The Base64 encoding of `alice:secret`.
    let basic = Some("Basic YWxpY2U6c2VjcmV0".to_owned());
    assert_eq!(authorization(&[]), None);
    assert_eq!(
        authorization(&[("schema.registry.url", "http://alice:secret@registry:8081/path")]),
        basic
    );

    let source = "basic.auth.credentials.source";
    let jaas = "sasl.jaas.config";
    for entry in [
        ("basic.auth.user.info", "alice:secret"),
        ("schema.registry.basic.auth.user.info", "alice:secret"),
    ] {
        assert_eq!(authorization(&[(source, "USER_INFO"), entry]), basic);
    }
    let login = "PlainLoginModule required username=\"alice\" password=\"secret\";";
    assert_eq!(authorization(&[(source, "SASL_INHERIT"), (jaas, login)]), basic);

    let source = "bearer.auth.credentials.source";
    assert_eq!(
        authorization(&[(source, "STATIC_TOKEN"), ("bearer.auth.token", "abc")]).as_deref(),
        Some("Bearer abc")
    );
    assert_eq!(
        authorization(&[
            (source, "OAUTHBEARER"),
            ("bearer.auth.issuer.endpoint.url", "https://login/token"),
            ("bearer.auth.client.id", "alice"),
            ("bearer.auth.client.secret", "secret"),
        ])
        .as_deref(),
        Some("https://login/token Basic YWxpY2U6c2VjcmV0")
    );
}

#[test]
fn invalid_setting_error_names_the_key_and_hides_secrets() {
    for (entries, key) in [
        (
            &[("schema.registry.url", "alice:secret@host")][..],
            "schema.registry.url",
        ),
        (&[("schema.registry.url", "mock://scope")], "schema.registry.url"),
        (
            &[("basic.auth.credentials.source", "USER_INFO")],
            "basic.auth.user.info",
        ),
        (
            &[("basic.auth.credentials.source", "SASL_INHERIT")],
            "sasl.jaas.config",
        ),
        (
            &[("bearer.auth.credentials.source", "CUSTOM")],
            "bearer.auth.credentials.source",
        ),
        (
            &[("value.subject.name.strategy", "com.acme.Names")],
            "value.subject.name.strategy",
        ),
        (
            &[("value.schema.id.serializer", "com.acme.Ids")],
            "value.schema.id.serializer",
        ),
        (
            &[("context.name.strategy", "com.acme.Contexts")],
            "context.name.strategy",
        ),
        (&[("rule.executors", "encrypt")], "rule.executors"),
        (&[("use.latest.with.metadata", "v1")], "use.latest.with.metadata"),
        (
            &[("schema.registry.ssl.truststore.location", "/nowhere/trust.jks")],
            "schema.registry.ssl.truststore.location",
        ),
        (
            &[
                ("basic.auth.credentials.source", "URL"),
                ("bearer.auth.credentials.source", "STATIC_TOKEN"),
            ],
            "basic.auth.credentials.source",
        ),
    ] {
        let message = error(entries);
        assert!(message.contains(key) && !message.contains("secret@"), "{message}");
    }
}

#[test]
fn writer_schema_selection_follows_confluent_precedence() {
    let chosen = |entries: &[(&str, &str)]| read_value(entries).unwrap().1.write_with;
    let latest = ("use.latest.version", "true");
    let off = ("auto.register.schemas", "false");
    assert_eq!(chosen(&[latest]), WriteWith::Registered);
    assert_eq!(chosen(&[off]), WriteWith::Known);
    assert_eq!(chosen(&[off, latest]), WriteWith::Latest { strict: true });
    assert_eq!(
        chosen(&[off, latest, ("use.latest.with.metadata", "major=2")]),
        WriteWith::LatestWith(vec![("major".to_owned(), "2".to_owned())])
    );
    assert_eq!(
        chosen(&[
            off,
            latest,
            ("use.schema.id", "7"),
            ("id.compatibility.strict", "false")
        ]),
        WriteWith::Fixed {
            id: SchemaId::Id(7),
            strict: false
        }
    );
}

#[test]
fn client_settings_accept_the_schema_registry_prefix() {
    let login = [
        ("schema.registry.basic.auth.credentials.source", "USER_INFO"),
        ("schema.registry.basic.auth.user.info", "alice:secret"),
    ];
    assert_eq!(authorization(&login).as_deref(), Some("Basic YWxpY2U6c2VjcmV0"));
    let token = [
        ("schema.registry.bearer.auth.credentials.source", "STATIC_TOKEN"),
        ("schema.registry.bearer.auth.token", "abc"),
    ];
    assert_eq!(authorization(&token).as_deref(), Some("Bearer abc"));
    let (connection, _) = read_value(&[
        ("schema.registry.proxy.host", "proxy"),
        ("schema.registry.proxy.port", "3128"),
        ("schema.registry.max.retries", "9"),
        ("max.retries", "1"),
    ])
    .unwrap();
    assert!(
        matches!(&connection.proxy, Proxy::Server(server) if server.url().unwrap().as_str() == "http://proxy:3128/")
    );
    assert_eq!(connection.max_retries, 1);
}

#[test]
fn sasl_oauthbearer_inherit_uses_the_kafka_oauth_settings() {
    let jaas = r#"OAuthBearerLoginModule required clientId="alice" clientSecret="secret" extension_identityPoolId="p1";"#;
    let entries = [
        ("bearer.auth.credentials.source", "SASL_OAUTHBEARER_INHERIT"),
        ("sasl.jaas.config", jaas),
        ("sasl.oauthbearer.token.endpoint.url", "https://login/token"),
    ];
    assert_eq!(
        authorization(&entries).as_deref(),
        Some("https://login/token Basic YWxpY2U6c2VjcmV0")
    );
    let headers = read_value(&entries).unwrap().0.headers;
    let headers: Vec<_> = headers
        .iter()
        .map(|(name, value)| (name.as_str(), value.expose()))
        .collect();
    assert_eq!(headers, [("Confluent-Identity-Pool-Id", "p1")]);
    assert!(error(&entries[..2]).contains("sasl.oauthbearer.token.endpoint.url"));
}

#[test]
fn settings_without_effect_get_a_warning() {
    let warned = |entries: &[(&str, &str)]| {
        let warnings = config_keys(ConfigDef::new())
            .warnings(&config(entries))
            .into_iter();
        warnings.map(|warning| warning.key).collect::<Vec<_>>()
    };

    let latest = ("use.latest.version", "true");
    let user = ("basic.auth.user.info", "alice:secret");
    for entry in [
        latest,
        user,
        ("schema.registry.bearer.auth.token", "abc"),
        ("use.schema.id", "7"),
        ("schema.registry.missing.id.cache.ttl.sec", "60"),
        ("schema.registry.ssl.cipher.suites", "TLS_AES_128_GCM_SHA256"),
        ("schemas.enable", "false"),
    ] {
        assert_eq!(warned(&[entry]), [entry.0]);
    }

    let effective = [
        latest,
        ("auto.register.schemas", "false"),
        user,
        ("schema.registry.basic.auth.credentials.source", "USER_INFO"),
        ("schema.registry.ssl.protocol", "TLSv1.3"),
        ("schemas.enable", "true"),
    ];
    assert_eq!(warned(&effective), [""; 0]);
}
