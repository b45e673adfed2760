//! `migrate` in situations that are hard to reproduce with real clusters. The end-to-end tests cover the move itself.

use serde_json::{Value, json};

use crate::kcctl::{Kcctl, Output};
use crate::rest_server::RestServer;

const STOP: &str = "PUT /connectors/a/stop";
const PREPARE: &str = "POST /connectors/a/prepare";
const RESUME: &str = "PUT /connectors/a/resume";
const ALTER: &str = "PATCH /connectors/a/offsets";
const VALIDATE: &str = "PUT /connector-plugins/Source/config/validate";

/// Two clusters that both have the source `a`.
struct Clusters {
    connect: RestServer,
    towpath: RestServer,
    kcctl: Kcctl,
}

impl Clusters {
    /// Each cluster reports the given states in sequence.
    fn new(connect: &[&str], towpath: &[&str]) -> Self {
        Self::with_password(connect, towpath, "secret")
    }

    fn with_password(connect: &[&str], towpath: &[&str], in_towpath: &str) -> Self {
        let connect = server(None, connect, "secret");
        let towpath = server(Some("0.1.0"), towpath, in_towpath);
        let keys = |keys: Value| json!({"error_count": 0, "configs": keys}).to_string();
        let key = |name, default| json!({"definition": {"name": name, "default_value": default}});
        connect.answer(
            VALIDATE,
            200,
            &keys(json!([key("batch", "1"), key("password", ""), key("unused", "")])),
        );
        towpath.answer(VALIDATE, 200, &keys(json!([key("batch", "2")])));
        Self {
            kcctl: Kcctl::for_server(&towpath),
            connect,
            towpath,
        }
    }

    /// A connector that runs in Kafka Connect. `there` and `here` are the validation responses of Kafka Connect and
    /// Towpath.
    fn validating(there: &Value, here: &Value) -> Self {
        let connect = server(None, &["RUNNING"], "secret");
        let towpath = server(Some("0.1.0"), &["STOPPED"], "secret");
        connect.answer(VALIDATE, 200, &there.to_string());
        towpath.answer(VALIDATE, 200, &here.to_string());
        Self {
            kcctl: Kcctl::for_server(&towpath),
            connect,
            towpath,
        }
    }

    fn interrupted(self, owner: &str) -> Self {
        let journal = json!({
            "connect": self.connect.url(), "towpath": self.towpath.url(),
            "connectors": {"a": {"owner": owner, "state": "RUNNING", "had_tasks": false, "is_finished": false}},
        });
        self.kcctl.write("journal", &journal.to_string());
        self
    }

    fn migrate(&self, args: &[&str]) -> Output {
        let (url, journal) = (self.connect.url(), self.kcctl.home("journal"));
        let scope = ["--connect", &url, "--journal", journal.to_str().unwrap()];
        self.kcctl.run(&[&["migrate"], args, &scope].concat())
    }

    #[track_caller]
    fn refuses(&self, args: &[&str], reason: &str) {
        let output = self.migrate(args);
        assert!(output.code == 1 && output.stderr.contains(reason), "{output:?}");
        assert_eq!([self.connect.changes(), self.towpath.changes()].concat(), [""; 0]);
    }
}

fn server(towpath_version: Option<&str>, states: &[&str], password: &str) -> RestServer {
    let server = RestServer::start();
    let get = |path: &str, body: Value| {
        server.answer(&format!("GET {path}"), 200, &body.to_string());
    };
    get(
        "/",
        json!({"version": "4.3.1", "kafka_cluster_id": "k", "towpath_version": towpath_version}),
    );
    get("/connectors", json!(["a"]));
    let config = json!({"connector.class": "Source", "password": password});
    get(
        "/connectors/a",
        json!({"name": "a", "type": "source", "config": config}),
    );
    let offset = json!({"partition": {"file": "f"}, "offset": {"from": server.url()}});
    get("/connectors/a/offsets", json!({"offsets": [offset]}));
    get("/connectors/a/topics", json!({"a": {"topics": ["t", "u"]}}));
    for state in states {
        get(
            "/connectors/a/status",
            json!({"name": "a", "connector": {"state": state}}),
        );
    }
    server.answer(STOP, 204, "").answer(RESUME, 202, "");
    server
}

/// Returns the verdict of a plan that has only one line, or else all its lines.
fn verdict(plan: &Output) -> &str {
    match plan.stdout.lines().collect::<Vec<_>>()[..] {
        [_heading, line] => line.rsplit("   ").next().unwrap(),
        _ => &plan.stdout,
    }
}

fn with_defaults(defaults: &[(&str, Option<&str>)]) -> Value {
    let key = |(name, default): &(&str, Option<&str>)| json!({"definition": {"name": name, "default_value": default}});
    let checked = json!({"key": "towpath.sample.checked", "message": "records match", "kind": "ADVISORY"});
    json!({"error_count": 0, "configs": Vec::from_iter(defaults.iter().map(key)), "warnings": [checked]})
}

#[test]
fn plan_is_one_line_that_names_the_first_differences() {
    let keys = [
        "first.long.key.name",
        "second.long.key.name",
        "third.long.key.name",
        "x",
        "y",
    ];
    let [there, here] = ["1", "2"].map(|default| with_defaults(&keys.map(|key| (key, Some(default)))));
    let clusters = Clusters::validating(&there, &here);

    let plan = clusters.migrate(&["plan"]);
    assert_eq!(
        (plan.code, verdict(&plan)),
        (
            0,
            "differs in `first.long.key.name`, `second.long.key.name`, `third.long.key.name` and 2 more"
        )
    );
    assert!(plan.stderr.contains("`--verbose`"), "{plan:?}");

    let lines: Value = serde_json::from_str(&clusters.migrate(&["plan", "-o", "json"]).stdout).unwrap();
    assert_eq!(lines[0]["differs_in"][4], "`y`");
    assert_eq!(lines[0]["differences"].as_array().unwrap().len(), 5);
    assert_eq!(lines[0]["sample"], "records match");
}

#[test]
fn default_that_only_one_cluster_declares_is_no_difference() {
    let there = with_defaults(&[("lsn.flush.mode", None), ("name.format", Some("a"))]);
    let here = with_defaults(&[("lsn.flush.mode", Some("connector")), ("name.format", None)]);
    let plan = Clusters::validating(&there, &here).migrate(&["plan"]);
    assert_eq!((verdict(&plan), plan.stderr.as_str()), ("ready", ""));
}

#[test]
fn slot_in_use_is_reported_only_if_the_original_is_stopped() {
    let mut here = with_defaults(&[]);
    for message in ["in use", "invalidated"] {
        let warning = json!({"key": "slot.name", "message": message, "kind": "ADVISORY"});
        here["warnings"].as_array_mut().unwrap().push(warning);
    }
    here["error_codes"] = json!({"in use": "resource-in-use"});

    let running = Clusters::validating(&here, &here);
    assert_eq!(verdict(&running.migrate(&["plan"])), "ready (1 warning)");
    let plan = running.migrate(&["plan", "--verbose"]);
    assert!(plan.stdout.contains("a: `slot.name`: invalidated"), "{plan:?}");

    let mut stopped = Clusters::validating(&here, &here);
    stopped.connect = server(None, &["STOPPED"], "secret");
    stopped.connect.answer(VALIDATE, 200, &here.to_string());
    let entry = json!({"owner": "connect", "state": "STOPPED", "had_tasks": false, "is_finished": true});
    let journal = json!({"connect": stopped.connect.url(), "towpath": stopped.towpath.url(), "connectors": {"a": entry}});
    stopped.kcctl.write("journal", &journal.to_string());
    assert_eq!(verdict(&stopped.migrate(&["plan"])), "ready (2 warnings)");
}

#[test]
fn plan_lists_differing_defaults_and_unknown_keys_without_secrets() {
    let output = Clusters::new(&["RUNNING"], &["STOPPED"]).migrate(&["plan", "--verbose"]);
    let remarks: Vec<_> = output
        .stdout
        .lines()
        .filter(|line| line.starts_with("a: "))
        .collect();
    assert_eq!(
        remarks,
        [
            "a: `batch` defaults to `1` in Kafka Connect and to `2` in Towpath",
            "a: `password` is set, but Towpath does not know it",
            "a: the record format was not checked: upgrade Towpath's workers",
        ]
    );
}

#[test]
fn plan_explains_a_default_that_changes_data_and_where_to_restore_it() {
    let class = "org.apache.kafka.connect.json.JsonConverter";
    let converter = json!({"definition": {"name": "value.converter", "default_value": class}});
    let answer = json!({"error_count": 0, "configs": [converter]});

    let output = Clusters::validating(&answer, &answer).migrate(&["plan", "--verbose"]);
    assert!(output.stdout.contains("differs in nulls"), "{output:?}");
    let remark = "a: in Towpath, a null in an optional field stays null; for the original behavior, set \
                  `value.converter.replace.null.with.default=true` on the workers\n";
    assert!(output.stdout.contains(remark), "{output:?}");
}

#[test]
fn unresolved_reference_blocks_migration_unless_accepted() {
    let warnings = json!([
        {"key": "region", "message": "not resolved", "kind": "UNRESOLVED"},
        {"key": "producer.metric.reporters", "message": "does nothing", "kind": "WORKER"},
        {"key": "towpath.sample.checked", "message": "records match", "kind": "ADVISORY"},
    ]);
    let clusters = Clusters::validating(
        &json!({"error_count": 0}),
        &json!({"error_count": 0, "warnings": warnings}),
    );
    clusters.refuses(&["run"], "`region`: not resolved");
    let plan = clusters.migrate(&["plan"]);
    assert!(
        plan.code == 1 && plan.stdout.contains("blocked by an unresolved reference"),
        "{plan:?}"
    );
    let plan = clusters.migrate(&["plan", "--verbose", "--accept-unresolved"]);
    let remarks =
        "a: `region`: not resolved\na: `producer.metric.reporters`: does nothing\na: records match\n";
    assert!(plan.code == 0 && plan.stdout.ends_with(remarks), "{plan:?}");
}

#[test]
fn conflict_blocks_migration_unless_the_connector_is_stopped() {
    for (state, code, plan) in [
        ("RUNNING", 1, "blocked by `slot`"),
        ("STOPPED", 0, "native   ready"),
    ] {
        let connect = server(None, &[state], "secret");
        let towpath = RestServer::start();
        let info = json!({"version": "4.3.1", "kafka_cluster_id": "k", "towpath_version": "0.1.0"});
        towpath
            .answer("GET /", 200, &info.to_string())
            .answer("GET /connectors", 200, "[]");
        for request in ["GET /connectors/a", "GET /connectors/a/status"] {
            towpath.answer(
                request,
                404,
                r#"{"error_code": 404, "message": "Connector a not found"}"#,
            );
        }
        connect.answer(VALIDATE, 200, r#"{"error_count": 0}"#);
        towpath.answer(VALIDATE, 200, &crate::warnings::conflict());
        let clusters = Clusters {
            kcctl: Kcctl::for_server(&towpath),
            connect,
            towpath,
        };
        let output = clusters.migrate(&["plan", "--verbose"]);
        let is_shown = output.stdout.contains(plan) && output.stdout.contains("uses the same slot");
        assert!(output.code == code && is_shown, "{output:?}");
    }
}

#[test]
fn the_plan_of_a_blocked_connector_lists_each_problem_and_warning_once() {
    let warnings = json!([
        {"key": "encrypt", "message": "not supported", "kind": "BLOCKING"},
        {"key": "colour", "message": "unknown key", "kind": "UNKNOWN"},
        {"key": "region", "message": "not resolved", "kind": "UNRESOLVED"},
    ]);
    let configs = json!([{"value": {"name": "encrypt", "errors": ["refused"]}}]);
    let clusters = Clusters::validating(
        &json!({"error_count": 0}),
        &json!({"error_count": 1, "configs": configs, "warnings": warnings}),
    );
    clusters.refuses(&["run", "--accept-unresolved"], "`encrypt`: refused");

    let problems = "blocked by `encrypt`, an unresolved reference\n\
        a: `encrypt`: refused\n\
        a: `region`: not resolved; fix this on Towpath's workers, or pass `--accept-unresolved` if the text is intended\n";
    let plan = clusters.migrate(&["plan"]);
    assert!(plan.code == 1 && plan.stdout.ends_with(problems), "{plan:?}");
    let plan = clusters.migrate(&["plan", "--verbose"]);
    assert!(
        plan.stdout
            .ends_with(&format!("{problems}a: `colour`: unknown key\n")),
        "{plan:?}"
    );
}

#[test]
fn different_default_converter_blocks_migration_unless_accepted() {
    let with = |class: Value| json!({"error_count": 0, "configs": [{"definition": {"name": "value.converter", "default_value": class}}]});
    let here = with(json!("a.JsonConverter"));
    let clusters = Clusters::validating(&with(json!("b.AvroConverter")), &here);
    clusters.refuses(&["run"], "--accept-other-converter");
    let plan = clusters.migrate(&["plan", "--verbose", "--accept-other-converter"]);
    assert!(
        plan.code == 0 && plan.stdout.contains("`b.AvroConverter`"),
        "{plan:?}"
    );
    for same_or_unknown in [json!("a.JsonConverter"), json!("JsonConverter"), Value::Null] {
        let plan = Clusters::validating(&with(same_or_unknown), &here).migrate(&["plan"]);
        assert_eq!(plan.code, 0, "{plan:?}");
    }
}

#[test]
fn sample_that_could_not_be_checked_is_reported_and_does_not_block_migration() {
    let valid = json!({"error_count": 0});
    let clusters = Clusters::validating(&valid, &valid);
    let topics = "GET /connectors/a/topics";
    clusters
        .connect
        .answer(topics, 403, r#"{"message": "Topic tracking is disabled."}"#);
    for reason in [
        "upgrade Towpath's workers",
        "Kafka Connect does not report the connector's topics",
    ] {
        let plan = clusters.migrate(&["plan", "--verbose"]);
        let remark = format!("a: the record format was not checked: {reason}");
        assert!(plan.code == 0 && plan.stdout.contains(&remark), "{plan:?}");
    }
    let asked = clusters.towpath.asked();
    assert!(
        asked
            .iter()
            .any(|asked| asked.body.contains(r#""towpath.sample.topics":"t,u""#))
    );
}

#[test]
fn resumed_migration_copies_offsets_only_if_towpath_has_not_taken_over() {
    for (owner, changes) in [
        ("connect", &[STOP, PREPARE, ALTER, RESUME][..]),
        ("towpath", &[RESUME]),
    ] {
        let clusters = Clusters::new(&["STOPPED"], &["STOPPED", "STOPPED", "RUNNING"]).interrupted(owner);
        clusters.towpath.answer(ALTER, 200, r#"{"message": "done"}"#);
        let output = clusters.migrate(&["run", "--watch=1ms"]);
        assert_eq!(output.code, 0, "{output:?}");
        assert_eq!(clusters.towpath.changes(), changes);
    }
}

#[test]
fn connector_resumes_in_kafka_connect_if_towpath_rejects_its_offsets() {
    let clusters = Clusters::new(&["RUNNING", "STOPPED", "RUNNING"], &["STOPPED"]);
    clusters
        .towpath
        .answer(ALTER, 500, r#"{"message": "bad offset"}"#);
    let output = clusters.migrate(&["run", "--watch=1ms"]);
    assert!(
        output.code == 1 && output.stderr.contains("bad offset"),
        "{output:?}"
    );
    assert_eq!(clusters.connect.changes(), [STOP, RESUME]);
    assert_eq!(clusters.towpath.changes(), [STOP, PREPARE, ALTER]);
}

#[test]
fn migration_of_an_already_failed_connector_rolls_back_completely() {
    let clusters = Clusters::new(&[], &["STOPPED", "STOPPED", "FAILED"]);
    let failed =
        json!({"name": "a", "connector": {"state": "RUNNING"}, "tasks": [{"id": 0, "state": "FAILED"}]});
    let stopped = json!({"name": "a", "connector": {"state": "STOPPED"}});
    for status in [&failed, &stopped, &failed] {
        clusters
            .connect
            .answer("GET /connectors/a/status", 200, &status.to_string());
    }
    for server in [&clusters.connect, &clusters.towpath] {
        server.answer(ALTER, 200, r#"{"message": "done"}"#);
    }
    let output = clusters.migrate(&["run", "--watch=1ms"]);
    assert!(
        output.code == 1 && !output.stderr.contains("unfinished"),
        "{output:?}"
    );
    assert_eq!(clusters.connect.changes(), [STOP, ALTER, RESUME]);
    let plan = clusters.migrate(&["plan", "--verbose"]);
    assert!(
        plan.stdout.contains("a: it has failed in Kafka Connect"),
        "{plan:?}"
    );
}

#[test]
fn migration_is_refused_if_it_could_lose_offsets_or_config() {
    let (running, stopped) = (&["RUNNING"], &["STOPPED"]);
    Clusters::new(running, running)
        .interrupted("towpath")
        .refuses(&["run"], "active in both");
    Clusters::new(stopped, stopped).refuses(&["run"], "where it ran last");
    Clusters::with_password(running, stopped, "other").refuses(&["run"], "different configurations");
    Clusters::with_password(stopped, running, "[hidden]").refuses(&["rollback"], "hides its configuration");
}

#[test]
fn migration_rejects_a_wrong_connector_journal_or_cluster() {
    let mut clusters = Clusters::new(&["RUNNING"], &["STOPPED"]);
    clusters.refuses(&["run", "a", "b"], "no connector \"b\"");
    clusters.kcctl.write("journal", "{");
    clusters.refuses(&["run"], "`HOME/journal` cannot be used");
    clusters
        .kcctl
        .write("journal", r#"{"connect": "x", "towpath": "y", "connectors": {}}"#);
    clusters.refuses(&["run"], "a migration from x to y");
    let lock = std::fs::File::open(clusters.kcctl.home("journal.lock")).unwrap();
    lock.lock().unwrap();
    clusters.refuses(&["run"], "another `kcctl migrate`");
    clusters.kcctl = Kcctl::for_server(&clusters.connect);
    clusters.refuses(&["run"], "is not Towpath");
    clusters.connect = RestServer::golden(&[]);
    clusters.kcctl = Kcctl::for_server(&clusters.towpath);
    clusters.refuses(&["run"], "but Towpath uses \"k\"");
}

#[test]
fn unreachable_kafka_connect_is_reported_with_its_own_option() {
    let clusters = Clusters::new(&["RUNNING"], &["STOPPED"]);
    let closed = format!("http://127.0.0.1:{}", towpath_testkit::free_port().unwrap());

    for (command, code) in [("shadow", 2), ("plan", 1)] {
        let output = clusters.kcctl.run(&["migrate", command, "--connect", &closed]);
        let stderr = &output.stderr;
        assert_eq!(output.code, code, "{output:?}");
        assert!(
            stderr.contains("`--connect`") && !stderr.contains("--cluster"),
            "{stderr}"
        );
    }
}

#[test]
fn shadow_does_not_start_with_a_mistyped_key_or_field() {
    let unknown = |key| json!({"key": key, "message": "unknown key", "kind": "UNKNOWN"});
    let answer = |keys: Value| json!({"error_count": 0, "warnings": keys});
    let source = answer(json!([unknown("tpoic"), unknown("file"), unknown("password")]));
    let clusters = Clusters::validating(&json!({}), &source);
    let sink = json!({"name": "b", "type": "sink", "config": {"connector.class": "Sink"}});
    let status = json!({"name": "b", "connector": {"state": "RUNNING"}});
    let connect = &clusters.connect;
    connect.answer("GET /connectors", 200, r#"["a", "b"]"#);
    connect.answer("GET /connectors/b", 200, &sink.to_string());
    connect.answer("GET /connectors/b/status", 200, &status.to_string());
    let towpath = &clusters.towpath;
    let sink = answer(json!([unknown("tpoic"), unknown("flie")]));
    towpath.answer(
        "PUT /connector-plugins/Sink/config/validate",
        200,
        &sink.to_string(),
    );
    let url = connect.url();
    let shadow = |option: &str| {
        clusters
            .kcctl
            .run(&["migrate", "shadow", "--connect", &url, option])
    };

    for (option, error) in [
        // Kafka Connect's first listing has only `a`.
        ("--set=file=f", "`--set file` for connector \"a\": unknown key"),
        ("--set=tpoic=t", "`--set tpoic` for connector \"a\": unknown key"),
        (
            "--scratch=flie=f",
            "`--scratch flie` for connector \"b\": unknown key",
        ),
        ("--ignore=after.total", "no such field"),
    ] {
        let output = shadow(option);
        assert!(output.code == 2 && output.stderr.contains(error), "{output:?}");
    }
    assert_eq!(towpath.changes(), [""; 0]);
    assert!(
        towpath
            .asked()
            .iter()
            .any(|asked| asked.body.contains(r#""flie":"f""#))
    );

    // The sink knows this key, and the source's own unknown key is no error.
    for name in ["a", "b"] {
        let readable = json!(towpath_wire::v1::Shadow {
            connector: name.to_owned(),
            id: "1".to_owned(),
            state: "READABLE".to_owned(),
            ..Default::default()
        });
        towpath.answer(
            &format!("POST /connectors/{name}/shadow"),
            202,
            &readable.to_string(),
        );
    }
    let output = shadow("--set=file=f");
    let warning = "`--set file` for connector \"a\": unknown key";
    assert!(output.code == 0 && output.stderr.contains(warning), "{output:?}");
}

#[test]
fn rollback_does_not_silently_overwrite_changes_in_kafka_connect() {
    let moved = |clusters: Clusters| {
        let entry = json!({
            "owner": "towpath", "state": "RUNNING", "had_tasks": false, "is_finished": true, "config": 1, "offsets": 1,
        });
        let journal = json!({"connect": clusters.connect.url(), "towpath": clusters.towpath.url(), "connectors": {"a": entry}});
        clusters.kcctl.write("journal", &journal.to_string());
        clusters
    };
    moved(Clusters::with_password(&["STOPPED"], &["RUNNING"], "other")).refuses(&["rollback"], "was edited");
    let clusters = moved(Clusters::new(
        &["STOPPED", "STOPPED", "RUNNING"],
        &["RUNNING", "STOPPED"],
    ));
    let output = clusters.migrate(&["rollback", "--watch=1ms", "--offsets-from=connect"]);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(clusters.connect.changes(), [STOP, RESUME]);

    // Kafka Connect's offsets may be weeks old, so the user must choose explicitly.
    let clusters = moved(Clusters::new(&["STOPPED"], &["RUNNING", "STOPPED", "RUNNING"]));
    let output = clusters.migrate(&["rollback", "--watch=1ms"]);
    assert!(
        output.code == 1 && output.stderr.contains("changed in both clusters"),
        "{output:?}"
    );
    assert_eq!(clusters.connect.changes(), [STOP]);
    assert_eq!(clusters.towpath.changes(), [STOP, RESUME]);

    let clusters = moved(Clusters::new(
        &["STOPPED", "STOPPED", "RUNNING"],
        &["RUNNING", "STOPPED"],
    ));
    clusters.connect.answer(ALTER, 200, r#"{"message": "done"}"#);
    let output = clusters.migrate(&["rollback", "--watch=1ms", "--offsets-from=towpath"]);
    assert_eq!(output.code, 0, "{output:?}");
    assert_eq!(clusters.connect.changes(), [STOP, ALTER, RESUME]);
}

#[test]
fn failed_migration_rolls_back_even_if_both_clusters_have_new_offsets() {
    let clusters = Clusters::new(&["STOPPED", "RUNNING"], &["STOPPED", "FAILED", "STOPPED"]);
    let entry = json!({"owner": "towpath", "state": "RUNNING", "had_tasks": false, "is_finished": false, "offsets": 1});
    let journal = json!({"connect": clusters.connect.url(), "towpath": clusters.towpath.url(), "connectors": {"a": entry}});
    clusters.kcctl.write("journal", &journal.to_string());
    let output = clusters.migrate(&["run", "--watch=1ms"]);
    assert!(
        output.code == 1 && !output.stderr.contains("could not be restored"),
        "{output:?}"
    );
    assert_eq!(clusters.connect.changes(), [RESUME]);
}
