//! Tests for index and data stream names.

use super::*;

fn plain() -> Naming {
    Naming {
        indexes: Vec::new(),
        existing: None,
        data_streams: None,
    }
}

fn name(naming: &Naming, topic: &str, original: &str) -> String {
    naming.target(topic, original).unwrap().name.to_string()
}

#[test]
fn topic_name_is_sanitized_to_a_valid_index_name() {
    let cases = [
        ("orders", "orders"),
        ("Shop.ORDERS", "shop.orders"),
        ("_private", "private"),
        ("-x", "x"),
        ("__two", "_two"),
        (".", "dot"),
        ("..", "dotdot"),
        ("_.", "dot"),
    ];
    for (topic, index) in cases {
        assert_eq!(index_name(topic), index, "of topic {topic}");
    }
    assert_eq!(index_name(&"X".repeat(300)), "x".repeat(255));
}

#[test]
fn index_name_uses_the_topic_after_transforms() {
    assert_eq!(name(&plain(), "orders-2026.11", "orders"), "orders-2026.11");
}

#[test]
fn topic_index_map_overrides_the_index_name() {
    let naming = Naming {
        indexes: vec![("orders".to_owned(), "Bestellungen".to_owned())],
        ..plain()
    };
    assert_eq!(name(&naming, "orders", "orders"), "Bestellungen");
    assert_eq!(
        name(&naming, "renamed", "orders"),
        "Bestellungen",
        "listed before the transform"
    );
    assert_eq!(name(&naming, "Other", "Other"), "other");
}

#[test]
fn data_stream_name_joins_type_dataset_and_namespace() {
    let streams = |namespace: &str| Naming {
        data_streams: Some(DataStreams::Parts {
            kind: "logs".to_owned(),
            dataset: "shop".to_owned(),
            namespace: namespace.to_owned(),
        }),
        ..plain()
    };
    assert_eq!(name(&streams("${topic}"), "Orders", "Orders"), "logs-shop-orders");
    assert_eq!(name(&streams("prod"), "Orders", "Orders"), "logs-shop-prod");
    let long = name(&streams("${topic}"), &"t".repeat(300), "t");
    assert_eq!(long, format!("logs-shop-{}", "t".repeat(100)));
    let target = streams("x").target("t", "t").unwrap();
    assert!(target.is_data_stream);
    assert_eq!(target.creation, Creation::DataStream { template: None });
}

#[test]
fn aiven_data_streams_have_a_prefix() {
    let naming = |prefix: Option<&str>| Naming {
        data_streams: Some(DataStreams::Prefix {
            prefix: prefix.map(str::to_owned),
            template: Some("@timestamp".into()),
        }),
        ..plain()
    };
    assert_eq!(name(&naming(Some("shop")), "Orders", "Orders"), "shop-orders");
    assert_eq!(name(&naming(None), "Orders", "Orders"), "orders");
}

#[test]
fn external_resources_apply_only_to_mapped_topics_and_are_not_created() {
    let naming = Naming {
        existing: Some(Existing {
            names: vec![("orders".to_owned(), "all-orders".to_owned())],
            data_streams: true,
        }),
        ..plain()
    };
    let target = naming.target("orders", "orders").unwrap();
    assert_eq!(
        (&*target.name, target.is_data_stream, target.creation),
        ("all-orders", true, Creation::Nothing)
    );
    assert_eq!(naming.target("other", "other"), None);
}
