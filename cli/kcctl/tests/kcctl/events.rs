//! `events`.

use tonic::{Request, Response, Status};
use towpath_wire::v1;
use towpath_wire::v1::events_server::Events;

use crate::grpc_server::{Fake, GrpcServer};
use crate::kcctl::Kcctl;
use crate::rest_server::RestServer;

const REST: &str = r#"{"events":[
    {"number":1,"time":"2023-11-14T22:13:20.000Z","kind":"WORKER_JOINED","connector":null,"tasks":[],"worker":"w1:8083",
     "from_worker":null,"reason":null,"by":null,"changes":[],"more_changes":0,"times":1,"first_time":null},
    {"number":2,"time":"2023-11-14T22:13:21.000Z","kind":"CHANGED","connector":"orders","tasks":[],"worker":null,
     "from_worker":null,"reason":null,"by":{"user":"alice","client":"kcctl/0.1.0","address":"10.0.0.9"},
     "changes":[{"key":"tasks.max","before":"1","after":"3"},{"key":"topic","before":null,"after":"a"},
                {"key":"password","before":"[hidden]","after":"[hidden]"},{"key":"file","before":"/x","after":null}],
     "more_changes":2,"times":1,"first_time":null},
    {"number":9,"time":"2023-11-14T22:14:00.000Z","kind":"FAILED","connector":"orders","tasks":[0,1,2,5],"worker":"w1:8083",
     "from_worker":null,"reason":"a.B: it broke","by":null,"changes":[],"more_changes":0,"times":17,
     "first_time":"2023-11-14T22:13:30.000Z"},
    {"number":10,"time":"2023-11-14T22:15:00.000Z","kind":"MOVED","connector":"orders","tasks":[0],"worker":"w2:8083",
     "from_worker":"w1:8083","reason":"that worker is gone","by":null,"changes":[],"more_changes":0,"times":1,
     "first_time":null}],"after":10}"#;

const TEXT: &str = "\
2023-11-14T22:13:20.000Z  w1:8083       worker joined
2023-11-14T22:13:21.000Z  orders        changed by alice with kcctl/0.1.0 from 10.0.0.9
    ~ tasks.max: 1 → 3
    + topic: a
    ~ password: [hidden] → [hidden]
    - file: /x
    … and 2 more keys
2023-11-14T22:14:00.000Z  orders/0-2,5  failed on w1:8083 (17 times since 2023-11-14T22:13:30.000Z): a.B: it broke
2023-11-14T22:15:00.000Z  orders/0      moved from w1:8083 to w2:8083: that worker is gone
";

/// Returns one event, then an error on the next request.
#[tonic::async_trait]
impl Events for Fake {
    async fn list(
        &self,
        request: Request<v1::ListEventsRequest>,
    ) -> Result<Response<v1::ListEventsResponse>, Status> {
        let agent = request.metadata().get("user-agent").unwrap().to_str().unwrap();
        assert!(agent.starts_with("kcctl/"), "{agent}");
        let v1::ListEventsRequest {
            connector,
            task,
            max_age_ms,
            after,
            ..
        } = request.get_ref().clone();
        self.note(
            &format!("events {connector} {task:?} {max_age_ms:?} {after}"),
            &request,
        );
        if after > 0 {
            return Err(Status::invalid_argument("it stops"));
        }
        let event = v1::Event {
            number: 3,
            kind: "PAUSED".to_owned(),
            time_ms: 1_700_000_000_000,
            connector: Some("orders".to_owned()),
            by: Some(v1::Caller {
                client: Some("curl/8.5.0".to_owned()),
                ..v1::Caller::default()
            }),
            times: 1,
            ..v1::Event::default()
        };
        Ok(Response::new(v1::ListEventsResponse {
            events: vec![event],
            last: 3,
        }))
    }
}

#[test]
fn events_show_the_kind_caller_and_config_changes() {
    let server = RestServer::start();
    server.answer("GET /events?after=0&wait_ms=0", 200, REST);
    let kcctl = Kcctl::for_server(&server);
    kcctl.run(&["events"]).succeeds(TEXT);
    let json = kcctl.run(&["events", "-o", "json"]);
    let shown: serde_json::Value = serde_json::from_str(&json.stdout).unwrap();
    let answered: serde_json::Value = serde_json::from_str(REST).unwrap();
    assert_eq!(shown, answered["events"]);

    let of_task = "GET /connectors/a%2Fb/events?after=0&wait_ms=0&task=3&max_age_ms=600000";
    server.answer(of_task, 200, r#"{"events":[],"after":10}"#);
    kcctl
        .run(&["events", "a/b", "--task", "3", "--since", "10m"])
        .succeeds("");
}

#[test]
fn events_follow_polls_until_the_cluster_is_unavailable() {
    let server = GrpcServer::start();
    let output = Kcctl::at(&server.url()).run(&["events", "orders", "--follow"]);
    assert_eq!(
        output.stdout,
        "2023-11-14T22:13:20.000Z  orders  paused by curl/8.5.0\n"
    );
    assert!(
        output.code != 0 && output.stderr.contains("it stops"),
        "{output:?}"
    );
    assert_eq!(
        server.asked(),
        ["events orders None None 0", "events orders None None 3"]
    );
}

#[test]
fn events_command_is_unsupported_on_kafka_connect() {
    let server = RestServer::start();
    let output = Kcctl::for_server(&server).run(&["events"]);
    assert!(
        output.code != 0 && output.stderr.contains("only available in Towpath"),
        "{output:?}"
    );
}
