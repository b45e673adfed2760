//! `verify`.

use std::time::Duration;

use serde_json::{Value, json};
use towpath_testkit::wait_until;
use towpath_wire::v1;

use crate::kcctl::{Kcctl, Output, interrupt};
use crate::rest_server::RestServer;

const START: &str = "POST /connectors/a/verifications";
const LIST: &str = "GET /connectors/a/verifications";
const GET: &str = "GET /connectors/a/verifications/3";
const CANCEL: &str = "POST /connectors/a/verifications/3/cancel";

/// Verification 3 of the source `a` and the sink `b`. `counts` has the fields that are not 0.
pub(crate) fn verification(state: &str, reason: Option<&str>, counts: &Value) -> Value {
    let mut all = json!(v1::VerificationCounts::default());
    all["source_rows"] = 10.into();
    all.as_object_mut()
        .unwrap()
        .extend(counts.as_object().unwrap().clone());
    let table = json!({
        "table": "public.t", "topic": "a.public.t", "target": "t", "state": state, "counts": all, "gaps": [], "notes": [],
    });
    json!({
        "number": 3, "request": {"connector": "a", "sink": "b"}, "trigger": "REQUEST", "started_ms": 1000,
        "ended_ms": (state != "RUNNING").then_some(2000),
        "result": {
            "state": state, "reason": reason, "counts": all, "has_details": true, "tables": [table], "differences": [],
        },
    })
}

fn running(phase: &str) -> String {
    verification("RUNNING", Some(phase), &json!({})).to_string()
}

fn ends_as(ended: &Value, args: &[&str]) -> Output {
    let server = RestServer::start();
    server
        .answer(START, 202, &running("starting"))
        .answer(GET, 200, &ended.to_string());
    Kcctl::for_server(&server).run(&[&["verify", "a"], args].concat())
}

#[test]
fn verify_shows_each_phase_once_and_survives_a_leader_change() {
    let server = RestServer::start();
    let equal = verification("EQUAL", None, &json!({"topic_records": 12, "target_rows": 10}));
    server
        .answer(START, 202, &running("starting"))
        .answer(GET, 200, &running("scanning"))
        .answer(GET, 200, &running("scanning"))
        .answer(GET, 503, r#"{"message": "no leader"}"#)
        .answer(GET, 200, &equal.to_string());
    let args = ["verify", "a", "public.t", "--sink", "b", "--lag-timeout", "3s"];
    let expected = Output {
        code: 0,
        stdout: " TABLE      STATE   ROWS   RECORDS   TARGET ROWS   MISSING   EXTRA   CHANGED\n \
                 public.t   EQUAL   10     12        10            0         0       0\n\n\
                 Equal: 10 row(s) were compared\n"
            .to_owned(),
        stderr: "Started verification 3 of connector a\nscanning\nwaiting for the cluster\n".to_owned(),
    };
    assert_eq!(Kcctl::for_server(&server).run(&args), expected);
    let body: Value = serde_json::from_str(&server.asked()[1].body).unwrap();
    assert_eq!(
        json!([
            body["tables"],
            body["sink"],
            body["repair"],
            body["lag_timeout_ms"]
        ]),
        json!([["public.t"], "b", false, 3000])
    );
}

#[test]
fn verify_lists_differences_as_plain_text_and_exits_with_1() {
    let mut different = verification("DIFFERENT", None, &json!({"changed": 1}));
    different["request"]["sink"] = "".into();
    different["result"]["tables"][0]["gaps"] = json!(["column `g` has no equality"]);
    different["result"]["differences"] = json!([{
        "table": "public.t", "key": "id=\u{1b}[2J\n7", "kind": "CHANGED", "stage": "SOURCE", "columns": ["x", "y"],
        "is_in_target": false, "is_repaired": false,
    }]);
    let output = ends_as(&different, &[]);
    let end = " TABLE      KEY              DIFFERENCE   STAGE    COLUMNS\n \
               public.t   id=\\u{1b}[2J 7   changed      source   x, y\n\n\
               Not compared in public.t: column `g` has no equality\n\
               Only the topics were compared; add `--sink SINK` to compare a sink's target too\n\
               Different: 1 key(s) differ; to repair them, run `kcctl verify a --repair`\n";
    assert!(output.code == 1 && output.stdout.ends_with(end), "{output:?}");

    let output = ends_as(&different, &["-o", "json"]);
    let printed: Value = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!((output.code, &printed["result"]), (1, &different["result"]));
}

#[test]
fn verify_suggests_the_step_that_removes_the_remaining_differences() {
    let (plain, repair) = (json!({"sink": "b"}), json!({"sink": "b", "repair": true}));
    for (request, counts, step) in [
        (
            &repair,
            json!({"extra": 2}),
            "`kcctl verify a --sink b --repair --delete-extra`",
        ),
        (
            &plain,
            json!({"extra": 101}),
            "--repair --delete-extra --max-deletes 101`",
        ),
        (&repair, json!({"missing": 2}), "`kcctl describe connector a b`"),
        (
            &plain,
            json!({"missing": 2, "unchecked": 9}),
            "`kcctl verify a --sink b --repair`",
        ),
        (
            &plain,
            json!({"extra": 2, "unchecked": 900}),
            "--repair --delete-extra --max-deletes 902`",
        ),
    ] {
        let mut different = verification("DIFFERENT", None, &counts);
        different["request"] = request.clone();
        let output = ends_as(&different, &[]);
        assert!(
            output.code == 1 && output.stdout.contains(step),
            "{step}: {output:?}"
        );
    }
}

#[test]
fn verify_exits_with_2_unless_the_copy_is_equal_or_different() {
    for state in ["INCONCLUSIVE", "FAILED", "CANCELLED", "NEWER"] {
        let output = ends_as(&verification(state, Some("the sink lags"), &json!({})), &[]);
        assert!(
            output.code == 2 && output.stderr.contains(": the sink lags\n"),
            "{output:?}"
        );
    }
    let mut of_recreated_source = verification("EQUAL", None, &json!({}));
    of_recreated_source["started_ms"] = 1500.into();
    assert_eq!(ends_as(&of_recreated_source, &[]).code, 2);
    assert_eq!(
        Kcctl::bare().run(&["verify", "a", "--context", "unknown"]).code,
        2
    );

    let server = RestServer::start();
    let kcctl = Kcctl::for_server(&server);
    for args in [
        &[][..],
        &["--delete-extra"],
        &["--last", "--repair"],
        &["--sink", ""],
    ] {
        assert_eq!(kcctl.run(&[&["verify", "a"], args].concat()).code, 2, "{args:?}");
    }
    assert_eq!(server.changes(), [START]);
}

#[test]
fn verify_does_not_wait_for_another_verification_to_end() {
    let server = RestServer::start();
    let message = "Connector a cannot be verified: verification 2 is in progress";
    server.refuse(START, 409, "verification-rejected", message);
    assert_eq!(Kcctl::for_server(&server).run(&["verify", "a"]).code, 2);
    assert_eq!(server.changes(), [START]);
}

#[test]
fn verify_follows_or_cancels_the_latest_verification() {
    for (option, state, changes) in [
        ("--last", "EQUAL", &[][..]),
        ("--cancel", "CANCELLED", &[CANCEL][..]),
    ] {
        let server = RestServer::start();
        server
            .answer(
                LIST,
                200,
                &format!(r#"{{"verifications": [{}]}}"#, running("scanning")),
            )
            .answer(CANCEL, 200, &running("scanning"))
            .answer(GET, 200, &running("scanning"))
            .answer(GET, 200, &verification(state, None, &json!({})).to_string());
        let output = Kcctl::for_server(&server).run(&["verify", "a", option]);
        assert!(output.code == 0 && output.stdout.contains(state), "{output:?}");
        assert_eq!(server.changes(), changes);
    }
}

#[tokio::test]
async fn verify_cancels_its_verification_on_ctrl_c() {
    let server = RestServer::start();
    for request in [START, GET, CANCEL] {
        server.answer(request, 200, &running("scanning"));
    }
    let kcctl = Kcctl::for_server(&server);
    let child = kcctl.spawn(&["verify", "a"], "", &[]);
    let was_sent =
        |request: &str| std::future::ready(server.asked().iter().any(|asked| asked.request == request));
    let timeout = Duration::from_secs(60);
    wait_until("a poll", timeout, || was_sent(GET)).await.unwrap();
    interrupt(&child);
    wait_until("the cancellation", timeout, || was_sent(CANCEL))
        .await
        .unwrap();
    server.answer(GET, 200, &verification("CANCELLED", None, &json!({})).to_string());
    let output = kcctl.output_of(child);
    assert!(
        output.code == 2 && output.stderr.contains("verification 3 was cancelled"),
        "{output:?}"
    );
}
