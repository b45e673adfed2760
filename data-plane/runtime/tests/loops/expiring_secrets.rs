//! Tests of secrets whose config provider returns a TTL.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::time::sleep;
use towpath_config::secrets::Substituted;
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_types::UnitState;

use crate::harness::Harness;

const REFERENCE: &str = "${store:db:password}";
const TTL: Duration = Duration::from_secs(60);
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Store {
    ttl: Option<Duration>,
    version: u32,
    issues_new_values: bool,
    is_down: bool,
    calls: u32,
}

/// Starts a sink that uses the store's secret. The store then counts its calls from zero.
async fn start(name: &'static str, store: Store, action: &str) -> (Harness, Arc<Mutex<Store>>) {
    let store = Arc::new(Mutex::new(store));
    let shared = Arc::clone(&store);
    let mut harness = Harness::new(name);
    harness.environment.resolve = Arc::new(move |raw| {
        let mut store = shared.lock().unwrap();
        store.calls += 1;
        if store.is_down {
            return Err(ConnectorError::config("the store is down"));
        }
        store.version += u32::from(store.issues_new_values);
        let secret = format!("secret-{}", store.version);
        let substitute =
            |(key, value): (&str, Option<&str>)| (key.to_owned(), value.unwrap().replace(REFERENCE, &secret));
        Ok(Substituted {
            config: raw.iter().map(substitute).collect::<ConfigMap>(),
            ttls: store
                .ttl
                .map(|ttl| (REFERENCE.to_owned(), ttl))
                .into_iter()
                .collect(),
        })
    });

    harness.start_sink_with(&[("password", REFERENCE), ("config.action.reload", action)]);
    harness.until("the start", |harness| starts(harness) == 1).await;
    store.lock().unwrap().calls = 0;
    (harness, store)
}

fn expiring() -> Store {
    Store {
        ttl: Some(TTL),
        ..Store::default()
    }
}

fn starts(harness: &Harness) -> usize {
    let reports = harness.seen.reports.lock().unwrap();
    reports
        .iter()
        .filter(|report| report.state == UnitState::Running)
        .count()
}

#[tokio::test(start_paused = true)]
async fn unchanged_secret_is_read_once_per_ttl_and_restarts_nothing() {
    let (harness, store) = start("ttl-unchanged", expiring(), "restart").await;
    sleep(3 * TTL + SECOND).await;
    assert_eq!((starts(&harness), store.lock().unwrap().calls), (1, 3));
}

#[tokio::test(start_paused = true)]
async fn changed_secret_is_used_before_the_old_one_expires() {
    let (harness, store) = start("ttl-changed", expiring(), "restart").await;
    store.lock().unwrap().version += 1;
    sleep(TTL - 10 * SECOND).await;
    assert_eq!(starts(&harness), 1);
    sleep(9 * SECOND).await;
    assert_eq!(starts(&harness), 2);
    sleep(3 * TTL).await;
    assert_eq!(starts(&harness), 2);
}

#[tokio::test(start_paused = true)]
async fn credentials_that_differ_in_every_call_restart_the_task_once_per_ttl() {
    let store = Store {
        issues_new_values: true,
        ..expiring()
    };
    let (harness, _) = start("ttl-issued", store, "restart").await;
    sleep(3 * TTL).await;
    assert_eq!(starts(&harness), 4);
}

#[tokio::test(start_paused = true)]
async fn expired_secret_stays_in_use_until_its_store_returns() {
    let (harness, store) = start("ttl-outage", expiring(), "restart").await;
    store.lock().unwrap().is_down = true;
    store.lock().unwrap().version += 1;
    sleep(3 * TTL).await;
    assert_eq!(
        (starts(&harness), harness.last_state()),
        (1, Some(UnitState::Running))
    );

    store.lock().unwrap().is_down = false;
    sleep(10 * SECOND).await;
    assert_eq!(starts(&harness), 2);
}

#[tokio::test(start_paused = true)]
async fn secret_is_not_read_again_without_an_expiry_or_a_reload_action() {
    for (name, ttl, action) in [
        ("ttl-absent", None, "restart"),
        ("ttl-endless", Some(Duration::MAX), "restart"),
        ("ttl-no-action", Some(TTL), "none"),
    ] {
        let (harness, store) = start(name, Store { ttl, ..expiring() }, action).await;
        store.lock().unwrap().version += 1;
        sleep(3 * TTL).await;
        assert_eq!((starts(&harness), store.lock().unwrap().calls), (1, 0), "{name}");
    }
}
