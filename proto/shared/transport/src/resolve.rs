//! Resolves host names in the background, and remembers each name's last addresses. A name server often fails together
//! with the node whose loss requires new connections, so a known name must not have to wait for it.

use std::collections::HashMap;
use std::io;
use std::net::{SocketAddr, ToSocketAddrs as _};
use std::sync::{Arc, LazyLock, Mutex, PoisonError};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};

/// How long a lookup may take before the last addresses are used. It is well below the timeout of a vote.
const LOOKUP_WAIT: Duration = Duration::from_millis(100);
/// A lookup that takes longer is logged.
const SLOW: Duration = Duration::from_millis(500);
/// How often every name is looked up again. A worker connects only to the leader, so it would otherwise not notice that
/// the other nodes have moved.
const REFRESH_INTERVAL: Duration = Duration::from_secs(5);

type Addresses = io::Result<Vec<SocketAddr>>;

/// The names that this process has connected to, which are those of control plane nodes.
static HOSTS: LazyLock<Hosts> = LazyLock::new(|| {
    let refresh = || loop {
        #[expect(clippy::disallowed_methods, reason = "this thread belongs to no runtime")]
        std::thread::sleep(REFRESH_INTERVAL);
        HOSTS.refresh(look_up);
    };
    if let Err(error) = std::thread::Builder::new()
        .name("lookups".to_owned())
        .spawn(refresh)
    {
        tracing::warn!(%error, "the addresses of the nodes are looked up only for new connections");
    }
    Hosts::default()
});

/// Returns the addresses of `name`, with port 0. Cancelling it does not cancel the lookup.
pub(crate) async fn resolve(name: &str) -> Addresses {
    HOSTS.named(name).resolve(look_up).await
}

fn look_up(name: &str) -> Addresses {
    Ok((name, 0).to_socket_addrs()?.collect())
}

#[derive(Default)]
struct Hosts(Mutex<HashMap<String, Arc<Host>>>);

impl Hosts {
    fn named(&self, name: &str) -> Arc<Host> {
        let mut hosts = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(hosts.entry(name.to_owned()).or_insert_with(|| Host::new(name)))
    }

    fn refresh(&self, look_up: fn(&str) -> Addresses) {
        for host in self.0.lock().unwrap_or_else(PoisonError::into_inner).values() {
            host.begin_lookup(look_up);
        }
    }
}

struct Host {
    name: String,
    state: watch::Sender<State>,
}

#[derive(Default)]
struct State {
    /// The result of the last lookup that succeeded.
    addresses: Vec<SocketAddr>,
    /// The error of the last lookup, if it failed.
    error: Option<Arc<io::Error>>,
    /// When the running lookup began.
    lookup_began: Option<Instant>,
    /// Whether the last lookup was slow or failed, so that an outage is logged once.
    is_troubled: bool,
}

impl Host {
    fn new(name: &str) -> Arc<Self> {
        Arc::new(Self {
            name: name.to_owned(),
            state: watch::Sender::default(),
        })
    }

    async fn resolve(self: Arc<Self>, look_up: impl FnOnce(&str) -> Addresses + Send + 'static) -> Addresses {
        let began = self.begin_lookup(look_up);

        let mut state = self.state.subscribe();
        let is_known = !state.borrow().addresses.is_empty();
        let finished = async { drop(state.wait_for(|state| state.lookup_began != Some(began)).await) };
        if is_known {
            let _late = timeout_at(began + LOOKUP_WAIT, finished).await;
        } else {
            finished.await;
        }

        let state = self.state.borrow();
        match &state.error {
            Some(error) if state.addresses.is_empty() => Err(io::Error::new(error.kind(), Arc::clone(error))),
            _ => Ok(state.addresses.clone()),
        }
    }

    /// Starts a lookup unless one is running, and returns when the running one began.
    fn begin_lookup(self: &Arc<Self>, look_up: impl FnOnce(&str) -> Addresses + Send + 'static) -> Instant {
        let mut began = Instant::now();
        let is_new = self.state.send_if_modified(|state| {
            let is_new = state.lookup_began.is_none();
            began = *state.lookup_began.get_or_insert(began);
            is_new
        });
        if !is_new {
            return began;
        }

        // Use a thread of its own, because a runtime would wait for a hanging lookup when it shuts down.
        let host = Arc::clone(self);
        let thread = std::thread::Builder::new().name("lookup".to_owned());
        if let Err(error) = thread.spawn(move || host.finish_lookup(began, look_up(&host.name))) {
            self.finish_lookup(began, Err(error));
        }
        began
    }

    fn finish_lookup(&self, began: Instant, found: Addresses) {
        let host = self.name.as_str();
        let took = began.elapsed();
        self.state.send_modify(|state| {
            let was_troubled = std::mem::replace(&mut state.is_troubled, found.is_err() || took >= SLOW);
            match &found {
                // Without earlier addresses, the caller gets the error and reports it.
                Err(error) if !was_troubled && !state.addresses.is_empty() => {
                    tracing::warn!(host, %error, "the DNS lookup of a node failed; using its last address");
                }
                Ok(_) if !was_troubled && took >= SLOW => {
                    tracing::warn!(
                        host,
                        took_ms = took.as_millis(),
                        "the DNS lookup of a node is slow"
                    );
                }
                _ => {}
            }

            state.lookup_began = None;
            state.error = found.map(|found| state.addresses = found).err().map(Arc::new);
        });
    }
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;

    use futures::FutureExt as _;

    use super::*;

    fn at(last_byte: u8) -> Vec<SocketAddr> {
        vec![SocketAddr::from(([10, 0, 0, last_byte], 0))]
    }

    /// A lookup that hangs until it is given its result.
    fn hanging() -> (mpsc::Sender<Addresses>, impl FnOnce(&str) -> Addresses) {
        let (answer, answered) = mpsc::channel();
        (answer, move |_: &str| answered.recv().unwrap())
    }

    async fn finished(host: &Host) {
        let mut state = host.state.subscribe();
        state
            .wait_for(|state| state.lookup_began.is_none())
            .await
            .unwrap();
    }

    #[tokio::test]
    async fn last_address_is_used_while_a_lookup_hangs_or_fails() {
        let host = Host::new("node");
        assert_eq!(host.clone().resolve(|_| Ok(at(1))).await.unwrap(), at(1));

        let (answer, look_up) = hanging();
        assert_eq!(host.clone().resolve(look_up).await.unwrap(), at(1));
        let meanwhile = host.clone().resolve(|_| panic!("one lookup at a time"));
        assert_eq!(meanwhile.await.unwrap(), at(1));
        answer.send(Ok(at(2))).unwrap();
        finished(&host).await;

        let failing = host.clone().resolve(|_| Err(io::Error::other("no answer")));
        assert_eq!(failing.await.unwrap(), at(2));
    }

    #[tokio::test]
    async fn address_that_changed_without_a_connection_is_known_in_an_outage() {
        let hosts = Hosts::default();
        hosts.named("node").resolve(|_| Ok(at(1))).await.unwrap();

        hosts.refresh(|_| Ok(at(2)));
        finished(&hosts.named("node")).await;

        let failing = hosts
            .named("node")
            .resolve(|_| Err(io::Error::other("no answer")));
        assert_eq!(failing.await.unwrap(), at(2));
    }

    #[tokio::test]
    async fn first_lookup_outlasts_a_cancelled_request() {
        let host = Host::new("node");
        let (answer, look_up) = hanging();
        assert!(host.clone().resolve(look_up).now_or_never().is_none());
        answer.send(Ok(at(1))).unwrap();
        finished(&host).await;

        let failing = host.clone().resolve(|_| Err(io::Error::other("no answer")));
        assert_eq!(failing.await.unwrap(), at(1));
    }

    #[tokio::test]
    async fn unknown_name_fails_with_the_error_of_its_lookup() {
        let failing = Host::new("node").resolve(|_| Err(io::Error::other("no such name")));
        assert_eq!(failing.await.unwrap_err().to_string(), "no such name");
    }
}
