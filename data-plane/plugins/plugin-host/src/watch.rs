//! Detects when plugins are added, replaced or removed, on `plugin.path` or by `towpath plugin install`, and when Java
//! or the Java host is installed. It polls, because file events miss changes on network file systems and swapped
//! symbolic links.
//!
//! Each scan gets new plugin host processes, so no JVM has to unload a class. Running connectors and tasks keep the old
//! process, which exits when the last of them stops.

use std::time::Duration;

use tokio::sync::oneshot;
use towpath_connect::ConfigMap;
use towpath_connect::hosts::ALLOWED_HOSTS;
use tracing::{info, warn};

use crate::java::{self, Prerequisites};
use crate::plugin_path::{self, Contents, PLUGIN_PATH};
use crate::{Hosted, installation};

/// Files must be unchanged for this long before a scan, so that a plugin is not loaded while it is being copied.
const INTERVAL: Duration = Duration::from_secs(2);
/// The delay before retrying a failed scan, which is long because a scan starts a JVM.
const RETRY: Duration = Duration::from_secs(60);

/// Watches a worker's plugin folders for changes since the last scan.
#[derive(Clone, Debug)]
pub struct PluginWatch {
    file: ConfigMap,
    scanned: Snapshot,
    has_usable_jars: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Snapshot {
    contents: Contents,
    /// `None` while there are no jars, so that installing Java does not restart the plugins in other languages.
    prerequisites: Option<Prerequisites>,
}

impl Snapshot {
    /// Takes a snapshot of the plugin files. Also publishes the folders that connectors must not write to.
    fn take(file: &ConfigMap) -> Self {
        let (contents, mut folders) = Contents::scan(&search_path(file));
        folders.0.extend(java::library_folders(file));
        folders.publish();
        Self {
            prerequisites: contents.has_java().then(|| Prerequisites::scan(file)),
            contents,
        }
    }
}

impl PluginWatch {
    /// Finds the plugins of a worker configuration. Blocks until their host programs have listed them.
    pub fn scan(file: &ConfigMap) -> (Self, Hosted) {
        let scanned = Snapshot::take(file);
        let hosted = java::hosted(file, &scanned.contents);
        if !hosted.plugins.is_empty() && file.get(ALLOWED_HOSTS).is_some() {
            warn!(
                "`{ALLOWED_HOSTS}` does not apply to installed or bundled plugins, or to those on `{PLUGIN_PATH}`; \
                 limit them with a firewall"
            );
        }
        let watch = Self {
            file: file.clone(),
            has_usable_jars: scanned.contents.has_java() && !hosted.lacks_java,
            scanned,
        };
        (watch, hosted)
    }

    /// Waits until the files have changed, and returns the complete new set of plugins.
    pub async fn changed(&mut self) -> Hosted {
        loop {
            self.await_other_files().await;
            info!("the plugin files have changed");
            let file = self.file.clone();
            match on_thread(move || Self::scan(&file)).await {
                Some((next, hosted)) if !(hosted.lacks_java && self.has_usable_jars) => {
                    *self = next;
                    return hosted;
                }
                _failed => warn!("the worker keeps its plugins, and scans `{PLUGIN_PATH}` again in a minute"),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    async fn await_other_files(&self) {
        if search_path(&self.file).is_empty() {
            return std::future::pending().await;
        }
        let mut before = None;
        loop {
            tokio::time::sleep(INTERVAL).await;
            let file = self.file.clone();
            let now = on_thread(move || Snapshot::take(&file)).await;
            if now == before && now.as_ref().is_some_and(|now| *now != self.scanned) {
                return;
            }
            before = now;
        }
    }
}

fn search_path(file: &ConfigMap) -> String {
    let configured = file.get(PLUGIN_PATH).unwrap_or_default();
    plugin_path::with_folders(configured, &installation::plugin_folders())
}

/// Runs `work` on a new thread, because `spawn_blocking` would make a stopping worker wait for the scan. Returns `None`
/// if the thread failed.
async fn on_thread<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Option<T> {
    let (sender, result) = oneshot::channel();
    let thread = std::thread::Builder::new().name("plugin-path".to_owned());
    thread.spawn(move || sender.send(work()).is_ok()).ok()?;
    result.await.ok()
}
