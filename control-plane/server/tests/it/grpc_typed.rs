//! Tests of the typed gRPC messages that accompany JSON strings, and of errors that are worded for gRPC.

use reqwest::Method;
use serde_json::json;
use tonic::Code;
use towpath_wire::v1;
use towpath_wire::v1::connectors_client::ConnectorsClient;
use towpath_wire::v1::offset_value::Kind;
use towpath_wire::v1::plugins_client::PluginsClient;

use crate::cluster::Cluster;
use crate::grpc::channel;
use crate::offset_changes::stopping;

fn config(entries: &[(&str, &str)]) -> Option<v1::Config> {
    let entries = entries.iter().map(|(key, value)| v1::ConfigEntry {
        key: (*key).to_owned(),
        value: Some((*value).to_owned()),
    });
    Some(v1::Config {
        entries: entries.collect(),
    })
}

fn fields<const N: usize>(entries: [(&str, Option<Kind>); N]) -> Option<v1::OffsetFields> {
    let fields = entries.map(|(name, kind)| (name.to_owned(), v1::OffsetValue { kind }));
    Some(v1::OffsetFields {
        fields: fields.into(),
    })
}

fn alter_source(offset: Option<v1::OffsetFields>) -> v1::AlterOffsetsRequest {
    let partition = fields([("file", Some(Kind::StringValue("in \"1\"".to_owned())))]);
    v1::AlterOffsetsRequest {
        name: "c".to_owned(),
        source_offsets: vec![v1::SourceOffset { partition, offset }],
        ..Default::default()
    }
}

fn get_typed(name: &str) -> v1::GetOffsetsRequest {
    v1::GetOffsetsRequest {
        name: name.to_owned(),
        typed: true,
    }
}

#[tokio::test]
async fn typed_source_offsets_keep_their_types_and_all_64_bits() {
    let (cluster, _worker) = stopping().await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let request = alter_source(fields([
        ("lsn", Some(Kind::IntValue(i64::MAX - 1))),
        ("ratio", Some(Kind::DoubleValue(2.0))),
        ("snapshot", Some(Kind::BoolValue(false))),
        ("tx", None),
    ]));
    client.alter_offsets(request.clone()).await.unwrap();
    assert_eq!(
        cluster.get("/connectors/c/offsets").await.text,
        r#"{"offsets":[{"partition":{"file":"in \"1\""},"offset":{"lsn":9223372036854775806,"ratio":2.0,"snapshot":false,"tx":null}}]}"#
    );
    let read = client.get_offsets(get_typed("c")).await.unwrap().into_inner();
    assert_eq!(read.source_offsets, request.source_offsets);
    assert!(read.offsets.is_empty() && read.sink_offsets.is_empty());

    let untyped = v1::GetOffsetsRequest {
        typed: false,
        ..get_typed("c")
    };
    let read = client.get_offsets(untyped).await.unwrap().into_inner();
    assert_eq!((read.offsets.len(), read.source_offsets.len()), (1, 0));

    client.alter_offsets(alter_source(None)).await.unwrap();
    let read = client.get_offsets(get_typed("c")).await.unwrap().into_inner();
    assert_eq!(read, v1::GetOffsetsResponse::default());
    cluster.stop().await;
}

#[tokio::test]
async fn invalid_typed_offsets_are_rejected_without_side_effects() {
    let (cluster, _worker) = stopping().await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let of_a_sink = v1::AlterOffsetsRequest {
        name: "c".to_owned(),
        sink_offsets: vec![v1::SinkOffset::default()],
        ..Default::default()
    };
    let mixed = v1::AlterOffsetsRequest {
        offsets: vec![v1::Offset::default()],
        ..alter_source(fields([("n", Some(Kind::IntValue(1)))]))
    };
    let not_finite = alter_source(fields([("n", Some(Kind::DoubleValue(f64::NAN)))]));
    for (request, expected) in [
        (of_a_sink, "is a source: set either `source_offsets` or `offsets`"),
        (mixed, "and no other list of offsets"),
        (not_finite, "`n` is NaN"),
    ] {
        let error = client.alter_offsets(request).await.unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.message().contains(expected), "{error}");
    }
    assert_eq!(
        cluster.get("/connectors/c/offsets").await.body,
        json!({"offsets": []})
    );
    cluster.stop().await;
}

#[tokio::test]
async fn typed_sink_offsets_are_topic_partitions() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let sink = json!({"connector.class": "FileStreamSink", "topics": "rec-topic"});
    cluster
        .send_json(Method::PUT, "/connectors/s/config", &sink)
        .await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let read = client.get_offsets(get_typed("s")).await.unwrap().into_inner();
    let expected = v1::SinkOffset {
        topic: "rec-topic".to_owned(),
        partition: 0,
        offset: Some(30),
    };
    assert_eq!(read.sink_offsets, [expected]);
    assert!(read.source_offsets.is_empty());
    cluster.stop().await;
}

#[tokio::test]
async fn plugin_keys_and_validation_results_are_typed() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut plugins = PluginsClient::new(channel(&cluster).await);
    let name = "RegexRouter".to_owned();
    let described = plugins.describe(v1::DescribePluginRequest { name }).await;
    let keys = described.unwrap().into_inner().keys;
    let regex = keys.iter().find(|key| key.name == "regex").unwrap();
    assert_eq!(
        (regex.r#type(), regex.importance(), regex.required),
        (v1::KeyType::String, v1::KeyImportance::High, true)
    );

    // The scripted worker returns Kafka Connect's recorded result for this configuration.
    let request = v1::ValidateRequest {
        plugin: "FileStreamSource".to_owned(),
        config: config(&[
            ("connector.class", "FileStreamSource"),
            ("tasks.max", "1"),
            ("file", "/data/in.txt"),
            ("topic", "rec-topic"),
            (
                "value.converter",
                "org.apache.kafka.connect.storage.StringConverter",
            ),
        ]),
    };
    let result = plugins.validate(request).await.unwrap().into_inner();
    assert_eq!(result.groups[..2], ["Common", "Transforms"]);
    let key = |name: &str| result.keys.iter().find(|key| key.name == name).unwrap();
    assert_eq!(
        key("name").errors,
        ["Missing required configuration \"name\" which has no default value."]
    );
    assert_eq!(key("name").value, None);
    assert_eq!(key("connector.plugin.version").recommended_values, ["4.3.1"]);
    assert_eq!(key("tasks.max").value.as_deref(), Some("1"));
    let tasks = key("tasks.max").definition.as_ref().unwrap();
    assert_eq!(
        (
            tasks.r#type(),
            tasks.width(),
            tasks.default_value(),
            tasks.order_in_group
        ),
        (v1::KeyType::Int, v1::KeyWidth::Short, "1", 4)
    );
    assert_eq!(
        (tasks.group.as_str(), tasks.display_name.as_str()),
        ("Common", "Tasks max")
    );
    cluster.stop().await;
}

#[tokio::test]
async fn grpc_errors_do_not_refer_to_the_rest_api() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let source = ("connector.class", "FileStreamSource");
    for (config, ending) in [
        (config(&[source]), "which has no default value."),
        (
            config(&[source, ("name", "other")]),
            "connector name in the request (c)",
        ),
    ] {
        let name = "c".to_owned();
        let error = client
            .put_config(v1::PutConfigRequest { name, config })
            .await
            .unwrap_err();
        assert_eq!(error.code(), Code::InvalidArgument);
        assert!(error.message().ends_with(ending), "{error}");
    }
    cluster.stop().await;
}

#[tokio::test]
async fn an_unknown_initial_state_creates_no_connector() {
    let (cluster, _worker) = Cluster::with_worker().await;
    let mut client = ConnectorsClient::new(channel(&cluster).await);
    let request = v1::CreateConnectorRequest {
        name: "c".to_owned(),
        config: config(&[("connector.class", "FileStreamSource"), ("topic", "t")]),
        initial_state: 9,
    };
    let error = client.create(request).await.unwrap_err();
    assert_eq!(error.code(), Code::InvalidArgument);
    assert!(error.message().contains("`initial_state`"), "{error}");
    assert_eq!(cluster.get("/connectors").await.text, "[]");
    cluster.stop().await;
}
