//! Tests for the names and mappings of indexes, and for changed types and keys.

use std::time::Duration;

use serde_json::json;
use towpath_connect::{Schema, TopicPartition, Type, Value};

use super::{
    RELOAD, SINGLE_SOURCE, Table, apply, assert_fails, config, create_index, debezium, decimal, definition,
    documents, integer, log, matches, number, text,
};
use crate::harness::{CONFLUENT, DEADLINE, Search, Sink, connector, on_both_engines};

on_both_engines![
    widened_columns_keep_their_index,
    wide_table_raises_only_the_default_field_limit,
    changed_type_recreates_the_index_only_with_reload,
    changed_type_never_recreates_an_index_that_the_user_created,
    column_from_before_a_snapshot_does_not_recreate_the_index,
    changed_key_empties_the_index_only_with_reload,
    index_template_takes_precedence_unless_it_would_coerce,
    tables_share_an_index_only_on_purpose,
    index_of_another_connector_or_source_is_left_alone,
    key_in_another_column_order_keeps_its_documents,
    renamed_table_gets_its_index_only_after_that_is_deleted,
    validation_warns_about_existing_indexes,
    aliases_survive_a_task_that_ends_during_a_type_change,
    index_that_another_client_replaces_is_a_gap,
    index_that_is_deleted_during_a_stop_is_a_gap,
];

async fn widened_columns_keep_their_index(search: Search) {
    let table = |n, at, x| Table::new(&search, 1, &[("id", n), ("at", at), ("x", x)]);
    let narrow = table(
        integer(),
        debezium(Type::Int32, "time.Date"),
        Schema::optional(Type::Float32),
    );
    let wide = table(
        Schema::optional(Type::Int64),
        debezium(Type::Int64, "time.Timestamp"),
        decimal(2),
    );
    let events = [
        narrow.event("c", &[Value::Int32(1), Value::Int32(0), Value::Float32(1.5)]),
        wide.event("c", &[Value::Int64(1 << 40), Value::Int64(1000), number("19.99")]),
    ];
    apply(&search, &[RELOAD], &log(0, events)).await;
    assert_eq!(search.ids().await, ["1", "1099511627776"]);
}

async fn wide_table_raises_only_the_default_field_limit(search: Search) {
    let events = |count: usize| {
        let names = Vec::from_iter((0..count).map(|number| format!("c{number}")));
        let columns = Vec::from_iter(names.iter().map(|name| (name.as_str(), text())));
        log(
            0,
            [Table::new(&search, 1, &columns).event("c", &vec![Value::from("x"); count])],
        )
    };
    apply(&search, &[], &events(501)).await;
    let setting = "index.mapping.total_fields.limit";
    assert_fails(&search, &[], &events(800), &[setting]).await;
    let path = format!("/{}/_settings", search.index);
    search.request("PUT", &path, Some(json!({ setting: 2000 }))).await;
    apply(&search, &[], &events(800)).await;
    assert_eq!(search.document("x").await["c799"], "x");
}

async fn changed_type_recreates_the_index_only_with_reload(search: Search) {
    let (old, new) = (
        Table::with_value(&search, integer()),
        Table::with_value(&search, decimal(2)),
    );
    let events = [
        old.write(1, Value::Int32(19)),
        new.write(2, number("19.99")),
        // The backfill.
        new.write(1, number("19.00")),
        new.write(2, number("19.99")),
    ];
    let events = log(0, events);
    apply(&search, &[RELOAD], &events[..1]).await;
    let parts = ["field \"v\"", &search.index, "integers", "decimals", RELOAD.0];
    assert_fails(&search, &[], &events[1..], &parts).await;
    assert_fails(
        &search,
        &[RELOAD],
        &log(1, events[1..].to_vec()),
        &["several partitions"],
    )
    .await;
    assert_eq!(search.ids().await, ["1"]);

    // Restarts in the middle of the backfill must keep its rows.
    for range in [1..3, 3..4, 0..4, 3..4] {
        apply(&search, &[RELOAD], &events[range]).await;
        assert_eq!(search.ids().await, ["1", "2"]);
    }
    assert_eq!(
        matches(&search, json!({ "range": { "v": { "gt": 19.5 } } })).await,
        ["2"]
    );
}

async fn changed_type_never_recreates_an_index_that_the_user_created(search: Search) {
    create_index(&search, json!({})).await;
    let (old, new) = (debezium(Type::Int32, "time.Date"), text());
    apply(
        &search,
        &[RELOAD],
        &[Table::with_value(&search, old).write(1, Value::Int32(0))],
    )
    .await;
    let changed = [Table::with_value(&search, new).write(2, "soon".into())];
    assert_fails(
        &search,
        &[RELOAD],
        &changed,
        &["field \"v\"", "did not create", "delete the index"],
    )
    .await;
    assert_eq!(search.ids().await, ["1"]);

    search
        .request("DELETE", &format!("/{}", search.index), None)
        .await;
    let backfill = Table::with_value(&search, text()).write(1, "late".into());
    apply(&search, &[RELOAD], &log(0, changed.into_iter().chain([backfill]))).await;
    assert_eq!(search.ids().await, ["1", "2"]);
}

async fn column_from_before_a_snapshot_does_not_recreate_the_index(search: Search) {
    let without = Table::new(&search, 1, &[("id", integer())]);
    let json = debezium(Type::String, "data.Json");
    let (as_text, as_json) = (
        Table::with_value(&search, text()),
        Table::with_value(&search, json),
    );
    // The source has seen the column being dropped, and backfills the table when it returns.
    let events = [
        without.event("r", &[Value::Int32(1)]),
        as_text.write(1, "a".into()),
        without.event("u", &[Value::Int32(1)]),
        as_json.write(1, "{}".into()),
        without.event("r", &[Value::Int32(1)]),
        as_text.write(2, Value::Null),
    ];
    let events = log(0, events);
    for _delivery in 0..2 {
        apply(&search, &[RELOAD], &events[..4]).await;
        assert_eq!(documents(&search).await, json!({ "1": { "id": 1, "v": {} } }));
    }

    // To a new source, it is a new column without values.
    apply(&search, &[RELOAD], &events[4..5]).await;
    assert_fails(
        &search,
        &[RELOAD],
        &events[5..],
        &["field \"v\"", "may not backfill"],
    )
    .await;
    assert_eq!(search.ids().await, ["1"]);
}

async fn changed_key_empties_the_index_only_with_reload(own: Search) {
    let users = Search::at(&own.url, "key");
    create_index(&users, json!({})).await;
    for search in [own, users] {
        let table = |key_columns| Table::new(&search, key_columns, &[("id", integer()), ("v", text())]);
        let events = log(0, [table(1).write(1, "a".into()), table(2).write(1, "a".into())]);
        apply(&search, &[], &events[..1]).await;
        assert_fails(
            &search,
            &[],
            &events[1..],
            &["(id integer)", "(id integer, v text)", RELOAD.0],
        )
        .await;
        for from in [1, 0] {
            apply(&search, &[RELOAD], &events[from..]).await;
            assert_eq!(search.ids().await, ["[1,\"a\"]"]);
        }
    }
}

async fn index_template_takes_precedence_unless_it_would_coerce(search: Search) {
    let properties = json!({ "id": { "type": "keyword" }, "v": { "type": "integer" } });
    let template = json!({ "mappings": { "dynamic": "strict", "properties": properties } });
    let template = json!({ "index_patterns": [search.index], "template": template });
    search
        .request(
            "PUT",
            &format!("/_index_template/{}", search.index),
            Some(template),
        )
        .await;
    let table = Table::new(&search, 1, &[("id", integer()), ("v", integer()), ("w", text())]);
    let row = table.event("c", &[Value::Int32(1), Value::Int32(2), "a".into()]);
    apply(
        &search,
        &[RELOAD],
        &log(0, [row.clone(), table.truncation(), row]),
    )
    .await;
    let mapped = &definition(&search).await["mappings"]["properties"];
    assert_eq!(
        ["id", "v", "w"].map(|name| &mapped[name]["type"]),
        ["keyword", "integer", "text"]
    );

    let changed = log(
        0,
        vec![Table::with_value(&search, decimal(2)).write(1, number("19.99")); 4],
    );
    assert_fails(
        &search,
        &[RELOAD],
        &changed[3..],
        &["field \"v\"", "`integer`", "index template"],
    )
    .await;
    assert_eq!(search.document("1").await["v"], 2);
}

async fn tables_share_an_index_only_on_purpose(mut search: Search) {
    let named = |name: &str| Table {
        name: name.to_owned(),
        ..Table::with_value(&search, text())
    };
    let (first, second) = (named("Order Items"), named("order_items"));
    let format = format!("{}-${{source.db}}-${{source.table}}", search.index);
    let by_table = [("change.events.index.format", format.as_str()), SINGLE_SOURCE];
    let events = [
        first.write(1, Value::Null),
        first.write(2, Value::Null),
        first.tombstone(2),
    ];
    search.index += "-shop-order_items";
    apply(&search, &by_table, &log(0, events)).await;
    let parts = [
        "\"prod.shop.Order Items\"",
        "\"prod.shop.order_items\"",
        "change.events.index.format",
    ];
    for event in [second.write(3, Value::Null), second.truncation()] {
        assert_fails(&search, &by_table, &[event], &parts).await;
    }
    assert_eq!(search.ids().await, ["1"]);

    let fixed = [
        ("change.events.index.format", search.index.as_str()),
        SINGLE_SOURCE,
    ];
    apply(&search, &fixed, &[second.write(3, Value::Null)]).await;
    assert_fails(&search, &fixed, &[first.truncation()], &["another source table"]).await;
    assert_eq!(search.ids().await, ["1", "3"]);
}

async fn index_of_another_connector_or_source_is_left_alone(own: Search) {
    let users = Search::at(&own.url, "owner");
    create_index(&users, json!({})).await;
    for search in [own, users] {
        let table = Table::with_value(&search, text());
        apply(&search, &[], &[table.write(1, Value::Null)]).await;
        let other = [RELOAD, ("name", "staging")];
        let retyped = Table::with_value(&search, decimal(2)).write(2, Value::Null);
        for event in [table.truncation(), table.write(2, Value::Null), retyped] {
            assert_fails(
                &search,
                &other,
                &[event],
                &["\"search\"", "\"staging\"", "_meta.towpath"],
            )
            .await;
        }
        let staging = Table {
            prefix: "staging",
            ..table
        };
        assert_fails(
            &search,
            &[],
            &[staging.truncation()],
            &["\"prod.shop.", "\"staging.shop."],
        )
        .await;
        assert_eq!(search.ids().await, ["1"]);

        let mapping = format!("/{}/_mapping", search.index);
        search
            .request("PUT", &mapping, Some(json!({ "_meta": {} })))
            .await;
        apply(
            &search,
            &other,
            &log(0, [staging.truncation(), staging.write(2, Value::Null)]),
        )
        .await;
        assert_eq!(search.ids().await, ["2"]);
    }
}

async fn key_in_another_column_order_keeps_its_documents(search: Search) {
    let table = |names: [&str; 2]| Table::new(&search, 2, &names.map(|name| (name, integer())));
    let (first, swapped) = (table(["b", "a"]), table(["a", "b"]));
    let event = |table: &Table, op, key: [i32; 2]| table.event(op, &key.map(Value::Int32));
    let events = [
        event(&first, "c", [1, 2]),
        event(&first, "c", [3, 4]),
        event(&swapped, "d", [4, 3]),
        event(&swapped, "c", [6, 5]),
        swapped.truncation(),
        event(&swapped, "c", [6, 5]),
    ];
    let events = log(0, events);
    apply(&search, &[RELOAD], &events[..4]).await;
    assert_eq!(search.ids().await, ["[1,2]", "[5,6]"]);
    apply(&search, &[RELOAD], &events[4..]).await;
    assert_eq!(search.ids().await, ["[6,5]"]);
}

async fn renamed_table_gets_its_index_only_after_that_is_deleted(search: Search) {
    let old = Table::with_value(&search, text());
    let name = search.index.to_uppercase();
    let new = Table {
        topic: name.clone(),
        name,
        ..old.clone()
    };
    let write = |table: &Table, id| table.write(id, Value::Null);
    apply(
        &search,
        &[],
        &log(0, [write(&old, 1), old.truncation(), write(&old, 1)]),
    )
    .await;
    // The other table's truncation has a later offset, but does not supersede this event.
    assert_fails(&search, &[], &[write(&new, 2)], &["would share"]).await;
    let reload = log(0, [new.truncation(), write(&new, 2)]);
    assert_fails(&search, &[], &reload, &["renamed", "delete the index"]).await;
    assert_eq!(search.ids().await, ["1"]);

    search
        .request("DELETE", &format!("/{}", search.index), None)
        .await;
    apply(&search, &[], &reload).await;
    assert_eq!(search.ids().await, ["2"]);
}

async fn validation_warns_about_existing_indexes(search: Search) {
    let validate = async |topics: &str| {
        let config = config(&search, &[RELOAD, ("name", "search"), ("topics", topics)]);
        let mut results = (towpath_elasticsearch::plugins()[0].config_def)().validate(&config);
        let warnings = connector(CONFLUENT)
            .validate_with_warnings(&config, &mut results)
            .await;
        let errors = results.into_iter().flat_map(|result| result.errors);
        let warnings = warnings
            .into_iter()
            .map(|warning| format!("{}: {}", warning.key, warning.message));
        (
            errors.collect::<Vec<_>>().join("\n"),
            warnings.collect::<Vec<_>>(),
        )
    };
    assert_eq!(validate(&search.index).await, (String::new(), vec![]));
    assert!(
        validate("Users,users")
            .await
            .0
            .contains("the same index, \"users\"")
    );

    let table = Table::with_value(&search, text());
    apply(
        &search,
        &[],
        &log(0, [table.write(1, Value::Null), table.delete(1)]),
    )
    .await;
    assert_eq!(search.count().await, 0);
    assert_eq!(validate(&search.index).await, (String::new(), vec![]));

    apply(&search, &[], &[table.write(1, Value::Null)]).await;
    assert_eq!(search.count().await, 1);
    let users = Search::at(&search.url, "zusers");
    create_index(&users, json!({})).await;
    let [others, closed] = ["zv", "zw"].map(|name| Search::at(&search.url, name));
    apply(
        &others,
        &[("name", "other")],
        &[Table::with_value(&others, text()).delete(1)],
    )
    .await;
    create_index(&closed, json!({})).await;
    closed
        .request("POST", &format!("/{}/_close", closed.index), None)
        .await;
    let expected = [
        (
            &search.index,
            RELOAD.0,
            "has documents, and a reload or truncation deletes them",
        ),
        (&users.index, "change.events.index.format", "was not created"),
        (&others.index, RELOAD.0, "belongs to connector \"other\""),
        (&closed.index, RELOAD.0, "cannot check"),
    ];
    let (errors, warnings) = validate(&expected.map(|(index, ..)| index.as_str()).join(",")).await;
    assert_eq!((errors.as_str(), warnings.len()), ("", 4), "{warnings:?}");
    for (index, key, part) in expected {
        let is_expected =
            |text: &String| text.starts_with(key) && text.contains(index) && text.contains(part);
        assert!(warnings.iter().any(is_expected), "{part}: {warnings:?}");
        search.request("DELETE", &format!("/{index}"), None).await;
        assert_eq!(validate(index).await, (String::new(), vec![]));
    }
}

async fn aliases_survive_a_task_that_ends_during_a_type_change(search: Search) {
    let events = [
        Table::with_value(&search, integer()).write(1, Value::Int32(1)),
        Table::with_value(&search, text()).write(1, "a".into()),
    ];
    let (events, index) = (log(0, events), &search.index);
    apply(&search, &[RELOAD], &events[..1]).await;
    let filter = json!({ "filter": { "match_all": {} } });
    search
        .request("PUT", &format!("/{index}/_alias/{index}-alias"), Some(filter))
        .await;
    let aliases = definition(&search).await["aliases"].clone();
    assert_eq!(aliases.as_object().unwrap().len(), 1);

    // Under a data stream's template, the index is deleted but cannot be created.
    let (path, template) = (
        format!("/_index_template/{index}"),
        json!({ "index_patterns": [index], "data_stream": {} }),
    );
    search.request("PUT", &path, Some(template)).await;
    assert_fails(&search, &[RELOAD], &events[1..], &["creating"]).await;
    assert!(definition(&search).await.is_null());
    search.request("DELETE", &path, None).await;

    apply(&search, &[RELOAD], &events[1..]).await;
    assert_eq!(definition(&search).await["aliases"], aliases);
    assert_eq!(search.get(&format!("/{index}.*")).await, json!({}));
}

async fn index_that_another_client_replaces_is_a_gap(search: Search) {
    let table = Table::with_value(&search, text());
    let write = |id| table.write(id, Value::Null);
    let events = log(0, [write(1), table.truncation(), write(2), write(2)]);
    let mut sink = Sink::start(&config(&search, &[RELOAD])).await;
    sink.put(&events[..3]).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(sink.task.findings(), []);

    search
        .request("DELETE", &format!("/{}", search.index), None)
        .await;
    create_index(&search, json!({})).await;
    let mut polls = tokio::time::interval(Duration::from_millis(100));
    let reported = async {
        while sink.task.findings().is_empty() {
            polls.tick().await;
            sink.put(&[]).await.unwrap();
        }
    };
    tokio::time::timeout(DEADLINE, reported).await.unwrap();
    let finding = sink.task.findings().remove(0);
    assert!(
        finding.gaps.is_some() && finding.message.contains(&search.index),
        "{finding}"
    );

    // A repair refills the index, and does not reopen the gap.
    sink.put(&events[3..]).await.unwrap();
    sink.finish().await.unwrap();
    assert_eq!(search.ids().await, ["2"]);
    assert_eq!(sink.task.findings(), [finding]);
}

async fn index_that_is_deleted_during_a_stop_is_a_gap(search: Search) {
    let table = Table::with_value(&search, text());
    let events = log(0, [table.write(1, Value::Null), table.truncation()]);
    let partitions = [TopicPartition {
        topic: search.index.as_str().into(),
        partition: 0,
    }];
    let mut sink = Sink::start(&config(&search, &[RELOAD])).await;
    sink.put(&events[..1]).await.unwrap();
    // The task recreates the index, and crashes before its next note is stored.
    let note = sink.context.target_note(&partitions[0]).unwrap();
    sink.put(&events[1..]).await.unwrap();

    for gaps in [0, 1] {
        let mut sink = Sink::start(&config(&search, &[RELOAD])).await;
        sink.context.set_target_note(&partitions[0], note.clone());
        sink.task.open(&partitions).await.unwrap();
        sink.put(&[]).await.unwrap();
        assert_eq!(sink.task.findings().len(), gaps);
        search
            .request("DELETE", &format!("/{}", search.index), None)
            .await;
    }
}
