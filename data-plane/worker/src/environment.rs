//! Completes the worker configuration from the variables of Confluent's or Debezium's image, and logs what they set.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tempfile::{NamedTempFile, TempPath};
use towpath_config::environment::{
    DEBEZIUM_FILE, DEFAULT_REST_PORT, Image, Merged, Variables, convert_rest_keys, merge, merge_with_mounted,
    to_properties,
};
use towpath_connect::{ConfigMap, ConnectorError};
use towpath_plugin_catalog::optional::OptionalPlugins;
use tracing::{info, warn};

const LISTENERS: &str = "listeners";
const ADVERTISED_PORT: &str = "rest.advertised.port";
const PLUGIN_PATH: &str = "plugin.path";
/// The directory in which Confluent's image keeps connectors, and in which Debian keeps its own Java libraries.
const SYSTEM_JARS: &str = "/usr/share/java";
/// The lists of the files that Debian packages have installed.
const PACKAGE_LISTS: &str = "/var/lib/dpkg/info";

/// The program that a worker runs in.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// `towpath-worker`.
    Worker,
    /// `towpath server`, whose node serves REST on this port unless the worker configuration names another.
    Server { rest_port: Option<u16> },
}

/// What the environment contributed to a worker's settings.
#[derive(Clone, Debug, Default)]
pub(crate) struct FromEnvironment {
    /// Log4j levels by logger name.
    pub(crate) log_levels: BTreeMap<String, String>,
    /// The complete configuration, for Java plugins that read the worker's file. It is deleted when dropped.
    pub(crate) file: Option<Arc<TempPath>>,
}

/// Completes `config`, which is the content of the worker's file if it has one. Returns `None` if the environment
/// follows no image's conventions.
pub(crate) fn complete(
    config: &mut ConfigMap,
    mounted: &ConfigMap,
    role: Role,
) -> Result<Option<FromEnvironment>, ConnectorError> {
    let merged = merge_with_mounted(config, &variables(), mounted);
    if let Some(merged) = &merged {
        report(merged, role);
        // Warn about converter keys in the mounted file, because releases up to 7da595d5 ignored that file.
        let keys = mounted_converter_keys(mounted, &variables()).join(", ");
        if !keys.is_empty() {
            warn!(
                keys,
                file = DEBEZIUM_FILE,
                "a mounted file sets converter options, which can change record formats; move these keys into \
                 `CONNECT_*` variables, or remove them from the file"
            );
        }
        let has_own_path = config.contains_key(PLUGIN_PATH);
        config.clone_from(&merged.config);
        if !has_own_path {
            prune_plugin_path(config, merged.from_defaults.iter().any(|key| key == PLUGIN_PATH));
        }
    }

    if merged.is_some() || role != Role::Worker {
        convert_rest_keys(config)?;
    }

    if !config.contains_key(LISTENERS) {
        match role {
            Role::Worker if merged.as_ref().is_some_and(|merged| merged.has_defaults) => {
                config.insert(LISTENERS, format!("http://:{DEFAULT_REST_PORT}"));
            }
            // The default worker id must name the port that is in use, so that servers on one machine differ.
            Role::Server {
                rest_port: Some(port),
            } if !config.contains_key(ADVERTISED_PORT) => {
                config.insert(ADVERTISED_PORT, port.to_string());
            }
            Role::Worker | Role::Server { .. } => {}
        }
    }

    Ok(merged.map(|merged| FromEnvironment {
        log_levels: merged.log_levels,
        file: write_copy(config).map(Arc::new),
    }))
}

/// Returns the file that Debezium's image would apply the variables to, if it is mounted.
pub(crate) fn mounted_file() -> Option<&'static Path> {
    let image = merge(&ConfigMap::default(), &variables())?.image;
    let file = Path::new(DEBEZIUM_FILE);
    // A file in an unreadable folder must cause an error, so only a missing file is skipped.
    if image != Image::Debezium || matches!(file.try_exists(), Ok(false)) {
        return None;
    }

    info!(
        file = DEBEZIUM_FILE,
        "applying the variables on top of a mounted file"
    );
    Some(file)
}

/// Returns the converter keys whose values would differ without the mounted file.
fn mounted_converter_keys<'a>(mounted: &'a ConfigMap, variables: &Variables) -> Vec<&'a str> {
    let empty = ConfigMap::default();
    let (Some(before), Some(after)) = (
        merge(&empty, variables),
        merge_with_mounted(&empty, variables, mounted),
    ) else {
        return Vec::new();
    };
    let keys = mounted.iter().map(|(key, _)| key);
    keys.filter(|key| key.contains(".converter") && before.config.get(key) != after.config.get(key))
        .collect()
}

/// Whether the environment configures a worker that has no file.
pub(crate) fn replaces_file() -> bool {
    merge(&ConfigMap::default(), &variables()).is_some()
}

/// Returns this process's environment variables.
#[doc(hidden)]
pub fn variables() -> Variables {
    // A variable that is not UTF-8 cannot be a setting.
    std::env::vars_os()
        .filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
        .collect()
}

/// Logs the `ENABLE_DEBEZIUM_*` variables that add no plugin. They apply with or without an image's other variables.
pub(crate) fn warn_of_missing_plugins() {
    for (variable, reason) in OptionalPlugins::from_environment().ignored {
        warn!(variable, reason, "a variable that enables a plugin has no effect");
    }
}

/// Logs what the environment has set. Logs names only, because values may be secrets.
fn report(merged: &Merged, role: Role) {
    info!(
        image = ?merged.image,
        keys = merged.from_variables.join(", "),
        defaults = merged.from_defaults.join(", "),
        "using worker settings from the environment"
    );

    // Warn about variables that add keys to a complete file. Releases up to 688b69c read only the file, so these
    // variables may be leftovers.
    if role == Role::Worker && !merged.has_defaults && !merged.from_variables.is_empty() {
        warn!(
            keys = merged.from_variables.join(", "),
            "environment variables add keys to a complete worker configuration, which can change record formats; \
             move these keys into the file, or unset their variables"
        );
    }

    let keys = quoted_keys(merged).join(", ");
    if !keys.is_empty() {
        warn!(
            keys,
            "the variables for these keys have quotes as part of their values; remove the quotes unless they are intended"
        );
    }

    if !merged.unneeded.is_empty() {
        let variables = merged.unneeded.join(", ");
        info!(
            variables,
            "these variables configure features that Towpath does not have or need; they have no effect"
        );
    }
    if !merged.overridden.is_empty() {
        let variables = merged.overridden.join(", ");
        warn!(
            variables,
            "these variables have no effect, because the file, another variable or the image's default takes precedence"
        );
    }
    if !merged.for_jvm.is_empty() {
        let variables = merged.for_jvm.join(", ");
        warn!(
            variables,
            "these JVM variables have no effect; set `CONNECT_JAVA_OPTIONS` to pass options to Java plugins"
        );
    }
}

/// Returns the keys with quoted values. Compose's list syntax and Docker's `--env-file` keep the quotes around a value.
fn quoted_keys(merged: &Merged) -> Vec<&str> {
    let is_quoted = |value: &str| matches!(value.as_bytes(), [b'"', .., b'"'] | [b'\'', .., b'\'']);
    let keys = merged.from_variables.iter().map(String::as_str);
    keys.filter(|key| merged.config.get(key).is_some_and(is_quoted))
        .collect()
}

/// Removes the entries of `plugin.path` that had plugins only in the original image.
fn prune_plugin_path(config: &mut ConfigMap, is_default: bool) {
    let Some(path) = config.remove(PLUGIN_PATH) else {
        return;
    };
    let entries = path.split(',').map(str::trim).filter(|entry| !entry.is_empty());
    let (kept, skipped): (Vec<_>, Vec<_>) = entries.partition(|entry| {
        let entry = Path::new(entry);
        entry.exists() && (entry != Path::new(SYSTEM_JARS) || has_unpackaged(entry, Path::new(PACKAGE_LISTS)))
    });
    if !skipped.is_empty() && !is_default {
        let entries = skipped.join(", ");
        info!(
            entries,
            "skipping entries of `{PLUGIN_PATH}` that do not exist or have only system libraries"
        );
    }
    if !kept.is_empty() {
        config.insert(PLUGIN_PATH, kept.join(","));
    }
}

/// Whether `directory` has a subdirectory, or a file that is in none of the package lists.
fn has_unpackaged(directory: &Path, package_lists: &Path) -> bool {
    let paths = |directory: &Path| {
        let entries = std::fs::read_dir(directory).into_iter().flatten().flatten();
        entries.map(|entry| entry.path()).collect::<BTreeSet<PathBuf>>()
    };
    let mut files = paths(directory);
    if files.iter().any(|file| file.is_dir()) {
        return true;
    }
    for list in paths(package_lists) {
        if !files.is_empty() && list.extension().is_some_and(|extension| extension == "list") {
            for line in std::fs::read_to_string(list).unwrap_or_default().lines() {
                files.remove(Path::new(line));
            }
        }
    }
    !files.is_empty()
}

/// Writes the configuration to a temporary file that only this user can read.
fn write_copy(config: &ConfigMap) -> Option<TempPath> {
    let written = NamedTempFile::with_suffix("-worker.properties").and_then(|mut file| {
        file.write_all(to_properties(config).as_bytes())?;
        Ok(file.into_temp_path())
    });
    if let Err(error) = &written {
        info!(%error, "cannot write a temporary file, so Java plugins that read the worker's file will not see the variables");
    }
    written.ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn mounted_converter_keys_are_reported_unless_overridden() {
        let names = [
            "CONFIG_STORAGE_TOPIC",
            "OFFSET_STORAGE_TOPIC",
            "CONNECT_KEY_CONVERTER_SCHEMAS_ENABLE",
        ];
        let variables = Variables::from(names.map(|name| (name.to_owned(), "false".to_owned())));
        let mounted = ConfigMap::from_iter([
            ("client.id", "shop"),
            ("key.converter.schemas.enable", "false"),
            ("value.converter", "StringConverter"),
            ("value.converter.schemas.enable", "false"),
        ]);
        assert_eq!(
            mounted_converter_keys(&mounted, &variables),
            ["value.converter.schemas.enable"]
        );
    }

    #[test]
    fn variables_are_reported_only_if_quotes_enclose_the_value() {
        let variables = [
            ("CONNECT_BOOTSTRAP_SERVERS", "kafka:9092"),
            ("CONNECT_PLUGIN_PATH", "\"/plugins\""),
            ("CONNECT_SASL_JAAS_CONFIG", "Module required username=\"app\""),
        ];
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_owned()));
        let merged = merge(&ConfigMap::default(), &variables.into()).unwrap();
        assert_eq!(quoted_keys(&merged), [PLUGIN_PATH]);
    }

    #[test]
    fn system_jar_directory_has_plugins_only_if_a_user_added_to_it() {
        let jars = tempfile::tempdir().unwrap();
        let lists = tempfile::tempdir().unwrap();
        let library = jars.path().join("libintl.jar");
        fs::write(&library, "").unwrap();
        assert!(has_unpackaged(jars.path(), lists.path()));

        let list = format!("/usr\n{}\n", library.display());
        fs::write(lists.path().join("gettext-base.list"), list).unwrap();
        assert!(!has_unpackaged(jars.path(), lists.path()));

        fs::create_dir(jars.path().join("kafka-connect-mongodb")).unwrap();
        assert!(has_unpackaged(jars.path(), lists.path()));
    }
}
