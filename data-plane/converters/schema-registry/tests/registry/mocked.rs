//! Mock-based tests for features that the real test registry lacks: GUIDs, associations, authentication, rules and
//! injected failures.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use towpath_connect::ErrorKind;
use towpath_testkit::http::Request;

use crate::harness::{kind_and_message, reader, record, serde, writer};
use crate::mock;

pub(crate) const STRATEGY: (&str, &str) = (
    "value.subject.name.strategy",
    "io.confluent.kafka.serializers.subject.TopicNameStrategy",
);
const GUID: &str = "89791762-2336-4186-9674-299b90a802e2";

/// Returns each request's method and path, without the query.
fn paths(asked: &[Request]) -> Vec<String> {
    let path = |request: &Request| format!("{} {}", request.method, request.uri.path());
    asked.iter().map(path).collect()
}

#[tokio::test]
async fn schema_guid_round_trips_through_a_record_header() {
    let mock = mock::start(|line| match line {
        line if line.starts_with("GET /schemas/guids/89791762-2336-4186-9674-299b90a802e2") => (
            200,
            r#"{"schema":"{\"type\":\"record\",\"name\":\"A\",\"fields\":[]}"}"#,
        ),
        _ => (
            200,
            r#"{"id":7,"version":3,"guid":"89791762-2336-4186-9674-299b90a802e2"}"#,
        ),
    });
    let in_header = (
        "value.schema.id.serializer",
        "io.confluent.kafka.serializers.schema.id.HeaderSchemaIdSerializer",
    );
    let mut serde = serde(&mock.url, &[STRATEGY, in_header]);
    let known = writer(&mut serde, "t", &record("A", &[])).await.unwrap();
    let (mut headers, mut out) = (Vec::new(), Vec::new());
    for _ in 0..2 {
        serde.begin(&known, None, &mut headers, &mut out);
    }
    assert!(out.is_empty());
    let [(name, Some(value))] = &headers[..] else {
        panic!("{headers:?}");
    };
    let digits = hex::encode(value);
    assert_eq!(
        (&**name, digits),
        ("__value_schema_id", format!("01{}", GUID.replace('-', "")))
    );

    let bytes = Bytes::from_static(b"payload");
    let payload = reader(&mut serde, "t", &headers, &bytes).await.unwrap();
    assert_eq!(payload.bytes, bytes);
    assert_eq!((payload.schema.id, payload.schema.version), (7, Some(3)));
}

#[tokio::test]
async fn subject_is_resolved_from_the_registry_topic_association() {
    let mock = mock::start(|line| match line {
        line if line.starts_with("GET /associations/resources/-/orders?") => {
            (200, r#"[{"subject":"shop/orders"}]"#)
        }
        line if line.starts_with("GET /associations/resources/-/two?") => {
            (200, r#"[{"subject":"a"},{"subject":"b"}]"#)
        }
        line if line.starts_with("GET /associations/") => (200, "[]"),
        _ => (200, r#"{"id":1}"#),
    });
    let mut serde = serde(&mock.url, &[]);
    let schema = record("A", &[]);
    writer(&mut serde, "orders", &schema).await.unwrap();
    writer(&mut serde, "plain", &schema).await.unwrap();
    assert_eq!(
        paths(&mock.take_requests()),
        [
            "GET /associations/resources/-/orders",
            "POST /subjects/shop%2Forders/versions",
            "GET /associations/resources/-/plain",
            "POST /subjects/plain-value/versions",
        ]
    );
    let (kind, message) = kind_and_message(writer(&mut serde, "two", &schema).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(
        message.ends_with("Multiple associated subjects found for topic two"),
        "{message}"
    );
    let mut strict = self::serde(&mock.url, &[("subject.name.strategy.fallback.type", "NONE")]);
    let (_, message) = kind_and_message(writer(&mut strict, "plain", &schema).await);
    assert!(
        message.ends_with("No associated subject found for topic plain"),
        "{message}"
    );
}

#[tokio::test]
async fn apicurio_is_not_asked_for_associations() {
    let mock = mock::start(|_| (200, r#"{"id":1}"#));
    let mut serde = serde(&format!("{}/apis/ccompat/v7", mock.url), &[]);
    writer(&mut serde, "orders", &record("A", &[])).await.unwrap();
    assert_eq!(
        paths(&mock.take_requests()),
        ["POST /apis/ccompat/v7/subjects/orders-value/versions"]
    );
}

#[tokio::test]
async fn a_token_is_fetched_once_and_sent_with_the_configured_headers() {
    let mock = mock::start(|line| match line {
        "POST /token" => (200, r#"{"access_token":"abc","expires_in":3600}"#),
        _ => (200, r#"{"id":1}"#),
    });
    let endpoint = format!("{}/token", mock.url);
    let mut serde = serde(
        &mock.url,
        &[
            STRATEGY,
            ("bearer.auth.credentials.source", "OAUTHBEARER"),
            ("bearer.auth.issuer.endpoint.url", &endpoint),
            ("bearer.auth.client.id", "alice"),
            ("bearer.auth.client.secret", "secret"),
            ("bearer.auth.logical.cluster", "lsrc-1"),
            ("request.header.X-Team", "blue"),
        ],
    );
    for name in ["A", "B"] {
        writer(&mut serde, "t", &record(name, &[])).await.unwrap();
    }
    let asked = mock.take_requests();
    let register = "POST /subjects/t-value/versions";
    assert_eq!(paths(&asked), ["POST /token", register, register]);
    assert_eq!(asked[0].headers["authorization"], "Basic YWxpY2U6c2VjcmV0");
    assert!(asked[0].text().ends_with("grant_type=client_credentials"));
    for header in [
        "authorization: Bearer abc",
        "target-sr-cluster: lsrc-1",
        "x-team: blue",
    ] {
        assert!(
            asked[2].to_string().contains(&format!("{header}\r\n")),
            "{}",
            asked[2]
        );
    }
}

#[tokio::test]
async fn client_fails_over_to_the_next_registry_on_503() {
    let busy = mock::start(|_| (503, "later"));
    let ready = mock::start(|_| (200, r#"{"id":1}"#));
    let mut serde = serde(&format!("{},{}", busy.url, ready.url), &[STRATEGY]);
    writer(&mut serde, "t", &record("A", &[])).await.unwrap();
    writer(&mut serde, "t", &record("B", &[])).await.unwrap();
    // After a failover, the client tries the registry that responded first.
    assert_eq!((busy.take_requests().len(), ready.take_requests().len()), (1, 2));

    let retries = [STRATEGY, ("max.retries", "2"), ("retries.wait.ms", "1")];
    let mut alone = self::serde(&busy.url, &retries);
    let (kind, message) = kind_and_message(writer(&mut alone, "t", &record("A", &[])).await);
    assert_eq!(kind, ErrorKind::Retriable);
    assert!(message.contains("503") && message.contains("later"), "{message}");
    assert_eq!(busy.take_requests().len(), 3);
}

#[tokio::test]
async fn schema_not_found_is_cached_and_requested_again_after_expiry() {
    let mock = mock::start(|_| (404, r#"{"error_code":40403,"message":"Schema not found"}"#));
    let mut serde = serde(&mock.url, &[STRATEGY]);
    let bytes = Bytes::from_static(&[0, 0, 0, 0, 9, 1]);
    for _ in 0..3 {
        let (kind, message) = kind_and_message(reader(&mut serde, "t", &[], &bytes).await);
        assert_eq!(kind, ErrorKind::Data);
        assert_eq!(
            message,
            "Error retrieving Avro value schema for id 9 of topic \"t\": Schema not found; error code: 40403"
        );
    }
    assert_eq!(mock.take_requests().len(), 1);
    tokio::time::pause();
    tokio::time::advance(Duration::from_secs(6)).await;
    tokio::time::resume();
    kind_and_message(reader(&mut serde, "t", &[], &bytes).await);
    assert_eq!(mock.take_requests().len(), 1);
}

#[tokio::test]
async fn rejected_login_is_a_config_error() {
    let mock = mock::start(|_| (401, ""));
    let mut serde = serde(&mock.url, &[STRATEGY]);
    let (kind, message) = kind_and_message(writer(&mut serde, "t", &record("A", &[])).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(
        message.contains("401") && message.contains("basic.auth"),
        "{message}"
    );
}

#[tokio::test]
async fn pending_requests_survive_a_cancelled_lookup() {
    let mock = mock::start(|_| (200, r#"{"id":1}"#));
    let mut serde = serde(&mock.url, &[STRATEGY]);
    let schema = record("A", &[]);
    kind_and_message(serde.writer_schema("t", None, &schema));
    drop(serde.lookup().unwrap());
    let lookup = serde.lookup().unwrap();
    tokio::time::timeout(Duration::ZERO, lookup).await.ok();
    if let Some(lookup) = serde.lookup() {
        lookup.await.unwrap();
    }
    serde.writer_schema("t", None, &schema).unwrap();
    assert!(serde.lookup().is_none());
}

#[tokio::test]
async fn schema_with_domain_rules_fails_reads_and_writes() {
    let mock = mock::start(|_| {
        let answer = r#"{"id":1,"subject":"t-value","version":1,"schema":"\"string\"","ruleSet":{"domainRules":
            [{"name":"hide","mode":"WRITEREAD","type":"ENCRYPT"}]}}"#;
        (200, answer)
    });
    let off = ("auto.register.schemas", "false");
    let mut serde = serde(&mock.url, &[STRATEGY, off, ("use.latest.version", "true")]);
    let schema = record("A", &[]);
    let bytes = Bytes::from_static(&[0, 0, 0, 0, 1, 1]);
    let written = kind_and_message(writer(&mut serde, "t", &schema).await);
    let read = kind_and_message(
        reader(&mut serde, "t", &[], &bytes)
            .await
            .map(|payload| payload.bytes),
    );
    for (kind, message) in [written, read] {
        assert_eq!(kind, ErrorKind::Config);
        assert!(message.contains("the rule \"hide\""), "{message}");
    }
}

#[tokio::test]
async fn non_registry_response_is_a_config_error() {
    let mock = mock::start(|_| (200, "<html>"));
    let mut serde = serde(&mock.url, &[STRATEGY]);
    let (kind, message) = kind_and_message(writer(&mut serde, "t", &record("A", &[])).await);
    assert_eq!(kind, ErrorKind::Config);
    assert!(message.contains("schema.registry.url"), "{message}");
}

#[tokio::test]
async fn wrong_url_path_is_a_config_error_not_a_missing_schema() {
    // How Apicurio, Confluent's registry and a proxy each respond to an unknown path.
    for answer in [
        |_: &str| (404, r#"{"title":"Could not find resource","status":404}"#),
        |_: &str| (404, r#"{"error_code":404,"message":"HTTP 404 Not Found"}"#),
        |_: &str| (307, ""),
    ] {
        let mock = mock::start(answer);
        let mut serde = serde(&mock.url, &[STRATEGY]);
        let bytes = Bytes::from_static(&[0, 0, 0, 0, 9, 1]);
        let (kind, message) = kind_and_message(reader(&mut serde, "t", &[], &bytes).await);
        assert_eq!(kind, ErrorKind::Config);
        assert!(message.contains("schema.registry.url"), "{message}");
    }
}

#[tokio::test]
async fn inherited_oauth_login_reuses_the_kafka_client_token() {
    let mock = mock::start(|line| match line {
        "POST /token" => (200, r#"{"access_token":"abc","expires_in":3600}"#),
        _ => (200, r#"{"id":1}"#),
    });
    let endpoint = format!("{}/token", mock.url);
    let jaas =
        "OAuthBearerLoginModule required clientId=alice clientSecret=secret extension_logicalCluster=k;";
    let settings = [
        STRATEGY,
        ("bearer.auth.credentials.source", "SASL_OAUTHBEARER_INHERIT"),
        ("sasl.jaas.config", jaas),
        ("sasl.oauthbearer.token.endpoint.url", &endpoint),
        ("bearer.auth.scope", "registry"),
    ];
    let get = |key: &str| Some(settings.iter().find(|(known, _)| *known == key)?.1);
    let jaas = towpath_key_stores::Login::parse(jaas).unwrap();
    let (kafka, _) = towpath_token_logins::TokenLogin::read(&get, &jaas).unwrap();
    kafka.tokens().token().await.unwrap();
    // A scope of its own makes the second converter fetch its own token.
    for settings in [&settings[..4], &settings[..]] {
        let mut serde = serde(&mock.url, settings);
        writer(&mut serde, "t", &record("A", &[])).await.unwrap();
    }
    let (asked, register) = (mock.take_requests(), "POST /subjects/t-value/versions");
    assert_eq!(paths(&asked), ["POST /token", register, "POST /token", register]);
    assert_eq!(asked[1].headers["authorization"], "Bearer abc");
}

#[tokio::test]
async fn oauth_token_is_refreshed_after_a_401() {
    static ENDED: AtomicBool = AtomicBool::new(true);
    let mock = mock::start(|line| match line {
        "POST /token" => (200, r#"{"access_token":"abc","expires_in":"60"}"#),
        _ if ENDED.swap(false, Ordering::Relaxed) => (401, ""),
        _ => (200, r#"{"id":1}"#),
    });
    let endpoint = format!("{}/token", mock.url);
    let mut serde = serde(
        &mock.url,
        &[
            STRATEGY,
            ("bearer.auth.credentials.source", "OAUTHBEARER"),
            ("bearer.auth.issuer.endpoint.url", &endpoint),
            ("bearer.auth.client.id", "alice"),
            ("bearer.auth.client.secret", "secret"),
        ],
    );
    writer(&mut serde, "t", &record("A", &[])).await.unwrap();
    let register = "POST /subjects/t-value/versions";
    assert_eq!(
        paths(&mock.take_requests()),
        ["POST /token", register, "POST /token", register]
    );
}

#[tokio::test]
async fn schema_not_found_on_a_lagging_node_is_retried() {
    static LATE: AtomicBool = AtomicBool::new(true);
    let mock = mock::start(|_| {
        if LATE.swap(false, Ordering::Relaxed) {
            return (404, r#"{"error_code":40403,"message":"Schema not found"}"#);
        }
        (200, r#"{"id":9,"schema":"\"string\""}"#)
    });
    let retries = [STRATEGY, ("max.retries", "1"), ("retries.wait.ms", "1")];
    let mut serde = serde(&mock.url, &retries);
    let bytes = Bytes::from_static(&[0, 0, 0, 0, 9, 1]);
    reader(&mut serde, "t", &[], &bytes).await.unwrap();
}

#[tokio::test]
async fn failed_schema_lookup_does_not_block_other_schemas() {
    let mock = mock::start(|line| match line {
        line if line.starts_with("GET /schemas/ids/2?") => (500, ""),
        _ => (200, r#"{"id":1,"schema":"\"string\""}"#),
    });
    let mut serde = serde(&mock.url, &[STRATEGY]);
    let [good, bad] = [1, 2].map(|id| Bytes::copy_from_slice(&[0, 0, 0, 0, id, 1]));
    for bytes in [&good, &bad] {
        kind_and_message(serde.reader_schema("t", &[], bytes).map(|payload| payload.bytes));
    }
    serde.lookup().unwrap().await.unwrap();
    serde.reader_schema("t", &[], &good).unwrap();
    let (kind, _) = kind_and_message(
        reader(&mut serde, "t", &[], &bad)
            .await
            .map(|payload| payload.bytes),
    );
    assert_eq!(kind, ErrorKind::Retriable);
}

#[tokio::test]
async fn references_are_resolved_in_the_context_of_their_parent() {
    let mock = mock::start(|line| match line.replace("%3A", ":").split('?').next().unwrap() {
        "GET /schemas/ids/2" => (
            200,
            r#"{"subject":":.west:t-value","version":1,"schema":"order","references":[
                {"name":"Address","subject":"address","version":1},
                {"name":"Money","subject":":.shared:money","version":1}]}"#,
        ),
        "GET /subjects/:.west:address/versions/1" => (
            200,
            r#"{"schema":"west address","references":[{"name":"Unit","subject":"unit","version":1}]}"#,
        ),
        "GET /subjects/:.shared:money/versions/1" => (
            200,
            r#"{"schema":"shared money","references":[{"name":"Coin","subject":"unit","version":1}]}"#,
        ),
        "GET /subjects/:.west:unit/versions/1" => (200, r#"{"schema":"west unit"}"#),
        "GET /subjects/:.shared:unit/versions/1" => (200, r#"{"schema":"shared unit"}"#),
        _ => (200, r#"{"schema":"default context"}"#),
    });
    let mut serde = serde(&mock.url, &[STRATEGY]);

    let message = Bytes::from_static(b"\0\0\0\0\x02payload");
    let payload = reader(&mut serde, "t", &[], &message).await.unwrap();

    let referenced = payload.schema.referenced.iter();
    let texts: Vec<&str> = referenced.map(|(_, schema)| &*schema.text).collect();
    assert_eq!(
        texts,
        ["west unit", "west address", "shared unit", "shared money"]
    );
}
