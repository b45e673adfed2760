//! Tests for TLS and SASL, against a Kafka that requires them.

use towpath_kafka::RdKafkaClients;
use towpath_kafka_api::{ClientError, KafkaClients};
use towpath_testkit::http::{Mock, reply_json};
use towpath_testkit::services::SecureKafka;
use towpath_testkit::{Service, Services};

use crate::support::{DEADLINE, assigned, clients, deliver, numbered, numbers, owner, read, topics, unique};

/// An unsigned token for the user "carol", valid until 2100.
const TOKEN: &str = "eyJhbGciOiJub25lIn0.eyJzdWIiOiJjYXJvbCIsImlhdCI6MTcwMDAwMDAwMCwiZXhwIjo0MTAyNDQ0ODAwfQ.";

async fn secure() -> SecureKafka {
    Services::require(&[Service::KafkaSecure])
        .await
        .unwrap()
        .kafka_secure()
}

fn key(kafka: &SecureKafka, file: &str) -> String {
    kafka.keys.join(file).display().to_string()
}

/// Returns a client factory whose producers, consumers and admin clients all have these settings.
pub(crate) fn worker(bootstrap: &str, settings: &[(&str, &str)]) -> RdKafkaClients {
    let mut all = Vec::new();
    for prefix in ["", "producer.", "consumer."] {
        all.extend(
            settings
                .iter()
                .map(|(key, value)| (format!("{prefix}{key}"), (*value).to_owned())),
        );
    }
    let borrowed: Vec<_> = all
        .iter()
        .map(|(key, value)| (key.as_str(), value.as_str()))
        .collect();
    clients(bootstrap, &borrowed)
}

fn sasl(kafka: &SecureKafka, mechanism: &str, jaas: &str, more: &[(&str, &str)]) -> RdKafkaClients {
    let ca = key(kafka, "ca.pem");
    let settings = [
        &[
            ("security.protocol", "SASL_SSL"),
            ("sasl.mechanism", mechanism),
            ("sasl.jaas.config", jaas),
            ("ssl.truststore.type", "PEM"),
            ("ssl.truststore.location", &ca),
        ][..],
        more,
    ]
    .concat();
    worker(&kafka.sasl, &settings)
}

/// Checks that producing, consuming and an admin request succeed.
async fn works(clients: &RdKafkaClients) {
    let topic = unique("secure");
    let mut producer = clients.producer(&owner(&topic, &[])).await.unwrap();
    deliver(producer.as_mut(), &numbered(&topic, 0..1000)).await;
    let mut consumer = clients
        .consumer(&owner(&topic, &[]), &topics(&[&topic]))
        .await
        .unwrap();
    assigned(consumer.as_mut(), &[&topic]).await;
    assert!(
        numbers(&read(consumer.as_mut(), 1000).await)
            .into_iter()
            .eq(0..1000)
    );
    consumer.close().await;
    assert!(!clients.cluster_id().await.unwrap().is_empty());
}

#[tokio::test]
async fn sasl_plain_and_scram_authenticate_over_tls() {
    let kafka = secure().await;
    let plain = "org.apache.kafka.common.security.plain.PlainLoginModule required username=\"alice\" \
                 password=\"alice-secret\";";
    works(&sasl(&kafka, "PLAIN", plain, &[])).await;
    let scram = "org.apache.kafka.common.security.scram.ScramLoginModule required username=\"bob\" password=\"bob-secret\";";
    works(&sasl(&kafka, "SCRAM-SHA-512", scram, &[])).await;
}

#[tokio::test]
async fn oauth_token_is_fetched_with_the_client_id_and_secret() {
    let kafka = secure().await;
    let body = format!(r#"{{"access_token":"{TOKEN}","token_type":"bearer","expires_in":3600}}"#);
    let endpoint = Mock::start(move |_| reply_json(200, &body));
    let url = format!("{}/token", endpoint.url);
    let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required clientId=\"id\" \
                clientSecret=\"secret\";";
    let clients = sasl(
        &kafka,
        "OAUTHBEARER",
        jaas,
        &[("sasl.oauthbearer.token.endpoint.url", &url)],
    );
    works(&clients).await;
    let before = endpoint.requests().len();
    for _ in 0..3 {
        clients.cluster_id().await.unwrap();
    }
    assert_eq!(
        endpoint.requests().len(),
        before,
        "health checks reuse their token"
    );
    for request in endpoint.requests() {
        // "id:secret" in Base64.
        assert_eq!(request.headers["authorization"], "Basic aWQ6c2VjcmV0");
    }
}

#[tokio::test]
async fn unsecured_tokens_need_no_endpoint() {
    let kafka = secure().await;
    let jaas = "org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required \
                unsecuredLoginStringClaim_sub=\"dave\";";
    works(&sasl(&kafka, "OAUTHBEARER", jaas, &[])).await;
}

#[tokio::test]
async fn client_certificate_loads_from_pkcs12_pem_or_inline_settings() {
    let kafka = secure().await;
    let (ca, p12, pem) = (
        key(&kafka, "ca.pem"),
        key(&kafka, "client.p12"),
        key(&kafka, "client.pem"),
    );
    let text = |file: &str| std::fs::read_to_string(key(&kafka, file)).unwrap();
    let (ca_text, key_text, chain_text) = (text("ca.pem"), text("client.key"), text("client.crt"));
    let stores: [&[(&str, &str)]; 3] = [
        &[
            ("ssl.truststore.location", &p12),
            ("ssl.truststore.password", "secret"),
            ("ssl.keystore.type", "PKCS12"),
            ("ssl.keystore.location", &p12),
            ("ssl.keystore.password", "secret"),
        ],
        &[
            ("ssl.truststore.location", &ca),
            ("ssl.keystore.type", "PEM"),
            ("ssl.keystore.location", &pem),
        ],
        &[
            ("ssl.truststore.certificates", &ca_text),
            ("ssl.keystore.key", &key_text),
            ("ssl.keystore.certificate.chain", &chain_text),
        ],
    ];
    for store in stores {
        works(&worker(
            &kafka.tls,
            &[store, &[("security.protocol", "SSL")]].concat(),
        ))
        .await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_wrong_password_fails_a_transactional_producer() {
    let jaas = "PlainLoginModule required username=\"alice\" password=\"hunter2\";";
    let clients = sasl(&secure().await, "PLAIN", jaas, &[]);
    let opened = clients
        .transactional_producer(&owner("refused", &[]), "refused")
        .await;
    let Err(ClientError::Fatal(text)) = opened else {
        panic!("it did not fail permanently")
    };
    assert!(text.contains("Authentication failed"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn wrong_password_fails_the_task_without_leaking_the_password() {
    let kafka = secure().await;
    let jaas = "PlainLoginModule required username=\"alice\" password=\"hunter2\";";
    let clients = sasl(&kafka, "PLAIN", jaas, &[("default.api.timeout.ms", "3000")]);
    let topic = unique("refused");

    let mut producer = clients.producer(&owner("refused", &[])).await.unwrap();
    let sent = tokio::time::timeout(DEADLINE, producer.send(&numbered(&topic, 0..1))).await;
    let Err(ClientError::Fatal(text)) = sent.unwrap() else {
        panic!("it was accepted")
    };
    assert!(
        text.contains("Authentication failed") && !text.contains("hunter2"),
        "{text}"
    );

    let mut consumer = clients
        .consumer(&owner("refused", &[]), &topics(&[&topic]))
        .await
        .unwrap();
    let next = tokio::time::timeout(DEADLINE, consumer.next(DEADLINE, &mut Vec::new())).await;
    let Err(ClientError::Fatal(text)) = next.unwrap() else {
        panic!("it was accepted")
    };
    assert!(
        text.contains("Authentication failed") && !text.contains("hunter2"),
        "{text}"
    );
    tokio::time::timeout(DEADLINE, consumer.close()).await.unwrap();

    let error = clients.cluster_id().await.unwrap_err().to_string();
    assert!(!error.contains("hunter2"), "{error}");
}

/// Returns the first error of a new consumer.
async fn refusal(clients: &RdKafkaClients, name: &str) -> ClientError {
    let subscription = topics(&[&unique(name)]);
    let mut consumer = clients.consumer(&owner(name, &[]), &subscription).await.unwrap();
    let refused = async {
        loop {
            if let Err(error) = consumer.next(DEADLINE, &mut Vec::new()).await {
                return error;
            }
        }
    };
    tokio::time::timeout(DEADLINE, refused)
        .await
        .expect("it does not wait for ever")
}

#[tokio::test]
async fn rejected_certificate_fails_the_task_with_the_tls_reason() {
    let kafka = secure().await;
    let (ca, client) = (key(&kafka, "ca.pem"), key(&kafka, "client.pem"));
    // Either the client does not trust the broker's certificate, or it lacks the client certificate that the broker
    // requires.
    let of_broker: &[(&str, &str)] = &[("ssl.keystore.location", &client)];
    let of_client: &[(&str, &str)] = &[("ssl.truststore.location", &ca)];
    for (settings, reasons) in [
        (of_broker, &["certificate verify failed"][..]),
        // The alert depends on the broker's JDK.
        (
            of_client,
            &["alert bad certificate", "alert certificate required"],
        ),
    ] {
        let clients = worker(&kafka.tls, &[settings, &[("security.protocol", "SSL")]].concat());
        let is_named = |error: &ClientError| matches!(error, ClientError::Fatal(text) if reasons.iter().any(|reason| text.contains(reason)));
        let error = refusal(&clients, "untrusted").await;
        assert!(is_named(&error), "{error}");
        let error = clients.cluster_id().await.unwrap_err();
        assert!(is_named(&error), "{error}");
        let mut producer = clients.producer(&owner("untrusted", &[])).await.unwrap();
        let records = numbered(&unique("untrusted"), 0..1);
        let sent = tokio::time::timeout(DEADLINE, producer.send(&records)).await;
        let error = sent.expect("it does not wait for ever").unwrap_err();
        assert!(is_named(&error), "{error}");
    }
}

#[tokio::test]
async fn connector_client_certificate_overrides_the_worker_certificate() {
    let kafka = secure().await;
    let (ca, p12) = (key(&kafka, "ca.pem"), key(&kafka, "client.p12"));
    let settings = [
        ("security.protocol", "SSL"),
        ("ssl.truststore.location", ca.as_str()),
        ("ssl.keystore.location", &p12),
        ("ssl.keystore.password", "secret"),
    ];
    // The broker does not trust this certificate's issuer.
    let folder = concat!(env!("CARGO_MANIFEST_DIR"), "/../../support/key-stores/stores");
    let text = |file: &str| std::fs::read_to_string(format!("{folder}/{file}")).unwrap();
    let (own_key, own_chain) = (text("client.key"), text("client.pem"));
    let own = [
        ("ssl.keystore.key", own_key.as_str()),
        ("ssl.keystore.certificate.chain", &own_chain),
    ];
    let clients = worker(&kafka.tls, &settings);
    let mut producer = clients.producer(&owner("own", &own)).await.unwrap();
    let records = numbered(&unique("own"), 0..1);
    let sent = tokio::time::timeout(DEADLINE, producer.send(&records)).await;
    let error = sent.expect("it does not wait for ever").unwrap_err();
    assert!(
        matches!(&error, ClientError::Fatal(text) if text.contains("alert")),
        "{error}"
    );
}
