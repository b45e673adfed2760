//! Discovers the Java plugins of a worker configuration: locates the JVM and the Java host program, and handles either
//! being missing.

use std::ffi::OsString;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use towpath_connect::ConfigMap;
use towpath_connect::error::Chain;
use towpath_plugin_catalog::JAVA_OPTIONS;
use tracing::{info, warn};

use crate::plugin_path::{self, Contents, PLUGIN_PATH};
use crate::process::{Host, Program, opens_port};
use crate::{Hosted, Language, bundled, manifest, unusable};

const MAIN_CLASS: &str = "io.towpath.host.Host";
/// The location of the host in an installed package, relative to the worker executable's directory.
const PACKAGED_HOST: &str = "../lib/towpath/java-host";
/// The location of a host that the user built, relative to the home directory.
const BUILT_HOST: &str = ".local/share/towpath/java-host";
/// Default JVM options: the collector that needs the least memory, and exit on `OutOfMemoryError`. The user's options
/// come after these.
const OPTIONS: [&str; 2] = ["-XX:+UseSerialGC", "-XX:+ExitOnOutOfMemoryError"];

/// A JVM option that halves the run time of a short-lived JVM.
const QUICK_OPTIONS: &str = "-XX:TieredStopAtLevel=1";

/// The path of the worker configuration file, which Kafka Connect has on its command line. There is one per process.
static WORKER_FILE: OnceLock<PathBuf> = OnceLock::new();

/// Sets the worker configuration path that is passed to JVMs. Some plugins read the settings of their own Kafka clients
/// from it.
pub fn set_worker_file(file: &Path) {
    WORKER_FILE.get_or_init(|| file.to_owned());
}

/// Finds the bundled plugins and those on `plugin.path`. If that has jars, blocks until a JVM has listed them. If Java
/// or the host program is missing, its connectors are still listed, and report what is missing when used.
pub(crate) fn hosted(file: &ConfigMap, contents: &Contents) -> Hosted {
    let path = file.get(PLUGIN_PATH).unwrap_or_default().trim();
    let mut hosted = Hosted::default();
    manifest::add(path, &mut hosted);
    for entry in plugin_path::entries(path).filter(|entry| !Path::new(entry).exists()) {
        warn!(entry, "`{PLUGIN_PATH}` names a folder or jar that does not exist");
    }
    let mut bundled = match host_folder(file) {
        Ok(host) if bundled::are_enabled(file) => bundled::plugins(&host),
        _ => Vec::new(),
    };
    if !contents.has_java() {
        if !bundled.is_empty()
            && let Ok(program) = program(file, path)
        {
            hosted.add(Host::new(program).with_known(&bundled), bundled, Language::Java);
        }
        return hosted;
    }
    let asked = program(file, path).and_then(|program| {
        Host::discover(program).map_err(|error| {
            format!(
                "{}. Java 17 or newer is required: install it, or set `java.home` in the worker configuration. If \
                 it is installed, check `java.options`; the worker's log has the JVM's output",
                Chain(&error)
            )
        })
    });
    match asked {
        Ok((host, mut plugins)) => {
            if plugins.is_empty() {
                warn!(
                    "no plugin was found on `{PLUGIN_PATH}`; if it names a plugin's own folder, name the parent instead"
                );
            } else {
                info!(plugins = plugins.len(), "Java plugins are on `{PLUGIN_PATH}`");
            }
            // A copy on `plugin.path` replaces the bundled one, even if it is older.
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

/// Builds the command that starts the Java host.
///
/// # Errors
/// A message that says what is missing and how to fix it.
fn program(file: &ConfigMap, plugin_path: &str) -> Result<Program, String> {
    let host = host_folder(file)?;
    let java = match java_home(file) {
        Some(home) => Path::new(&home).join("bin/java").display().to_string(),
        None => "java".to_owned(),
    };
    let options = file.get(JAVA_OPTIONS).unwrap_or_default();
    let (port_options, options): (Vec<_>, Vec<_>) =
        options.split_whitespace().partition(|option| opens_port(option));
    let mut command = vec![java];
    command.extend(OPTIONS.map(str::to_owned));
    let options_end = command.len();
    let class_path = class_path(&host, std::env::var_os("CLASSPATH"));
    command.extend(["-cp".to_owned(), class_path, MAIN_CLASS.to_owned()]);
    command.extend(WORKER_FILE.get().map(|file| file.display().to_string()));
    Ok(Program {
        command,
        options_end,
        quick_options: QUICK_OPTIONS,
        port_options: port_options.join(" "),
        plugin_path: plugin_path::entries(plugin_path).collect::<Vec<_>>().join(","),
        known: Vec::new(),
        folder: None,
        stuck_after: Some(crate::process::monitor::configure(file)),
    }
    .with_options(&options.join(" ")))
}

/// Builds the class path. As in Kafka Connect, every plugin can see the worker's `CLASSPATH`.
fn class_path(host: &Path, more: Option<OsString>) -> String {
    let own = host.join("lib/*").display().to_string();
    match more.filter(|more| !more.is_empty()) {
        Some(more) => format!("{own}:{}", more.display()),
        None => own,
    }
}

fn java_home(file: &ConfigMap) -> Option<OsString> {
    let set = file.get("java.home").map(str::trim).map(OsString::from);
    set.or_else(|| std::env::var_os("JAVA_HOME"))
        .filter(|home| !home.is_empty())
}

fn host_folder(file: &ConfigMap) -> Result<PathBuf, String> {
    let is_host = |folder: &PathBuf| folder.join("lib").is_dir();
    if let Some(folder) = file.get("java.host.path").map(str::trim).map(PathBuf::from) {
        return Some(folder).filter(is_host).ok_or_else(|| {
            "`java.host.path` in the worker configuration does not name a folder created by `data-plane/java-host/build`"
                .to_owned()
        });
    }
    let program = std::env::current_exe().unwrap_or_default();
    let packaged = program.parent().map(|folder| folder.join(PACKAGED_HOST));
    let built = std::env::var_os("HOME").map(|home| Path::new(&home).join(BUILT_HOST));
    let mut folders = built.into_iter().chain(packaged);
    folders.find(is_host).ok_or_else(|| {
        "the program that runs Java plugins is missing: build it with `data-plane/java-host/build`. If it is not in \
         the default folder, set `java.host.path` in the worker configuration"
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
