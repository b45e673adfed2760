//! `replicate --strimzi`.

use std::process::Command;

use serde_json::json;

use super::{CHECK, Cluster, FROM, TO, applied, assert_reports, plan};
use crate::kcctl::Kcctl;
use crate::rest_server::RestServer;

const STRIMZI: &str = "--strimzi=kafka/main";

#[test]
fn strimzi_resources_define_the_planned_connectors() {
    let cluster = Cluster::with(CHECK, 200, &plan(["CREATE"; 2]));
    let expected = json!([
        {
            "name": "shop-source", "connector.class": "Postgres", "tasks.max": "1",
            "database.password": "${strimzisecrets:kafka/shop-source-login:database.password}",
        },
        {"name": "shop-sink", "connector.class": "JdbcSink", "tasks.max": "3", "connector.plugin.version": "1.10", "on": "no"},
    ]);
    for (format, parts) in [
        ("-oyaml", ["tasksMax: 3\n", r#""on": "no""#]),
        ("-ojson", [r#""List""#, r#""strimzi.io/cluster""#]),
    ] {
        let printed = cluster.replicate(&format!("{STRIMZI} {format}")).stdout;
        assert!(parts.iter().all(|part| printed.contains(part)), "{printed}");
        assert_eq!(json!(applied(&printed, &["--strimzi-cluster=main"])), expected);
    }
}

#[test]
fn strimzi_secret_commands_run_in_a_shell() {
    let output = Cluster::with(CHECK, 200, &plan(["CREATE"; 2])).replicate(STRIMZI);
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
    for (option, is_allowed) in [("", false), ("--dry-run", true)] {
        let cluster = Cluster::with(CHECK, 200, &plan(["CREATE"; 2]));
        let output = cluster.replicate(&format!("{STRIMZI} {option}"));
        assert_reports(&output, 0, &["choose an unused NAME"]);
        assert_eq!(cluster.bodies(CHECK)[0]["allow_existing"], is_allowed);
    }
}

#[test]
fn strimzi_names_must_be_valid_in_kubernetes() {
    for (name, option, reason) in [
        ("Shop", STRIMZI, "lower-case"),
        ("my_shop", STRIMZI, "lower-case"),
        ("shop", "--strimzi=main", "the namespace"),
        ("shop", "--strimzi=kafka/a b", "the namespace"),
    ] {
        let server = RestServer::start();
        let output = Kcctl::for_server(&server).run(&["replicate", name, "--from", FROM, "--to", TO, option]);
        assert_reports(&output, 2, &[reason]);
    }
}
