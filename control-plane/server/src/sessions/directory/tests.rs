//! Tests of leases with a paused clock.

use tokio::sync::mpsc;
use tokio::time::advance;
use towpath_state::{Change, Registration, Replaces};
use towpath_types::SessionId;

use super::*;
use crate::sessions::live::Outbound;
use crate::sessions::registration::Offer;

const LEASE: Lease = Lease {
    duration: Duration::from_secs(3),
    margin: Duration::from_millis(500),
};

fn leading() -> Directory {
    let directory = Directory::new(LEASE);
    directory.begin();
    directory
}

fn reporter(worker: &str, session: &str) -> Reporter {
    Reporter {
        worker: WorkerId::new(worker),
        session: SessionId::new(session),
    }
}

fn session(worker: &str, session: &str) -> Arc<LiveSession> {
    let (outbound, _): (Outbound, _) = mpsc::channel(1);
    let offer = Offer {
        load_failures: towpath_types::missing_class::LoadFailures::new(),
        plugins: Vec::new(),
        ports: Vec::new(),
        group_id: String::new(),
        member_tag: String::new(),
        protocol: towpath_types::Protocol::CURRENT,
        failed_after: None,
    };
    Arc::new(LiveSession::new(reporter(worker, session), None, offer, outbound))
}

fn state(workers: &[(&str, &str)]) -> ClusterState {
    let mut state = ClusterState::new();
    for (worker, session) in workers {
        let registration = Registration {
            worker: WorkerId::new(worker),
            session: SessionId::new(session),
            resumes: None,
            process: None,
            replaces: Replaces::default(),
            address: (*worker).to_owned(),
            version: String::new(),
            labels: BTreeMap::new(),
            plugins: Vec::new(),
            held: Vec::new(),
        };
        state.apply(&Change::RegisterWorker(registration)).unwrap();
    }
    state
}

#[tokio::test(start_paused = true)]
async fn silent_worker_expires_after_its_lease_plus_the_margin() {
    let directory = leading();
    let state = state(&[("w", "s")]);
    directory.open(&session("w", "s"));
    advance(Duration::from_millis(3_400)).await;
    let leases = directory.check_leases(&state);
    assert!(leases.expired.is_empty());
    assert_eq!(leases.next, Some(Instant::now() + Duration::from_millis(100)));
    advance(Duration::from_millis(100)).await;
    assert_eq!(directory.check_leases(&state).expired, [reporter("w", "s")]);
}

#[tokio::test(start_paused = true)]
async fn worker_with_an_elapsed_lease_is_overdue_but_not_yet_expired() {
    let directory = leading();
    let state = state(&[("w", "s"), ("other", "s")]);
    directory.open(&session("w", "s"));
    advance(Duration::from_secs(2)).await;
    directory.open(&session("other", "s"));
    advance(Duration::from_millis(999)).await;
    assert_eq!(directory.overdue(&state), BTreeSet::new());
    advance(Duration::from_millis(1)).await;
    assert_eq!(directory.overdue(&state), BTreeSet::from([WorkerId::new("w")]));
    assert!(directory.check_leases(&state).expired.is_empty());
    // A follower does not track leases.
    directory.end();
    assert_eq!(directory.overdue(&state), BTreeSet::new());
}

#[tokio::test(start_paused = true)]
async fn worker_that_falls_silent_has_not_disconnected() {
    let directory = leading();
    let silent = session("silent", "s");
    let closed = session("closed", "s");
    directory.open(&silent);
    directory.open(&closed);
    directory.close(&closed);

    advance(LEASE.removal_timeout()).await;
    assert!(directory.expire(&silent.reporter.worker));
    directory.close(&silent);

    assert!(!directory.has_disconnected(&silent.reporter.worker));
    assert!(directory.has_disconnected(&closed.reporter.worker));
}

#[tokio::test(start_paused = true)]
async fn every_worker_message_renews_the_lease() {
    let directory = leading();
    let state = state(&[("w", "s")]);
    directory.open(&session("w", "s"));
    for _ in 0..10 {
        advance(Duration::from_secs(3)).await;
        directory.heard(&WorkerId::new("w"));
        assert!(directory.check_leases(&state).expired.is_empty());
    }
}

#[tokio::test(start_paused = true)]
async fn a_lost_connection_does_not_shorten_the_lease() {
    let directory = leading();
    let state = state(&[("w", "s")]);
    let lost = session("w", "s");
    directory.open(&lost);
    directory.close(&lost);
    assert!(
        !directory.live_workers().contains(&WorkerId::new("w")),
        "nothing new is given to it"
    );
    advance(Duration::from_secs(3)).await;
    assert!(directory.check_leases(&state).expired.is_empty());
    advance(Duration::from_secs(1)).await;
    assert_eq!(directory.check_leases(&state).expired.len(), 1);
}

#[tokio::test(start_paused = true)]
async fn dead_worker_process_expires_immediately_unless_it_reconnects() {
    let directory = leading();
    let state = state(&[("w", "s")]);
    let lost = session("w", "s");
    directory.open(&lost);
    directory.note_death(&lost);
    assert!(
        directory.check_leases(&state).expired.is_empty(),
        "it is connected"
    );
    directory.close(&lost);
    assert!(directory.is_missing(&lost));
    directory.heard(&WorkerId::new("w"));
    assert!(!directory.is_missing(&lost));
    directory.note_death(&lost);
    assert!(
        directory.check_leases(&state).expired.is_empty(),
        "its next process is here"
    );

    directory.open(&lost);
    directory.close(&lost);
    directory.note_death(&lost);
    assert_eq!(directory.check_leases(&state).expired, [reporter("w", "s")]);
    assert!(directory.expire(&WorkerId::new("w")));
    directory.forget(&lost.reporter);
    assert!(directory.lock().workers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn new_leader_gives_every_worker_one_lease_to_register() {
    let directory = leading();
    let state = state(&[("w", "s"), ("v", "t")]);
    advance(Duration::from_secs(60)).await;
    directory.begin();
    advance(Duration::from_secs(3)).await;
    assert!(directory.check_leases(&state).expired.is_empty());
    directory.open(&session("v", "t"));
    advance(Duration::from_secs(1)).await;
    assert_eq!(directory.check_leases(&state).expired, [reporter("w", "s")]);
}

#[tokio::test(start_paused = true)]
async fn member_tags_show_a_worker_without_a_tag_while_it_is_connected() {
    let directory = leading();
    let untagged = session("w", "s");
    directory.open(&untagged);
    assert_eq!(directory.member_tags(), [""]);

    directory.close(&untagged);
    assert_eq!(directory.member_tags(), [""; 0]);
}

#[tokio::test(start_paused = true)]
async fn newer_session_replaces_the_older_and_survives_its_close() {
    let directory = leading();
    let older = session("w", "s1");
    let newer = session("w", "s2");
    directory.open(&older);
    directory.open(&newer);
    assert!(older.over.is_cancelled() && !newer.over.is_cancelled());

    directory.close(&older);
    directory.forget(&older.reporter);
    assert!(directory.live_workers().contains(&WorkerId::new("w")));
    assert!(!newer.over.is_cancelled());
}

#[tokio::test(start_paused = true)]
async fn worker_that_registers_during_its_expiry_is_kept() {
    let directory = leading();
    let state = state(&[("w", "s")]);
    directory.open(&session("w", "s"));
    advance(Duration::from_secs(4)).await;
    let expired = directory.check_leases(&state).expired;
    directory.heard(&WorkerId::new("w"));
    directory.forget(&expired[0]);
    assert!(directory.check_leases(&state).expired.is_empty());
}

#[tokio::test(start_paused = true)]
async fn sessions_are_cancelled_after_leadership_is_lost() {
    let directory = leading();
    let before = session("w", "s1");
    let after = session("v", "s2");
    directory.open(&before);
    directory.end();
    directory.open(&after);
    assert!(before.over.is_cancelled() && after.over.is_cancelled());
    assert_eq!(directory.live_workers(), LiveWorkers::default());
}

#[tokio::test(start_paused = true)]
async fn incomplete_registrations_are_evicted_after_the_lease() {
    let directory = leading();
    for n in 0..100 {
        directory.heard(&WorkerId::new(format!("w{n}")));
    }
    advance(Duration::from_secs(4)).await;
    directory.check_leases(&ClusterState::new());
    assert!(directory.lock().workers.is_empty());
}

#[tokio::test(start_paused = true)]
async fn expired_worker_cannot_renew_its_lease_during_removal() {
    let directory = leading();
    let session = session("w", "s");
    directory.open(&session);
    advance(Duration::from_millis(3_400)).await;
    assert!(directory.renew_lease(&session));
    advance(Duration::from_millis(200)).await;
    assert!(
        !directory.expire(&WorkerId::new("w")),
        "it has just been heard of"
    );
    advance(Duration::from_millis(3_300)).await;
    assert!(directory.expire(&WorkerId::new("w")));
    assert!(
        !directory.renew_lease(&session),
        "a heartbeat that comes now is too late"
    );
    assert!(session.over.is_cancelled() && directory.live_workers() == LiveWorkers::default());
}
