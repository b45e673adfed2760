//! A loopback proxy between a sink and its store. It can reject requests and drop or delay responses.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use towpath_testkit::http::{Mock, Request, Response, reply};

use crate::harness::Sink;

pub(crate) enum Action {
    Forward,
    Delay(Duration),
    /// Responds with this status and error code without forwarding the request.
    Refuse(u16, &'static str),
    /// The store carries out the request, but the sink gets a 503.
    LoseAnswer,
}

type Rule = Box<dyn FnMut(&Request) -> Action + Send>;

pub(crate) struct Relay {
    rule: Arc<Mutex<Rule>>,
    server: Mock,
}

impl Relay {
    /// Points the sink at a new relay, which forwards everything until it gets a rule.
    pub(crate) fn before(sink: &mut Sink) -> Self {
        let mut url = reqwest::Url::parse(&sink.directory.url).unwrap();
        let origin = url.origin().ascii_serialization();
        let rule = Arc::new(Mutex::<Rule>::new(Box::new(|_| Action::Forward)));
        let shared = Arc::clone(&rule);
        let server = Mock::start(move |request| {
            let action = shared.lock().unwrap()(&request);
            answer(action, request, origin.clone())
        });
        url.set_port(Some(server.address.port())).unwrap();
        for key in ["store.url", "aws.s3.endpoint"] {
            sink.config.insert(key, url.as_str());
        }
        Self { rule, server }
    }

    pub(crate) fn follow(&self, rule: impl FnMut(&Request) -> Action + Send + 'static) {
        *self.rule.lock().unwrap() = Box::new(rule);
    }

    pub(crate) fn take_requests(&self) -> Vec<Request> {
        self.server.take_requests()
    }
}

async fn answer(action: Action, request: Request, origin: String) -> Response {
    let refusal = |status, code| {
        let text = format!("<Error><Code>{code}</Code><Message>refused</Message></Error>");
        reply(status, text)
    };
    match action {
        Action::Refuse(status, code) => return refusal(status, code),
        Action::Delay(time) => tokio::time::sleep(time).await,
        Action::Forward | Action::LoseAnswer => {}
    }
    let response = request.forward(origin).await;
    if matches!(action, Action::LoseAnswer) {
        return refusal(503, "SlowDown");
    }
    response
}
