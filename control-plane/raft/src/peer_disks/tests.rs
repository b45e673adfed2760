//! Tests that peer disk IDs are persisted, and adopted in the right order.

use std::pin::pin;
use std::task::Poll;

use tempfile::TempDir;

use super::*;

fn opened(dir: &TempDir) -> (Arc<Disk>, Arc<PeerDisks>) {
    let disk = Arc::new(Disk::open(dir.path()).unwrap());
    let peer_disks = PeerDisks::load(1, &disk, Dialer::default()).unwrap();
    (disk, Arc::new(peer_disks))
}

fn of_leader(group: &str, disk: &str) -> PeerRequest {
    PeerRequest {
        sender: 2,
        disk: disk.to_owned(),
        group: group.to_owned(),
        disks: [(2, disk.to_owned())].into(),
        ..PeerRequest::default()
    }
}

#[tokio::test]
async fn peer_disk_ids_survive_a_restart() {
    let dir = TempDir::new().unwrap();
    let (disk, peer_disks) = opened(&dir);
    assert!(peer_disks.begin(BTreeMap::new()).await.unwrap());
    peer_disks.recognize(2, "first").await.unwrap();
    let own = peer_disks.own().to_owned();
    let known = peer_disks.known();
    assert_eq!(known.group.as_deref(), Some(&*own));

    let closed = disk.closed();
    drop(disk);
    closed.cancelled().await;

    let (_disk, peer_disks) = opened(&dir);
    assert_eq!((peer_disks.own(), peer_disks.known()), (&*own, known));
    let other = peer_disks.recognize(2, "second").await.unwrap_err();
    assert!(matches!(other, IdentityError::Disk { node: 2 }), "{other}");
}

#[tokio::test]
async fn changed_disk_id_is_rejected_until_the_node_id_is_reassigned() {
    let dir = TempDir::new().unwrap();
    let (_disk, peer_disks) = opened(&dir);
    peer_disks.recognize(2, "first").await.unwrap();
    let refused = peer_disks.check(&of_leader("", "second")).unwrap_err();
    assert!(matches!(refused, IdentityError::Disk { node: 2 }), "{refused}");
    peer_disks.check(&of_leader("", "first")).unwrap();
    let for_another = PeerRequest {
        target_disk: "of before".to_owned(),
        ..PeerRequest::default()
    };
    let refused = peer_disks.check(&for_another).unwrap_err();
    assert!(matches!(refused, IdentityError::Disk { node: 1 }), "{refused}");
    peer_disks.replace(2, "second".to_owned()).await.unwrap();
    peer_disks.recognize(2, "second").await.unwrap();
    // The leader's information takes precedence.
    peer_disks.adopt(1, &of_leader("", "third")).await.unwrap();
    peer_disks.check(&of_leader("", "third")).unwrap();
}

#[tokio::test]
async fn node_keeps_the_group_id_of_its_first_leader() {
    let dir = TempDir::new().unwrap();
    let (_disk, peer_disks) = opened(&dir);
    peer_disks.adopt(1, &of_leader("a", "first")).await.unwrap();
    peer_disks.adopt(1, &of_leader("b", "first")).await.unwrap();
    assert_eq!(peer_disks.known().group.as_deref(), Some("a"));
    let refused = peer_disks.check(&of_leader("b", "first")).unwrap_err();
    assert!(matches!(refused, IdentityError::Group { .. }), "{refused}");
    assert!(!peer_disks.begin(BTreeMap::new()).await.unwrap());
}

#[tokio::test]
async fn message_without_a_group_id_is_admitted_and_keeps_the_known_one() {
    let dir = TempDir::new().unwrap();
    let (_disk, peer_disks) = opened(&dir);
    peer_disks.adopt(1, &of_leader("a", "first")).await.unwrap();
    peer_disks.check(&of_leader("", "first")).unwrap();
    peer_disks.adopt(1, &of_leader("", "first")).await.unwrap();
    let known = peer_disks.known();
    assert_eq!((known.group.as_deref(), known.disks.len()), (Some("a"), 1));
}

#[tokio::test]
async fn stale_leader_message_does_not_overwrite_newer_disk_ids() {
    let dir = TempDir::new().unwrap();
    let (_disk, peer_disks) = opened(&dir);
    let of = |disk: &str, revision| PeerRequest {
        revision,
        ..of_leader("a", disk)
    };
    peer_disks.adopt(3, &of("second", 7)).await.unwrap();
    for (term, disk, revision, expected) in [
        (3, "first", 6, "second"),
        (2, "first", 9, "second"),
        (3, "second", 8, "second"),
        // Revision 8 changed nothing, but it still supersedes this message.
        (3, "first", 7, "second"),
        (4, "third", 1, "third"),
    ] {
        peer_disks.adopt(term, &of(disk, revision)).await.unwrap();
        let known = peer_disks.known();
        assert_eq!(known.disks[&2], expected, "term {term}, revision {revision}");
    }
    assert_eq!(peer_disks.known().revision, 2, "the changes");
}

/// A request is cancelled when it times out, but the disk write that it started continues.
#[tokio::test]
async fn cancelled_updates_are_applied_in_order_or_not_at_all() {
    let dir = TempDir::new().unwrap();
    let (_disk, peer_disks) = opened(&dir);
    let of = |disk: String| PeerRequest {
        // Equal revisions leave only the order of the calls to decide.
        revision: 0,
        ..of_leader("a", &disk)
    };

    let mut cancelled = 0;
    for number in 0..100 {
        for earlier in 0..4 {
            let told = of(format!("{number}, {earlier} before"));
            let adopted = pin!(peer_disks.adopt(1, &told));
            // The write runs on another thread, so it can finish before the first poll returns.
            match futures::poll!(adopted) {
                Poll::Pending => cancelled += 1,
                Poll::Ready(outcome) => outcome.unwrap(),
            }
        }
        peer_disks.adopt(1, &of(number.to_string())).await.unwrap();
        assert_eq!(peer_disks.known().disks[&2], number.to_string());
    }
    assert!(cancelled > 0, "no change was cancelled");

    peer_disks.replace(2, "last".to_owned()).await.unwrap();
    assert_eq!(peer_disks.known().disks[&2], "last", "nothing is left to be done");
}

#[tokio::test]
async fn disk_id_is_not_recorded_if_it_cannot_be_persisted() {
    let dir = TempDir::new().unwrap();
    let (disk, peer_disks) = opened(&dir);
    drop(disk);
    let lost = peer_disks.recognize(2, "first").await.unwrap_err();
    assert!(matches!(lost, IdentityError::Stopping { node: 1 }), "{lost}");
    assert_eq!(peer_disks.known(), KnownDisks::default());
}
