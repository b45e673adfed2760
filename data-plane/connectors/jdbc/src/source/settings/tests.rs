//! Tests with typical and invalid configurations.

use super::*;

const URL: &str = "jdbc:mysql://db:3306/news?user=u&password=hush&useSSL=false";

fn config(entries: &[(&str, &str)]) -> ConfigMap {
    let mut config: ConfigMap = [("connection.url", URL), ("mode", "bulk"), ("topic.prefix", "p-")]
        .into_iter()
        .collect();
    for (key, value) in entries {
        config.insert(*key, *value);
    }
    config
}

fn settings(entries: &[(&str, &str)]) -> Settings {
    Settings::parse(Flavour::Confluent, &config(entries)).unwrap()
}

/// The keys that have a problem.
fn complaints(entries: &[(&str, &str)]) -> Vec<&'static str> {
    let config = config(entries);
    let parsed = keys::definition(Flavour::Confluent).parse(&config).unwrap();
    problems(&parsed, &config)
        .into_iter()
        .map(|(key, _)| key)
        .collect()
}

#[test]
fn minimal_configuration_uses_the_defaults() {
    let settings = settings(&[]);
    assert_eq!(settings.connection.user.as_deref(), Some("u"));
    assert_eq!(settings.connection.password.as_ref().unwrap().expose(), "hush");
    assert_eq!(settings.connection.attempts, 3);
    assert_eq!(settings.limits.batch_rows, 1000);
    assert_eq!(settings.limits.waiting_batches, 3);
    assert_eq!(settings.limits.query_attempts, None);
    assert!(settings.quote && settings.qualify && settings.query.is_none());
}

#[test]
fn connection_settings_override_the_url_or_become_driver_properties() {
    let settings = settings(&[
        ("connection.user", "app"),
        ("connection.password", "hush2"),
        ("connection.useSSL", "true"),
        ("connection.oracle.net.x", "hush3"),
    ]);
    let connection = &settings.connection;
    assert_eq!(connection.user.as_deref(), Some("app"));
    assert_eq!(connection.password.as_ref().unwrap().expose(), "hush2");
    assert_eq!(connection.properties.flag("useSSL"), Some(true));
    assert_eq!(
        crate::engines::properties::unknown_names(connection),
        ["oracle.net.x"]
    );
    assert!(!format!("{settings:?}").contains("hush"));
}

#[test]
fn empty_user_and_password_fall_back_to_url_credentials() {
    let settings = settings(&[
        ("connection.url", "jdbc:postgresql://h/db?user=app&password=hush"),
        ("connection.user", ""),
        ("connection.password", ""),
    ]);
    assert_eq!(settings.connection.user.as_deref(), Some("app"));
    assert_eq!(settings.connection.password.unwrap().expose(), "hush");
}

#[test]
fn mutually_exclusive_settings_are_rejected() {
    let whitelist = ("table.whitelist", "a");
    let include = ("table.include.list", "a");
    assert_eq!(
        complaints(&[whitelist, ("table.blacklist", "b")]),
        ["table.blacklist"]
    );
    assert_eq!(complaints(&[whitelist, include]), ["table.whitelist"]);
    assert_eq!(complaints(&[("table.exclude.list", "a")]), ["table.exclude.list"]);

    assert_eq!(complaints(&[("query", "select 1"), whitelist]), ["query"]);
    assert_eq!(
        complaints(&[("query", "select 1"), ("query.masked", "select 2")]),
        ["query"]
    );

    assert_eq!(
        complaints(&[
            ("timestamp.column.name", "a"),
            ("timestamp.columns.mapping", "x:[a]")
        ]),
        ["timestamp.column.name"]
    );
    assert_eq!(
        complaints(&[
            ("incrementing.column.name", "a"),
            ("incrementing.column.mapping", "x:a")
        ]),
        ["incrementing.column.name"]
    );
}

#[test]
fn compatible_legacy_and_new_settings_can_be_combined() {
    let entries = [
        ("table.include.list", "articles"),
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
    ];
    assert!(complaints(&entries).is_empty());
    assert!(complaints(&[("table.include.list", "a.*"), ("table.exclude.list", "ab")]).is_empty());
}

#[test]
fn incremental_modes_require_their_column_settings() {
    assert_eq!(complaints(&[("mode", "")]), ["mode"]);
    assert_eq!(complaints(&[("mode", "timestamp")]), ["timestamp.column.name"]);
    assert_eq!(
        complaints(&[("mode", "timestamp+incrementing")]),
        ["timestamp.column.name"]
    );
    assert!(
        complaints(&[("mode", "incrementing")]).is_empty(),
        "the column can be found"
    );
    assert_eq!(
        complaints(&[("mode", "incrementing"), ("query", "SELECT * FROM t")]),
        ["incrementing.column.name"]
    );
    assert!(complaints(&[("mode", "timestamp"), ("timestamp.columns.mapping", ".*:[a]")]).is_empty());
}

#[test]
fn query_must_be_a_single_select_and_needs_a_topic_prefix() {
    for query in [
        "UPDATE t SET a = 1",
        "SELECTED",
        "-- SELECT 1",
        "SELECT 1; SELECT 2",
    ] {
        assert_eq!(complaints(&[("query", query)]), ["query"], "{query}");
    }

    for query in [
        "select 1",
        "  SELECT\n* FROM t;",
        "SELECT(1)",
        "Select*from t",
        "(SELECT 1)",
        "WITH x AS (SELECT 1) SELECT * FROM x",
    ] {
        assert!(complaints(&[("query", query)]).is_empty(), "{query}");
    }

    assert_eq!(complaints(&[("query.masked", "delete from t")]), ["query.masked"]);
    assert_eq!(
        complaints(&[("query", "select 1"), ("topic.prefix", "")]),
        ["topic.prefix"]
    );

    let masked = settings(&[("query.masked", " select 'hush' ; ")]).query.unwrap();
    assert_eq!(masked.text(), "select 'hush'");
    assert_eq!(format!("{masked:?}"), "[hidden]");
}

#[test]
fn query_with_an_offset_clause_is_rejected_in_incremental_modes() {
    let query = ("query", "SELECT id FROM t ORDER BY id LIMIT 10 OFFSET 5");
    let incrementing = [
        ("mode", "incrementing"),
        ("incrementing.column.name", "id"),
        query,
    ];
    assert_eq!(complaints(&incrementing), ["query"]);
    assert!(complaints(&[query]).is_empty());
}

#[test]
fn initial_timestamp_defaults_to_the_earliest_row() {
    for (flavour, initial) in [
        (Flavour::Confluent, "timestamp.initial"),
        (Flavour::Aiven, "timestamp.initial.ms"),
    ] {
        let progress =
            |entries: &[(&str, &str)]| Settings::parse(flavour, &config(entries)).unwrap().progress;
        let without = progress(&[]);
        assert_eq!(without.initial_timestamp, InitialTimestamp::Beginning);
        assert_eq!(without.initial_incrementing, None);
        let with = progress(&[(initial, "0")]);
        assert_eq!(with.initial_timestamp, InitialTimestamp::At(Moment::default()));
    }
}

#[test]
fn unsupported_dialect_isolation_and_connection_settings_are_rejected() {
    assert_eq!(
        complaints(&[("dialect.name", "PostgreSqlDatabaseDialect")]),
        ["dialect.name"]
    );
    assert!(complaints(&[("dialect.name", "MySqlDatabaseDialect")]).is_empty());

    let isolation = |level| [("transaction.isolation.mode", level)];
    assert_eq!(
        complaints(&isolation("SQL_SERVER_SNAPSHOT")),
        ["transaction.isolation.mode"]
    );
    assert!(complaints(&isolation("READ_COMMITTED")).is_empty());

    let sqlite = ("connection.url", "jdbc:sqlite:/a.db");
    assert_eq!(
        complaints(&[sqlite, ("transaction.isolation.mode", "READ_COMMITTED")]),
        ["transaction.isolation.mode"]
    );

    let provider = ("jdbc.credentials.provider.class", "com.example.Vault");
    assert_eq!(complaints(&[provider]), ["jdbc.credentials.provider.class"]);
    assert_eq!(
        complaints(&[("connection.sslMode", "SOMETIMES")]),
        ["connection.url"]
    );
}

#[test]
fn numeric_mapping_initial_timestamp_and_limits_are_parsed() {
    let settings = settings(&[
        ("numeric.precision.mapping", "true"),
        ("timestamp.initial", "-1"),
        ("query.retry.attempts", "4"),
        ("batch.max.rows", "100"),
        ("max.buffer.size", "250"),
        ("table.types", "table, view"),
    ]);
    assert_eq!(settings.mapping.numeric, NumericMapping::PrecisionOnly);
    assert_eq!(settings.progress.initial_timestamp, InitialTimestamp::Now);
    assert_eq!(settings.limits.query_attempts, Some(4));
    assert_eq!(settings.limits.waiting_batches, 1);
    assert_eq!(settings.selection.types, ["TABLE", "VIEW"]);
}

#[test]
fn numeric_mapping_warns_about_decimals_unless_includes_decimal_is_set() {
    let decimal = "numeric.mapping.includes.decimal";
    for (entries, expected) in [
        (&[("numeric.mapping", "best_fit")][..], true),
        (&[("numeric.precision.mapping", "true")], true),
        (&[("numeric.mapping", "none")], false),
        (&[("numeric.mapping", "best_fit"), (decimal, "false")], false),
        (&[], false),
    ] {
        assert_eq!(settings(entries).leaves_decimals, expected, "{entries:?}");
    }
}

#[test]
fn aiven_connector_has_its_own_defaults() {
    let config = config(&[("incrementing.initial", "-100"), ("table.names.qualify", "false")]);
    let settings = Settings::parse(Flavour::Aiven, &config).unwrap();
    assert_eq!(settings.limits.batch_rows, 100);
    assert_eq!(settings.progress.initial_incrementing, Some(-100));
    assert!(!settings.qualify && settings.quote);
    assert!(!settings.mapping.precision_parameter);
}

#[test]
fn iam_login_replaces_a_password_only_in_an_aws_wrapper_url() {
    for (url, uses_iam) in [
        (
            "jdbc:aws-wrapper:mysql://h/d?user=u&password=x&wrapperPlugins=iam",
            true,
        ),
        ("jdbc:mysql://h/d?user=u&password=x&wrapperPlugins=iam", false),
        ("jdbc:mariadb://u@h/d?credentialType=AWS-IAM&sslMode=trust", true),
    ] {
        let connection = settings(&[("connection.url", url)]).connection;
        assert_eq!(connection.iam().unwrap().is_some(), uses_iam, "{url}");
    }
    for url in [
        "jdbc:aws-wrapper:postgresql://u@h/d",
        "jdbc:aws-wrapper:sqlite:/a.db",
        "jdbc:postgresql://u@h/d?wrapperPlugins=iam&sslmode=disable",
        "jdbc:postgresql://u@a,b/d?wrapperPlugins=iam",
        "jdbc:mariadb://u@h/d?credentialType=AWS-IAM",
    ] {
        let config = config(&[("connection.url", url)]);
        assert!(Settings::parse(Flavour::Confluent, &config).is_err(), "{url}");
    }
}
