//! Tests for the documents that the sink writes and the indexes they go to.

use serde_json::json;
use towpath_connect::data::logical;
use towpath_connect::error::Chain;
use towpath_connect::{Decimal, Schema, SchemaBuilder, SinkRecord, Struct, Type, Value};

use crate::harness::{AIVEN, Search, Sink, numbered, object, on_both_engines, record};

on_both_engines![
    latest_record_of_a_key_overwrites_its_document,
    redelivered_older_record_is_ignored_without_an_error,
    out_of_order_bulks_keep_the_newest_document_without_errors,
    keyless_records_are_deduplicated_by_topic_partition_and_offset,
    a_null_value_deletes_the_document_of_its_key,
    renamed_topic_selects_the_index_and_original_offsets_are_committed,
    topic_index_map_routes_records_to_the_mapped_index,
    index_mapping_is_created_from_the_record_schema,
    small_and_negative_times_are_not_indexed_as_years,
    upserts_merge_documents_in_the_order_of_the_records,
    external_resource_mapping_writes_to_an_existing_alias,
    small_bulk_size_limit_loses_no_documents,
];

async fn latest_record_of_a_key_overwrites_its_document(search: Search) {
    let topic = &search.index;
    let mut sink =
        Sink::start(&search.config(&[("batch.size", "50"), ("connection.compression", "true")])).await;
    sink.put(&numbered(topic, 0..500)).await.unwrap();
    let again = |n: i64| {
        record(
            topic,
            n,
            Value::string(format!("k{}", n - 500)),
            object(&[("n", Value::Int64(n))]),
        )
    };
    sink.put(&(500..1000).map(again).collect::<Vec<_>>())
        .await
        .unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 500);
    assert_eq!(search.document("k7").await, json!({ "n": 507 }));
    sink.task.stop().await;
}

async fn redelivered_older_record_is_ignored_without_an_error(search: Search) {
    let topic = &search.index;
    let mut sink = Sink::start(&search.config(&[])).await;
    let version = |offset| record(topic, offset, "k".into(), object(&[("at", Value::Int64(offset))]));
    sink.put(&[version(5), version(9)]).await.unwrap();
    sink.finish().await.unwrap();
    sink.put(&[version(5)]).await.unwrap();
    sink.put(&[version(9)]).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.document("k").await, json!({ "at": 9 }));
}

async fn out_of_order_bulks_keep_the_newest_document_without_errors(search: Search) {
    let topic = &search.index;
    // Maximize concurrency, so that the search engine processes bulks out of order.
    let keys = [("batch.size", "25"), ("max.in.flight.requests", "40")];
    let mut sink = Sink::of_class(AIVEN, &search.config(&keys)).await;
    let update = |n: i64| {
        record(
            topic,
            n,
            Value::string(format!("k{}", n % 50)),
            object(&[("n", Value::Int64(n))]),
        )
    };
    for start in (0..20_000).step_by(500) {
        sink.put(&(start..start + 500).map(update).collect::<Vec<_>>())
            .await
            .unwrap();
    }
    sink.finish().await.unwrap();
    assert_eq!((search.count().await, sink.reported()), (50, vec![]));
    for key in 0..50 {
        assert_eq!(
            search.document(&format!("k{key}")).await,
            json!({ "n": 19_950 + key })
        );
    }
}

async fn keyless_records_are_deduplicated_by_topic_partition_and_offset(search: Search) {
    let topic = &search.index;
    let config = search.config(&[("key.ignore", "true")]);
    let without_keys: Vec<SinkRecord> = (0..100)
        .map(|n| record(topic, n, Value::Null, object(&[("n", Value::Int64(n))])))
        .collect();
    for _ in 0..2 {
        let mut sink = Sink::start(&config).await;
        sink.put(&without_keys).await.unwrap();
        sink.finish().await.unwrap();
    }
    assert_eq!(search.count().await, 100);
    assert_eq!(
        search.document(&format!("{topic}+0+42")).await,
        json!({ "n": 42 })
    );
}

async fn a_null_value_deletes_the_document_of_its_key(search: Search) {
    let topic = &search.index;
    let mut sink = Sink::start(&search.config(&[("behavior.on.null.values", "delete")])).await;
    sink.put(&numbered(topic, 0..10)).await.unwrap();
    sink.put(&[
        record(topic, 10, "k3".into(), Value::Null),
        record(topic, 11, "never-there".into(), Value::Null),
        record(topic, 12, Value::Null, Value::Null),
    ])
    .await
    .unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 9);
    assert_eq!(search.document("k3").await, json!(null));
}

async fn renamed_topic_selects_the_index_and_original_offsets_are_committed(search: Search) {
    let mut sink = Sink::start(&search.config(&[("key.ignore", "true")])).await;
    let renamed = |n: i64| {
        let mut record = record("source-topic", n, Value::Null, object(&[("n", Value::Int64(n))]));
        record.record.topic = search.index.to_uppercase().into();
        record
    };
    sink.put(&(0..20).map(renamed).collect::<Vec<_>>()).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(
        sink.delivered
            .iter()
            .next()
            .map(|(place, next)| (&*place.topic, *next)),
        Some(("source-topic", 20))
    );
    assert_eq!(search.document("source-topic+0+7").await, json!({ "n": 7 }));
}

async fn topic_index_map_routes_records_to_the_mapped_index(search: Search) {
    let map = format!("Orders:{}", search.index);
    let mut sink = Sink::start(&search.config(&[("topic.index.map", &map), ("type.name", "_doc")])).await;
    sink.put(&numbered("Orders", 0..3)).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.ids().await, ["k0", "k1", "k2"]);
}

async fn index_mapping_is_created_from_the_record_schema(search: Search) {
    let schema = SchemaBuilder::new_struct()
        .field("id", Schema::required(Type::Int32))
        .field("title", Schema::optional(Type::String))
        .field("price", logical::decimal(2).build().unwrap())
        .field("at", logical::timestamp().build().unwrap())
        .field("born", logical::date().build().unwrap())
        .field("blob", Schema::optional(Type::Bytes))
        .build()
        .unwrap();
    let fields = vec![
        Value::Int32(1),
        "grün 😀 \"quoted\"".into(),
        Value::Decimal(Decimal::new(1999, 2)),
        Value::Instant(1_700_000_000_123),
        Value::Instant(1_577_836_800_000),
        Value::Bytes(vec![1, 2].into()),
    ];
    let mut record = record(
        &search.index,
        0,
        "a".into(),
        Value::Struct(Struct::of(schema.clone(), fields).unwrap()),
    );
    record.record.value_schema = Some(schema);
    let mut sink = Sink::start(&search.config(&[("schema.ignore", "false")])).await;
    sink.put(&[record]).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(
        search.document("a").await,
        json!({ "id": 1, "title": "grün 😀 \"quoted\"", "price": 19.99, "at": 1_700_000_000_123_i64, "born": 1_577_836_800_000_i64, "blob": "AQI=" })
    );
    search.get(&format!("/{}/_refresh", search.index)).await;
    let born = search
        .get(&format!("/{}/_search?q=born:2020-01-01", search.index))
        .await;
    assert_eq!(
        born["hits"]["total"]["value"],
        json!(1),
        "a date is that day: {born}"
    );
    let mapping = search.get(&format!("/{}/_mapping", search.index)).await;
    let properties = &mapping[&search.index]["mappings"]["properties"];
    let kinds = ["id", "title", "price", "at", "blob"].map(|name| properties[name]["type"].clone());
    assert_eq!(
        json!(kinds),
        json!(["integer", "text", "double", "date", "binary"])
    );
    assert_eq!(
        properties["title"]["fields"]["keyword"]["ignore_above"],
        json!(256)
    );
}

async fn small_and_negative_times_are_not_indexed_as_years(search: Search) {
    let schema = SchemaBuilder::new_struct()
        .field("clock", logical::time().build().unwrap())
        .field("day", logical::date().build().unwrap())
        .field("stamp", logical::timestamp().build().unwrap())
        .build()
        .unwrap();
    let times = [1000, -86_400_000, -1000].map(Value::Instant).to_vec();
    let value = Value::Struct(Struct::of(schema.clone(), times).unwrap());
    let mut typed = record(&search.index, 0, "numbers".into(), value);
    typed.record.value_schema = Some(schema);
    let texts = object(&[("day", "2024-01-31".into()), ("stamp", "2024-01-31T12:00".into())]);
    let untyped = record(&search.index, 1, "texts".into(), texts);

    for (record, ignores_schema) in [(typed, "false"), (untyped, "true")] {
        let mut sink = Sink::start(&search.config(&[("schema.ignore", ignores_schema)])).await;
        sink.put(&[record]).await.unwrap();
        sink.finish().await.unwrap();
    }

    search.get(&format!("/{}/_refresh", search.index)).await;
    let query = json!({ "sort": "day", "docvalue_fields": ["clock", "day", "stamp"] });
    let path = format!("/{}/_search", search.index);
    let found = search.request("POST", &path, Some(query)).await;
    assert_eq!(
        found["hits"]["hits"][0]["fields"],
        json!({
            "clock": ["1970-01-01T00:00:01.000Z"],
            "day": ["1969-12-31T00:00:00.000Z"],
            "stamp": ["1969-12-31T23:59:59.000Z"],
        })
    );
    assert_eq!(
        found["hits"]["hits"][1]["fields"],
        json!({ "day": ["2024-01-31T00:00:00.000Z"], "stamp": ["2024-01-31T12:00:00.000Z"] })
    );
}

async fn upserts_merge_documents_in_the_order_of_the_records(search: Search) {
    let topic = &search.index;
    let config = search.config(&[
        ("write.method", "upsert"),
        ("batch.size", "20"),
        ("max.retries", "0"),
    ]);
    let mut sink = Sink::start(&config).await;
    // Every update sets `last`, plus a field whose name changes every 300 records.
    let update = |n: i64| {
        let field = format!("f{}", n / 300);
        record(
            topic,
            n,
            Value::string(format!("k{}", n % 7)),
            object(&[(&field, Value::Int64(n)), ("last", Value::Int64(n))]),
        )
    };
    let updates: Vec<SinkRecord> = (0..900).map(update).collect();
    for batch in updates.chunks(100) {
        sink.put(batch).await.unwrap();
    }
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 7);
    for key in 0..7 {
        let newest = |limit: i64| (0..limit).rev().find(|n| n % 7 == key).unwrap();
        let expected =
            json!({ "f0": newest(300), "f1": newest(600), "f2": newest(900), "last": newest(900) });
        assert_eq!(search.document(&format!("k{key}")).await, expected);
    }
}

#[tokio::test]
async fn placeholder_keeps_the_stored_value() {
    const PLACEHOLDER: &str = "__debezium_unavailable_value";
    let text = || Schema::optional(Type::String);
    let schema = SchemaBuilder::new_struct()
        .field("title", text())
        .field("body", text())
        .field("image", Schema::optional(Type::Bytes))
        .field("tags", SchemaBuilder::array(text()).build().unwrap())
        .build()
        .unwrap();
    for (method, has_schema, kept) in [
        ("upsert", true, true),
        ("upsert", false, true),
        ("insert", true, true),
        ("insert", false, true),
        ("insert", true, false),
    ] {
        let search = Search::shared("toast").await;
        let row = |offset: i64, title: Value, large: &'static str| {
            let members = [
                ("title", title),
                ("body", large.into()),
                ("image", Value::Bytes(large.as_bytes().into())),
                ("tags", Value::Array(vec![large.into()])),
            ];
            let mut row = record(&search.index, offset, "k".into(), object(&members));
            if has_schema {
                let values = members.into_iter().map(|(_, value)| value).collect();
                row.record.value = Value::Struct(Struct::of(schema.clone(), values).unwrap());
                row.record.value_schema = Some(schema.clone());
            }
            row
        };
        let mut config = search.config(&[
            ("write.method", method),
            ("schema.ignore", if has_schema { "false" } else { "true" }),
        ]);
        if !kept {
            config.insert("unavailable.value.placeholder", "");
        }
        let mut sink = Sink::start(&config).await;
        // The value to keep is in the same batch, and then in an earlier one.
        sink.put(&[row(0, "old".into(), "short")]).await.unwrap();
        sink.put(&[row(1, "old".into(), "long"), row(2, "new".into(), PLACEHOLDER)])
            .await
            .unwrap();
        sink.put(&[row(3, Value::Null, PLACEHOLDER)]).await.unwrap();
        sink.finish().await.unwrap();
        let document = search.document("k").await;
        if kept {
            let expected = json!({"title": null, "body": "long", "image": "bG9uZw==", "tags": ["long"]});
            assert_eq!(document, expected);
        } else {
            assert_eq!(document["body"], PLACEHOLDER);
        }
    }
}

#[tokio::test]
async fn data_stream_deduplicates_redelivered_records() {
    let search = Search::shared("stream").await;
    let stream = format!("logs-{}-orders", search.index.replace('-', ""));
    let template = json!({ "index_patterns": [stream], "data_stream": {} });
    search
        .request("PUT", &format!("/_index_template/{stream}"), Some(template))
        .await;
    let dataset = search.index.replace('-', "");
    let config = search.config(&[
        ("data.stream.type", "LOGS"),
        ("data.stream.dataset", &dataset),
        ("key.ignore", "true"),
        ("topics", "Orders"),
    ]);
    for _ in 0..2 {
        let mut sink = Sink::start(&config).await;
        sink.put(&numbered("Orders", 0..25)).await.unwrap();
        sink.finish().await.unwrap();
    }
    search.get(&format!("/{stream}/_refresh")).await;
    let found = search.get(&format!("/{stream}/_search?q=n:3")).await;
    let hits = &found["hits"]["hits"];
    assert_eq!(hits.as_array().map(Vec::len), Some(1), "{found}");
    assert_eq!(
        hits[0]["_source"],
        json!({ "n": 3, "@timestamp": 1_700_000_000_003_i64 })
    );
    assert_eq!(search.get(&format!("/{stream}/_count")).await["count"], json!(25));
    search
        .request("DELETE", &format!("/_data_stream/{stream}"), None)
        .await;
}

#[tokio::test]
async fn data_stream_distinguishes_a_reused_key_from_a_redelivery() {
    let search = Search::shared("events").await;
    let config = search.config(&[
        ("data.stream.enabled", "true"),
        ("data.stream.prefix", &search.index),
        ("key.ignore", "false"),
    ]);
    let event = |offset: i64, key: &str| {
        record(
            "Orders",
            offset,
            key.into(),
            object(&[("n", Value::Int64(offset))]),
        )
    };
    let events = [event(0, "a"), event(1, "b"), event(2, "a")];
    for _ in 0..2 {
        let mut warned = config.clone();
        warned.insert("behavior.on.version.conflict", "warn");
        let mut sink = Sink::of_class(AIVEN, &warned).await;
        sink.put(&events).await.unwrap();
        sink.finish().await.unwrap();
        let reported = sink.reported();
        let [(2, true, error)] = &reported[..] else {
            panic!("only the second event of the key is left out: {reported:?}")
        };
        assert!(error.contains("`key.ignore`"), "{error}");
    }
    let mut sink = Sink::of_class(AIVEN, &config).await;
    let error = sink.put_fails(&events).await;
    assert!(Chain(&error).to_string().contains("offset 2"), "{error}");
    search
        .request("DELETE", &format!("/_data_stream/{}-orders", search.index), None)
        .await;
}

#[tokio::test]
async fn aiven_connector_creates_the_data_stream_template() {
    let search = Search::shared("aiven").await;
    let config = search.config(&[
        ("data.stream.enabled", "true"),
        ("data.stream.prefix", &search.index),
        ("key.ignore", "true"),
    ]);
    let mut sink = Sink::of_class(AIVEN, &config).await;
    sink.put(&numbered("Orders", 0..5)).await.unwrap();
    sink.finish().await.unwrap();
    let stream = format!("{}-orders", search.index);
    search.get(&format!("/{stream}/_refresh")).await;
    assert_eq!(search.get(&format!("/{stream}/_count")).await["count"], json!(5));
    search
        .request("DELETE", &format!("/_data_stream/{stream}"), None)
        .await;
}

async fn external_resource_mapping_writes_to_an_existing_alias(search: Search) {
    search.request("PUT", &format!("/{}", search.index), None).await;
    let alias = format!("{}-alias", search.index);
    let body = json!({ "actions": [{ "add": { "index": search.index, "alias": alias } }] });
    search.request("POST", "/_aliases", Some(body)).await;
    let mapping = format!("Orders:{alias}");
    let config = search.config(&[
        ("topics", "Orders"),
        ("external.resource.usage", "ALIAS_INDEX"),
        ("topic.to.external.resource.mapping", &mapping),
    ]);
    let mut sink = Sink::start(&config).await;
    sink.put(&numbered("Orders", 0..3)).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.ids().await, ["k0", "k1", "k2"]);
}

async fn small_bulk_size_limit_loses_no_documents(search: Search) {
    let topic = &search.index;
    let limits = [
        ("bulk.size.bytes", "4096"),
        ("batch.size", "1000"),
        ("max.in.flight.requests", "3"),
        ("max.buffered.records", "3000"),
    ];
    let mut sink = Sink::start(&search.config(&limits)).await;
    // Most documents are small, but every hundredth exceeds the bulk size limit.
    let sized = |n: i64| {
        let length = if n % 100 == 0 { 10_000 } else { 50 };
        record(
            topic,
            n,
            Value::string(format!("k{n}")),
            object(&[("text", Value::string("x".repeat(length)))]),
        )
    };
    sink.put(&(0..1000).map(sized).collect::<Vec<_>>()).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.count().await, 1000);
}

#[tokio::test]
async fn placeholder_without_a_stored_value_is_a_bad_record() {
    let search = Search::shared("lacking").await;
    let mut sink = Sink::start(&search.config(&[("schema.ignore", "true")])).await;
    let row = object(&[("body", "__debezium_unavailable_value".into())]);

    let error = sink.put_fails(&[record(&search.index, 0, "k".into(), row)]).await;
    assert!(
        Chain(&error)
            .to_string()
            .contains("field \"body\" has the placeholder"),
        "{error}"
    );
}

#[tokio::test]
async fn fields_that_a_schema_adds_are_mapped_from_it() {
    let search = Search::shared("added").await;
    let mut sink = Sink::start(&search.config(&[("schema.ignore", "false")])).await;
    let fields = [("title", "a"), ("code", "2026-01-05")];

    for (offset, fields) in [(0, &fields[..1]), (1, &fields)] {
        let add = |builder: SchemaBuilder, (name, _): &(&str, &str)| {
            builder.field(*name, Schema::optional(Type::String))
        };
        let schema = fields
            .iter()
            .fold(SchemaBuilder::new_struct(), add)
            .build()
            .unwrap();
        let values = fields.iter().map(|(_, text)| Value::from(*text)).collect();
        let value = Value::Struct(Struct::of(schema.clone(), values).unwrap());
        let mut row = record(&search.index, offset, "k".into(), value);
        row.record.value_schema = Some(schema);
        sink.put(&[row]).await.unwrap();
    }
    sink.finish().await.unwrap();

    let mapping = search.get(&format!("/{}/_mapping", search.index)).await;
    assert_eq!(
        mapping[&search.index]["mappings"]["properties"]["code"]["type"],
        "text"
    );
}

#[tokio::test]
async fn ignored_tombstone_is_a_known_loss_only_by_default_and_with_keys_as_ids() {
    let search = Search::shared("tombstones").await;
    for (keys, is_lost) in [
        (&[][..], true),
        (&[("behavior.on.null.values", "ignore")], false),
        (&[("behavior.on.null.values", "delete")], false),
        (&[("key.ignore", "true")], false),
    ] {
        let mut sink = Sink::of_class(AIVEN, &search.config(keys)).await;
        sink.put(&[record(&search.index, 0, "k".into(), Value::Null)])
            .await
            .unwrap();
        sink.finish().await.unwrap();

        let losses = sink
            .task
            .findings()
            .into_iter()
            .filter(|finding| finding.gaps.is_some());
        let keys: Vec<_> = losses.filter_map(|finding| finding.key).collect();
        assert_eq!(keys, Vec::from_iter(is_lost.then_some("behavior.on.null.values")));
    }
}
