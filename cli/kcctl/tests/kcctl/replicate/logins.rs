//! API keys and AWS logins in the URLs of `replicate`.

use serde_json::json;

use super::{CREATED, Cluster, FROM, OPENSEARCH, SEARCH, assert_has, assert_reports, validation};

#[test]
fn api_key_keeps_its_base64_and_is_hidden_like_a_password() {
    let to = "elasticsearch+https://es:443/shop-?api-key=hunter+/2==";
    let mut cluster = Cluster::new();
    cluster.run(FROM, to, &[]).succeeds(CREATED);
    assert_eq!(cluster.created()[1]["api.key.value"], "hunter+/2==");
    assert_reports(
        &cluster.run(FROM, to, &["--dry-run"]),
        0,
        &["${env:SHOP_SINK_API_KEY_VALUE}"],
    );

    let rejection = validation(&[], &[], &[("api.key.value", "hunter+/2== has expired")]);
    let output = Cluster::new().validates(SEARCH, &rejection).run(FROM, to, &[]);
    assert_reports(&output, 1, &["[hidden] has expired"]);
}

#[test]
fn aws_logins_reach_both_connectors_and_turn_on_tls() {
    let login = "aws-region=eu-west-1&aws-access-key-id=AKIA&aws-secret-access-key=hunter+/2";
    let from = format!("mariadb://cdc@db/shop?auth=iam&{login}");
    for (to, expected) in [
        (
            format!("opensearch+https://es:443?ssl-ca=/ca.pem&{login}"),
            json!({
                "connector.class": OPENSEARCH, "aws.secret_access_key": "hunter+/2",
                "connection.ssl.truststore.location": "/ca.pem",
            }),
        ),
        (
            format!("mysql://app@copy/copy?auth=iam&ssl-ca=/ca.pem&{login}"),
            json!({"connection.wrapperPlugins": "iam", "connection.sslMode": "verify_ca"}),
        ),
    ] {
        let mut cluster = Cluster::new();
        assert_reports(&cluster.run(&from, &to, &["--dry-run"]), 0, &[]);
        cluster.run(&from, &to, &[]).succeeds(CREATED);
        let [source, sink] = cluster.created();
        assert_has(
            &source,
            &json!({"database.secretKey": "hunter+/2", "database.ssl.mode": "trust"}),
        );
        assert_has(&sink, &expected);
    }
}

#[test]
fn invalid_logins_are_rejected_without_printing_the_key() {
    for (to, reason) in [
        ("mysql://app:hunter2@copy/copy?auth=iam", "no password"),
        ("mysql://app@copy/copy?auth=hunter", "`auth=iam`"),
        ("postgres://app@copy/copy?aws-region=eu-west-1", "`auth=iam`"),
        ("opensearch://es?aws-role-arn=a", "`aws-region` needs"),
        ("elasticsearch://es?hunter2==", "`api-key`"),
        ("elasticsearch://es?api-key=a&hunter=2", "an unknown parameter;"),
    ] {
        assert_reports(&Cluster::new().run(FROM, to, &[]), 2, &[reason]);
    }
}
