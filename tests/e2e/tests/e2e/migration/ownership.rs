//! A cluster of nodes and workers runs no connector that is active elsewhere.

use std::io::Write as _;
use std::process::Command;

use reqwest::Method;
use serde_json::{Value, json};
use towpath_testkit::topics::Topics;
use towpath_testkit::{Process, Service, Services, free_port, wait_until, wait_until_eq};

use super::{Machine, TIMEOUT, lines, wait_lines};
use crate::programs::program;
use crate::sequence_load::unique_name;

/// Runs a command in the machine's folder, and returns its output.
async fn run(machine: &Machine, mut command: Command, arguments: &str) -> String {
    command
        .current_dir(machine.folder.path())
        .args(arguments.split(' '));
    let log = machine
        .folder
        .path()
        .join(format!("{}.log", arguments.replace([' ', '/'], "_")));
    let mut process = Process::spawn(command, log).unwrap();
    let status = process.wait(TIMEOUT).await.unwrap();
    let output = process.output().unwrap();
    assert!(status.success(), "{arguments}: {output}\n{}", machine.logs());
    output
}

async fn kcctl(machine: &Machine, arguments: &str) {
    let mut command = program("kcctl");
    command.args(["--cluster", &machine.rest.base]);
    run(machine, command, arguments).await;
}

async fn wait_conflict(machine: &Machine, name: &str) -> Value {
    let conflict = || async {
        let health = machine.rest.get(&format!("/connectors/{name}/health")).await;
        let reason = health["reasons"][0].clone();
        (health["verdict"] == "failing" && reason["code"] == "conflict").then_some(reason)
    };
    let found = wait_until("the conflict", TIMEOUT, conflict).await;
    found.unwrap_or_else(|error| panic!("{error}\n{}", machine.logs()))
}

async fn stop(machine: &Machine, name: &str) {
    let (status, body) = machine
        .rest
        .call(Method::PUT, &format!("/connectors/{name}/stop"), None)
        .await;
    assert!(status.is_success(), "{body}");
    wait_stopped(machine, name).await;
}

async fn wait_stopped(machine: &Machine, name: &str) {
    let stopped = Some(("STOPPED".to_owned(), Vec::new()));
    wait_until_eq(name, TIMEOUT, stopped, || machine.rest.states(name))
        .await
        .unwrap();
}

async fn restore(machine: &mut Machine, flags: &[&str]) {
    machine.stop().await;
    std::fs::remove_dir_all(machine.folder.path().join("control-plane")).unwrap();
    machine.start_towpath_with(flags).await;
}

/// Appends to the machine's input file until it has `count` lines.
fn write_up_to(machine: &Machine, count: usize) {
    let path = machine.folder.path().join("in.txt");
    let mut file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    let written = usize::try_from(file.metadata().unwrap().len()).unwrap();
    file.write_all(&lines(count).as_bytes()[written..]).unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn restored_source_and_trial_sink_wait_until_kafka_connect_has_stopped_them() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("ownership");
    let [mut old, mut new] = [(); 2].map(|()| Machine::new(services.kafka_bootstrap(), &name));
    let output = old.folder.path().join("out.txt");
    write_up_to(&old, 100);
    tokio::join!(old.start_java(), new.start_towpath());
    old.rest
        .create(
            "source",
            old.config("FileStreamSource", "in.txt", ("topic", &name)),
        )
        .await;
    old.rest
        .create(&name, old.config("FileStreamSink", "out.txt", ("topics", &name)))
        .await;
    wait_lines(&old, &output, 100).await;

    println!("the source moves, is backed up, and is rolled back");
    let move_source = format!("source --watch 1s --connect {}", old.rest.base);
    kcctl(&new, &format!("migrate run {move_source}")).await;
    kcctl(&new, "cluster backup saved").await;
    kcctl(&new, &format!("migrate rollback {move_source}")).await;
    assert!(!new.logs().contains("active elsewhere"), "{}", new.logs());

    println!("the backup is listed, and can be restored without starting anything");
    let listed = run(&new, program("towpath-control-plane"), "--list-backup saved").await;
    assert_eq!(
        listed,
        "NAME     STATE     CLASS\nsource   RUNNING   FileStreamSource\n"
    );
    restore(&mut new, &["--restore=saved", "--restore-stopped"]).await;
    wait_stopped(&new, "source").await;

    println!("neither the restored source nor a sink in production's group moves a record");
    restore(&mut new, &["--restore=saved"]).await;
    let mut trial = new.config("FileStreamSink", "trial.txt", ("topics", &name));
    trial["consumer.override.group.id"] = json!(format!("connect-{name}"));
    new.rest.create("trial", trial).await;
    let source = wait_conflict(&new, "source").await;
    assert!(
        source["fix"]
            .as_str()
            .unwrap()
            .contains("stop it in Kafka Connect"),
        "{source}"
    );
    let trial = wait_conflict(&new, "trial").await;
    assert!(
        new.rest
            .traces("trial")
            .await
            .contains(&format!("connector-consumer-{name}-0"))
    );
    write_up_to(&old, 200);
    wait_lines(&old, &output, 200).await;

    println!("the source starts automatically once it is stopped in Kafka Connect");
    stop(&old, "source").await;
    write_up_to(&old, 300);
    wait_lines(&old, &output, 300).await;

    println!("the sink takes over with the advised command");
    stop(&old, &name).await;
    let advice = trial["fix"].as_str().unwrap().split('`').nth(1).unwrap();
    kcctl(&new, advice.strip_prefix("kcctl ").unwrap()).await;
    write_up_to(&old, 400);
    let read = |path| std::fs::read_to_string(path).unwrap_or_default();
    let both = || async { read(output.clone()) + &read(new.folder.path().join("trial.txt")) };
    wait_until_eq("each line once", TIMEOUT, lines(400), both)
        .await
        .unwrap();
    tokio::join!(old.stop(), new.stop());
}

#[tokio::test(flavor = "multi_thread")]
async fn workers_with_different_control_plane_endpoints_recognize_each_others_tasks() {
    let services = Services::require(&[Service::Kafka]).await.unwrap();
    let name = unique_name("endpoints");
    let mut machine = Machine::new(services.kafka_bootstrap(), &name);
    let sink = |machine: &Machine, selector: &str| {
        let mut config = machine.config("FileStreamSink", "out.txt", ("topics", &name));
        config["consumer.override.group.id"] = json!(format!("{name}-sinks"));
        config["worker.selector"] = json!(selector);
        config
    };

    let topics = Topics::new(services.kafka_bootstrap());
    topics.create(&name, 1, "delete").await.unwrap();
    topics
        .write(&name, &[("k".to_owned(), Some("0".to_owned()))])
        .await
        .unwrap();
    machine.start_towpath().await;
    machine.rest.create("first", sink(&machine, "list!=new")).await;
    wait_lines(&machine, &machine.folder.path().join("out.txt"), 1).await;

    let settings = std::fs::read_to_string(machine.folder.path().join("worker.properties")).unwrap();
    let node = machine.control_plane[1].split_once('=').unwrap().1;
    let changes = format!(
        "control.plane.endpoints=http://{node}\nlisteners=http://127.0.0.1:{}\n\
         worker.admin.listener=127.0.0.1:0\nworker.labels=list=new\n",
        free_port().unwrap()
    );
    std::fs::write(machine.folder.path().join("new.properties"), settings + &changes).unwrap();
    let mut worker = program("towpath-worker");
    worker.arg("new.properties");
    machine.spawn(worker);

    machine.rest.create("second", sink(&machine, "list=new")).await;
    machine.rest.wait_running("second", 1).await;
    machine.stop().await;
}
