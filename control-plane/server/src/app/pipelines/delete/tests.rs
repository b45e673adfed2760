//! Which resources a deletion removes.

use super::*;

const SLOT: &str = "towpath_shop_0123abcd";
const HISTORY: &str = "schema.history.internal.kafka.topic";

fn usage(settings: &str, topics: &str) -> Usage {
    Usage {
        config: Arc::new(
            settings
                .split(' ')
                .filter_map(|pair| pair.split_once('='))
                .collect(),
        ),
        active_topics: topics.split_whitespace().map(str::to_owned).collect(),
        ..Usage::default()
    }
}

fn shop(settings: &str, topics: &str) -> Ownership {
    Ownership {
        pipeline: "shop".to_owned(),
        source: usage(
            &format!("connector.class=Postgres topic.prefix=shop {settings}"),
            topics,
        ),
        revisions: Vec::new(),
        others: Vec::new(),
    }
}

/// The names of the removed resources, and those of the kept ones.
fn split(resources: &[Resource]) -> [String; 2] {
    [true, false].map(|is_removed| {
        let found = resources
            .iter()
            .filter(|one| (one.state == State::Planned) == is_removed);
        found.map(|one| one.name.as_str()).collect::<Vec<_>>().join(" ")
    })
}

#[test]
fn slot_is_dropped_only_if_its_name_was_generated_for_this_pipeline() {
    let long = "x".repeat(64);
    let cut = format!("towpath_{}_0123abcd", "x".repeat(40));
    for (pipeline, slot, is_dropped) in [
        ("shop", SLOT, true),
        ("My-Shop", "towpath_my_shop_0123abcd", true),
        (long.as_str(), cut.as_str(), true),
        ("shop", "towpath_shop_eu_0123abcd", false),
        ("shop", "towpath_shop_reserved", false),
        ("shop", "${env:SLOT}", false),
        ("shop", "", false),
    ] {
        let mut ownership = shop(&format!("slot.name={slot}"), "");
        ownership.pipeline = pipeline.to_owned();
        let found = ownership.database_resources()[0].to_wire();
        assert_eq!(found.state == "PLANNED", is_dropped, "{slot}");
        assert_eq!(found.note.contains("retains WAL"), !is_dropped, "{slot}");
    }

    assert!(shop("connector.class=MySql", "").database_resources().is_empty());
}

#[test]
fn shared_publication_is_kept_also_behind_a_reference() {
    let claim = v1::ResourceClaim {
        key: "publication.name".to_owned(),
        digest: vec![1],
        ..Default::default()
    };
    let by_reference = Usage {
        claims: vec![claim.clone()],
        ..usage("publication.name=${env:NAME}", "")
    };
    for other in [usage(&format!("publication.name={SLOT}"), ""), by_reference] {
        let mut ownership = shop(&format!("slot.name={SLOT} publication.name={SLOT}"), "");
        ownership.source.claims.push(claim.clone());
        ownership.others.push(other);
        let resources = ownership.database_resources();
        assert_eq!(resources[0].state, State::Planned);
        assert_eq!(
            resources[1].state,
            State::Kept("another connector uses it".to_owned())
        );
    }
}

#[test]
fn topic_is_deleted_only_if_the_source_wrote_it_under_its_own_prefix() {
    let own = "__debezium-heartbeat.shop shop shop.public.orders shop.transaction";
    let mut ownership = shop("", &format!("{own} shopping"));
    ownership
        .others
        .push(usage("topic.prefix=shop.eu copy.ordered=true", ""));
    let listed = [
        "shop.public.orders",
        "shop.public.clicks",
        "shop.ordered",
        "shop.eu.ordered",
    ]
    .map(str::to_owned);
    assert_eq!(
        split(&ownership.topics(&listed)),
        [own, "shop.ordered shop.public.clicks shopping"]
    );
}

#[test]
fn topic_of_another_connector_is_kept_even_before_that_one_runs() {
    for other in [
        usage("topics=x,shop.a.b", ""),
        usage(r"topics.regex=.*\.b", ""),
        usage("errors.deadletterqueue.topic.name=shop.a.b", ""),
        usage("topics=${env:TOPICS}", "shop.a.b"),
    ] {
        let mut ownership = shop("", "shop.a.a shop.a.b");
        ownership.others.push(other);
        assert_eq!(split(&ownership.topics(&[])), ["shop.a.a", "shop.a.b"]);
    }
}

#[test]
fn switched_pipeline_owns_its_old_topics_except_a_custom_history() {
    let elsewhere = "shop.schema-history schema.history.internal.kafka.bootstrap.servers=other:9092";
    for (history, expected) in [
        (
            "shop.schema-history",
            ["shop.db.t shop.ordered shop.schema-history", ""],
        ),
        ("shop.ddl", ["shop.db.t shop.ordered", "shop.ddl"]),
        (elsewhere, ["shop.db.t shop.ordered", "shop.schema-history"]),
    ] {
        let mut ownership = shop("connector.class=MySql copy.ordered=true", "shop.db.t");
        ownership
            .revisions
            .push(usage(&format!("{HISTORY}={history}"), "").config);
        assert_eq!(split(&ownership.topics(&[])), expected);
    }
}
