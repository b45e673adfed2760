//! A small HTTP server that returns canned responses and records the requests it receives.

use std::collections::{HashMap, VecDeque};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::sync::{Arc, Condvar, Mutex};
use std::time::Duration;

use serde_json::Value;

use crate::recording::{Recorded, recorded};

/// Like Towpath, reject a longer body as soon as the headers have been read.
const MAX_BODY_BYTES: usize = 10 * 1024 * 1024;
/// How long a gated request waits for concurrent requests.
const GATE_DEADLINE: Duration = Duration::from_secs(20);

pub(crate) struct RestServer {
    address: SocketAddr,
    shared: Arc<Shared>,
}

#[derive(Default)]
struct Shared {
    state: Mutex<State>,
    changed: Condvar,
}

#[derive(Default)]
struct State {
    /// Responses by `METHOD /path?query`. The last one is repeated indefinitely.
    answers: HashMap<String, VecDeque<Answer>>,
    asked: Vec<Asked>,
    /// The number of connector changes that must be in flight concurrently before the server responds to any.
    gate: usize,
    in_flight: usize,
    most_in_flight: usize,
    stopping: bool,
}

#[derive(Clone)]
struct Answer {
    status: u16,
    body: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Asked {
    pub(crate) request: String,
    pub(crate) authorization: Option<String>,
    pub(crate) body: String,
}

impl RestServer {
    pub(crate) fn start() -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let shared = Arc::new(Shared::default());
        let accepting = Arc::clone(&shared);
        std::thread::spawn(move || {
            for stream in listener.incoming() {
                let serving = Arc::clone(&accepting);
                if serving.state.lock().unwrap().stopping {
                    return;
                }
                std::thread::spawn(move || serving.serve(&stream.unwrap()));
            }
        });
        Self { address, shared }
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
        let answer = Answer {
            status,
            body: body.to_owned(),
        };
        self.shared
            .state
            .lock()
            .unwrap()
            .answers
            .entry(request.to_owned())
            .or_default()
            .push_back(answer);
        self
    }

    /// Makes connector changes block until `at_once` of them are in flight concurrently.
    pub(crate) fn gate(&self, at_once: usize) {
        self.shared.state.lock().unwrap().gate = at_once;
    }

    pub(crate) fn most_in_flight(&self) -> usize {
        self.shared.state.lock().unwrap().most_in_flight
    }

    pub(crate) fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    pub(crate) fn asked(&self) -> Vec<Asked> {
        self.shared.state.lock().unwrap().asked.clone()
    }

    /// The requests that changed something, in order.
    pub(crate) fn changes(&self) -> Vec<String> {
        let requests = self.asked().into_iter().map(|asked| asked.request);
        requests
            .filter(|request| !request.starts_with("GET") && !request.ends_with("/validate"))
            .collect()
    }
}

impl Drop for RestServer {
    fn drop(&mut self) {
        self.shared.state.lock().unwrap().stopping = true;
        // Wake up the accept thread.
        let _woken = TcpStream::connect(self.address);
    }
}

impl Shared {
    fn serve(&self, stream: &TcpStream) {
        let mut reader = BufReader::new(stream);
        let mut writer = stream;
        while let Some(head) = read_head(&mut reader) {
            if head.length > MAX_BODY_BYTES {
                let body = r#"{"error_code":413,"message":"HTTP 413 Request Entity Too Large"}"#;
                let length = body.len();
                let text = format!("HTTP/1.1 413 -\r\nContent-Length: {length}\r\n\r\n{body}");
                // Closing with unread bytes resets the connection of a client that is still writing.
                let _gone = writer.write_all(text.as_bytes());
                return;
            }
            let Some(asked) = read_body(&mut reader, head) else {
                return;
            };
            let answer = self.answer(asked);
            let text = format!(
                "HTTP/1.1 {} -\r\nContent-Type: application/json\r\nContent-Length: {}\r\n\r\n{}",
                answer.status,
                answer.body.len(),
                answer.body
            );
            if writer.write_all(text.as_bytes()).is_err() {
                return;
            }
        }
    }

    fn answer(&self, asked: Asked) -> Answer {
        let mut state = self.state.lock().unwrap();
        let request = asked.request.clone();
        let changes = request.starts_with("POST /connectors") || request.ends_with("/config");
        state.asked.push(asked);
        if changes {
            state.in_flight += 1;
            state.most_in_flight = state.most_in_flight.max(state.in_flight);
            self.changed.notify_all();
            let (passed, waited) = self
                .changed
                .wait_timeout_while(state, GATE_DEADLINE, |state| state.most_in_flight < state.gate)
                .unwrap();
            assert!(!waited.timed_out(), "requests come one by one");
            state = passed;
            state.in_flight -= 1;
        }
        let unknown = Answer {
            status: 404,
            body: r#"{"error_code":404,"message":"HTTP 404 Not Found"}"#.into(),
        };
        match state.answers.get_mut(&request) {
            Some(answers) if answers.len() > 1 => answers.pop_front().unwrap(),
            Some(answers) => answers.front().cloned().unwrap_or(unknown),
            None => unknown,
        }
    }
}

struct Head {
    request: String,
    authorization: Option<String>,
    length: usize,
}

fn read_head(reader: &mut impl BufRead) -> Option<Head> {
    let mut line = String::new();
    reader.read_line(&mut line).ok().filter(|&bytes| bytes > 0)?;
    let mut words = line.split_whitespace();
    // Kafka Connect ignores this parameter, and the recorded requests lack it.
    let (method, target) = (words.next()?, words.next()?.trim_end_matches("?warnings=true"));
    let mut head = Head {
        request: format!("{method} {target}"),
        authorization: None,
        length: 0,
    };
    loop {
        let mut header = String::new();
        reader.read_line(&mut header).ok()?;
        let Some((name, value)) = header.trim_end().split_once(": ") else {
            return Some(head);
        };
        match name.to_ascii_lowercase().as_str() {
            "content-length" => head.length = value.parse().ok()?,
            "authorization" => head.authorization = Some(value.to_owned()),
            _ => {}
        }
    }
}

fn read_body(reader: &mut impl BufRead, head: Head) -> Option<Asked> {
    let mut body = vec![0; head.length];
    reader.read_exact(&mut body).ok()?;
    Some(Asked {
        request: head.request,
        authorization: head.authorization,
        body: String::from_utf8(body).ok()?,
    })
}
