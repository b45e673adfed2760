//! The configurations that URLs and options yield.

use serde_json::json;

use crate::memory::{
    FROM, Memory, SINK, SOURCE, TABLES, TARGETS, TO, assert_has, assert_refused, assert_valid, planned,
};

#[test]
fn postgres_urls_become_connection_settings() {
    let cluster = Memory::new();
    let from = format!("{FROM}?sslmode=verify-full&application_name=a%20b");
    let request = json!({"source_url": from, "tasks": 3});
    let plan = cluster.check(request.clone());
    assert!(cluster.take_steps().is_empty());
    assert_eq!(cluster.create(request), plan);
    let mut source = cluster.config(SOURCE);
    let expected = json!({
        "database.hostname": "db", "database.port": "5432", "database.dbname": "shop", "database.password": "hunter@2",
        "database.sslmode": "verify-full", "database.ApplicationName": "a b", "auto.backfill": "true",
        TABLES: r"(?-i)(?!(?:.*\.towpath_offsets)$)public\..*", "publication.name": source["slot.name"],
    });
    assert_has(&source, &expected);
    let expected = json!({
        "connection.url": "jdbc:postgresql://copy:5433/copy", "connection.password": "${file:/etc/a@b:key}",
        "topics.regex": r"shop\..+\..+", "table.name.format": "${source.schema}.${source.table}", "tasks.max": "3",
    });
    assert_has(&cluster.config(SINK), &expected);
    let checked =
        json!({TARGETS: "public.empty,public.orders", "table.name.format": "${topic}", "topics": null});
    assert_has(&cluster.validated(SINK), &checked);
    source["database.password"].take();
    assert_eq!(
        [planned(&plan, SOURCE), planned(&plan, SINK)],
        [source, cluster.config(SINK)]
    );
}

#[test]
fn excluded_tables_are_named_to_a_postgres_source_with_auto_backfill() {
    let list = r"(?-i)public\.old,(?-i).*\.towpath_offsets";
    for (setting, expected) in [("true", Some(list)), ("false", None)] {
        let request = json!({"exclude_tables": ["public.old"], "source_config": {"auto.backfill": setting}});
        assert_eq!(
            Memory::new().with_pipeline(request).config(SOURCE)["table.exclude.list"].as_str(),
            expected
        );
    }
}

#[test]
fn mariadb_and_search_urls_become_connection_settings() {
    let cluster = Memory::with_tables(&["my shop.Orders", "my shop._Orders_gho"]);
    let from = "mariadb://cdc:${env:PASSWORD}@[0:0::1]/my%20shop?ssl-ca=/ca.pem";
    let to = "opensearch+https://admin:hunter2@search/shop-?ssl-ca=/search.pem";
    assert_valid(
        &cluster.create(json!({"source_url": from, "target_urls": [to]})),
        &[],
    );
    let expected = json!({
        "database.hostname": "[::1]", "database.port": "3306", "database.ssl.mode": "verify-ca",
        "database.sslrootcert": "/ca.pem", "schema.history.internal.kafka.topic": "shop.schema-history",
    });
    assert_has(&cluster.config(SOURCE), &expected);
    let expected = json!({
        "connection.url": "https://search:9200", "connection.username": "admin", "elastic.security.protocol": "SSL",
        "elastic.https.ssl.truststore.location": "/search.pem", "change.events.index.format": "shop-${source.table}",
    });
    assert_has(&cluster.config(SINK), &expected);
    assert_eq!(cluster.validated(SINK)[TARGETS], "shop-orders");
}

#[test]
fn invalid_urls_are_rejected_without_showing_the_password() {
    for (from, to, reason) in [
        ("cdc:hunter2@db/shop", TO, "must start with"),
        ("mysql://cdc:12/hunter2@db/shop", TO, "`@` after the host"),
        ("mysql://cdc:hunter2/shop", TO, "its port"),
        ("mysql://cdc:hunter%2@db/shop", TO, "`%25`"),
        ("mysql://cdc:%24%7Bhunter:2%7D@db/shop", TO, "provider reference"),
        ("mysql://cdc@db/shop?password=a&hunter=2", TO, "parameter;"),
        ("mysql://cdc:hunter2@db/shop?sslfactory=x", TO, "`sslfactory`"),
        ("mysql://cdc:hunter2@db/shop?ssl-mode=hunter", TO, "`VERIFY_CA`"),
        ("mysql://cdc:hunter2@db", TO, "name of a database"),
        ("mysql://db/shop", TO, "no user"),
        ("opensearch://db", TO, "only be the target"),
        (FROM, "opensearch://a:hunter2@s/Shop", "index prefix"),
        (FROM, "opensearch://s?ssl-ca=/ca.pem", "`+https`"),
        (FROM, "postgres://other@DB:5432/shop", "onto itself"),
        (
            "mysql://a@localhost/shop",
            "mariadb://b@127.0.0.1/shop",
            "onto itself",
        ),
        (FROM, "mysql://app:hunter2@copy/copy?auth=iam", "no password"),
        (FROM, "mysql://app@copy/copy?auth=hunter", "`auth=iam`"),
        (
            FROM,
            "postgres://app@copy/copy?aws-region=eu-west-1",
            "`auth=iam`",
        ),
        (FROM, "opensearch://es?aws-role-arn=a", "`aws-region` needs"),
        (FROM, "elasticsearch://es?hunter2==", "`api-key`"),
        (FROM, "elasticsearch://es?api-key=a&hunter=2", "parameter;"),
    ] {
        let cluster = Memory::new();
        assert_refused(
            &cluster.create(json!({"source_url": from, "target_urls": [to]})),
            &["invalid-request", reason],
        );
        assert!(cluster.validated(SOURCE).is_null());
    }
}

#[test]
fn invalid_options_are_rejected_with_their_field() {
    for (ordered, field, value, reason) in [
        (false, "name", json!(FROM), "NAME must"),
        (false, "name", json!("shop.eu"), "NAME must"),
        (false, "target_urls", json!([]), "needs a target"),
        (
            false,
            "target_urls",
            json!([TO, "mysql://u@db/copy"]),
            "only with",
        ),
        (
            true,
            "target_urls",
            json!([TO, "postgresql://u@COPY:5433/copy"]),
            "twice",
        ),
        (true, "target_urls", json!([TO, FROM]), "onto itself"),
        (true, "tasks", json!(2), "`--tasks` must be 1"),
        (false, "tasks", json!(0), "at least 1"),
        (false, "casts", json!(["binary=text"]), "`--cast` can"),
        (false, "keep_dropped", json!(true), "`--keep-dropped` can"),
        (false, "exclude_tables", json!(["a,"]), "empty name"),
        (false, "tables", json!(vec!["a"; 5001]), "too long"),
        (
            false,
            "sink_config",
            json!({"copy.ordered": "true"}),
            "`--ordered`",
        ),
        (false, "sink_config", json!({" name": "other"}), "cannot be set"),
        (
            false,
            "source_config",
            json!({"topic.creation.default.partitions": "6"}),
            "must be 1",
        ),
        (
            false,
            "source_config",
            json!({"topic.creation.large.partitions": "6"}),
            "must be 1",
        ),
    ] {
        let plan = Memory::new().create(json!({"ordered": ordered, field: value}));
        assert_refused(&plan, &["invalid-request", reason]);
        assert_eq!(plan.findings[0].key, field);
    }
}

#[test]
fn mysql_target_on_the_source_server_must_be_outside_the_globs() {
    let cluster = Memory::new();
    let mut request = json!({"source_url": "mariadb://a@db/shop", "target_urls": ["mariadb://a@db/copy"], "tables": ["*.*"]});
    assert_refused(&cluster.create(request.clone()), &["onto itself"]);
    request["exclude_tables"] = json!(["copy.*"]);
    assert_valid(&cluster.create(request), &[]);
    assert_refused(
        &cluster.change(json!({"add_tables": ["*.orders"]})),
        &["onto itself"],
    );
}

#[test]
fn replaced_binary_mode_is_reported() {
    let plan = Memory::new().create(json!({"source_config": {"binary.handling.mode": "hex"}}));
    assert_valid(&plan, &["may not be exact without `binary.handling.mode=bytes`"]);
}

#[test]
fn api_key_keeps_its_base64_and_is_hidden_like_a_password() {
    let request = json!({"target_urls": ["elasticsearch+https://es:443/shop-?api-key=hunter+/2=="]});
    let cluster = Memory::new().with_pipeline(request.clone());
    assert_eq!(cluster.config(SINK)["api.key.value"], "hunter+/2==");
    let cluster = cluster.on(SINK, |answer| {
        answer.error("api.key.value", "hunter+/2== has expired");
    });
    assert_refused(&cluster.check(request), &["[hidden] has expired"]);
    assert_refused(
        &cluster.change(json!({"ordered": true})),
        &["[hidden] has expired"],
    );
}

#[test]
fn aws_logins_reach_both_connectors_and_turn_on_tls() {
    let login = "aws-region=eu-west-1&aws-access-key-id=AKIA&aws-secret-access-key=hunter+/2";
    let from = format!("mariadb://cdc@db/public?auth=iam&{login}");
    for (to, expected) in [
        (
            format!("opensearch+https://es:443?ssl-ca=/ca.pem&{login}"),
            json!({
                "connector.class": "io.aiven.kafka.connect.opensearch.OpenSearchSinkConnector",
                "aws.secret_access_key": "hunter+/2", "connection.ssl.truststore.location": "/ca.pem",
            }),
        ),
        (
            format!("mysql://app@copy/copy?auth=iam&ssl-ca=/ca.pem&{login}"),
            json!({"connection.wrapperPlugins": "iam", "connection.sslMode": "verify_ca"}),
        ),
    ] {
        let cluster = Memory::new().with_pipeline(json!({"source_url": from, "target_urls": [to]}));
        assert_has(
            &cluster.config(SOURCE),
            &json!({"database.secretKey": "hunter+/2", "database.ssl.mode": "trust"}),
        );
        assert_has(&cluster.config(SINK), &expected);
    }
}

#[test]
fn long_lists_do_not_repeat_unrelated_exclusions() {
    let names = |schema: &str| Vec::from_iter((0..200).map(|number| format!("{schema}.t{number}"))).join(",");
    let tables = format!("a.t1,a.x,b.x,{}", names("b"));
    let cluster = Memory::with_tables(&Vec::from_iter(tables.split(',')));
    let plan = cluster.create(json!({"tables": [names("a"), "b.*"], "exclude_tables": [names("b")]}));
    assert_eq!(plan.tables, ["a.t1", "b.x"]);
    assert!(cluster.config(SOURCE)[TABLES].as_str().unwrap().len() < 20_000);
}

#[test]
fn findings_name_what_the_user_wrote() {
    let regex = r"no `(?-i)(?!(?:.*\.towpath_offsets)$)public\.custmer.*`";
    for (connector, key, message, field, expected) in [
        (
            SOURCE,
            "database.dbname",
            "check `database.dbname`",
            "source_url",
            "check the database in `--from`",
        ),
        (
            SOURCE,
            "database.hostname",
            "set `wal_level`",
            "source_url",
            "`--from`: set `wal_level`",
        ),
        (
            SOURCE,
            "database.port",
            "closed",
            "source_config",
            "`database.port`: closed",
        ),
        (SOURCE, TABLES, regex, "tables", "no `public.custmer*`"),
        (SINK, "connection.url", "down", "target_urls", "`--to`: down"),
        (SINK, "copy.ordered", "`USE `a``", "target_urls", "`USE `a``"),
    ] {
        let cluster = Memory::new().on(connector, move |answer| answer.error(key, message));
        let plan = cluster.check(json!({"source_config": {"database.port": "1"}}));
        assert_eq!(plan.findings[0].key, key);
        assert_eq!(plan.findings[0].field, field);
        assert_eq!(plan.findings[0].message, expected);
    }
}

#[test]
fn password_that_is_a_short_word_is_masked_only_as_a_value() {
    let message = "a new table: new rows; Password: *, password *, '*', pw=*, app:*@db";
    let cluster = Memory::new().on(SINK, move |answer| {
        answer.error("copy.ordered", &message.replace('*', "new"));
    });
    let plan = cluster.check(json!({"target_urls": ["postgresql://app:new@copy/copy"]}));
    assert_eq!(plan.findings[0].message, message.replace('*', "[hidden]"));
}
