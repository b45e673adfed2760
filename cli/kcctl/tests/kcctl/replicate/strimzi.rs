//! `replicate --strimzi`.

use std::process::Command;

use serde_json::json;

use super::{CREATED, Cluster, FROM, JDBC, TO, assert_reports, validation};
use crate::kcctl::Kcctl;

const STRIMZI: &str = "--strimzi=kafka/main";

#[test]
fn strimzi_resources_define_the_connectors_that_replicate_creates() {
    let options = [
        "--tasks=3",
        "--sink-config=on=no",
        "--sink-config=connector.plugin.version=1.10",
    ];
    let mut created = Cluster::new();
    created.run(FROM, TO, &options).succeeds(CREATED);
    let [mut source, mut sink] = created.created();
    source["database.password"] = json!("${strimzisecrets:kafka/shop-source-login:database.password}");
    source["tasks.max"] = json!("1");
    source["name"] = json!("shop-source");
    sink["name"] = json!("shop-sink");
    for (format, parts) in [
        ("-oyaml", ["tasksMax: 3\n", r#""on": "no""#]),
        ("-ojson", [r#""List""#, r#""strimzi.io/cluster""#]),
    ] {
        let mut cluster = Cluster::new();
        let printed = cluster
            .run(FROM, TO, &[&options[..], &[STRIMZI, format]].concat())
            .stdout;
        assert!(parts.iter().all(|part| printed.contains(part)), "{printed}");
        assert!(cluster.0.changes().is_empty());
        let apply = ["apply", "-f", "-", "--strimzi-cluster=main", "--quiet"];
        Kcctl::for_server(&cluster.0)
            .run_with(&apply, &printed, &[])
            .succeeds("");
        assert_eq!(cluster.created().each_ref(), [&source, &sink]);
        assert_reports(&cluster.with_created().run(FROM, TO, &options), 0, &[]);
    }
}

#[test]
fn strimzi_secret_commands_run_even_if_the_password_equals_a_name() {
    let output = Cluster::new().run("postgres://cdc:shop@db/shop", TO, &[STRIMZI]);
    let (_, commands) = output.stderr.split_once("run:\n").unwrap();
    let shell = Command::new("sh")
        .args(["-c", &commands.replace("kubectl", "echo kubectl")])
        .env("SHOP_SOURCE_DATABASE_PASSWORD", "a  $b")
        .output();
    assert_eq!(
        String::from_utf8(shell.unwrap().stdout).unwrap(),
        "kubectl -n kafka create secret generic shop-source-login --from-literal=database.password=a  $b\n\
         kubectl -n kafka create role shop-source-login --verb=get --resource=secrets --resource-name=shop-source-login\n\
         kubectl -n kafka create rolebinding shop-source-login --role=shop-source-login --serviceaccount=kafka:main-connect\n"
    );
}

#[test]
fn strimzi_resources_for_a_target_with_data_need_a_dry_run() {
    let mut sink = validation(&[], &[], &[]);
    sink["warnings"] = json!([{"key": "change.events.reload", "message": "t has rows", "kind": "ADVISORY"}]);
    let mut cluster = Cluster::new();
    let output = cluster.validates(JDBC, &sink).run(FROM, TO, &[STRIMZI]);
    assert_reports(&output, 1, &["t has rows", "add `--dry-run`"]);
    assert_eq!(output.stdout, "");
    let output = cluster.run(FROM, TO, &[STRIMZI, "--dry-run"]);
    assert!(output.stdout.contains("KafkaConnector"), "{output:?}");
    assert_reports(&output, 0, &["choose an unused NAME"]);
}

#[test]
fn strimzi_names_must_be_valid_in_kubernetes() {
    for (name, option, reason) in [
        ("Shop", STRIMZI, "lower-case"),
        ("my_shop", STRIMZI, "lower-case"),
        ("shop", "--strimzi=main", "the namespace"),
        ("shop", "--strimzi=kafka/a b", "the namespace"),
    ] {
        let cluster = Cluster::new();
        let output =
            Kcctl::for_server(&cluster.0).run(&["replicate", name, "--from", FROM, "--to", TO, option]);
        assert_reports(&output, 2, &[reason]);
    }
}
