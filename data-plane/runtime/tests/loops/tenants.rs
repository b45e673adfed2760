//! Tests that tasks enforce a tenant's topics at run time, whatever `errors.tolerance` says.

use std::sync::Arc;

use towpath_config::tenant::{Allowlists, Tenant};
use towpath_types::UnitState;

use crate::harness::Harness;

const TOLERANT: [(&str, &str); 2] = [
    ("errors.tolerance", "all"),
    ("errors.deadletterqueue.topic.name", "dead"),
];

fn restrict(harness: &mut Harness) {
    harness.tenant = Some(Arc::new(Tenant {
        name: "orders".to_owned(),
        allow: Allowlists {
            topics: vec!["numbers".to_owned(), "dead".to_owned()],
            read_only_topics: vec!["in".to_owned()],
            classes: vec!["*".to_owned()],
            ..Allowlists::default()
        },
    }));
}

async fn fails_with(harness: &mut Harness, reason: &str) {
    harness
        .until("it has failed", |h| h.last_state() == Some(UnitState::Failed))
        .await;
    assert!(harness.trace().contains(reason), "{}", harness.trace());
    harness.stop().await;
}

#[tokio::test(start_paused = true)]
async fn source_routing_to_another_tenants_topic_fails_without_committing() {
    let route = [
        ("transforms", "r"),
        (
            "transforms.r.type",
            "org.apache.kafka.connect.transforms.RegexRouter",
        ),
        ("transforms.r.regex", ".*"),
        ("transforms.r.replacement", "billing"),
    ];
    for mut harness in [
        Harness::new("tenant-routed"),
        Harness::exactly_once("tenant-routed-eos"),
    ] {
        restrict(&mut harness);
        harness.script.with(|s| s.numbers = 5);
        let converter = [
            ("value.converter", "test.ScriptedConverter"),
            ("value.converter.script", harness.name()),
        ];
        harness.start_source(&[&route[..], &TOLERANT[..], &converter[..]].concat());
        fails_with(
            &mut harness,
            "tenant \"orders\" may not write to topic \"billing\"",
        )
        .await;
        assert!(harness.kafka.values("billing").is_empty() && harness.kafka.values("dead").is_empty());
        assert_eq!(harness.stored(), None);
        let converted = harness.script.with(|s| s.converted_topics.clone());
        assert!(
            converted.is_empty(),
            "a converter could register a schema: {converted:?}"
        );

        harness.start_source(&[]);
        harness
            .until("its own topic is written", |h| h.produced().len() == 5)
            .await;
        harness.stop().await;
    }
}

#[tokio::test(start_paused = true)]
async fn a_sink_cannot_write_to_a_topic_that_it_may_only_read() {
    let mut harness = Harness::new("tenant-echo");
    restrict(&mut harness);
    harness.script.with(|s| s.echoes_to = Some("in"));
    harness.kafka.append("in", "a");
    harness.start_sink_with(&TOLERANT);
    fails_with(&mut harness, "may not write to topic \"in\"").await;
    assert_eq!(harness.kafka.values("in").len(), 1);
    assert_eq!(harness.kafka.committed("connect-tenant-echo", "in"), None);
}

#[tokio::test(start_paused = true)]
async fn a_stored_configuration_is_checked_again_before_its_task_starts() {
    let mut harness = Harness::new("tenant-stored");
    restrict(&mut harness);
    harness.kafka.append("billing", "a");
    harness.start_sink_with(&[("topics", "billing")]);
    fails_with(&mut harness, "`topics` is not allowed").await;
    assert_eq!(harness.taken(), "");
}
