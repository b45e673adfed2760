//! The handlers of Kafka and Strimzi, and the cache.

use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};

use super::*;

const URL: (&str, &str) = ("sasl.oauthbearer.token.endpoint.url", "http://{mock}/token");
const STRIMZI: Pairs<'_> = &[(
    HANDLER,
    "io.strimzi.kafka.oauth.client.JaasClientOauthLoginCallbackHandler",
)];
const STRIMZI_CLIENT: &str = "oauth.token.endpoint.uri='http://{mock}/token' oauth.client.id=id";
const CLIENT: &str = "clientId=id clientSecret=secret";
const ASSERTION_TYPE: &str =
    "client_assertion_type=urn%3Aietf%3Aparams%3Aoauth%3Aclient-assertion-type%3Ajwt-bearer";

#[tokio::test]
async fn kafka_oauth_handler_builds_the_token_request_from_its_settings() {
    let mock = Mock::start();
    mock.write("assertion", "a.b.c\n");

    let newer = [
        URL,
        ("sasl.oauthbearer.client.credentials.client.id", "id"),
        ("sasl.oauthbearer.client.credentials.client.secret", "a+b"),
        ("sasl.oauthbearer.scope", "a+b"),
        ("sasl.oauthbearer.header.urlencode", "true"),
    ];
    let assertion = [URL, ("sasl.oauthbearer.assertion.file", "{home}/assertion")];
    let cases: [(&str, Pairs<'_>, String); 3] = [
        (
            "clientId=id clientSecret=secret scope='a%20b&audience=c'",
            &[URL],
            "Basic aWQ6c2VjcmV0|grant_type=client_credentials&scope=a+b&audience=c".to_owned(),
        ),
        // `id:a%2Bb` in Base64.
        (
            "",
            &newer,
            "Basic aWQ6YSUyQmI=|grant_type=client_credentials&scope=a%2Bb".to_owned(),
        ),
        (
            "clientId=id",
            &assertion,
            format!("|grant_type=client_credentials&{ASSERTION_TYPE}&client_assertion=a.b.c&client_id=id"),
        ),
    ];

    for (options, settings, expected) in cases {
        let token = mock.fetch(options, settings, &[]).await.unwrap();
        assert_eq!(token.value.expose(), "opaque");
        assert_eq!(mock.take_requests(), [format!("/token|{expected}")]);
    }
}

#[tokio::test]
async fn a_jwt_bearer_assertion_is_signed_and_has_the_configured_claims() {
    let mock = Mock::start();
    let key = rcgen::KeyPair::generate_for(&rcgen::PKCS_ECDSA_P256_SHA256).unwrap();
    std::fs::write(mock.home.path().join("key"), key.serialize_der()).unwrap();
    mock.write(
        "template",
        r#"{"header": {"kid": "k1"}, "payload": {"sub": "template", "exp": 1}}"#,
    );

    let settings = [
        URL,
        ("sasl.oauthbearer.jwt.retriever.class", "a.JwtBearerJwtRetriever"),
        ("sasl.oauthbearer.assertion.algorithm", "ES256"),
        ("sasl.oauthbearer.assertion.private.key.file", "{home}/key"),
        ("sasl.oauthbearer.assertion.template.file", "{home}/template"),
        ("sasl.oauthbearer.assertion.claim.iss", "issuer"),
        ("sasl.oauthbearer.assertion.claim.sub", "setting"),
        ("sasl.oauthbearer.assertion.claim.exp.seconds", "30"),
        ("sasl.oauthbearer.assertion.claim.jti.include", "true"),
    ];

    mock.fetch("", &settings, &[]).await.unwrap();

    let public = UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, key.public_key_raw());
    let (header, claims) = verified(&mock.take_requests()[0], &public);
    assert_eq!(header, json!({"kid": "k1", "alg": "ES256", "typ": "JWT"}));
    assert_eq!([&claims["iss"], &claims["sub"]], ["issuer", "template"]);
    let now = claims["iat"].as_i64().unwrap();
    assert_eq!(
        ["exp", "nbf"].map(|name| claims[name].as_i64().unwrap() - now),
        [30, -60]
    );
    assert!(claims["jti"].is_string());
}

#[tokio::test]
async fn strimzis_handler_chooses_the_grant_from_its_options() {
    let mock = Mock::start();
    mock.write("file", "from-file\n");
    let cases = [
        (
            "oauth.client.secret=secret oauth.scope='a b' oauth.audience=c",
            "Basic aWQ6c2VjcmV0|grant_type=client_credentials&scope=a+b&audience=c".to_owned(),
        ),
        (
            "oauth.refresh.token.location='{home}/file'",
            "|grant_type=refresh_token&refresh_token=from-file&client_id=id".to_owned(),
        ),
        (
            "oauth.password.grant.username=u oauth.password.grant.password=p",
            "Basic aWQ6|grant_type=password&username=u&password=p".to_owned(),
        ),
        (
            "oauth.client.assertion=a",
            format!("|grant_type=client_credentials&client_id=id&client_assertion=a&{ASSERTION_TYPE}"),
        ),
    ];
    for (options, expected) in cases {
        mock.fetch(&format!("{STRIMZI_CLIENT} {options}"), STRIMZI, &[])
            .await
            .unwrap();
        assert_eq!(mock.take_requests(), [format!("/token|{expected}")]);
    }

    let options = format!("{STRIMZI_CLIENT} oauth.client.secret=old oauth.max.token.expiry.seconds=60");
    let token = mock
        .fetch(&options, STRIMZI, &[("OAUTH_CLIENT_SECRET", "secret")])
        .await;
    assert!(token.unwrap().expires_at_ms <= towpath_clock::now_ms() + 60_000);
    assert!(mock.take_requests()[0].contains("Basic aWQ6c2VjcmV0"));

    let stored = mock
        .fetch("oauth.access.token.location='{home}/file'", STRIMZI, &[])
        .await;
    assert_eq!(stored.unwrap().value.expose(), "from-file");
}

#[tokio::test]
async fn a_token_file_must_contain_a_jwt_that_has_not_expired() {
    let mock = Mock::start();
    let expiring = |seconds: i64| format!("e30.{}.", jwt::encode(json!({"exp": seconds}).to_string()));
    let settings = [(URL.0, "file:{home}/token")];
    mock.write("token", &expiring(4_102_444_800));
    let token = mock.fetch("", &settings, &[]).await.unwrap();
    assert_eq!(token.expires_at_ms, 4_102_444_800_000);
    for (text, reason) in [
        (expiring(1), "already expired"),
        ("hunter2".to_owned(), "not contain a JWT"),
    ] {
        mock.write("token", &text);
        let error = mock.fetch("", &settings, &[]).await.unwrap_err().to_string();
        assert!(error.contains(reason) && !error.contains(&text), "{error}");
    }
}

#[test]
fn unsupported_login_settings_are_reported_by_name() {
    let mock = Mock::start();
    let retriever = ("sasl.oauthbearer.jwt.retriever.class", "com.example.Retriever");
    let cases: [(&str, Pairs<'_>, &str); 7] = [
        ("", &[(HANDLER, "com.example.Handler")], "names `Handler`"),
        ("", &[URL, retriever], "names `Retriever`"),
        ("", &[(URL.0, "file:{home}/missing")], "readable file"),
        (
            "ssl.truststore.location='{home}/missing'",
            &[URL],
            "`ssl.truststore.location`, which names",
        ),
        (
            "clientId=a clientSecret=b extension_a1=c",
            &[URL],
            "`extension_a1`",
        ),
        (STRIMZI_CLIENT, STRIMZI, "`oauth.client.secret`"),
        (
            "awsShouldUseFips=true",
            &[("sasl.mechanism", AWS_MSK_IAM)],
            "`awsShouldUseFips`",
        ),
    ];

    for (options, settings, expected) in cases {
        let error = mock.read(options, settings, &[]).unwrap_err();
        assert!(error.reason().contains(expected), "{error:?}");
    }

    let options = format!("{CLIENT} extension_pool=p ssl.protocol=hunter2");
    let (login, warnings) = mock.read(&options, &[URL], &[]).unwrap();
    assert_eq!(login.extensions(), [("pool".to_owned(), "p".to_owned())]);
    let ignored = "has options that this login ignores: `ssl.protocol`";
    assert_eq!(warnings, [SettingError::new("sasl.jaas.config", ignored)]);
}

#[test]
fn kafka_url_and_file_allowlists_are_enforced_if_set() {
    const FILE: (&str, &str) = ("sasl.oauthbearer.assertion.file", "{home}/assertion");
    const KEY: (&str, &str) = ("sasl.oauthbearer.assertion.private.key.file", FILE.1);
    let mock = Mock::start();
    mock.write("assertion", "a.b.c");

    let signed = [URL, KEY, ("sasl.oauthbearer.assertion.claim.iss", "a")];
    let cases: [(&str, Pairs<'_>, Option<&str>); 7] = [
        ("urls=a,http://{mock}/token", &[URL, FILE], None),
        ("urls=http://{mock}/", &[URL], Some(URL.0)),
        ("urls=", &[URL], Some(URL.0)),
        (
            "urls=http://{mock}/token",
            &[(URL.0, "file://{home}/assertion")],
            Some(URL.0),
        ),
        ("files={home}/assertion", &[URL, FILE], None),
        ("files={home}", &[URL, FILE], Some(FILE.0)),
        ("files={home}", &signed, Some(KEY.0)),
    ];

    for (list, settings, refused) in cases {
        let option = format!("-Dorg.apache.kafka.sasl.oauthbearer.allowed.{list}");
        let login = mock.read(CLIENT, settings, &[("KAFKA_OPTS", &option)]);
        assert_eq!(login.err().map(|error| error.key).as_deref(), refused, "{list}");
    }
}

#[tokio::test]
async fn identical_logins_share_a_token_that_survives_a_failed_refresh() {
    let mock = Mock::start();
    let login = |options: &str| mock.read(options, &[URL], &[]).unwrap().0;
    let token = login(CLIENT).tokens().token().await.unwrap();
    let tokens = login(&format!("{CLIENT} extension_pool=p")).tokens();
    assert_eq!(tokens.token().await.unwrap(), token);
    assert_eq!(mock.take_requests().len(), 1);
    assert_eq!(tokens.outage(), None);

    let received = Arc::<Mutex<Vec<bool>>>::default();
    let log = Arc::clone(&received);
    let _subscription = tokens.subscribe(move |current| log.lock().unwrap().push(current.is_ok()));
    mock.respond(503, "");
    tokens.refresh().await;
    assert!(tokens.outage().unwrap().contains("503"));
    assert_eq!(tokens.token().await.unwrap(), token);
    assert_eq!(
        *received.lock().unwrap(),
        [true],
        "clients are not notified of the failure"
    );
}
