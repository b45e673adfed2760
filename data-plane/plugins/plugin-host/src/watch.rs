//! Detects when plugins are added, replaced or removed, on `plugin.path` or by `towpath plugin install`, and when Java
//! or the Java host is installed. It polls, because file events miss changes on network file systems and swapped
//! symbolic links.
//!
//! A change of the jars gets a new JVM, so no JVM has to unload a class. A change in the folder of a plugin in another
//! language affects only that folder. Running connectors and tasks keep the old process, which exits when the last of
//! them stops.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tokio::sync::oneshot;
use towpath_connect::ConfigMap;
use towpath_connect::hosts::ALLOWED_HOSTS;
use tracing::{info, warn};

use crate::java::{self, Prerequisites};
use crate::plugin_path::{self, Contents, PLUGIN_PATH};
use crate::{Hosted, installation, manifest};

/// Files must be unchanged for this long before a scan, so that a plugin is not loaded while it is being copied.
const INTERVAL: Duration = Duration::from_secs(2);
/// The delay before retrying a failed scan, which is long because a scan starts a JVM.
const RETRY: Duration = Duration::from_secs(60);

/// Watches a worker's plugin folders for changes since the last scan.
#[derive(Clone, Debug)]
pub struct PluginWatch {
    file: ConfigMap,
    /// Shared by all clones, so that none keeps the processes of an earlier scan running. A std mutex: never held across
    /// an await.
    last: Arc<Mutex<Scan>>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct Snapshot {
    java: JavaFiles,
    /// The code in each folder that has a manifest, in the order of the search path.
    programs: Vec<(PathBuf, Contents)>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
struct JavaFiles {
    contents: Contents,
    /// `None` while there are no jars, so that installing Java causes no scan.
    prerequisites: Option<Prerequisites>,
}

/// The plugins that were found in a snapshot.
#[derive(Clone, Debug)]
struct Scan {
    files: Snapshot,
    java: Hosted,
    /// The plugins of each of the snapshot's programs.
    programs: Vec<Hosted>,
}

impl Snapshot {
    /// Takes a snapshot of the plugin files. Also publishes the folders that connectors must not write to.
    fn take(file: &ConfigMap) -> Self {
        let path = search_path(file);
        let (contents, mut folders) = Contents::scan(&path);
        folders.0.extend(java::library_folders(file));
        folders.publish();

        let with_code = |folder: PathBuf| {
            let code = manifest::files::code(&folder);
            (folder, code)
        };
        Self {
            java: JavaFiles {
                prerequisites: contents.has_java().then(|| Prerequisites::scan(file)),
                contents,
            },
            programs: manifest::folders(&path).into_iter().map(with_code).collect(),
        }
    }
}

impl Scan {
    /// Lists the plugins whose files differ from those of the `last` scan, and keeps the others. Blocks until their host
    /// programs have answered.
    fn new(file: &ConfigMap, last: Option<&Self>) -> Self {
        let files = Snapshot::take(file);

        let program = |(folder, code): &(PathBuf, Contents)| {
            let mut earlier = last
                .into_iter()
                .flat_map(|last| last.files.programs.iter().zip(&last.programs));
            match earlier.find(|((known, _), _)| known == folder) {
                Some(((_, known), plugins)) if known == code => plugins.clone(),
                // Keep the plugins after a faulty edit. Without them, their running tasks would be taken from this worker.
                Some((_, plugins)) => manifest::hosted(folder).unwrap_or_else(|| plugins.clone()),
                None => manifest::hosted(folder).unwrap_or_default(),
            }
        };
        let programs = files.programs.iter().map(program).collect();

        let java = match last {
            Some(last) if last.files.java == files.java => last.java.clone(),
            Some(_) | None => java::hosted(file, &files.java.contents),
        };
        Self {
            files,
            java,
            programs,
        }
    }

    fn has_usable_jars(&self) -> bool {
        self.files.java.contents.has_java() && !self.java.lacks_java
    }

    fn hosted(&self, file: &ConfigMap) -> Hosted {
        let mut hosted = Hosted::default();
        for part in self.programs.iter().chain([&self.java]) {
            hosted.extend(part.clone());
        }

        if !hosted.plugins.is_empty() && file.get(ALLOWED_HOSTS).is_some() {
            warn!(
                "`{ALLOWED_HOSTS}` does not apply to installed or bundled plugins, or to those on `{PLUGIN_PATH}`; \
                 limit them with a firewall"
            );
        }
        hosted
    }
}

impl PluginWatch {
    /// Finds the plugins of a worker configuration. Blocks until their host programs have listed them.
    pub fn scan(file: &ConfigMap) -> (Self, Hosted) {
        let scan = Scan::new(file, None);
        let hosted = scan.hosted(file);
        let watch = Self {
            file: file.clone(),
            last: Arc::new(Mutex::new(scan)),
        };
        (watch, hosted)
    }

    /// Waits until the files have changed, and returns the complete new set of plugins.
    pub async fn changed(&mut self) -> Hosted {
        loop {
            self.await_other_files().await;
            info!("the plugin files have changed");
            let file = self.file.clone();
            let last = self.last().clone();
            let had_usable_jars = last.has_usable_jars();

            match on_thread(move || Scan::new(&file, Some(&last))).await {
                Some(next) if !(next.java.lacks_java && had_usable_jars) => {
                    let hosted = next.hosted(&self.file);
                    *self.last() = next;
                    return hosted;
                }
                _failed => warn!("the worker keeps its plugins, and scans `{PLUGIN_PATH}` again in a minute"),
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    fn last(&self) -> MutexGuard<'_, Scan> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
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
            if now == before && now.as_ref().is_some_and(|now| *now != self.last().files) {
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

#[cfg(test)]
mod tests {
    use std::path::Path;

    use towpath_plugin_catalog::PreparedProcess;

    use super::*;

    /// Installs the example source as `class`. Each of its processes adds a line to `starts.txt`, and imports a module.
    fn install(folder: &Path, class: &str, version: &str) {
        let code = include_str!("../examples/python/counter.py")
            .replace("example.Counter", class)
            .replace("\"1.0\"", &format!("{version:?}"));
        let code = format!("import helper\nprint(file=open('starts.txt', 'a'), flush=True)\n{code}");
        let manifest = include_str!("../examples/python/towpath-plugin.json");

        std::fs::create_dir_all(folder).unwrap();
        for (name, text) in [
            ("counter.py", &*code),
            ("helper.py", ""),
            (installation::MANIFEST, manifest),
        ] {
            std::fs::write(folder.join(name), text).unwrap();
        }
    }

    fn starts(folder: &Path) -> usize {
        std::fs::read_to_string(folder.join("starts.txt")).unwrap().len()
    }

    fn worker_file(plugins: &Path) -> ConfigMap {
        [(PLUGIN_PATH, plugins.to_str().unwrap())].into_iter().collect()
    }

    fn versions(scan: &Scan) -> Vec<&'static str> {
        let plugins = scan.programs.iter().flat_map(|hosted| &hosted.plugins);
        plugins.map(|plugin| plugin.version).collect()
    }

    #[test]
    fn edited_program_is_listed_again_alone_and_survives_a_faulty_edit() {
        let plugins = tempfile::tempdir().unwrap();
        let [edited, other] = ["edited", "other"].map(|name| plugins.path().join(name));
        install(&edited, "example.Edited", "1.0");
        install(&other, "example.Other", "7.0");
        let file = worker_file(plugins.path());

        let first = Scan::new(&file, None);
        assert_eq!(versions(&first), ["1.0", "7.0"]);
        assert_eq!(
            Snapshot::take(&file),
            first.files,
            "the programs' own files are no change"
        );

        install(&edited, "example.Edited", "1.10");
        let second = Scan::new(&file, Some(&first));
        assert_eq!(versions(&second), ["1.10", "7.0"]);
        assert_eq!((starts(&edited), starts(&other)), (2, 1));

        std::fs::write(edited.join("counter.py"), "def").unwrap();
        assert_eq!(versions(&Scan::new(&file, Some(&second))), ["1.10", "7.0"]);
    }

    #[tokio::test]
    async fn changed_file_gets_a_new_process_while_users_keep_the_old_one() {
        let plugins = tempfile::tempdir().unwrap();
        install(plugins.path(), "example.Counter", "1.0");
        let code = std::fs::read_to_string(plugins.path().join("counter.py")).unwrap();
        std::fs::write(
            plugins.path().join("counter.py"),
            code.replace("starts.txt", "starts.log"),
        )
        .unwrap();
        std::fs::write(plugins.path().join("rates.json"), "[1]").unwrap();

        let scan = Scan::new(&worker_file(plugins.path()), None);
        let process = scan.programs[0].plugins[0].process.as_ref().unwrap();
        let config = ConfigMap::new();
        let is_same = |one: &PreparedProcess, other: &PreparedProcess| Arc::ptr_eq(one, other);

        let old = process.prepare("c", &config).await.unwrap();
        assert!(is_same(&old, &process.prepare("c", &config).await.unwrap()));

        std::fs::write(plugins.path().join("rates.json"), "[1, 2]").unwrap();
        let new = process.prepare("c", &config).await.unwrap();
        assert!(!is_same(&old, &new));
        assert_eq!(Arc::strong_count(&old), 1, "only its user keeps the old process");
    }
}
