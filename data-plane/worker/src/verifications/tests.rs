//! Tests of how a worker runs verifications, with scripted engines.

use towpath_config::worker_config::WorkerKind;
use towpath_connect::verify::Repair;
use towpath_connect::{ConfigDef, ConfigMap, ConnectorError};
use towpath_memory_kafka::MemoryKafka;
use towpath_plugin_catalog::{Constructor, InstalledPlugin, InstalledPlugins};
use towpath_verify::Side;

use super::*;
use crate::{Worker, WorkerSettings};

const STRING: &str = "org.apache.kafka.connect.storage.StringConverter";

fn environment() -> Environment {
    let file = [
        ("bootstrap.servers", "localhost:1"),
        ("group.id", "test"),
        ("key.converter", STRING),
        ("value.converter", STRING),
    ];
    let worker = Worker {
        settings: WorkerSettings::new(file.into_iter().collect(), WorkerKind::Distributed).unwrap(),
        clients: Arc::new(MemoryKafka::new()),
    };

    let mut environment = worker.environment(&Arc::default());
    environment.resolve = Arc::new(|config: &ConfigMap| {
        let resolve = |value: &str| {
            value
                .replace("${v:a}", "secret-one")
                .replace("${v:b}", "secret-two")
        };
        Ok(config
            .iter()
            .map(|(key, value)| (key, resolve(value.unwrap())))
            .collect::<ConfigMap>()
            .into())
    });
    environment
}

fn config(entries: &[(&str, &str)]) -> Option<v1::Config> {
    let entry = |(key, value): &(&str, &str)| v1::ConfigEntry {
        key: (*key).to_owned(),
        value: Some((*value).to_owned()),
    };
    Some(v1::Config {
        entries: entries.iter().map(entry).collect(),
    })
}

fn begin(source: &[(&str, &str)], sink: &[(&str, &str)]) -> Wanted {
    Wanted::Begin(v1::BeginVerification {
        request: Some(v1::StartVerificationRequest {
            sink: "copy".to_owned(),
            ..v1::StartVerificationRequest::default()
        }),
        source_config: config(source),
        sink_config: config(sink),
    })
}

fn poll() -> Wanted {
    Wanted::Poll(v1::PollVerification::default())
}

/// `id` is the source's name and a digit. An error is returned as its status.
fn ask(all: &Verifications, id: &str, wanted: Wanted) -> Result<v1::VerifyAnswer, u32> {
    let question = v1::VerifyQuestion {
        connector: id.trim_end_matches(char::is_numeric).to_owned(),
        id: id.to_owned(),
        wanted: Some(wanted),
    };
    all.answer(question, &Tenants::default())
        .map_err(|error| error.status())
}

/// Waits for the end, and returns the result with its details.
async fn result(all: &Verifications, id: &str) -> v1::VerificationResult {
    let ended = all
        .lock()
        .known
        .iter()
        .find(|known| known.id == id)
        .unwrap()
        .ended
        .clone();
    ended.cancelled().await;
    let details = v1::PollVerification {
        wants_details: true,
        repair: None,
    };
    ask(all, id, Wanted::Poll(details)).unwrap().result.unwrap()
}

fn ending(state: &str, reason: impl Into<String>) -> v1::VerificationResult {
    v1::VerificationResult {
        state: state.to_owned(),
        reason: Some(reason.into()),
        ..v1::VerificationResult::default()
    }
}

fn until_cancelled(
    host: &dyn Host,
    _: &v1::StartVerificationRequest,
    progress: &Progress,
) -> v1::VerificationResult {
    host.runtime().block_on(progress.cancellation().cancelled());
    ending("CANCELLED", "")
}

#[tokio::test]
async fn worker_runs_two_verifications_and_keeps_the_last_of_each_source_and_sink() {
    let all = Verifications::new(environment(), until_cancelled);
    for id in ["a1", "b1", "a1"] {
        assert_eq!(
            ask(&all, id, begin(&[], &[])).unwrap().result.unwrap().state,
            "RUNNING"
        );
    }
    assert_eq!(ask(&all, "c1", begin(&[], &[])), Err(503));
    ask(&all, "a1", Wanted::Stop(v1::StopVerification {})).unwrap();
    assert_eq!(result(&all, "a1").await.state, "CANCELLED");

    let without_sink = Wanted::Begin(v1::BeginVerification::default());
    ask(&all, "a2", without_sink).unwrap();
    ask(&all, "a2", Wanted::Stop(v1::StopVerification {})).unwrap();
    for id in ["a2", "a1"] {
        assert_eq!(result(&all, id).await.state, "CANCELLED");
    }
    ask(&all, "a3", begin(&[], &[])).unwrap();
    assert_eq!(ask(&all, "a1", poll()), Err(404));
}

#[tokio::test(start_paused = true)]
async fn verification_is_cancelled_without_polls_and_at_shutdown() {
    let all = Arc::new(Verifications::new(environment(), until_cancelled));
    let stop = CancellationToken::new();
    let control_plane = async {
        for id in ["forgotten1", "polled1"] {
            ask(&all, id, begin(&[], &[])).unwrap();
        }
        for _ in 0..7 {
            sleep(Duration::from_secs(10)).await;
            ask(&all, "polled1", poll()).unwrap();
        }
        stop.cancel();
    };
    tokio::join!(Arc::clone(&all).supervise(stop.clone()), control_plane);
    assert!(result(&all, "forgotten1").await.reason().contains("for a minute"));
    assert!(result(&all, "polled1").await.reason().contains("shut down"));
    assert_eq!(ask(&all, "late1", begin(&[], &[])), Err(503));
}

#[tokio::test]
async fn panic_fails_the_verification() {
    let all = Verifications::new(environment(), |_, _, _| panic!("a bug"));
    ask(&all, "a1", begin(&[], &[])).unwrap();
    assert_eq!(result(&all, "a1").await.state, "FAILED");
}

#[tokio::test]
async fn result_masks_the_secrets_of_both_connectors() {
    let all = Verifications::new(environment(), |_, request, _| v1::VerificationResult {
        tables: vec![v1::TableVerification {
            gaps: vec!["secret-two".to_owned()],
            ..v1::TableVerification::default()
        }],
        ..ending("INCONCLUSIVE", format!("secret-one at {:?}", request.rate_limit))
    });
    let source = [("password", "${v:a}"), ("record.rate.limit", "7")];
    ask(&all, "a1", begin(&source, &[("password", "${v:b}")])).unwrap();
    let result = result(&all, "a1").await;
    assert_eq!(result.reason(), "${v:a} at Some(7)");
    assert_eq!(result.tables[0].gaps, ["${v:b}"]);
    let summary = ask(&all, "a1", poll()).unwrap().result.unwrap();
    assert!(summary.tables[0].gaps.is_empty(), "{summary:?}");
}

#[tokio::test]
async fn repair_is_repeated_until_a_poll_has_its_outcome() {
    let all = Verifications::new(environment(), |host, _, _| {
        host.request_commit(Side::Sink);
        let repair = Repair {
            table: "orders".to_owned(),
            keys: vec![vec!["7".to_owned()]],
            deletes: false,
        };
        ending("FAILED", host.repair(repair).unwrap_err().to_string())
    });

    ask(&all, "a1", begin(&[], &[])).unwrap();
    let mut commits = 0;
    let rows = loop {
        let answer = ask(&all, "a1", poll()).unwrap();
        commits += u32::from(answer.wants_sink_commit);
        if let Some(rows) = answer.repair {
            break rows;
        }
        sleep(Duration::from_millis(1)).await;
    };
    assert_eq!((commits, rows.table.as_str(), rows.keys.len()), (1, "orders", 1));

    let outcome = |sequence| {
        let error = Some("paused".to_owned());
        Wanted::Poll(v1::PollVerification {
            wants_details: false,
            repair: Some(v1::RepairOutcome { sequence, error }),
        })
    };
    assert_eq!(ask(&all, "a1", outcome(9)).unwrap().repair, Some(rows));
    assert_eq!(ask(&all, "a1", outcome(1)).unwrap().repair, None);
    assert_eq!(result(&all, "a1").await.reason(), "paused");
}

#[tokio::test]
async fn hosted_transform_is_refused() {
    let environment = environment();
    let new = Constructor::Transform(Arc::new(|_| Err(ConnectorError::bug("it was created"))));
    let mut plugins = environment.plugins.set.current().list(false).to_vec();
    plugins.push(InstalledPlugin::new("a.Enrich", "1", ConfigDef::new, new).in_java());
    environment.plugins.set.replace(InstalledPlugins::of(plugins));
    let all = Verifications::new(environment, |host, _, _| {
        ending("FAILED", host.encoder().err().unwrap().to_string())
    });
    let source = [("transforms", "t"), ("transforms.t.type", "a.Enrich")];
    ask(&all, "a1", begin(&source, &[])).unwrap();
    let result = result(&all, "a1").await;
    let reason = result.reason();
    assert!(
        reason.contains("transforms.t.type") && reason.contains("only native"),
        "{reason}"
    );
}

#[cfg(all(feature = "avro", feature = "json-schema", feature = "protobuf"))]
#[tokio::test]
async fn encoded_record_is_decoded_without_a_schema_registry() {
    use towpath_connect::{ConnectRecord, Schema, SchemaBuilder, Struct, TimestampType, Type, Value};
    use towpath_kafka_api::ConsumedRecord;
    use towpath_verify::Origin;

    let all = Verifications::new(environment(), |host, _, _| {
        let schema = SchemaBuilder::new_struct().name("shop.Order");
        let schema = schema.field("id", Schema::required(Type::Int64)).build().unwrap();
        let row = Struct::of(schema.clone(), vec![Value::Int64(7)]).unwrap();
        let record = ConnectRecord::of_value("orders".into(), Some(schema), Value::Struct(row));
        let encoded = host.encoder().unwrap().encode(record).unwrap().unwrap();
        let consumed = ConsumedRecord {
            topic: encoded.topic,
            partition: 0,
            offset: 0,
            key: encoded.key,
            value: encoded.value,
            timestamp: None,
            timestamp_type: TimestampType::CreateTime,
            headers: encoded.headers,
        };
        for side in [Side::Source, Side::Sink] {
            let mut decoder = host.decoder(side, Origin::Encoder).unwrap();
            let decoded = decoder.decode(&consumed).unwrap().unwrap();
            assert_eq!(
                decoded.record.value.as_struct().unwrap().values(),
                [Value::Int64(7)]
            );
        }
        ending("EQUAL", "")
    });
    let registry = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    registry.set_nonblocking(true).unwrap();
    let url = format!("http://{}/apis/registry/v2", registry.local_addr().unwrap());
    for (id, class) in [
        ("avro1", "io.confluent.connect.avro.AvroConverter"),
        ("apicurio1", "io.apicurio.registry.utils.converter.AvroConverter"),
        ("ext1", "io.apicurio.registry.utils.converter.ExtJsonConverter"),
        ("json1", "io.confluent.connect.json.JsonSchemaConverter"),
        ("protobuf1", "io.confluent.connect.protobuf.ProtobufConverter"),
    ] {
        let config = [
            ("value.converter", class),
            ("value.converter.schema.registry.url", url.as_str()),
            ("value.converter.apicurio.registry.url", url.as_str()),
        ];
        ask(&all, id, begin(&config, &config)).unwrap();
        assert_eq!(result(&all, id).await.state, "EQUAL", "{class}");
    }
    assert!(
        registry.accept().is_err(),
        "a converter connected to the registry"
    );
}
