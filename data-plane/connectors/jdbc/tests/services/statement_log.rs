//! A proxy that records the statements of each poll of a source. A poll begins with a check of the connection.

use std::io;
use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::tcp::ReadHalf;
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;

use crate::databases::AnyDatabase;

/// The statements of each poll of one connection.
type Polls = Vec<Vec<String>>;

enum Request {
    Check,
    Statement(String),
    Other,
}

pub(crate) struct StatementLog {
    pub(crate) url: String,
    connections: Arc<Mutex<Vec<Polls>>>,
    _listener: JoinSet<()>,
}

impl StatementLog {
    pub(crate) async fn start(db: &AnyDatabase) -> Self {
        let (server, url) = match db {
            AnyDatabase::Postgres(db) => (&db.server, db.url_with("&sslmode=disable")),
            AnyDatabase::MariaDb(db) => (&db.server, db.url_with("&sslMode=DISABLED")),
            AnyDatabase::Sqlite(_) => panic!("SQLite has no server"),
        };
        let is_postgres = matches!(db, AnyDatabase::Postgres(_));
        let server = format!("{}:{}", server.host, server.port);
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = url.replace(&server, &listener.local_addr().unwrap().to_string());

        let connections: Arc<Mutex<Vec<Polls>>> = Arc::default();
        let shared = Arc::clone(&connections);
        let mut task = JoinSet::new();
        task.spawn(async move {
            let mut forwarders = JoinSet::new();
            while let Ok((client, _)) = listener.accept().await {
                forwarders.spawn(forward(client, server.clone(), is_postgres, Arc::clone(&shared)));
            }
        });

        Self {
            url,
            connections,
            _listener: task,
        }
    }

    /// Returns the finished polls, except the first, which also looks at the table's columns.
    pub(crate) fn polls(&self) -> Polls {
        let connections = self.connections.lock().unwrap();
        let polls = connections.iter().max_by_key(|polls| polls.len());
        match polls.map(Vec::as_slice) {
            Some([_, finished @ .., _]) => finished.to_vec(),
            _ => Vec::new(),
        }
    }
}

async fn forward(
    mut client: TcpStream,
    server: String,
    is_postgres: bool,
    connections: Arc<Mutex<Vec<Polls>>>,
) -> io::Result<()> {
    let mut server = TcpStream::connect(server).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let (mut requests, mut client) = client.split();
    let (mut answers, mut server) = server.split();

    let index = {
        let mut connections = connections.lock().unwrap();
        connections.push(Vec::new());
        connections.len() - 1
    };
    let upstream = async {
        let mut is_first = true;
        loop {
            let (bytes, request) = if is_postgres {
                postgres_message(&mut requests, std::mem::take(&mut is_first)).await?
            } else {
                mysql_packet(&mut requests).await?
            };
            record(&mut connections.lock().unwrap()[index], request);
            server.write_all(&bytes).await?;
        }
    };

    tokio::select! {
        ended = upstream => ended,
        ended = tokio::io::copy(&mut answers, &mut client) => ended.map(drop),
    }
}

fn record(polls: &mut Polls, request: Request) {
    match (request, polls.last_mut()) {
        (Request::Check, _) => polls.push(Vec::new()),
        (Request::Statement(sql), Some(poll)) => poll.push(sql),
        _ => {}
    }
}

async fn postgres_message(requests: &mut ReadHalf<'_>, is_startup: bool) -> io::Result<(Vec<u8>, Request)> {
    let kind = if is_startup {
        None
    } else {
        Some(requests.read_u8().await?)
    };
    let length = requests.read_u32().await?;
    let mut body = vec![0; length as usize - 4];
    requests.read_exact(&mut body).await?;

    let request = match kind {
        Some(b'Q') if body == [0] => Request::Check,
        Some(b'Q' | b'P') => Request::Statement(String::from_utf8_lossy(&body).into_owned()),
        _ => Request::Other,
    };
    Ok(([kind.as_slice(), &length.to_be_bytes(), &body].concat(), request))
}

async fn mysql_packet(requests: &mut ReadHalf<'_>) -> io::Result<(Vec<u8>, Request)> {
    const QUERY: u8 = 0x03;
    const PING: u8 = 0x0e;
    const EXECUTE: u8 = 0x17;

    let header = requests.read_u32_le().await?;
    let mut body = vec![0; (header & 0xff_ffff) as usize];
    requests.read_exact(&mut body).await?;

    let is_command = header >> 24 == 0;
    let request = match body.split_first().filter(|_| is_command) {
        Some((&PING, _)) => Request::Check,
        Some((&QUERY, sql)) => Request::Statement(String::from_utf8_lossy(sql).into_owned()),
        Some((&EXECUTE, _)) => Request::Statement("a prepared statement".to_owned()),
        _ => Request::Other,
    };
    Ok(([&header.to_le_bytes()[..], &body].concat(), request))
}
