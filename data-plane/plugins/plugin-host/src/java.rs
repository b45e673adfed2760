//! Discovers the Java plugins of a worker configuration: locates the JVM and the Java host program, and handles either
//! being missing.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::time::SystemTime;

use towpath_connect::ConfigMap;
use towpath_connect::error::Chain;
use towpath_plugin_catalog::JAVA_OPTIONS;
use tracing::{info, warn};

use crate::charset::CharsetDefaults;
use crate::installation::{self, is_host};
use crate::plugin_path::{self, Contents, PLUGIN_PATH};
use crate::process::{Host, Program, opens_port};
use crate::{Hosted, Language, bundled, unusable};

const MAIN_CLASS: &str = "io.towpath.host.Host";
/// Default JVM options: the collector that needs the least memory, and exit on `OutOfMemoryError`. The user's options
/// come after these.
const OPTIONS: [&str; 2] = ["-XX:+UseSerialGC", "-XX:+ExitOnOutOfMemoryError"];

/// A JVM option that halves the run time of a short-lived JVM.
const QUICK_OPTIONS: &str = "-XX:TieredStopAtLevel=1";

/// The path of the worker configuration file, which Kafka Connect receives on its command line. Each process has one
/// such file.
static WORKER_FILE: OnceLock<PathBuf> = OnceLock::new();

/// A snapshot of what Java plugins need apart from their own files. Snapshots are compared to detect an installation or
/// upgrade.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Prerequisites {
    has_java: bool,
    /// When the host's jars last changed. `None` if there is no host.
    host_modified: Option<SystemTime>,
}

impl Prerequisites {
    pub(crate) fn scan(file: &ConfigMap) -> Self {
        let modified = |host: PathBuf| host.join("lib").metadata().ok()?.modified().ok();
        Self {
            has_java: installation::program_exists(&java(file)),
            host_modified: host_folder(file).ok().and_then(modified),
        }
    }
}

/// Sets the worker configuration path that is passed to JVMs. Some plugins read the settings of their own Kafka clients
/// from it.
pub fn set_worker_file(file: &Path) {
    WORKER_FILE.get_or_init(|| file.to_owned());
}

/// Finds the bundled plugins and the Java plugins on the search path. If the search path contains jars, blocks until a JVM has
/// listed their plugins. If Java or the host program is missing, the connectors are still listed, and report what is
/// missing when used.
pub(crate) fn hosted(file: &ConfigMap, contents: &Contents) -> Hosted {
    let configured = file.get(PLUGIN_PATH).unwrap_or_default();
    // Skip default folders that do not exist yet, because the JVM would log an error for them.
    let mut folders = installation::plugin_folders();
    folders.retain(|folder| folder.is_dir());
    let path = &plugin_path::with_folders(configured, &folders);

    let mut hosted = Hosted::default();
    for entry in plugin_path::entries(configured).filter(|entry| !Path::new(entry).exists()) {
        warn!(entry, "`{PLUGIN_PATH}` names a folder or jar that does not exist");
    }

    let host = host_folder(file);
    let mut bundled = match &host {
        Ok(host) if bundled::are_enabled(file) => bundled::plugins(host),
        _ => Vec::new(),
    };
    if !contents.has_java() {
        if !bundled.is_empty()
            && let Ok(host) = &host
        {
            let program = program(file, host, path);
            hosted.add(Host::new(program).with_known(&bundled), bundled, Language::Java);
        }
        return hosted;
    }

    let asked = host.and_then(|host| {
        Host::discover(program(file, &host, path)).map_err(|error| {
            format!(
                "{}. Java 17 or newer is required: install it, or set `java.home` in the worker configuration. If \
                 it is installed, check `java.options`; the worker's log has the JVM's output",
                Chain(&error)
            )
        })
    });
    match asked {
        Ok((host, listing)) => {
            let mut plugins = listing.plugins;
            hosted.load_failures = listing.load_failures;
            if plugins.is_empty() && hosted.load_failures.is_empty() {
                warn!(
                    "no plugin was found on `{PLUGIN_PATH}`; if it names a plugin's own folder, name the parent instead"
                );
            } else {
                info!(
                    plugins = plugins.len(),
                    failed = hosted.load_failures.len(),
                    "found Java plugins"
                );
            }
            // A plugin on `plugin.path` replaces the bundled plugin of the same class, even if it is an older version.
            bundled.retain(|bundled| plugins.iter().all(|plugin| plugin.class != bundled.class));
            let host = host.with_known(&bundled);
            plugins.extend(bundled);
            hosted.add(host, plugins, Language::Java);
        }
        Err(reason) => {
            warn!(reason, "the Java plugins on `{PLUGIN_PATH}` cannot be used");
            hosted
                .plugins
                .extend(unusable::plugins(&contents.jars(), &reason));
            hosted.lacks_java = true;
        }
    }

    hosted
}

/// Builds the command that starts the Java host in the folder `host`.
pub(crate) fn program(file: &ConfigMap, host: &Path, plugin_path: &str) -> Program {
    let options = file.get(JAVA_OPTIONS).unwrap_or_default();
    let (port_options, options): (Vec<_>, Vec<_>) =
        options.split_whitespace().partition(|option| opens_port(option));

    let mut command = vec![java(file).display().to_string()];
    command.extend(OPTIONS.map(str::to_owned));
    let charset = CharsetDefaults::from_environment(|name| std::env::var_os(name));
    command.extend(charset.option.map(str::to_owned));
    let options_end = command.len();
    let class_path = class_path(host, std::env::var_os("CLASSPATH"));
    command.extend(["-cp".to_owned(), class_path, MAIN_CLASS.to_owned()]);
    command.extend(WORKER_FILE.get().map(|file| file.display().to_string()));

    Program {
        command,
        options_end,
        quick_options: QUICK_OPTIONS,
        port_options: port_options.join(" "),
        plugin_path: plugin_path::entries(plugin_path).collect::<Vec<_>>().join(","),
        known: Vec::new(),
        variables: charset.variables,
        folder: None,
        stuck_after: Some(crate::process::monitor::configure(file)),
    }
    .with_options(&options.join(" "))
}

/// Builds the class path. As in Kafka Connect, every plugin can see the worker's `CLASSPATH`.
fn class_path(host: &Path, more: Option<OsString>) -> String {
    let own = host.join("lib/*").display().to_string();
    match more.filter(|more| !more.is_empty()) {
        Some(more) => format!("{own}:{}", more.display()),
        None => own,
    }
}

fn java(file: &ConfigMap) -> PathBuf {
    match file.get("java.home") {
        Some(home) => installation::in_java_home(Some(home.trim().into()), "java"),
        None => installation::jdk_program("java"),
    }
}

/// Returns the folders that are searched for the Java host, and the folders that `CLASSPATH` names with a wildcard.
pub(crate) fn library_folders(file: &ConfigMap) -> Vec<PathBuf> {
    let configured = file
        .get("java.host.path")
        .map(|folder| PathBuf::from(folder.trim()));
    let hosts = [
        configured,
        installation::user_host(),
        installation::packaged_host(),
    ];
    let class_path = std::env::var_os("CLASSPATH").unwrap_or_default();
    let wildcards = std::env::split_paths(&class_path).filter(|entry| entry.ends_with("*"));
    let shared = wildcards.map(|entry| entry.parent().map(Path::to_owned));
    let folders = hosts.into_iter().chain(shared).flatten();
    folders.filter(|folder| !folder.as_os_str().is_empty()).collect()
}

/// Locates the Java host.
///
/// # Errors
/// A message that says what is missing and how to fix it.
fn host_folder(file: &ConfigMap) -> Result<PathBuf, String> {
    if let Some(folder) = file.get("java.host.path").map(str::trim).map(PathBuf::from) {
        return Some(folder).filter(|folder| is_host(folder)).ok_or_else(|| {
            "`java.host.path` in the worker configuration does not name a folder with the Java host; remove the key \
             to use the packaged host, or the one that `towpath plugin setup` builds"
                .to_owned()
        });
    }
    let mut folders = installation::user_host()
        .into_iter()
        .chain(installation::packaged_host());
    folders.find(|folder| is_host(folder)).ok_or_else(|| {
        "the Java host, the program that runs Java plugins, is missing: run `towpath plugin setup` as the worker's \
         user. The worker needs no restart"
            .to_owned()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_classpath_does_not_add_the_working_directory() {
        let with = |more: &str| class_path(Path::new("/host"), Some(more.into()));
        assert_eq!(with(""), "/host/lib/*");
        assert_eq!(with("/opt/a.jar:/opt/b/*"), "/host/lib/*:/opt/a.jar:/opt/b/*");
    }
}
