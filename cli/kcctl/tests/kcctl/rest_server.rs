//! A small HTTP server that returns canned responses and records the requests it receives.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;
use towpath_testkit::http::{Mock, Options, Request, Response, reply_json};

use crate::recording::{Recorded, recorded};

/// Like Towpath, reject a longer body as soon as the headers have been read.
const MAX_BODY_BYTES: u64 = 10 * 1024 * 1024;
/// How long a gated request waits for concurrent requests.
const GATE_DEADLINE: Duration = Duration::from_secs(20);

pub(crate) struct RestServer {
    mock: Mock,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// Responses by `METHOD /path?query`. The last one is repeated indefinitely.
    answers: HashMap<String, VecDeque<Response>>,
    /// The number of connector changes that must be in flight concurrently before the server responds to any.
    gate: usize,
    in_flight: usize,
    most_in_flight: usize,
}

#[derive(Debug, Clone)]
pub(crate) struct Asked {
    pub(crate) request: String,
    pub(crate) authorization: Option<String>,
    pub(crate) body: String,
}

impl RestServer {
    pub(crate) fn start() -> Self {
        let too_large = r#"{"error_code":413,"message":"HTTP 413 Request Entity Too Large"}"#;
        let options = Options {
            body_limit: Some((MAX_BODY_BYTES, reply_json(413, too_large))),
            ..Options::default()
        };
        let state = watch::Sender::new(State::default());
        let shared = state.clone();
        let mock = Mock::with_options(options, move |request| respond(shared.clone(), line(&request)));
        Self { mock, state }
    }

    /// Starts a server with the given recorded responses, plus the one for the server version.
    pub(crate) fn golden(exchanges: &[Recorded]) -> Self {
        let server = Self::start();
        for &exchange in [Recorded::ServerInfo].iter().chain(exchanges) {
            let (request, status, body) = recorded(exchange);
            let body = match body {
                Value::Null => String::new(),
                Value::String(page) => page,
                json => json.to_string(),
            };
            server.answer(&request, status, &body);
            if matches!(exchange, Recorded::NoConnectors) {
                server.answer("GET /connectors?expand=info", status, "{}");
                server.answer("GET /connectors?expand=info&expand=target_state", status, "{}");
            }
        }
        server
    }

    /// Queues another response for `request`.
    pub(crate) fn answer(&self, request: &str, status: u16, body: &str) -> &Self {
        self.queue(request, reply_json(status, body))
    }

    /// Queues an error response that has a code.
    pub(crate) fn refuse(&self, request: &str, status: u16, code: &str, message: &str) -> &Self {
        let body = json!({"error_code": status, "message": message});
        self.queue(
            request,
            reply_json(status, body).header("towpath-error-code", code),
        )
    }

    /// Queues an error response that has a code, and the percent-encoded `fix` in a header.
    pub(crate) fn refuse_with_fix(&self, request: &str, code: &str, fix: &str) -> &Self {
        let response = reply_json(400, json!({"error_code": 400, "message": "any words"}));
        let response = response.header("towpath-error-code", code);
        self.queue(request, response.header("towpath-error-fix", fix))
    }

    fn queue(&self, request: &str, response: Response) -> &Self {
        self.state.send_modify(|state| {
            let answers = state.answers.entry(request.to_owned()).or_default();
            answers.push_back(response);
        });
        self
    }

    /// Makes connector changes block until `at_once` of them are in flight concurrently.
    pub(crate) fn gate(&self, at_once: usize) {
        self.state.send_modify(|state| state.gate = at_once);
    }

    pub(crate) fn most_in_flight(&self) -> usize {
        self.state.borrow().most_in_flight
    }

    pub(crate) fn url(&self) -> String {
        self.mock.url.clone()
    }

    pub(crate) fn asked(&self) -> Vec<Asked> {
        let asked = |request: &Request| Asked {
            request: line(request),
            authorization: request.header("authorization").map(str::to_owned),
            body: request.text().to_owned(),
        };
        self.mock.requests().iter().map(asked).collect()
    }

    /// The requests that changed something, in order.
    pub(crate) fn changes(&self) -> Vec<String> {
        let requests = self.asked().into_iter().map(|asked| asked.request);
        requests
            .filter(|request| !request.starts_with("GET") && !request.ends_with("/validate"))
            .collect()
    }
}

fn line(request: &Request) -> String {
    // Kafka Connect ignores these parameters, and the recorded requests lack them.
    let line = request.line();
    line.trim_end_matches("?warnings=true")
        .trim_end_matches("?force=true")
        .to_owned()
}

async fn respond(state: watch::Sender<State>, line: String) -> Response {
    if line.starts_with("POST /connectors") || line.ends_with("/config") {
        state.send_modify(|state| {
            state.in_flight += 1;
            state.most_in_flight = state.most_in_flight.max(state.in_flight);
        });
        let mut changes = state.subscribe();
        let opened = changes.wait_for(|state| state.most_in_flight >= state.gate);
        let is_open = tokio::time::timeout(GATE_DEADLINE, opened).await.is_ok();
        assert!(is_open, "requests come one by one");
        state.send_modify(|state| state.in_flight -= 1);
    }
    let mut response = reply_json(404, r#"{"error_code":404,"message":"HTTP 404 Not Found"}"#);
    state.send_modify(|state| match state.answers.get_mut(&line) {
        Some(answers) if answers.len() > 1 => response = answers.pop_front().unwrap(),
        Some(answers) => response = answers[0].clone(),
        None => {}
    });
    response
}
