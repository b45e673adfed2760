//! `replicate` and the other pipeline commands. The planning is tested in `control-plane/pipelines`.

mod ordered;
mod pipelines;
mod strimzi;
mod wait;

use serde::Serialize;
use serde_json::{Value, json};
use towpath_types::Protocol;
use towpath_wire::v1;

use crate::grpc_server::GrpcServer;
use crate::kcctl::{Kcctl, Output};
use crate::rest_server::RestServer;

const CHECK: &str = "POST /pipelines/shop/check";
const CREATE: &str = "PUT /pipelines/shop";
const DESCRIBE: &str = "GET /pipelines/shop";
const STORED: &str = "GET /connectors?expand=info&expand=target_state";
const FROM: &str = "postgresql://cdc:hunter%402@db/shop";
const TO: &str = "postgres://app:${file:/etc/a@b:key}@copy:5433/copy";

/// A mock cluster.
struct Cluster(RestServer);

impl Cluster {
    fn with(request: &str, status: u16, body: &impl Serialize) -> Self {
        let cluster = Self(RestServer::start());
        cluster.answer(request, status, body);
        cluster
    }

    fn answer(&self, request: &str, status: u16, body: &impl Serialize) -> &Self {
        self.0.answer(request, status, &json!(body).to_string());
        self
    }

    /// Runs kcctl with the words of `line`.
    fn run(&self, line: &str) -> Output {
        Kcctl::for_server(&self.0).run(&Vec::from_iter(line.split_whitespace()))
    }

    fn replicate(&self, options: &str) -> Output {
        let output = self.run(&format!("replicate shop --from {FROM} --to {TO} {options}"));
        assert!(!format!("{output:?}").contains("hunter"), "{output:?}");
        output
    }

    fn bodies(&self, request: &str) -> Vec<Value> {
        let asked = self
            .0
            .asked()
            .into_iter()
            .filter(|asked| asked.request == request);
        asked
            .map(|asked| serde_json::from_str(&asked.body).unwrap())
            .collect()
    }
}

/// A valid plan with these actions for the source and the sink.
fn plan([source, sink]: [&str; 2]) -> v1::PipelinePlan {
    let connector = |name: &str, action: &str, config: &[(&str, Option<&str>)]| v1::PlannedConnector {
        name: name.into(),
        action: action.into(),
        config: Vec::from_iter(config.iter().map(|&(key, value)| v1::PlannedSetting {
            key: key.into(),
            value: value.map(Into::into),
        })),
    };
    let source_config = [("connector.class", Some("Postgres")), ("database.password", None)];
    let sink_config = [
        ("connector.class", Some("JdbcSink")),
        ("tasks.max", Some("3")),
        ("connector.plugin.version", Some("1.10")),
        ("on", Some("no")),
    ];
    v1::PipelinePlan {
        is_valid: true,
        connectors: vec![
            connector("shop-source", source, &source_config),
            connector("shop-sink", sink, &sink_config),
        ],
        tables: vec!["public.orders".into()],
        ..Default::default()
    }
}

fn finding(severity: &str, code: &str, connector: &str, message: &str, fix: &str) -> v1::PipelineFinding {
    v1::PipelineFinding {
        severity: severity.into(),
        code: code.into(),
        connector: connector.into(),
        message: message.into(),
        fix: fix.into(),
        ..v1::PipelineFinding::default()
    }
}

fn invalid(findings: Vec<v1::PipelineFinding>) -> v1::PipelinePlan {
    v1::PipelinePlan {
        findings,
        ..Default::default()
    }
}

fn table(name: &str, state: &str, loaded_rows: u64) -> v1::CopyTable {
    let if_parked = |text: &str| (state == "PARKED").then(|| text.to_owned());
    v1::CopyTable {
        name: format!("public.{name}"),
        state: state.into(),
        loaded_rows,
        reason: if_parked("a view uses it"),
        fix: if_parked("drop the view"),
        ..Default::default()
    }
}

fn pipeline(tables: Vec<v1::CopyTable>) -> v1::Pipeline {
    v1::Pipeline {
        name: "shop".into(),
        ordered: true,
        source: "shop-source".into(),
        source_url: "postgresql://db/shop".into(),
        verdict: "DEGRADED".into(),
        state: "RUNNING".into(),
        targets: vec![v1::PipelineTarget {
            sink: "shop-sink".into(),
            url: "mysql://db/copy".into(),
            tables,
            ..Default::default()
        }],
        ..Default::default()
    }
}

/// Returns the configurations that `kcctl apply` creates from these documents.
fn applied(documents: &str, options: &[&str]) -> Vec<Value> {
    let cluster = Cluster::with(STORED, 200, &json!({}));
    cluster
        .answer("GET /connectors?expand=info", 200, &json!({}))
        .answer("POST /connectors", 201, &json!({}));
    for class in ["Postgres", "JdbcSink"] {
        cluster.answer(
            &format!("PUT /connector-plugins/{class}/config/validate"),
            200,
            &json!({"error_count": 0}),
        );
    }
    let apply = [&["apply", "-f", "-", "--quiet"], options].concat();
    Kcctl::for_server(&cluster.0)
        .run_with(&apply, documents, &[])
        .succeeds("");
    Vec::from_iter(
        cluster
            .bodies("POST /connectors")
            .iter()
            .map(|body| body["config"].clone()),
    )
}

#[track_caller]
fn assert_reports(output: &Output, code: i32, parts: &[&str]) {
    assert_eq!(output.code, code, "{output:?}");
    for part in parts {
        assert!(output.stderr.contains(part), "{part}: {output:?}");
    }
}

#[test]
fn replicate_sends_its_options_and_waits_for_a_restarting_worker() {
    let cluster = Cluster(RestServer::start());
    cluster.0.refuse(
        CREATE,
        503,
        "no-worker",
        "No worker is connected to handle the request",
    );
    for actions in [["CREATE"; 2], ["KEEP", "UPDATE"]] {
        cluster.answer(CREATE, 200, &plan(actions));
    }
    let options = "--keep-dropped --cast=t.a=text --tables=a,b --exclude-tables=c --source-config=k=1 \
        --source-config=k=x=2 --sink-config=empty= --lockstep";
    cluster.replicate(options).succeeds(
        "Created connector shop-source\nCreated connector shop-sink\n\
         To check the copy, run `kcctl verify shop-source --sink shop-sink`\n",
    );
    let expected = json!({
        "source_url": FROM, "target_urls": [TO], "tables": ["a,b"], "exclude_tables": ["c"], "ordered": true,
        "keep_dropped": true, "casts": ["t.a=text"], "tasks": 1, "source_config": {"k": "x=2"},
        "sink_config": {"empty": "", "copy.lockstep": "true"},
        "allow_existing": false, "return_findings": true,
        "conditions": [], "target_schemas": [], "embeds": [], "exclude_columns": [], "masks": [], "update_rules": null,
    });
    assert_eq!(cluster.bodies(CREATE)[1], expected);
    cluster
        .replicate("-o yaml")
        .succeeds("- name: shop-source\n  action: unchanged\n- name: shop-sink\n  action: updated\n");
}

#[test]
fn usage_errors_do_not_print_a_password() {
    let valid = ["replicate", "shop", "--from", FROM, "--to", TO];
    for args in [
        vec![FROM],
        vec!["replicate", "shop", FROM],
        [&valid[..], &["--tasks", FROM]].concat(),
        [&valid[..], &["--sink-config", "connection.password", "hunter2"]].concat(),
        [&valid[..], &["--sink-config", "hunter2"]].concat(),
        vec!["replicate", FROM, "--from", FROM, "--to", TO],
        vec!["replicate", "shop.eu", "--from", FROM, "--to", TO],
    ] {
        let output = Kcctl::for_server(&RestServer::start()).run(&args);
        assert!(
            output.code == 2 && !output.stderr.contains("hunter"),
            "{output:?}"
        );
    }
}

#[test]
fn refusals_have_their_own_message_and_exit_code() {
    for (code, exit, start) in [
        ("invalid-request", 2, ""),
        ("differs", 1, ""),
        ("used-topics", 1, ""),
        (
            "of-a-later-release",
            1,
            "nothing was created: the checks found 1 problem(s)\n  ",
        ),
    ] {
        let cluster = Cluster::with(
            CREATE,
            200,
            &invalid(vec![finding("ERROR", code, "", "wrong", "fix it")]),
        );
        cluster
            .replicate("")
            .fails(exit, &format!("error: {start}wrong\nhint: fix it\n"));
    }
}

#[test]
fn failed_checks_list_each_problem_and_each_fix_once() {
    let plan = invalid(vec![
        finding(
            "ERROR",
            "occupied-target",
            "shop-sink",
            "a has rows",
            "empty them",
        ),
        finding("WARNING", "check", "shop-source", "\u{1b}[2J\nslow", ""),
        finding(
            "ERROR",
            "occupied-target",
            "shop-sink",
            "b has rows",
            "empty them",
        ),
    ]);
    Cluster::with(CREATE, 200, &plan).replicate("").fails(
        1,
        "warning: shop-source: \\u{1b}[2J slow\nerror: nothing was created: the checks found 2 problem(s)\n  \
         shop-sink: a has rows\n  shop-sink: b has rows\nhint: empty them\n",
    );
}

#[test]
fn script_is_the_whole_output_even_if_quiet() {
    let mut plan = invalid(vec![finding(
        "ERROR",
        "check",
        "shop-source",
        "t cannot be read",
        "",
    )]);
    plan.script = "GRANT SELECT ON t TO cdc;".into();
    let cluster = Cluster::with(CREATE, 200, &plan);
    for (options, start) in [("--ordered --quiet", ""), ("--ordered -o yaml", "script: ")] {
        let output = cluster.replicate(options);
        assert_reports(&output, 1, &["t cannot be read", "psql"]);
        assert_eq!(output.stdout, format!("{start}{}\n", plan.script));
    }
}

#[test]
fn dry_run_prints_files_without_passwords_that_apply_accepts() {
    let mut plan = plan(["KEEP"; 2]);
    plan.script = "GRANT SELECT ON t TO cdc;".into();
    let cluster = Cluster::with(CHECK, 200, &plan);
    let reference = "${env:SHOP_SOURCE_DATABASE_PASSWORD}";
    for options in ["--dry-run", "--dry-run -o json"] {
        let output = cluster.replicate(options);
        assert_reports(&output, 0, &[reference, &plan.script]);
        let configs = applied(&output.stdout, &[]);
        assert_eq!(configs[0]["database.password"], reference);
        assert_eq!(configs[1]["connector.plugin.version"], "1.10");
    }
    assert_eq!(cluster.0.changes(), [CHECK; 2]);
}

#[test]
fn older_server_is_named_as_the_reason_for_a_rejected_field() {
    let message = "The body is not a valid request: unknown field `masks`, expected one of `conditions`";
    let cluster = Cluster::with(CREATE, 400, &json!({"error_code": 400, "message": message}));
    let output = cluster.replicate("--ordered --mask=t.a --where=t:id=1");
    assert_reports(&output, 1, &["too old for this kcctl", "hint: upgrade"]);

    let body = &cluster.bodies(CREATE)[0];
    assert_eq!(body["masks"], json!(["t.a"]));
    assert_eq!(body["conditions"], json!(["t:id=1"]));
    assert_eq!(body.get("adopt"), None, "the previous release rejects it");
}

#[test]
fn new_options_are_sent_only_to_a_server_of_this_release() {
    let previous = json!({"pipelines": []});
    let current = json!({"pipelines": [], "protocol": Protocol::CURRENT});
    for (option, name) in [
        ("--adopt", "`--adopt`"),
        ("--mask=t.a=none", "`--mask COLUMN=none`"),
        ("--cast=t.a=replace", "`--cast SELECTOR=replace`"),
    ] {
        let options = format!("--ordered {option}");

        let cluster = Cluster::with("GET /pipelines", 200, &previous);
        assert_reports(&cluster.replicate(&options), 1, &[name, "hint: upgrade"]);
        assert!(cluster.0.changes().is_empty());

        let cluster = Cluster::with("GET /pipelines", 200, &current);
        cluster.answer(CREATE, 200, &plan(["CREATE"; 2]));
        assert_reports(&cluster.replicate(&options), 0, &[]);
    }
}

#[test]
fn option_is_never_sent_to_a_grpc_server_that_would_ignore_it() {
    let current = Protocol::CURRENT.get();
    for (protocol, supports_column_rules, option, is_sent) in [
        (0, false, "--mask=t.a", false),
        (0, true, "--mask=t.a", true),
        (0, true, "--adopt", false),
        (current, false, "--adopt", true),
    ] {
        let server = GrpcServer::start();
        server.answer_pipelines(v1::ListPipelinesResponse {
            supports_column_rules,
            protocol,
            ..Default::default()
        });

        let command = [
            "replicate",
            "shop",
            "--from",
            FROM,
            "--to",
            TO,
            "--ordered",
            option,
        ];
        let output = Kcctl::at(&server.url()).run(&command);

        let has_arrived = server.asked().iter().any(|asked| asked == "create pipeline");
        assert_eq!(has_arrived, is_sent, "{output:?}");
        assert_eq!(output.stderr.contains("hint: upgrade"), !is_sent, "{output:?}");
    }
}

#[test]
fn repeated_command_keeps_the_format_of_its_pipeline() {
    for (is_stored_ordered, option, expected) in [
        ("false", "", false),
        ("true", "", true),
        ("false", "--ordered", true),
        ("true", "--topic-per-table", false),
    ] {
        let config = json!({"copy.ordered": is_stored_ordered});
        let source = json!({"name": "shop-source", "config": config, "tasks": [], "type": "source"});
        let cluster = Cluster::with("GET /connectors/shop-source", 200, &source);
        cluster.answer(CHECK, 200, &plan(["KEEP"; 2]));

        cluster.replicate(&format!("--dry-run {option}"));

        let is_ordered = cluster.bodies(CHECK)[0]["ordered"] == true;
        assert_eq!(is_ordered, expected, "{is_stored_ordered} {option}");
    }
}
