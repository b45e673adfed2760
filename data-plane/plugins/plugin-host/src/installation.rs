//! What workers and `towpath plugin install` must agree on: the folders of installed plugins, and the locations of the
//! Java host and of Java itself.

use std::ffi::OsString;
use std::path::{Path, PathBuf};

use towpath_connect::ConfigMap;
use towpath_connect::error::Chain;
pub use towpath_plugin_catalog::folders::MANIFEST;
use towpath_plugin_catalog::optional::OptionalPlugins;
use towpath_types::missing_class::LoadFailures;

use crate::java;
use crate::messages::HostedKind;
use crate::process::Host;

/// The environment variable that replaces the default plugin folders. An empty value means no folder.
pub const PLUGIN_DIR: &str = "TOWPATH_PLUGIN_DIR";
/// The default plugin folder for all users of a machine.
pub const SYSTEM_PLUGINS: &str = "/usr/local/share/towpath/plugins";
/// The name prefix of a folder with an unfinished installation. Plugin scans skip these folders, as does the Java
/// host's `Plugins`.
pub const STAGING_PREFIX: &str = ".towpath-install-";

/// The parent of a user's own plugins and Java host, relative to the home directory.
const USER_FOLDER: &str = ".local/share/towpath";
/// The location of the Java host in a package, relative to the executable's directory.
const PACKAGED_HOST: &str = "../lib/towpath/java-host";

/// A class that a JVM found in a plugin folder.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct PluginClass {
    /// The plugin kind as `GET /connector-plugins` names it, or `config_provider`.
    pub kind: &'static str,
    pub name: String,
}

/// The default plugin folder of the current user.
pub fn user_plugins() -> Option<PathBuf> {
    in_user_folder("plugins")
}

/// The folder of a Java host that the current user has built. It need not exist.
pub fn user_host() -> Option<PathBuf> {
    in_user_folder("java-host")
}

/// The folder of the Java host that belongs to this executable. It need not exist.
pub fn packaged_host() -> Option<PathBuf> {
    Some(std::env::current_exe().ok()?.parent()?.join(PACKAGED_HOST))
}

/// Whether the folder contains a Java host.
pub fn is_host(folder: &Path) -> bool {
    folder.join("lib").is_dir()
}

/// The folders that a worker scans in addition to `plugin.path`. They need not exist.
pub fn plugin_folders() -> Vec<PathBuf> {
    let mut folders = match std::env::var_os(PLUGIN_DIR) {
        Some(folder) if folder.is_empty() => Vec::new(),
        Some(folder) => vec![folder.into()],
        None => user_plugins()
            .into_iter()
            .chain([SYSTEM_PLUGINS.into()])
            .collect(),
    };
    folders.extend(OptionalPlugins::from_environment().folders);
    folders
}

/// Returns the path of a JDK program such as `javac` in `JAVA_HOME`, or else the program's bare name.
pub fn jdk_program(name: &str) -> PathBuf {
    in_java_home(std::env::var_os("JAVA_HOME"), name)
}

/// Whether a program exists. A bare name is looked up on the `PATH`.
pub fn program_exists(program: &Path) -> bool {
    if program.components().count() > 1 {
        return program.is_file();
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    std::env::split_paths(&path).any(|folder| folder.join(program).is_file())
}

/// Runs the Java host in the folder `host`, and blocks until it has listed the plugins in `folder`. Omits those
/// that lack a dependency. Also returns the classes that failed to load.
///
/// # Errors
/// A message that says why the host did not start.
pub fn list_classes(host: &Path, folder: &Path) -> Result<(Vec<PluginClass>, LoadFailures), String> {
    let program = java::program(&ConfigMap::default(), host, &folder.display().to_string());
    let (_, listing) = Host::discover(program).map_err(|error| Chain(&error).to_string())?;
    let usable = listing
        .plugins
        .into_iter()
        .filter(|plugin| !plugin.lacks_dependencies);
    let classes = usable.map(|plugin| PluginClass {
        kind: match plugin.kind {
            HostedKind::Source => "source",
            HostedKind::Sink => "sink",
            HostedKind::Transformation => "transformation",
            HostedKind::Predicate => "predicate",
            HostedKind::Converter => "converter",
            HostedKind::HeaderConverter => "header_converter",
            HostedKind::ConfigProvider => "config_provider",
        },
        name: plugin.class,
    });
    Ok((classes.collect(), listing.load_failures))
}

pub(crate) fn in_java_home(home: Option<OsString>, name: &str) -> PathBuf {
    match home.filter(|home| !home.is_empty()) {
        Some(home) => Path::new(&home).join("bin").join(name),
        None => name.into(),
    }
}

pub(crate) fn is_staging(path: &Path) -> bool {
    path.file_name()
        .is_some_and(|name| name.as_encoded_bytes().starts_with(STAGING_PREFIX.as_bytes()))
}

fn in_user_folder(name: &str) -> Option<PathBuf> {
    let home = std::env::var_os("HOME").filter(|home| !home.is_empty())?;
    Some(Path::new(&home).join(USER_FOLDER).join(name))
}
