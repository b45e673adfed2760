//! Tests of which worker configuration keys produce a warning.

use towpath_config::worker_config::{WorkerConfig, WorkerKind};
use towpath_plugin_catalog::InstalledPlugins;

use crate::worker_keys::{STANDALONE, distributed, read};

/// Kafka Connect worker keys whose values are checked by the component that uses them, such as a Kafka client.
const PASSED_ON: [&str; 37] = [
    "bootstrap.resolve.timeout.ms",
    "metadata.cluster.check.enable",
    "client.dns.lookup",
    "key.converter.schemas.enable",
    "value.converter.schemas.enable",
    "header.converter.x",
    "plugin.path",
    "config.providers.a.class",
    "config.providers.a.param.k",
    "ssl.protocol",
    "ssl.truststore.location",
    "ssl.keystore.password",
    "ssl.client.auth",
    "listeners.https.ssl.keystore.location",
    "producer.acks",
    "consumer.max.poll.records",
    "admin.retries",
    "metadata.max.age.ms",
    "send.buffer.bytes",
    "receive.buffer.bytes",
    "reconnect.backoff.ms",
    "reconnect.backoff.max.ms",
    "socket.connection.setup.timeout.ms",
    "socket.connection.setup.timeout.max.ms",
    "retry.backoff.ms",
    "retry.backoff.max.ms",
    "request.timeout.ms",
    "connections.max.idle.ms",
    "security.protocol",
    "security.providers",
    "sasl.mechanism",
    "sasl.jaas.config",
    "sasl.login.callback.handler.class",
    "offset.storage.topic",
    "offset.storage.min.insync.replicas",
    "metadata.recovery.strategy",
    "metadata.recovery.rebootstrap.trigger.ms",
];

/// Kafka Connect worker keys that do not apply to a distributed worker.
const INAPPLICABLE: [&str; 29] = [
    "plugin.discovery",
    "metrics.sample.window.ms",
    "metrics.num.samples",
    "metrics.recording.level",
    "metric.reporters",
    "metrics.context.cluster",
    "admin.listeners.https.ssl.keystore.location",
    "offset.storage.file.filename",
    "session.timeout.ms",
    "rebalance.timeout.ms",
    "heartbeat.interval.ms",
    "worker.sync.timeout.ms",
    "worker.unsync.backoff.ms",
    "config.storage.topic",
    "config.storage.replication.factor",
    "status.storage.topic",
    "status.storage.partitions",
    "status.storage.replication.factor",
    "status.storage.cleanup.policy",
    "connect.protocol",
    "scheduled.rebalance.max.delay.ms",
    "inter.worker.key.ttl.ms",
    "inter.worker.key.generation.algorithm",
    "inter.worker.key.size",
    "inter.worker.signature.algorithm",
    "inter.worker.verification.algorithms",
    "key.converter.plugin.version",
    "value.converter.plugin.version",
    "header.converter.plugin.version",
];

/// The keys that Towpath uses, with valid values.
const USED: [&str; 25] = [
    "internal.topics.automatic.creation.enable=false",
    "offset.storage.partitions=5",
    "offset.storage.replication.factor=-1",
    "bootstrap.servers=a:1",
    "header.converter=JsonConverter",
    "client.id=x",
    "task.shutdown.graceful.timeout.ms=1",
    "offset.flush.interval.ms=1",
    "offset.flush.timeout.ms=1",
    "config.providers=",
    "connector.client.config.override.policy=All",
    "connector.client.config.override.allowlist=",
    "topic.creation.enable=true",
    "topic.tracking.enable=true",
    "topic.tracking.allow.reset=true",
    "listeners=http://:1",
    "rest.advertised.host.name=h",
    "rest.advertised.port=1",
    "rest.advertised.listener=http",
    "access.control.allow.origin=*",
    "response.http.headers.config=",
    "exactly.once.source.support=disabled",
    "control.plane.endpoints=http://a:1",
    "worker.admin.listener=",
    "lease.lost.policy=stop",
];

fn warned(worker: &WorkerConfig) -> (Vec<&str>, Vec<String>) {
    let without_effect = worker.keys_without_effect();
    (
        worker.unknown_keys(),
        without_effect.into_iter().map(|(key, _)| key).collect(),
    )
}

#[test]
fn supported_keys_produce_no_warning() {
    let passed_on = PASSED_ON.map(|key| format!("{key}=some value"));
    for line in passed_on.iter().map(String::as_str).chain(USED) {
        let worker = distributed(line);
        assert_eq!(warned(&worker), (vec![], vec![]), "{line}");
        assert_eq!(
            worker.inapplicable_keys(),
            ["config.storage.topic", "status.storage.topic"],
            "{line}"
        );
    }
}

#[test]
fn java_only_keys_are_accepted_and_reported_as_inapplicable() {
    for key in INAPPLICABLE {
        let worker = distributed(&format!("{key}=some value"));
        assert!(worker.inapplicable_keys().contains(&key), "{key}");
        assert_eq!(warned(&worker), (vec![], vec![]), "{key}");
    }
}

#[test]
fn standalone_worker_reports_distributed_keys_as_inapplicable() {
    let keys = [
        "exactly.once.source.support",
        "offset.storage.topic",
        "offset.storage.segment.bytes",
    ];
    let lines = keys.map(|key| format!("{key}=enabled\n")).concat();
    let worker = read(&format!("{STANDALONE}{lines}"), WorkerKind::Standalone).unwrap();
    assert_eq!(worker.inapplicable_keys(), keys);
}

#[test]
fn unknown_keys_are_reported() {
    let worker = distributed("offset.flush.intervall.ms=1\nconfluent.license=x\nproducers.acks=all");
    assert_eq!(
        worker.unknown_keys(),
        ["offset.flush.intervall.ms", "confluent.license", "producers.acks"]
    );
}

#[test]
fn worker_converter_keys_are_validated() {
    let plugins = InstalledPlugins::of(towpath_builtins::plugins());
    let problems = |lines| distributed(lines).converter_problems(&plugins);
    assert_eq!(problems("value.converter.schemas.enable=false"), []);
    let found = problems("value.converter.schema.enable=false\nvalue.converter.schemas.cache.size=many");
    let keys: Vec<&str> = found.iter().map(|(key, _)| key.as_str()).collect();
    assert_eq!(keys, ["value.converter.schema.enable", "value.converter"]);
    assert!(found[1].1.contains("schemas.cache.size"), "{found:?}");
}

#[test]
fn removed_or_unusable_keys_are_reported_as_having_no_effect() {
    let worker = distributed(
        "internal.key.converter=JsonConverter
         internal.value.converter.schemas.enable=false
         rest.extension.classes=org.apache.kafka.connect.rest.basic.auth.extension.BasicAuthSecurityRestExtension
         config.providers=file",
    );
    let (unknown, without_effect) = warned(&worker);
    assert!(unknown.is_empty(), "{unknown:?}");
    assert_eq!(
        without_effect,
        [
            "internal.key.converter",
            "internal.value.converter.schemas.enable",
            "config.providers.file.class"
        ]
    );
    assert!(
        distributed("rest.extension.classes=")
            .keys_without_effect()
            .is_empty()
    );
}

#[test]
fn unsupported_rest_settings_are_reported_with_the_reason() {
    let headers =
        "this key is not supported: the REST API sets no such headers; put a proxy in front of it that does";
    let loggers = "the logger endpoints are served on the same listeners as the rest of the REST API";
    for (line, reason) in [
        (
            "access.control.allow.methods=GET",
            "it applies only together with `access.control.allow.origin`",
        ),
        ("response.http.headers.config=add X-A:b", headers),
        ("admin.listeners=", loggers),
        ("admin.listeners=http://:1", loggers),
        (
            "topic.tracking.allow.reset=false",
            "this key is not supported: the topics of a connector can always be reset; have a proxy refuse `/topics/reset`",
        ),
    ] {
        let (key, _) = line.split_once('=').unwrap();
        let found = distributed(line).keys_without_effect();
        assert_eq!(found, [(key.to_owned(), reason.to_owned())], "{line}");
    }
}
