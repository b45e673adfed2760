//! Tests that an invalid setting produces an error that names the key, for every client type.

use towpath_connect::ConfigMap;
use towpath_kafka_api::{ClientError, KafkaClients};

use crate::support::{clients, map, owner, topics, unique};

#[tokio::test]
async fn invalid_client_setting_error_names_the_prefixed_key() {
    let worker = [
        ("producer.acks", "some"),
        ("consumer.sasl.mechanism", "DIGEST-MD5"),
        ("consumer.security.protocol", "SASL_PLAINTEXT"),
        ("admin.retry.backoff.ms", "soon"),
    ];
    let clients = clients("127.0.0.1:1", &worker);
    let subscription = topics(&[&unique("none")]);
    let owner = owner("c", &[("request.timeout.ms", "later")]);
    let producer = clients.producer(&owner).await.err().unwrap();
    let consumer = clients.consumer(&owner, &subscription).await.err().unwrap();
    let admin = clients
        .admin(&map(&[("request.timeout.ms", "later")]))
        .err()
        .unwrap();
    let expected = [
        (
            producer,
            ["`producer.acks`", "`producer.override.request.timeout.ms`"],
        ),
        (
            consumer,
            [
                "`consumer.sasl.mechanism`",
                "`consumer.override.request.timeout.ms`",
            ],
        ),
        (
            admin,
            ["`admin.retry.backoff.ms`", "`admin.override.request.timeout.ms`"],
        ),
    ];
    for (error, keys) in expected {
        let ClientError::Config(text) = &error else {
            panic!("unexpected {error:?}")
        };
        assert!(keys.iter().all(|key| text.contains(key)), "{text}");
    }
}

#[tokio::test]
async fn unprefixed_worker_settings_apply_to_admin_but_not_task_clients() {
    let worker = [("security.protocol", "NONSENSE")];
    let clients = clients("127.0.0.1:1", &worker);
    let error = clients.admin(&ConfigMap::new()).err().unwrap().to_string();
    assert!(error.contains("`security.protocol`"), "{error}");
    clients.producer(&owner("c", &[])).await.unwrap();
}

#[tokio::test]
async fn worker_client_error_names_the_unprefixed_key() {
    let clients = clients("127.0.0.1:1", &[("retry.backoff.ms", "soon")]);
    let own = clients.worker_clients().unwrap();
    let error = own.producer(&owner("", &[])).await.err().unwrap().to_string();
    assert!(error.contains("`retry.backoff.ms`"), "{error}");
}
