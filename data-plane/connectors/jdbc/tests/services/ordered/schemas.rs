//! Changes of tables, indexes and types.

use towpath_copy::messages::Composite;

use super::*;

const TYPES: &str = "SELECT typname FROM pg_type WHERE oid > 16383 AND typtype IN ('e', 'd', 'r')";

#[tokio::test]
async fn renames_and_new_columns_rebuild_nothing() {
    let db = Postgres::create().await;
    let mut table = keyed(1, "t", &["id int4!", "a varchar(2)", "b text", "c text"]);
    table.columns[2].collation = Some(Name::new("pg_catalog", "C"));
    let unique = Index {
        is_unique: true,
        options: vec!["fillfactor=70".to_owned()],
        ..index("one", 2, "")
    };
    table.indexes.extend([unique, index("two", 0, "lower(b)")]);
    let mut config = config(&db, "sink");
    config.insert("copy.keep.dropped", "true");
    let mut stream = Stream::start(&config, &[&table]).await;
    stream.load(&table, &["1|a|b|c", "2|a|b|c"]).await;
    let files = "SELECT relfilenode FROM pg_class WHERE relname IN ('t', 'u', 't_pkey', 'one', 'two')";
    let before = query(&db, files).await;

    table.name = Some(Name::new("other", "u"));
    table.columns[1] = column(2, "b varchar(9)");
    table.columns[2].name = "a".to_owned();
    table.columns[3] = Column {
        fill: Some("it's".into()),
        ..column(5, "c text!")
    };
    table.indexes[1].name = "two".to_owned();
    table.indexes[2] = index("one", 0, "lower(a)");
    stream
        .define(&[&table], &[])
        .change(&table, &["~2|longer|x|y"])
        .follow(&table)
        .await;
    assert_eq!(
        query(&db, "SELECT id, b, a, c FROM other.u").await,
        "(1,a,b,it's) (2,longer,x,y)"
    );
    assert_eq!(query(&db, files).await, before);
    assert_eq!(
        db.text("SELECT pg_get_indexdef('other.two'::regclass)")
            .await
            .unwrap(),
        "CREATE INDEX two ON other.u USING btree (b) WITH (fillfactor='70')"
    );
    let columns = "SELECT column_name, collation_name, column_default, is_nullable FROM information_schema.columns WHERE table_name = 'u'";
    assert_eq!(
        query(&db, columns).await,
        "(a,C,,YES) (b,,,YES) (c,,,NO) (id,,,NO)"
    );

    stream.define(&[], &[1]).commit().await;
    let kept = db
        .text("SELECT tablename::text FROM pg_tables WHERE tablename ~ '^u_dropped_[0-9]+$'")
        .await
        .unwrap();
    assert_eq!(
        query(
            &db,
            &format!("SELECT count(*), to_regclass('other.one') FROM other.{kept}")
        )
        .await,
        "(2,)"
    );
}

#[tokio::test]
async fn reloads_change_types_keys_and_expressions() {
    let db = Postgres::create().await;
    let mut table = keyed(1, "t", &["id int4!", "a text!", "g text"]);
    table.columns[2].expression = "(a)::text".to_owned();
    table.indexes.push(index("lowered", 0, "lower(a)"));
    let mut stream = Stream::start(&config(&db, "sink"), &[&table]).await;
    stream.load(&table, &["1|x", "2|x"]).await;
    let oid = query(&db, "SELECT 't'::regclass::oid").await;

    (table.columns[0], table.columns[1]) = (column(1, "id int8"), column(2, "a int4!"));
    (table.key, table.indexes) = (vec![2], Vec::new());
    stream.reload(&mut table, &["NULL|5", "NULL|6"]).await;
    stream.change(&table, &["~7|6"]).follow(&table).await;
    assert_eq!(query(&db, "TABLE t").await, "(,5,5) (7,6,6)");

    let successor = keyed(2, "t", &["g text!", "b bool"]);
    stream.define(&[&successor], &[1]).commit().await;
    stream.load(&successor, &["x|t"]).await;
    assert_eq!(query(&db, "TABLE t").await, "(x,t)");
    assert_eq!(query(&db, "SELECT 't'::regclass::oid").await, oid);
    assert_eq!(
        query(&db, "SELECT indexname FROM pg_indexes WHERE tablename = 't'").await,
        "(t_pkey)"
    );
}

#[tokio::test]
async fn enum_labels_are_usable_at_once_by_two_sinks() {
    let db = Postgres::create().await;
    let mut copies = Vec::new();
    for name in ["t", "u"] {
        let types = vec![enumeration(1, "mood", &[(1, "sad"), (2, "ok")])];
        let table = Table {
            types,
            ..keyed(1, name, &["id int4!", "m public.mood"])
        };
        let mut stream = Stream::start(&config(&db, name), &[&table]).await;
        stream.load(&table, &["1|sad"]).await;
        stream.change(&table, &["~1|sad"]).follow(&table).await;
        copies.push((name, table, stream));
    }
    for (name, table, stream) in &mut copies {
        stream.change(table, &["+2|ok"]);
        table.types[0] = enumeration(1, "feeling", &[(1, "low"), (3, "sad"), (2, "ok")]);
        table.columns[1] = column(2, "m public.feeling");
        stream
            .define(&[table], &[])
            .change(table, &["+3|sad"])
            .follow(table)
            .await;
        assert_eq!(
            query(&db, &format!("TABLE {name}")).await,
            "(1,low) (2,ok) (3,sad)"
        );
    }
    assert_eq!(
        db.text("SELECT enum_range(NULL::feeling)::text").await.unwrap(),
        "{low,sad,ok}"
    );

    // One transaction creates a type, extends it, and uses the new label.
    let (_, table, stream) = &mut copies[0];
    table.types.push(enumeration(2, "size", &[(4, "s")]));
    table.columns.push(column(3, "s public.size"));
    stream.define(&[table], &[]).change(table, &["~1|=|s"]);
    table.types[1] = enumeration(2, "size", &[(4, "s"), (5, "l")]);
    stream
        .define(&[table], &[])
        .change(table, &["~2|=|l"])
        .follow(table)
        .await;
    assert_eq!(
        query(&db, "SELECT id FROM t WHERE s > 's'::public.size").await,
        "(2)"
    );
}

#[tokio::test]
async fn replaced_types_take_over_their_names_and_unused_ones_are_dropped() {
    let db = Postgres::create().await;
    db.run("CREATE TYPE pair AS (other int)").await;
    let mut table = keyed(1, "t", &["id public.code!", "p public.pair[]", "r public.span"]);
    let fields = vec![column(1, "m public.mood")];
    table.types = vec![
        enumeration(1, "mood", &[(1, "a"), (2, "b")]),
        user_type(2, "code", user_type::Kind::Domain(column(0, " public.mood"))),
        user_type(3, "pair", user_type::Kind::Composite(Composite { fields })),
        user_type(4, "span", user_type::Kind::Range(column(0, " float8"))),
    ];
    let mut stream = Stream::start(&config(&db, "sink"), &[&table]).await;
    db.run(advice(&stream.parked(&table).await.fix)).await;
    stream.load(&table, &["a|{(a)}|[1,2)", "b|{(b)}|empty"]).await;

    // A replacement that only adds labels needs no other type, so views stay.
    db.run("CREATE VIEW v AS TABLE t").await;
    table.types[0] = enumeration(5, "mood", &[(3, "a"), (4, "b"), (5, "c")]);
    stream
        .reload(&mut table, &["a|{(a)}|[1,2)", "c|{(b)}|empty"])
        .await;
    db.run("DROP VIEW v").await;

    table.types[0] = enumeration(6, "mood", &[(6, "c"), (7, "a")]);
    stream.reload(&mut table, &["a|{(c)}|empty"]).await;
    stream.change(&table, &["~a|=|[3,4)"]).follow(&table).await;
    assert_eq!(
        query(&db, "SELECT id::mood > p[1].m, pg_typeof(id), upper(r) FROM t").await,
        "(t,code,4)"
    );

    stream.define(&[], &[1]).commit().await;
    stream.idle().await;
    stream.idle().await;
    assert_eq!(query(&db, TYPES).await, "");
}

#[tokio::test]
async fn missing_index_is_reported_and_built_once_possible() {
    let db = Postgres::create().await;
    let mut table = keyed(1, "t", &["id int4!", "a text"]);
    let mut trigrams = Index {
        method: "gin".to_owned(),
        ..index("trigrams", 2, "")
    };
    trigrams.parts[0].operator_class = Some(Name::new("extensions", "gin_trgm_ops"));
    table
        .indexes
        .extend([trigrams, index("numbers", 0, "(a)::integer")]);
    let mut stream = Stream::start(&config(&db, "sink"), &[&table]).await;
    stream.load(&table, &["1|secret"]).await;
    stream.idle().await;
    let findings = format!("{:?}", stream.task.findings());
    assert!(
        findings.contains("trigrams") && findings.contains("numbers") && !findings.contains("secret"),
        "{findings}"
    );

    db.run("CREATE EXTENSION pg_trgm").await;
    stream.change(&table, &["~1|5"]).follow(&table).await;
    stream.idle().await;
    assert_eq!(stream.task.findings(), []);
    assert_eq!(
        query(&db, "SELECT indexname FROM pg_indexes WHERE tablename = 't'").await,
        "(numbers) (t_pkey) (trigrams)"
    );
}
