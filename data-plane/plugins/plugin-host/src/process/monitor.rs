//! Pings each JVM once a second from its own thread, and kills a JVM that does not respond. A ping carries the log
//! levels, and the response carries the plugins' metrics. Both are stored globally.

use std::collections::BTreeMap;
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Deserializer};
use towpath_connect::ConfigMap;
use tracing::{debug, warn};

use super::Exit;
use crate::link::{self, Frame, LinkError};
use crate::messages::{FromHost, ToHost};

/// The `tracing` target of log lines from Java. The JVM has already filtered them by level.
pub const JAVA_LOG: &str = "java";
const STUCK_TIMEOUT: &str = "java.stuck.timeout.ms";
/// The default `java.stuck.timeout.ms`, which is longer than a full garbage collection of a large heap.
const DEFAULT_STUCK_TIMEOUT_MS: u64 = 120_000;
const INTERVAL: Duration = Duration::from_secs(1);

/// The state shared with the monitor threads. A std mutex: never held across an await.
static SHARED: Mutex<Shared> = Mutex::new(Shared {
    has_java: false,
    log_levels: BTreeMap::new(),
    metrics: BTreeMap::new(),
    mbeans: BTreeMap::new(),
});

struct Shared {
    has_java: bool,
    log_levels: BTreeMap<String, String>,
    /// Plugin metrics, by the JVM's socket path.
    metrics: BTreeMap<PathBuf, Vec<PluginMetric>>,
    /// MBean samples, by the JVM's socket path.
    mbeans: BTreeMap<PathBuf, Vec<MBeanSample>>,
}

/// A numeric attribute of an MBean that a plugin has registered, or an entry of an attribute that is a map.
#[derive(Clone, Debug, Deserialize)]
pub struct MBeanSample {
    pub domain: String,
    /// The key properties of the MBean's name.
    pub properties: BTreeMap<String, String>,
    pub attribute: String,
    /// The entry's key, if the attribute is a map.
    pub key: Option<String>,
    /// The value, or `None` if it is not a finite number. A boolean is 0 or 1.
    #[serde(default, deserialize_with = "any_number")]
    pub value: Option<f64>,
}

/// Deserializes a JSON number in any notation. Inside a tagged enum, a plain `f64` rejects notations that `serde_json`
/// would not write itself, such as Java's `1.0E7`.
fn any_number<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Option<f64>, D::Error> {
    let number = Option::<serde_json::Number>::deserialize(deserializer)?;
    Ok(number.and_then(|number| number.as_f64()))
}

/// The MBeans of all JVMs, a few seconds old at most. Each JVM limits their number.
pub fn mbean_samples() -> Vec<MBeanSample> {
    shared().mbeans.values().flatten().cloned().collect()
}

/// A number that a connector or task has registered with its context's `pluginMetrics()`.
#[derive(Clone, Debug, Deserialize)]
pub struct PluginMetric {
    pub name: String,
    pub description: String,
    /// The tags `connector` and `task`, and the plugin's own tags.
    pub tags: BTreeMap<String, String>,
    /// The value, or `None` if it is not a finite number.
    #[serde(default, deserialize_with = "any_number")]
    pub value: Option<f64>,
}

/// The metrics of all Java connectors and tasks, a few seconds old at most.
pub fn plugin_metrics() -> Vec<PluginMetric> {
    shared().metrics.values().flatten().cloned().collect()
}

/// Whether this worker can run Java plugins, whose loggers may have any name.
pub fn has_java_loggers() -> bool {
    shared().has_java
}

/// Sets levels by logger name, `root` included, in all present and future JVMs.
pub fn set_java_log_levels(levels: BTreeMap<String, String>) {
    shared().log_levels = levels;
}

/// Records that the worker has Java plugins, and returns the timeout after which a JVM counts as stuck. An invalid
/// value is rejected elsewhere, when the worker configuration is validated.
pub(crate) fn configure(file: &ConfigMap) -> Duration {
    shared().has_java = true;
    let millis = file.get(STUCK_TIMEOUT).and_then(|text| text.trim().parse().ok());
    Duration::from_millis(millis.unwrap_or(DEFAULT_STUCK_TIMEOUT_MS))
}

pub(super) fn start(socket: &Path, exit: Exit, limit: Duration) -> io::Result<()> {
    let mut stream = UnixStream::connect(socket)?;
    let socket = socket.to_owned();
    let monitor = move || {
        match ping_until_closed(&mut stream, &socket, limit) {
            Err(LinkError::Broken(error)) if error.kind() == io::ErrorKind::WouldBlock => {
                let millis = limit.as_millis();
                warn!(elapsed_ms = millis, "the JVM does not respond and is replaced");
                exit.kill(format!(
                    "the JVM was killed because it did not respond for {millis} ms (`{STUCK_TIMEOUT}`)"
                ));
            }
            Err(error @ LinkError::Malformed(_)) => warn!(%error, "the JVM is no longer monitored"),
            Ok(()) | Err(_) => debug!("a JVM has ended"),
        }
        shared().metrics.remove(&socket);
        shared().mbeans.remove(&socket);
    };

    std::thread::Builder::new()
        .name("plugin-monitor".to_owned())
        .spawn(monitor)
        .map(drop)
}

fn ping_until_closed(stream: &mut UnixStream, socket: &Path, limit: Duration) -> Result<(), LinkError> {
    loop {
        let log_levels = shared().log_levels.clone();
        let ping = ToHost::Ping {
            log_levels,
            stuck_timeout_ms: u64::try_from(limit.as_millis()).unwrap_or(u64::MAX),
        };
        stream.set_read_timeout(Some(limit))?;
        let Frame::Message(FromHost::Pong { metrics, mbeans }) = link::ask(stream, &ping)? else {
            return Err(LinkError::Malformed("something other than `pong`".to_owned()));
        };
        shared().metrics.insert(socket.to_owned(), metrics);
        if let Some(mbeans) = mbeans {
            shared().mbeans.insert(socket.to_owned(), mbeans);
        }
        // The JVM sends nothing unprompted, so this read waits until the next ping is due or the process exits.
        stream.set_read_timeout(Some(INTERVAL))?;
        if stream.read(&mut [0]).is_ok_and(|count| count == 0) {
            return Ok(());
        }
    }
}

fn shared() -> MutexGuard<'static, Shared> {
    SHARED.lock().unwrap_or_else(PoisonError::into_inner)
}
