//! Lists a sink's group on two fake brokers, because neither Kafka nor the mock cluster can be held in the state of
//! loading its groups.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::BufMut as _;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::Semaphore;
use tokio::task::JoinSet;
use towpath_kafka_api::{ClientError, KafkaClients as _};

use crate::support::{clients, owner};

const METADATA: i16 = 3;
const DESCRIBE_GROUPS: i16 = 15;
const LIST_GROUPS: i16 = 16;
const API_VERSIONS: i16 = 18;
const COORDINATOR_LOAD_IN_PROGRESS: i16 = 14;
const COORDINATOR: usize = 0;
/// A group that the other broker lists, but is still loading when it is asked for the members.
const LISTED: &str = "connect-listed";

struct Cluster {
    ports: [u16; 2],
    is_loading: AtomicBool,
    /// Gets a permit for each listing of the coordinator, so that the other broker responds later.
    coordinator_responses: Semaphore,
}

#[tokio::test(flavor = "multi_thread")]
async fn group_is_not_taken_for_empty_while_its_coordinator_is_loading() {
    let bind = async || TcpListener::bind("127.0.0.1:0").await.unwrap();
    let listeners = [bind().await, bind().await];
    let cluster = Arc::new(Cluster {
        ports: listeners
            .each_ref()
            .map(|listener| listener.local_addr().unwrap().port()),
        is_loading: AtomicBool::new(true),
        coordinator_responses: Semaphore::new(0),
    });
    let mut brokers = JoinSet::new();
    for (broker, listener) in listeners.into_iter().enumerate() {
        let cluster = Arc::clone(&cluster);
        brokers.spawn(async move {
            let mut connections = JoinSet::new();
            while let Ok((stream, _)) = listener.accept().await {
                connections.spawn(serve(stream, broker, Arc::clone(&cluster)));
            }
        });
    }
    let clients = clients(&format!("127.0.0.1:{}", cluster.ports[1]), &[]);

    for connector in ["unlisted", "listed"] {
        let found = clients.foreign_member(&owner(connector, &[])).await;
        assert!(
            matches!(&found, Err(ClientError::Retriable(text)) if text.contains("LoadInProgress")),
            "{connector}: {found:?}"
        );
    }

    cluster.is_loading.store(false, Ordering::Relaxed);
    let found = clients.foreign_member(&owner("unlisted", &[])).await;
    assert_eq!(found.unwrap(), None);
}

async fn serve(mut stream: TcpStream, broker: usize, cluster: Arc<Cluster>) -> std::io::Result<()> {
    loop {
        let mut request = vec![0; usize::try_from(stream.read_u32().await?).unwrap()];
        stream.read_exact(&mut request).await?;
        let key = i16::from_be_bytes([request[0], request[1]]);

        // A response starts with the request's correlation ID.
        let mut body = request[4..8].to_vec();
        match key {
            API_VERSIONS => put_api_versions(&mut body),
            METADATA => put_metadata(&mut body, cluster.ports),
            LIST_GROUPS if broker == COORDINATOR => {
                let is_loading = cluster.is_loading.load(Ordering::Relaxed);
                let error = if is_loading {
                    COORDINATOR_LOAD_IN_PROGRESS
                } else {
                    0
                };
                put_listing(&mut body, error, &[]);
            }
            LIST_GROUPS => {
                cluster.coordinator_responses.acquire().await.unwrap().forget();
                put_listing(&mut body, 0, &[LISTED]);
            }
            DESCRIBE_GROUPS => put_loading_group(&mut body),
            _ => return Ok(()),
        }

        stream.write_u32(u32::try_from(body.len()).unwrap()).await?;
        stream.write_all(&body).await?;
        if key == LIST_GROUPS && broker == COORDINATOR {
            cluster.coordinator_responses.add_permits(1);
        }
    }
}

/// Writes an ApiVersions v3 response.
fn put_api_versions(body: &mut Vec<u8>) {
    body.put_i16(0); // the error
    body.put_u8(5); // one more than the number of APIs
    for (key, max) in [
        (METADATA, 2),
        (DESCRIBE_GROUPS, 0),
        (LIST_GROUPS, 0),
        (API_VERSIONS, 3),
    ] {
        body.put_i16(key);
        body.put_i16(0);
        body.put_i16(max);
        body.put_u8(0); // no tags
    }
    body.put_bytes(0, 5); // no throttle time or tags
}

/// Writes a Metadata v2 response.
fn put_metadata(body: &mut Vec<u8>, ports: [u16; 2]) {
    body.put_i32(2);
    for (id, port) in (0..).zip(ports) {
        body.put_i32(id);
        put_text(body, "127.0.0.1");
        body.put_i32(port.into());
        body.put_i16(-1); // no rack
    }
    put_text(body, "cluster");
    body.put_i32(0); // the controller
    body.put_i32(0); // no topics
}

/// Writes a ListGroups v0 response.
fn put_listing(body: &mut Vec<u8>, error: i16, groups: &[&str]) {
    body.put_i16(error);
    body.put_i32(groups.len().try_into().unwrap());
    for group in groups {
        put_text(body, group);
        put_text(body, "consumer");
    }
}

/// Writes a DescribeGroups v0 response.
fn put_loading_group(body: &mut Vec<u8>) {
    body.put_i32(1);
    body.put_i16(COORDINATOR_LOAD_IN_PROGRESS);
    put_text(body, LISTED);
    body.put_bytes(0, 10); // no state, protocol type, protocol or members
}

fn put_text(body: &mut Vec<u8>, text: &str) {
    body.put_i16(text.len().try_into().unwrap());
    body.put_slice(text.as_bytes());
}
