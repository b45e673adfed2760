//! A mock HTTP server that returns scripted responses and records its requests.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

/// Maps `METHOD /path?query` to a status and a body. For a redirect, the body is also the `Location`.
type Answer = fn(&str) -> (u16, &'static str);

/// A running mock server, which stops when dropped.
pub(crate) struct Mock {
    pub(crate) url: String,
    asked: Arc<Mutex<Vec<String>>>,
    _server: JoinSet<()>,
}

impl Mock {
    pub(crate) async fn start(answer: Answer) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}", listener.local_addr().unwrap());
        let asked = Arc::new(Mutex::new(Vec::new()));
        let kept = Arc::clone(&asked);
        let mut server = JoinSet::new();
        server.spawn(async move {
            while let Ok((mut stream, _)) = listener.accept().await {
                let request = read(&mut stream).await;
                let line = request.split(" HTTP/").next().unwrap();
                let (status, body) = answer(line);
                kept.lock().unwrap().push(request.clone());
                let length = body.len();
                let location = match status {
                    300..400 if !body.is_empty() => format!("location: {body}\r\n"),
                    _ => String::new(),
                };
                let response = format!(
                    "HTTP/1.1 {status} x\r\n{location}content-length: {length}\r\nconnection: close\r\n\r\n{body}"
                );
                // Some tests disconnect the client early, so write errors are ignored.
                stream.write_all(response.as_bytes()).await.ok();
            }
        });
        Self {
            url,
            asked,
            _server: server,
        }
    }

    /// Returns the requests since the last call, each with its request line, lowercase headers and body.
    pub(crate) fn asked(&self) -> Vec<String> {
        std::mem::take(&mut self.asked.lock().unwrap())
    }
}

async fn read(stream: &mut TcpStream) -> String {
    let mut stream = BufReader::new(stream);
    let mut request = String::new();
    let mut length = 0;
    while stream.read_line(&mut request).await.unwrap_or_default() > 2 {
        let line = request.trim_end().rsplit('\n').next().unwrap();
        if let Some(value) = line.strip_prefix("content-length: ") {
            length = value.parse().unwrap();
        }
    }
    let mut body = vec![0; length];
    stream.read_exact(&mut body).await.ok();
    request + &String::from_utf8(body).unwrap()
}
