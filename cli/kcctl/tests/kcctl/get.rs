//! `info` and `get`.

use crate::kcctl::Kcctl;
use crate::recording::Recorded;
use crate::rest_server::RestServer;

#[test]
fn info_shows_versions_and_ids() {
    let server = RestServer::golden(&[]);
    Kcctl::for_server(&server).run(&["info"]).succeeds(
        "URL:               http://CLUSTER\n\
         Version:           4.3.1\n\
         Commit:            26b251a451ce941d\n\
         Kafka Cluster ID:  CLUSTERID\n",
    );
}

#[test]
fn info_shows_the_towpath_version_if_present() {
    let server = RestServer::start();
    server.answer(
        "GET /",
        200,
        r#"{"version":"4.3.1","commit":"c","kafka_cluster_id":"k","towpath_version":"0.1.0"}"#,
    );
    let output = Kcctl::for_server(&server).run(&["info"]);
    assert!(
        output.stdout.ends_with("Towpath Version:   0.1.0\n"),
        "{}",
        output.stdout
    );
    Kcctl::for_server(&server).run(&["info", "-o", "yaml"]).succeeds(
        "url: http://CLUSTER\nversion: 4.3.1\ncommit: c\nkafka_cluster_id: k\ntowpath_version: 0.1.0\n",
    );
}

#[test]
fn connectors_are_sorted_by_type_and_name() {
    let server = RestServer::golden(&[Recorded::Statuses]);
    Kcctl::for_server(&server).run(&["get", "connectors"]).succeeds(
        "\n NAME           TYPE     STATE     TASKS\n \
         snk            sink     RUNNING   0: RUNNING, 1: RUNNING\n \
         lead           source   RUNNING   0: RUNNING\n \
         src            source   RUNNING   0: RUNNING\n \
         with%percent   source   RUNNING   0: RUNNING\n \
         with/slash     source   RUNNING   0: RUNNING\n\n",
    );
}

#[test]
fn a_running_task_with_a_trace_gets_a_warning_and_the_table_is_unchanged() {
    let server = RestServer::golden(&[]);
    server.answer(
        "GET /connectors?expand=status",
        200,
        r#"{"a":{"status":{"name":"a","connector":{"state":"RUNNING"},"type":"sink","tasks":[
            {"id":0,"state":"FAILED","trace":"failed"},{"id":1,"state":"RUNNING"},
            {"id":2,"state":"RUNNING","trace":"a.DataException: it skips records\nCaused by: b"}]}}}"#,
    );
    let output = Kcctl::for_server(&server).run(&["get", "connectors"]);
    assert!(
        output.code == 0 && output.stdout.ends_with(" 0: FAILED, 1: RUNNING, 2: RUNNING\n\n"),
        "{output:?}"
    );
    assert_eq!(
        output.stderr,
        "warning: a: task 2 is RUNNING, but reports: it skips records\n"
    );
}

#[test]
fn empty_connector_list_prints_only_the_header() {
    let server = RestServer::golden(&[]);
    server.answer("GET /connectors?expand=status", 200, "{}");
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["get", "connectors"])
        .succeeds("\n NAME   TYPE   STATE   TASKS\n\n");
    kcctl.run(&["get", "connectors", "-o", "json"]).succeeds("[ ]\n");
}

#[test]
fn get_connectors_json_prints_the_rest_status_objects() {
    let server = RestServer::golden(&[]);
    server.answer(
        "GET /connectors?expand=status",
        200,
        r#"{"a":{"status":{"name":"a","connector":{"state":"RUNNING","worker_id":"w:1","version":null},
            "tasks":[{"id":0,"state":"FAILED","worker_id":"w:1","trace":"t"}],"type":"sink","new":1}},"gone":{}}"#,
    );
    Kcctl::for_server(&server)
        .run(&["get", "connectors", "--output=json"])
        .succeeds(
            r#"[ {
  "name" : "a",
  "connector" : {
    "state" : "RUNNING",
    "worker_id" : "w:1"
  },
  "tasks" : [ {
    "id" : 0,
    "state" : "FAILED",
    "worker_id" : "w:1",
    "trace" : "t"
  } ],
  "type" : "sink"
} ]
"#,
        );
}

#[test]
fn get_plugins_filters_by_type_and_marks_missing_versions() {
    let server = RestServer::golden(&[Recorded::Plugins]);
    Kcctl::for_server(&server)
        .run(&["get", "plugins", "--types=SOURCE,sink"])
        .succeeds(
            "\n TYPE     CLASS                                                       VERSION\n \
         sink     org.apache.kafka.connect.file.FileStreamSinkConnector       4.3.1\n \
         source   org.apache.kafka.connect.file.FileStreamSourceConnector     4.3.1\n \
         source   org.apache.kafka.connect.mirror.MirrorCheckpointConnector   4.3.1\n \
         source   org.apache.kafka.connect.mirror.MirrorHeartbeatConnector    4.3.1\n \
         source   org.apache.kafka.connect.mirror.MirrorSourceConnector       4.3.1\n\n",
        );
    let server = RestServer::golden(&[]);
    server.answer(
        "GET /connector-plugins?connectorsOnly=false",
        200,
        r#"[{"class":"x.Y","type":"predicate"}]"#,
    );
    let output = Kcctl::for_server(&server).run(&["get", "plugins", "-t", "predicate"]);
    output.succeeds("\n TYPE        CLASS   VERSION\n predicate   x.Y     n/a\n\n");
}

#[test]
fn get_plugins_lists_all_types_by_default() {
    let server = RestServer::golden(&[Recorded::Plugins]);
    let output = Kcctl::for_server(&server).run(&["get", "plugins"]);
    assert_eq!((output.code, output.stdout.lines().count()), (0, 53 + 3));
}

#[test]
fn get_offsets_prints_json_in_the_rest_api_format() {
    let server = RestServer::golden(&[Recorded::SrcOffsets, Recorded::SnkOffsets]);
    let kcctl = Kcctl::for_server(&server);
    let source = r#"{
  "offsets" : [ {
    "partition" : {
      "filename" : "/data/in.txt"
    },
    "offset" : {
      "position" : 14
    }
  } ]
}
"#;
    kcctl.run(&["get", "offsets", "src"]).succeeds(source);
    let both = kcctl.run(&["get", "offsets", "src", "snk", "src"]).stdout;
    assert!(
        both.starts_with(source) && both.matches("\"offsets\"").count() == 2,
        "{both}"
    );
    kcctl
        .run(&["get", "offsets", "src", "snk", "-o", "table"])
        .succeeds(
            "\n NAME   PARTITION                                         OFFSET\n \
         src    {\"filename\":\"/data/in.txt\"}                       {\"position\":14}\n \
         snk    {\"kafka_partition\":0,\"kafka_topic\":\"rec-topic\"}   {\"kafka_offset\":30}\n\n",
        );
    kcctl.run(&["get", "offsets", "src", "snk", "-o", "yaml"]).succeeds(
        "offsets:\n- partition:\n    filename: /data/in.txt\n  offset:\n    position: 14\n---\n\
         offsets:\n- partition:\n    kafka_partition: 0\n    kafka_topic: rec-topic\n  offset:\n    kafka_offset: 30\n",
    );
}

#[test]
fn name_completions_are_printed_on_one_line() {
    let server = RestServer::golden(&[Recorded::Names, Recorded::Statuses, Recorded::Plugins]);
    let kcctl = Kcctl::for_server(&server);
    kcctl
        .run(&["connector-name-completions"])
        .succeeds("snk with/slash src lead with%percent\n");
    kcctl
        .run(&["task-name-completions"])
        .succeeds("lead/0 snk/0 snk/1 src/0 with%percent/0 with/slash/0\n");
    let plugins = kcctl.run(&["plugin-name-completions"]).stdout;
    assert!(
        plugins.starts_with("org.apache.kafka.connect.file.FileStreamSinkConnector org."),
        "{plugins}"
    );
    assert_eq!(plugins.lines().count(), 1);
}
