//! The optional plugins of the container image. A worker loads the one in the folder `debezium-NAME` only if
//! `ENABLE_DEBEZIUM_NAME` is `true`, because scripts can run any code, and Java plugins need a JVM.

use std::path::{Path, PathBuf};

/// The prefix of the environment variables. Debezium's image uses the same one.
const PREFIX: &str = "ENABLE_DEBEZIUM_";
/// The variable that replaces [`DEFAULT_FOLDER`].
const FOLDER: &str = "TOWPATH_OPTIONAL_PLUGIN_DIR";
const DEFAULT_FOLDER: &str = "/usr/local/share/towpath/optional-plugins";
/// The only variable of Debezium's image with this prefix that adds no plugin.
const REST_EXTENSION: &str = "KC_REST_EXTENSION";

/// The optional plugins that the environment variables enable.
#[derive(Debug, Default)]
pub struct OptionalPlugins {
    /// The folders to scan, like entries of `plugin.path`.
    pub folders: Vec<PathBuf>,
    /// The variables that have no effect, each with the reason.
    pub ignored: Vec<(String, String)>,
}

impl OptionalPlugins {
    /// Reads this process's variables.
    pub fn from_environment() -> Self {
        let parent = std::env::var_os(FOLDER).map_or_else(|| DEFAULT_FOLDER.into(), PathBuf::from);
        let mut selected = Self::default();

        for (variable, value) in std::env::vars_os() {
            let variable = variable.to_string_lossy();
            let Some(name) = variable.strip_prefix(PREFIX) else {
                continue;
            };
            match select(&parent, name, &value.to_string_lossy()) {
                Ok(folder) => selected.folders.extend(folder),
                Err(reason) => selected.ignored.push((variable.into_owned(), reason)),
            }
        }

        selected.folders.sort();
        selected
    }
}

/// Returns the folder of a plugin that `value` enables.
fn select(parent: &Path, name: &str, value: &str) -> Result<Option<PathBuf>, String> {
    match value.trim().to_ascii_lowercase().as_str() {
        "" | "false" => return Ok(None),
        "true" => {}
        _ => return Err("it must be `true` or `false`, without quotes".to_owned()),
    }
    if name == REST_EXTENSION {
        return Err("Debezium's REST extension is not supported".to_owned());
    }

    let folder = parent.join(format!("debezium-{}", name.to_ascii_lowercase()));
    if !folder.is_dir() {
        return Err(format!(
            "{} does not exist; check the variable's name, add the plugin to the image's build argument `DEBEZIUM`, \
             or install it with `towpath plugin install`",
            folder.display()
        ));
    }
    Ok(Some(folder))
}
