//! Tests of replication when a message takes longer than the heartbeat interval.

use std::time::Duration;

use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinSet;
use towpath_raft::{ClusterStore as _, Member};
use towpath_types::NodeId;

use crate::group::Group;
use crate::support::must_put;

/// Fits in one log entry, which takes at least 800 ms on the slow link. The heartbeat interval is 300 ms.
const VALUE_BYTES: usize = 200_000;
const DELAY_PER_BYTE: Duration = Duration::from_micros(4);

async fn relay_slowly(mut client: TcpStream, target: String) -> std::io::Result<()> {
    let mut server = TcpStream::connect(target).await?;
    client.set_nodelay(true)?;
    server.set_nodelay(true)?;
    let ((mut from_client, mut to_client), (mut from_server, mut to_server)) =
        (client.split(), server.split());
    let requests = async {
        let mut buffer = vec![0; 16 * 1024];
        while let count @ 1.. = from_client.read(&mut buffer).await? {
            tokio::time::sleep(DELAY_PER_BYTE * u32::try_from(count).unwrap()).await;
            to_server.write_all(&buffer[..count]).await?;
        }
        Ok(())
    };
    tokio::select! {
        ended = requests => ended,
        ended = tokio::io::copy(&mut from_server, &mut to_client) => ended.map(drop),
    }
}

/// Starts a node that the others reach through a slow link.
async fn start_node(group: &mut Group, links: &mut JoinSet<()>, id: u64) -> (NodeId, Member) {
    let (mut config, listener) = group.prepare(id).await;
    let link = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = link.local_addr().unwrap().to_string();
    let target = std::mem::replace(&mut config.member.peer_address, address);
    links.spawn(async move {
        let mut connections = JoinSet::new();
        while let Ok((client, _)) = link.accept().await {
            connections.spawn(relay_slowly(client, target.clone()));
        }
    });
    let member = config.member.clone();
    group.start((config, listener)).await;
    (NodeId(id), member)
}

#[tokio::test(flavor = "multi_thread")]
async fn an_entry_that_takes_several_heartbeats_to_send_is_committed() {
    let (mut group, mut links) = (Group::of_none(), JoinSet::new());
    let first = start_node(&mut group, &mut links, 1).await;
    let second = start_node(&mut group, &mut links, 2).await;
    group.store(1).form_group([first, second].into()).await.unwrap();
    let store = group.store(group.leader().await);
    let text = "x".repeat(VALUE_BYTES);
    must_put(store, "large", &text).await;
    must_put(store, "next", "1").await;
    group.everywhere("large", &text).await;
    group.everywhere("next", "1").await;
    group.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_new_member_catches_up_over_a_slow_link() {
    let (mut group, mut links) = (Group::of_none(), JoinSet::new());
    let first = start_node(&mut group, &mut links, 1).await;
    group.store(1).form_group([first].into()).await.unwrap();
    let text = "x".repeat(VALUE_BYTES);
    // The leader first sends the end of its log, which the empty node rejects, and then the start. Both are slow.
    group.put("first", &text).await;
    for _ in 0..20 {
        group.put("small", "1").await;
    }
    group.put("last", &text).await;
    let (node, member) = start_node(&mut group, &mut links, 2).await;
    group.store(1).add_member(node, member).await.unwrap();
    group.everywhere("first", &text).await;
    group.everywhere("last", &text).await;
    group.stop().await;
}
