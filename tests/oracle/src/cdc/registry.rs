//! A schema registry that only assigns IDs. All tables of a group share one subject, so their schemas must not be
//! checked for compatibility, and a real registry would spend more CPU time on them than the connectors do.

use std::sync::{Arc, Mutex, PoisonError};

use serde_json::{Value as Json, json};
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::Outcome;

/// The schemas' texts. An ID is a position, counted from 1.
type Schemas = Arc<Mutex<Vec<String>>>;

pub(super) struct Registry {
    pub(super) url: String,
    schemas: Schemas,
    _server: JoinSet<()>,
}

impl Registry {
    pub(super) async fn start() -> Outcome<Self> {
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}/apis/ccompat/v7", listener.local_addr()?);
        let (schemas, mut server) = (Schemas::default(), JoinSet::new());
        let shared = Arc::clone(&schemas);
        server.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, Arc::clone(&shared)));
            }
        });
        Ok(Self {
            url,
            schemas,
            _server: server,
        })
    }

    pub(super) fn schema(&self, id: u32) -> Option<Json> {
        let schemas = self.schemas.lock().unwrap_or_else(PoisonError::into_inner);
        serde_json::from_str(schemas.get(usize::try_from(id).ok()?.checked_sub(1)?)?).ok()
    }
}

/// Treats every request as a registration, until the client disconnects.
async fn serve(stream: TcpStream, schemas: Schemas) -> Outcome<()> {
    let mut stream = BufReader::new(stream);
    let (mut line, mut length) = (String::new(), 0);
    while stream.read_line(&mut line).await? > 0 {
        if let Some(value) = line.to_lowercase().strip_prefix("content-length:") {
            length = value.trim().parse()?;
        } else if line == "\r\n" {
            let mut request = vec![0; std::mem::take(&mut length)];
            stream.read_exact(&mut request).await?;
            let request: Json = serde_json::from_slice(&request)?;
            let id = register(&schemas, request["schema"].as_str().ok_or("no schema")?);
            let body = json!({ "id": id }).to_string();
            let head = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
            stream
                .write_all(format!("HTTP/1.1 200 OK\r\n{head}\r\n\r\n{body}").as_bytes())
                .await?;
        }
        line.clear();
    }
    Ok(())
}

fn register(schemas: &Schemas, text: &str) -> usize {
    let mut schemas = schemas.lock().unwrap_or_else(PoisonError::into_inner);
    let position = schemas.iter().position(|known| known == text).unwrap_or_else(|| {
        schemas.push(text.to_owned());
        schemas.len() - 1
    });
    position + 1
}
