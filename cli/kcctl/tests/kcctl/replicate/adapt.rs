//! The settings that `replicate` chooses from what the servers report, or advises.

use serde_json::{Value, json};

use super::{
    CREATED, Cluster, FROM, MARIADB, POSTGRES, SEARCH, TO, assert_has, assert_reports, validation,
    validation_of,
};

const MYSQL: &str = "io.debezium.connector.mysql.MySqlConnector";
const REQUEST_SIZE: &str = "producer.override.max.request.size";

fn with_warning(key: &str, message: &str) -> Value {
    let mut infos = validation(&["my_shop.orders"], &[], &[]);
    infos["warnings"] = json!([{"key": key, "message": message, "kind": "ADVISORY"}]);
    infos
}

#[test]
fn server_dependent_settings_are_chosen_only_for_a_new_pipeline() {
    let mut infos = with_warning("towpath.check.overrides", REQUEST_SIZE);
    infos["configs"].as_array_mut().unwrap().extend([
        json!({"definition": {"name": "topic.naming.unique"}}),
        json!({"value": {"name": "slot.failover", "recommended_values": ["true"]}}),
    ]);
    let mut new = Cluster::new();
    let output = new.validates(POSTGRES, &infos).run(FROM, TO, &[]);
    assert_reports(&output, 0, &["the workers' `producer.max.request.size` applies"]);
    let chosen = json!({
        "topic.naming.unique": "true", "topic.naming.namespaces": "my_shop", "slot.failover": "true", REQUEST_SIZE: null,
        "towpath.check.topics": null,
    });
    assert_has(&new.created()[0], &chosen);

    let earlier = json!({"topic.naming.unique": null, "slot.failover": null, REQUEST_SIZE: "8388608"});
    for (mut existing, expected) in [(new.with_created(), chosen), (Cluster::with_pipeline(), earlier)] {
        let output = existing.validates(POSTGRES, &infos).run(FROM, TO, &[]);
        assert!(output.stdout.contains("shop-source is unchanged"), "{output:?}");
        let output = existing.run(FROM, TO, &["--dry-run", "-o", "json"]);
        let printed: Value = serde_json::from_str(&output.stdout).unwrap();
        assert_has(&printed[0]["config"], &expected);
    }
}

#[test]
fn mysql_url_of_a_mariadb_server_selects_its_class_without_weakening_tls() {
    let detected = with_warning("database.hostname", &format!("set `connector.class={MARIADB}`"));
    for (query, has_tls, mode) in [
        ("", true, Some("trust")),
        ("", false, None),
        ("?ssl-mode=VERIFY_IDENTITY", true, Some("verify-full")),
    ] {
        let (mut cluster, from) = (Cluster::new(), format!("mysql://cdc@db/my_shop{query}"));
        if !has_tls {
            cluster.validates(MARIADB, &validation(&[], &[], &[("database.ssl.mode", "no TLS")]));
        }
        cluster.validates(MARIADB, &validation(&["my_shop.orders"], &[], &[]));
        cluster
            .validates(MYSQL, &detected)
            .run(&from, TO, &[])
            .succeeds(CREATED);
        assert_has(
            &cluster.created()[0],
            &json!({"connector.class": MARIADB, "database.ssl.mode": mode}),
        );
        assert_reports(&cluster.with_created().run(&from, TO, &[]), 0, &[]);
    }
}

#[test]
fn login_that_cannot_lock_prevents_a_new_pipeline() {
    let mut cluster = Cluster::new();
    cluster.validates(
        MYSQL,
        &with_warning("database.user", "set `snapshot.locking.mode=none`"),
    );
    assert_reports(
        &cluster.run("mysql://cdc@db/my_shop", TO, &[]),
        1,
        &["snapshot.locking.mode"],
    );
    assert!(cluster.0.changes().is_empty());
}

#[test]
fn advised_name_format_separates_tables_of_one_name() {
    let mut cluster = Cluster::new();
    cluster.validates(POSTGRES, &validation(&["a.t", "b.t"], &[], &[]));
    let refusal = cluster.run(FROM, "opensearch://es", &[]).stderr;
    let advice = refusal
        .split('`')
        .find_map(|text| text.strip_prefix("--sink-config "))
        .unwrap();
    cluster
        .run(
            FROM,
            "opensearch://es",
            &["--sink-config", advice.trim_matches('\'')],
        )
        .succeeds(CREATED);
    assert_eq!(cluster.bodies(&validation_of(SEARCH))[1]["topics"], "a_t,b_t");
}

#[test]
fn loss_of_an_earlier_pipeline_is_acknowledged_before_the_start() {
    let acknowledge = "POST /connectors/shop-sink/health/acknowledge";
    let health = json!({"name": "shop-sink", "verdict": "degraded", "reasons": [], "is_partial": false});
    let mut cluster = Cluster::new();
    cluster.answer("GET /connectors/shop-sink/health", 200, &health);
    cluster.answer(acknowledge, 200, &json!({"acknowledged": 1}));
    cluster.run(FROM, TO, &[]).succeeds(CREATED);
    assert_eq!(
        cluster.0.changes()[3..5],
        [acknowledge, "PUT /connectors/shop-sink/resume"]
    );
}
