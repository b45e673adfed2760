//! `describe`.

use crate::kcctl::Kcctl;
use crate::recording::Recorded;
use crate::rest_server::RestServer;

const SRC: &str = "Name:       src
Type:       source
State:      RUNNING
Worker ID:  worker-1:8083
Config:
  connector.class:  FileStreamSource
  file:             /data/in.txt
  name:             src
  tasks.max:        1
  topic:            rec-topic
  value.converter:  org.apache.kafka.connect.storage.StringConverter
Tasks:
  0:
    State:      RUNNING
    Worker ID:  worker-1:8083
Topics:
  rec-topic
";

#[test]
fn a_connector_is_described_with_sorted_config_tasks_and_topics() {
    let server = RestServer::golden(&[Recorded::Src, Recorded::SrcStatus, Recorded::SrcTopics]);
    Kcctl::for_server(&server)
        .run(&["describe", "connector", "src"])
        .succeeds(SRC);
    Kcctl::for_server(&server)
        .run(&["describe", "connectors", "src", "--output-format", "text"])
        .succeeds(SRC);
}

#[test]
fn several_connectors_are_described_in_the_given_order() {
    let server = RestServer::golden(&[
        Recorded::Src,
        Recorded::SrcStatus,
        Recorded::SrcTopics,
        Recorded::Snk,
        Recorded::SnkStatus,
        Recorded::SnkTopics,
    ]);
    let output = Kcctl::for_server(&server).run(&["describe", "connectors", "snk", "src"]);
    assert!(
        output.stdout.starts_with("Name:       snk\n") && output.stdout.ends_with(SRC),
        "{}",
        output.stdout
    );
}

#[test]
fn patterns_choose_connectors_by_their_whole_names() {
    let server = RestServer::golden(&[
        Recorded::Names,
        Recorded::Src,
        Recorded::SrcStatus,
        Recorded::SrcTopics,
    ]);
    Kcctl::for_server(&server)
        .run(&["describe", "connectors", "-e", "s.c", "ead"])
        .succeeds(SRC);
}

#[test]
fn tasks_config_flag_shows_task_configs() {
    let server = RestServer::golden(&[
        Recorded::Src,
        Recorded::SrcStatus,
        Recorded::SrcTasks,
        Recorded::SrcTopics,
    ]);
    let output = Kcctl::for_server(&server).run(&["describe", "connector", "src", "--tasks-config"]);
    let tasks = output.stdout.split_once("Tasks:\n").unwrap().1;
    assert_eq!(
        tasks,
        "  0:
    State:            RUNNING
    Worker ID:        worker-1:8083
    Config:
      connector.class:  FileStreamSource
      file:             /data/in.txt
      name:             src
      task.class:       org.apache.kafka.connect.file.FileStreamSourceTask
      tasks.max:        1
      topic:            rec-topic
      value.converter:  org.apache.kafka.connect.storage.StringConverter
Topics:
  rec-topic
"
        .replace("State:            ", "State:              ")
        .replace("Worker ID:        ", "Worker ID:          ")
    );
}

#[test]
fn json_output_starts_with_the_fields_of_the_java_client() {
    let server = RestServer::golden(&[Recorded::Src, Recorded::SrcStatus, Recorded::SrcTopics]);
    Kcctl::for_server(&server)
        .run(&["describe", "connector", "src", "-o", "json"])
        .succeeds(
            r#"{
  "name" : "src",
  "config" : {
    "connector.class" : "FileStreamSource",
    "file" : "/data/in.txt",
    "tasks.max" : "1",
    "name" : "src",
    "topic" : "rec-topic",
    "value.converter" : "org.apache.kafka.connect.storage.StringConverter"
  },
  "tasks" : [ {
    "connector" : "src",
    "task" : 0
  } ],
  "type" : "source",
  "status" : {
    "connector" : {
      "state" : "RUNNING",
      "worker_id" : "worker-1:8083",
      "version" : "4.3.1"
    },
    "tasks" : [ {
      "id" : 0,
      "state" : "RUNNING",
      "worker_id" : "worker-1:8083",
      "version" : "4.3.1"
    } ]
  },
  "topics" : [ "rec-topic" ]
}
"#,
        );
}

#[test]
fn control_characters_in_a_trace_are_escaped() {
    let server = RestServer::start();
    let info = r#"{"name":"a","config":{},"tasks":[],"type":"sink"}"#;
    let status = r#"{"name":"a","type":"sink","tasks":[],
        "connector":{"state":"FAILED","worker_id":"w1","trace":"a.B: x\u001b[2J"}}"#;
    server.answer("GET /connectors/a", 200, info);
    server.answer("GET /connectors/a/status", 200, status);
    let output = Kcctl::for_server(&server).run(&["describe", "connector", "a"]);
    assert!(output.stdout.contains("a.B: x\\u{1b}[2J"), "{output:?}");
}

#[test]
fn a_failed_task_shows_its_trace() {
    let server = RestServer::golden(&[Recorded::BadSinkStatus]);
    server.answer(
        "GET /connectors/bad-sink",
        200,
        r#"{"name":"bad-sink","config":{"a":null},"tasks":[],"type":"sink"}"#,
    );
    server.answer(
        "GET /connectors/bad-sink/topics",
        403,
        r#"{"error_code":403,"message":"Topic tracking is disabled."}"#,
    );
    let output = Kcctl::for_server(&server).run(&["describe", "connector", "bad-sink"]);
    assert_eq!(output.code, 0, "{output:?}");
    let trace = "    Trace:      org.apache.kafka.connect.errors.ConnectException: Couldn't find or create file \
                 '/no/such/dir/out.txt' for FileStreamSinkTask\n";
    assert_eq!(output.stdout.matches(trace).count(), 2, "{}", output.stdout);
    assert!(
        output.stdout.contains("Config:\n  a:  null\n"),
        "{}",
        output.stdout
    );
    assert!(
        !output.stdout.contains("Topics"),
        "the server does not track them"
    );
}

#[test]
fn trace_is_shown_for_running_and_restarting_units() {
    let server = RestServer::golden(&[Recorded::Src, Recorded::SrcTopics]);
    server.answer(
        "GET /connectors/src/status",
        200,
        r#"{"name":"src","connector":{"state":"RUNNING","worker_id":"w:1","trace":"a.B: no answer\n"},"tasks":[
            {"id":0,"state":"RUNNING","worker_id":"w:1","trace":"a.B: Kafka is away\nCaused by: a.C: timeout\n"},
            {"id":1,"state":"RESTARTING","worker_id":"w:1","trace":"a.B: the disk is full\n"},
            {"id":2,"state":"RUNNING","worker_id":"w:1"}],"type":"source"}"#,
    );
    let output = Kcctl::for_server(&server).run(&["describe", "connector", "src"]);
    let connector = "State:      RUNNING\nWorker ID:  w:1\nTrace:      a.B: no answer\nConfig:\n";
    assert!(output.stdout.contains(connector), "{output:?}");
    let tasks = "Tasks:
  0:
    State:      RUNNING
    Worker ID:  w:1
    Trace:      a.B: Kafka is away
      Caused by: a.C: timeout
  1:
    State:      RESTARTING
    Worker ID:  w:1
    Trace:      a.B: the disk is full
  2:
    State:      RUNNING
    Worker ID:  w:1
Topics:
";
    assert!(output.stdout.contains(tasks), "{output:?}");
}

#[test]
fn connector_without_a_status_is_shown_as_unassigned() {
    let server = RestServer::golden(&[Recorded::Src, Recorded::SrcTopics]);
    let output = Kcctl::for_server(&server).run(&["describe", "connector", "src"]);
    assert!(
        output
            .stdout
            .starts_with("Name:   src\nType:   source\nState:  UNASSIGNED\nConfig:\n"),
        "{output:?}"
    );
}

#[test]
fn unknown_connector_error_lists_the_available_connectors() {
    let server = RestServer::golden(&[
        Recorded::Statuses,
        Recorded::Nope,
        Recorded::NopeStatus,
        Recorded::NopeTopics,
    ]);
    let output = Kcctl::for_server(&server).run(&["describe", "connector", "nope"]);
    assert_eq!((output.code, output.stdout.as_str()), (1, ""));
    let expected =
        "error: Connector nope not found. The following connector(s) are available:\n\n NAME           TYPE";
    assert!(output.stderr.starts_with(expected), "{}", output.stderr);
    assert!(
        output
            .stderr
            .contains("\n snk            sink     RUNNING   0: RUNNING, 1: RUNNING\n")
    );
}

#[test]
fn describe_plugin_lists_and_searches_config_keys() {
    let server = RestServer::golden(&[Recorded::FileSourceKeys]);
    let kcctl = Kcctl::for_server(&server);
    let output = kcctl.run(&["describe", "plugin", "FileStreamSource"]);
    let file = "\nName:           file\nType:           STRING\nRequired:       false\nDefault:        null\n\
                Documentation:  …\n\nName:           topic\n";
    assert!(output.stdout.starts_with(file), "{}", output.stdout);

    kcctl
        .run(&[
            "describe",
            "plugin",
            "FileStreamSource",
            "--search-name",
            "(?i)^BATCH",
        ])
        .succeeds(
            "\nName:           batch.size\nType:           INT\nRequired:       false\nDefault:        2000\n\
         Documentation:  …\n\n",
        );
    let json = kcctl
        .run(&[
            "describe",
            "plugin",
            "FileStreamSource",
            "--search",
            "^file$",
            "-o",
            "json",
        ])
        .stdout;
    let keys: serde_json::Value = serde_json::from_str(&json).unwrap();
    assert_eq!(
        (keys[0]["order_in_group"].as_i64(), keys.as_array().unwrap().len()),
        (Some(-1), 1)
    );
}

#[test]
fn describe_plugin_encodes_dollar_signs_and_reports_unknown_plugins() {
    let server = RestServer::golden(&[Recorded::UnknownPluginKeys]);
    server.answer("GET /connector-plugins/a.Cast%24Value/config", 200, "[]");
    let kcctl = Kcctl::for_server(&server);
    kcctl.run(&["describe", "plugin", "a.Cast$Value"]).succeeds("\n");
    kcctl
        .run(&["describe", "plugin", "nope.Nope"])
        .fails(1, "error: Unknown plugin nope.Nope.\n");
}

#[test]
fn search_options_are_mutually_exclusive() {
    let output = Kcctl::at("http://localhost:1").run(&[
        "describe",
        "plugin",
        "x",
        "--search",
        "a",
        "--search-name",
        "b",
    ]);
    assert_eq!(output.code, 2, "{output:?}");
}
