//! TLS and SASL.

use std::fs;

use towpath_connect::ConfigMap;
use towpath_kafka_api::Client::{Admin, Consumer};
use towpath_key_stores::Login;
use towpath_librdkafka::TOKEN_LOGIN;
use towpath_token_logins::TokenLogin;

use super::super::{Layer, Translated, translate};
use super::{overrides, problems};

const PLAIN: &str = "org.apache.kafka.common.security.plain.PlainLoginModule required\n  username=\"alice\"\n  \
                     password=\"a b;c=\\\"d\\\\\";";
const SCRAM: &str =
    "org.apache.kafka.common.security.scram.ScramLoginModule required username='bob' password=secret ;";
const OAUTH: &str = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId=\"id\" \
                     clientSecret=\"secret\" scope=\"all\" extension_logicalCluster=\"lkc\" extension_pool=\"p\";";

fn sasl(mechanism: &str, jaas: &str, more: &[(&str, &str)]) -> Vec<(String, String)> {
    let base = [
        ("security.protocol", "SASL_PLAINTEXT"),
        ("sasl.mechanism", mechanism),
        ("sasl.jaas.config", jaas),
    ];
    base.iter()
        .chain(more)
        .map(|(key, value)| ((*key).to_owned(), (*value).to_owned()))
        .collect()
}

fn borrowed(settings: &[(String, String)]) -> Vec<(&str, &str)> {
    settings
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect()
}

fn done(settings: &[(String, String)]) -> Translated {
    overrides(Admin, &borrowed(settings)).unwrap()
}

fn wrong(settings: &[(String, String)]) -> String {
    let mut problems = problems(Admin, &borrowed(settings));
    assert_eq!(problems.len(), 1, "{problems:?}");
    problems.remove(0)
}

fn value<'a>(translated: &'a Translated, name: &str) -> Option<&'a str> {
    translated.librdkafka.get(name)
}

#[test]
fn security_protocol_is_normalized_and_validated() {
    for (given, expected) in [("PLAINTEXT", "plaintext"), ("ssl", "ssl"), ("", "plaintext")] {
        let done = overrides(Admin, &[("security.protocol", given)]).unwrap();
        assert_eq!(value(&done, "security.protocol"), Some(expected));
    }
    let wrong = problems(Admin, &[("security.protocol", "TLS")]);
    assert_eq!(
        wrong,
        ["x.override.security.protocol: must be `PLAINTEXT`, `SSL`, `SASL_PLAINTEXT` or `SASL_SSL`"]
    );
}

#[test]
fn plain_and_scram_take_name_and_password_from_the_login_module() {
    for (mechanism, jaas, name, password) in [
        ("PLAIN", PLAIN, "alice", "a b;c=\"d\\"),
        ("SCRAM-SHA-256", SCRAM, "bob", "secret"),
        ("scram-sha-512", SCRAM, "bob", "secret"),
    ] {
        let done = done(&sasl(mechanism, jaas, &[]));
        assert_eq!(
            value(&done, "sasl.mechanism"),
            Some(mechanism.to_uppercase().as_str())
        );
        assert_eq!(value(&done, "sasl.username"), Some(name));
        assert_eq!(value(&done, "sasl.password"), Some(password));
        assert_eq!(done.warnings, []);
    }
}

#[test]
fn token_logins_are_translated_to_oauthbearer() {
    let url = ("sasl.oauthbearer.token.endpoint.url", "https://idp/token");
    let handler = (
        "sasl.client.callback.handler.class",
        "software.amazon.msk.auth.iam.IAMClientCallbackHandler",
    );
    let msk = "software.amazon.msk.auth.iam.IAMLoginModule required;";
    for settings in [
        sasl("OAUTHBEARER", OAUTH, &[url]),
        sasl("AWS_MSK_IAM", msk, &[handler]),
    ] {
        let done = done(&settings);
        assert_eq!(value(&done, "sasl.mechanism"), Some("OAUTHBEARER"));
        assert!(TokenLogin::decode(value(&done, TOKEN_LOGIN).unwrap()).is_some());
        assert_eq!(done.warnings, []);
        done.librdkafka.to_client_config().create_native_config().unwrap();
    }
}

#[test]
fn a_connectors_token_endpoint_must_be_an_allowed_host() {
    const URL: &str = "sasl.oauthbearer.token.endpoint.url";
    // Allow the host that the other tests use, because the allowlist applies to the whole process.
    let allowed: towpath_connect::hosts::AllowedHosts = "idp".parse().unwrap();
    allowed.enforce();
    done(&sasl("OAUTHBEARER", OAUTH, &[(URL, "https://idp/token")]));
    let kafka = sasl("OAUTHBEARER", OAUTH, &[(URL, "https://other/token")]);
    let strimzi = sasl(
        "OAUTHBEARER",
        "OAuthBearerLoginModule required oauth.token.endpoint.uri='https://other/token' \
         oauth.client.id=a oauth.client.secret=b;",
        &[(
            "sasl.login.callback.handler.class",
            "JaasClientOauthLoginCallbackHandler",
        )],
    );
    for (settings, key) in [(kafka, URL), (strimzi, "sasl.jaas.config")] {
        let wrong = wrong(&settings);
        assert!(wrong.contains(&format!("{key}: names `other:443`")), "{wrong}");

        let mut worker = ConfigMap::new();
        for (key, value) in settings {
            worker.insert(key, value);
        }
        let layer = Layer {
            prefix: "admin.",
            settings: &worker,
        };
        translate(Admin, &[], &[layer]).expect("the worker's own endpoint is not limited");
    }
}

#[test]
fn unknown_sasl_callback_handlers_are_reported() {
    let settings = [
        ("sasl.oauthbearer.token.endpoint.url", "https://idp/token"),
        ("sasl.client.callback.handler.class", "com.example.Client"),
        ("sasl.login.callback.handler.class", "com.example.Login"),
    ];
    let done = done(&sasl("OAUTHBEARER", OAUTH, &settings));
    let keys: Vec<_> = done.warnings.iter().map(|warning| warning.key.clone()).collect();
    assert_eq!(
        keys,
        [1, 2].map(|index| format!("x.override.{}", settings[index].0))
    );
    let wrong = wrong(&sasl("OAUTHBEARER", OAUTH, &settings[2..]));
    assert!(
        wrong.contains("sasl.login.callback.handler.class: names `Login`"),
        "{wrong}"
    );
}

#[test]
fn oauthbearer_without_an_endpoint_can_make_unsecured_tokens() {
    let jaas = "OAuthBearerLoginModule required unsecuredLoginStringClaim_sub=\"carol\";";
    let done = done(&sasl("OAUTHBEARER", jaas, &[]));
    assert_eq!(value(&done, "enable.sasl.oauthbearer.unsecure.jwt"), Some("true"));
    assert_eq!(value(&done, "sasl.oauthbearer.config"), Some("principal=carol"));
}

#[test]
fn incomplete_sasl_config_error_names_the_missing_setting() {
    let url = ("sasl.oauthbearer.token.endpoint.url", "https://idp/token");
    let cases = [
        (
            sasl("PLAIN", "", &[]),
            "sasl.jaas.config: must be set, with the user's name and password",
        ),
        (
            sasl("PLAIN", "PlainLoginModule required username=a;", &[]),
            "sasl.jaas.config: must have the options `username` and `password`",
        ),
        (
            sasl("PLAIN", OAUTH, &[]),
            "sasl.jaas.config: must name `PlainLoginModule` or `ScramLoginModule` for this `sasl.mechanism`",
        ),
        (
            sasl("OAUTHBEARER", PLAIN, &[url]),
            "sasl.jaas.config: must name `OAuthBearerLoginModule` for `sasl.mechanism=OAUTHBEARER`",
        ),
        (
            sasl(
                "OAUTHBEARER",
                "OAuthBearerLoginModule required clientId=a;",
                &[url],
            ),
            "sasl.jaas.config: must have the options `clientId` and `clientSecret`",
        ),
        (
            sasl("OAUTHBEARER", OAUTH, &[]),
            "sasl.oauthbearer.token.endpoint.url: must be set for `sasl.mechanism=OAUTHBEARER`",
        ),
        (
            sasl("GSSAPI", PLAIN, &[]),
            "sasl.jaas.config: must name `Krb5LoginModule` for `sasl.mechanism=GSSAPI`, which is the default mechanism",
        ),
        (
            sasl("PLAIN", "PlainLoginModule required a=b", &[]),
            "sasl.jaas.config: must end in `;`",
        ),
    ];
    for (settings, expected) in cases {
        let wrong = wrong(&settings);
        assert!(wrong.ends_with(expected), "{wrong}");
    }
}

#[test]
fn malformed_jaas_entry_is_rejected() {
    let cases = [
        ("", "must begin with a login module"),
        (
            "M",
            "must have a control flag such as `required` after the login module",
        ),
        (
            "M maybe;",
            "must have a control flag such as `required` after the login module",
        ),
        ("M required", "must end in `;`"),
        ("M required a;", "must have a `=` after the name of each option"),
        ("M required a=;", "must have a value after each `=`"),
        ("M required =b;", "must have a name before each `=`"),
        ("M required a=\"b;", "must end each value with a quote"),
        (
            "M required a=b; N required;",
            "must have exactly one login module",
        ),
    ];
    for (text, expected) in cases {
        assert_eq!(Login::parse(text).unwrap_err(), expected, "{text}");
    }

    let login = Login::parse("a.b.C REQUIRED x=\"1\\n\" y = '2' x=3;").unwrap();
    assert_eq!(
        (login.module_name(), login.option("x"), login.option("y")),
        ("C", Some("3"), Some("2"))
    );
    assert!(!format!("{login:?}").contains('3'));
}

#[test]
fn ssl_and_sasl_settings_are_ignored_with_plaintext() {
    let settings = [
        ("ssl.truststore.location", "/nowhere"),
        ("ssl.keystore.location", "/nowhere"),
        ("sasl.jaas.config", "?"),
        ("sasl.mechanism", "?"),
    ];
    let done = overrides(Admin, &settings).unwrap();
    assert_eq!(value(&done, "ssl.ca.pem"), None);
    assert_eq!(value(&done, "sasl.mechanism"), None);
}

#[test]
fn hostname_verification_is_https_or_disabled() {
    const KEY: &str = "ssl.endpoint.identification.algorithm";
    for (given, expected) in [("", "none"), ("HTTPS", "https")] {
        let done = overrides(Admin, &[("security.protocol", "SSL"), (KEY, given)]).unwrap();
        assert_eq!(value(&done, KEY), Some(expected));
    }
    let wrong = problems(Admin, &[("security.protocol", "SSL"), (KEY, "ldaps")]);
    assert_eq!(
        wrong,
        [format!("x.override.{KEY}: must be `https`, or empty for none")]
    );
}

/// Returns the path of a test store in the `key-stores` crate.
fn store(name: &str) -> String {
    format!(
        "{}/../../support/key-stores/stores/{name}",
        env!("CARGO_MANIFEST_DIR")
    )
}

fn ssl(settings: &[(&str, &str)]) -> Vec<(String, String)> {
    let all = [&[("security.protocol", "SSL")], settings].concat();
    all.into_iter()
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .collect()
}

fn text(name: &str) -> String {
    fs::read_to_string(store(name)).unwrap()
}

#[test]
fn a_truststore_may_be_jks_pkcs12_or_pem() {
    const KEY: &str = "ssl.truststore.location";
    for name in [
        "trust.jks",
        "trust-keytool.p12",
        "trust-openssl.p12",
        "authority.pem",
    ] {
        // The configured store type is ignored, because users often leave it at Java's default.
        let settings = [
            (KEY, store(name)),
            ("ssl.truststore.password", "secret".to_owned()),
            ("ssl.truststore.type", "JKS".to_owned()),
        ];
        let settings = settings.each_ref().map(|(key, value)| (*key, value.as_str()));
        let found = done(&ssl(&settings));
        assert_eq!(
            value(&found, "ssl.ca.pem"),
            Some(text("authority.pem").as_str()),
            "{name}"
        );
        assert_eq!(found.warnings, []);
        found
            .librdkafka
            .to_client_config()
            .create_native_config()
            .unwrap();
    }

    let wrong_password = ssl(&[(KEY, &store("trust.jks")), ("ssl.truststore.password", "x")]);
    assert!(wrong(&wrong_password).contains(&format!("{KEY}: cannot be opened: the password is wrong")));
    assert!(wrong(&ssl(&[(KEY, "/nowhere")])).contains("must be a readable file"));
    assert!(
        wrong(&ssl(&[(KEY, &store("make"))]))
            .ends_with("must be PEM, PKCS#12 or JKS, but it is none of them")
    );
}

#[test]
fn keystore_accepts_jks_pkcs12_and_pem_with_an_encrypted_key() {
    let folder = tempfile::tempdir().unwrap();
    let pem = folder.path().join("keystore.pem").display().to_string();
    fs::write(&pem, text("key-sha1-3des.pem") + &text("client.pem")).unwrap();
    let password = ("ssl.keystore.password", "secret");

    for (path, passwords) in [
        (store("client.p12"), &[password][..]),
        (store("client.jks"), &[password]),
        (
            store("client-key.jks"),
            &[password, ("ssl.key.password", "other-secret")],
        ),
        (pem, &[("ssl.key.password", "secret")]),
    ] {
        let settings = [&[("ssl.keystore.location", path.as_str())], passwords].concat();
        let found = done(&ssl(&settings));
        assert_eq!(
            value(&found, "ssl.key.pem"),
            Some(text("client.key").as_str()),
            "{path}"
        );
        let chain = value(&found, "ssl.certificate.pem").unwrap();
        assert!(chain.starts_with(&text("client.pem")), "{path}");
    }

    let without = wrong(&ssl(&[("ssl.keystore.location", &store("client.p12"))]));
    assert!(
        without.ends_with("cannot be read without its password"),
        "{without}"
    );
}

#[test]
fn inline_pem_settings_are_accepted_without_line_breaks() {
    let folded = |name| text(name).replace('\n', " ");
    let ca = folded("authority.pem");
    let chain = folded("client.pem");
    let key = folded("client.key");
    let found = done(&ssl(&[
        ("ssl.truststore.certificates", &ca),
        ("ssl.keystore.certificate.chain", &chain),
        ("ssl.keystore.key", &key),
    ]));

    assert_eq!(value(&found, "ssl.ca.pem"), Some(text("authority.pem").as_str()));
    assert_eq!(
        value(&found, "ssl.certificate.pem"),
        Some(text("client.pem").as_str())
    );
    assert_eq!(value(&found, "ssl.key.pem"), Some(text("client.key").as_str()));

    let alone = wrong(&ssl(&[("ssl.keystore.key", &key)]));
    assert!(alone.ends_with("ssl.keystore.certificate.chain: must be set if `ssl.keystore.key` is"));
}

#[test]
fn connector_keystore_and_truststore_override_the_worker_stores() {
    let map = |settings: &[(&str, &str)]| settings.iter().copied().collect::<ConfigMap>();
    let own_key = text("client.key");
    let own_chain = text("client.pem");
    let worker = map(&[
        ("security.protocol", "SSL"),
        ("ssl.keystore.location", "/the/workers.p12"),
        ("ssl.keystore.password", "its"),
        ("ssl.truststore.certificates", "the workers"),
    ]);
    let connector = map(&[
        ("ssl.keystore.key", &own_key),
        ("ssl.keystore.certificate.chain", &own_chain),
        ("ssl.truststore.location", &store("authority.pem")),
    ]);
    let layer = |prefix, settings| Layer { prefix, settings };
    let layers = [
        layer("consumer.", &worker),
        layer("consumer.override.", &connector),
    ];

    let found = translate(Consumer, &[], &layers).unwrap();
    assert_eq!(value(&found, "ssl.key.pem"), Some(own_key.as_str()));
    assert_eq!(value(&found, "ssl.certificate.pem"), Some(own_chain.as_str()));
    assert_eq!(value(&found, "ssl.ca.pem"), Some(text("authority.pem").as_str()));
}
