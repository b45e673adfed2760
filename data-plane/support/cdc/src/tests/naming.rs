//! Tests the topic naming strategies. The expected names are those of Debezium 3.7.1's classes.

use serde_json::json;
use towpath_connector_kit::Values;
use towpath_testkit::cdc::to_json;

use super::{Class, Fixture, config, id, settings, table, try_settings, warnings};
use crate::naming::check_shared_topics;
use crate::validation::{Findings, Recommended};
use crate::{Change, CommonSettings};

fn strategy(kind: &str, more: &str) -> String {
    format!("topic.naming.strategy=io.debezium.schema.{kind}TopicNamingStrategy {more}")
}

#[test]
fn naming_strategies_give_debeziums_topics() {
    let shards = r"topic.regex=(.*)_\d.* topic.replacement=$1.all";
    let lazy = r"topic.regex=(db)\.(.*?) topic.replacement=$1.all";
    let unmatched = "topic.regex=none topic.replacement=all";
    for (kind, more, in_schema, in_database) in [
        ("Default", "", "db.t_1__", "db.s.t_1__"),
        ("Schema", "", "db.s.t_1__", "db.t_1__"),
        (
            "DefaultUnicode",
            "",
            "db.t_u005f1_u00e9_u20ac",
            "db.s.t_u005f1_u00e9_u20ac",
        ),
        (
            "SchemaUnicode",
            "",
            "db.s.t_u005f1_u00e9_u20ac",
            "db.t_u005f1_u00e9_u20ac",
        ),
        ("DefaultRegex", shards, "db.t.all", "db.s.t.all"),
        ("SchemaRegex", shards, "db.s.t.all", "db.t.all"),
        ("SchemaRegex", lazy, "db.alls.t_1__", "db.allt_1__"),
        ("SchemaRegex", unmatched, "db.s.t_1__", "db.t_1__"),
    ] {
        let config = config(&strategy(kind, more));
        for (namespace, expected) in [("schema", in_schema), ("database", in_database)] {
            let settings = CommonSettings::read(&Values::parse(Class, &config).unwrap(), namespace);
            let naming = settings.unwrap().naming;
            assert_eq!(
                naming.topic(&id("s.t_1é€")),
                expected,
                "{kind} {more} {namespace}"
            );
            assert_eq!(&*naming.heartbeat_topic, "__debezium-heartbeat.db");
        }
    }
}

#[test]
fn naming_by_regex_renames_the_schemas_and_identifies_the_table_in_the_key() {
    let mut keyless = table();
    keyless.key.clear();
    let rewritten =
        r"topic.key.field.name=shard topic.key.field.regex=db\.(.)\.t topic.key.field.replacement=in-$1";

    for (more, table, key) in [
        (
            "",
            table(),
            json!({"id": 1, "__dbz__physicalTableIdentifier": "db.s.t"}),
        ),
        ("", keyless, json!({"__dbz__physicalTableIdentifier": "db.s.t"})),
        (rewritten, table(), json!({"id": 1, "shard": "in-s"})),
        ("topic.key.enforce.uniqueness=false", table(), json!({"id": 1})),
    ] {
        let entries = strategy(
            "SchemaRegex",
            &format!("topic.regex=.* topic.replacement=all {more}"),
        );
        let mut fixture = Fixture::with_table(&entries, &table);
        let record = fixture.emit(Change::Create(fixture.row(1, "a"))).remove(0).record;
        assert_eq!((&*record.topic, to_json(&record.key)), ("all", key));
        assert_eq!(record.key_schema.unwrap().name(), Some("all.Key"));
        assert_eq!(record.value_schema.unwrap().name(), Some("all.Envelope"));
    }
}

#[test]
fn naming_errors_and_warnings_name_their_key() {
    for (more, key) in [
        ("", "topic.regex"),
        ("topic.regex=( topic.replacement=a", "topic.regex"),
        ("topic.regex=a", "topic.replacement"),
        (
            "topic.regex=a topic.replacement=b topic.naming.unique=true",
            "topic.naming.unique",
        ),
        (
            "topic.regex=a topic.replacement=b topic.naming.namespaces=a_b",
            "topic.naming.namespaces",
        ),
        ("topic.regex=(a) topic.replacement=$2", "topic.replacement"),
        (
            "topic.regex=a topic.replacement=b topic.key.field.regex=a",
            "topic.key.field.replacement",
        ),
    ] {
        assert_eq!(
            try_settings(&strategy("DefaultRegex", more)).unwrap_err().key,
            key
        );
    }

    assert_eq!(
        warnings(&strategy("Default", "topic.regex=a")),
        ["warning topic.regex"]
    );
    assert_eq!(warnings(&strategy("Own", "")), ["error topic.naming.strategy"]);
}

#[test]
fn naming_warns_of_tables_whose_rows_replace_each_other() {
    let merged = "topic.regex=.*t topic.replacement=all";
    let backfilled = format!("{merged} auto.backfill=true skipped.operations=none");
    for (entries, is_reported) in [
        (strategy("Default", ""), true),
        (strategy("Schema", ""), false),
        (strategy("SchemaRegex", merged), false),
        (strategy("SchemaRegex", &backfilled), true),
    ] {
        let mut findings = Findings::default();
        check_shared_topics(&settings(&entries), &["a.t", "a.u", "b.t"].map(id), &mut findings);
        let warnings = findings.report(&mut Vec::new(), &Recommended::default());
        let names_both = warnings
            .iter()
            .any(|warning| warning.message.contains(": a.t, b.t;"));
        assert_eq!(names_both, is_reported, "{entries}: {warnings:?}");
    }
}
