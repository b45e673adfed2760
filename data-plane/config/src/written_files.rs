//! Keeps the files that connectors write out of the plugin folders, from which the worker runs code. This module checks
//! settings instead of intercepting writes, so that it also covers the Java implementations of these connectors.

use std::ffi::OsString;
use std::os::unix::ffi::OsStringExt as _;
use std::path::PathBuf;

use towpath_connect::{ConfigMap, PluginKind};
use towpath_plugin_catalog::folders::{Location, PluginFolders};
use towpath_types::{SettingError, database_url, target};

use crate::tenant::files::strip_scheme;
use crate::tenant::violation;
use crate::validation::{Warning, WarningKind};

/// Finds the settings with which a connector would write code. Such a connector must not run.
pub fn violations(config: &ConfigMap, kind: PluginKind) -> Vec<SettingError> {
    let code = in_plugin_folders(config, kind).filter(|(_, location)| location.is_code);
    code.map(|(key, location)| violation(key, &reason(&location)))
        .collect()
}

/// Finds the settings with which a connector would write a file other than code into a plugin folder. Such files do no
/// harm yet, so an existing connector keeps running.
pub(crate) fn warnings(config: &ConfigMap, kind: PluginKind) -> Vec<Warning> {
    let data = in_plugin_folders(config, kind).filter(|(_, location)| !location.is_code);
    data.map(|(key, location)| Warning {
        key: key.to_owned(),
        message: reason(&location),
        kind: WarningKind::Blocking,
    })
    .collect()
}

fn reason(location: &Location) -> String {
    format!(
        "the file is in the plugin folder `{}`, from which the worker runs code; choose a file outside it",
        location.folder.display()
    )
}

fn in_plugin_folders(config: &ConfigMap, kind: PluginKind) -> impl Iterator<Item = (&str, Location)> {
    let folders = PluginFolders::current();
    config.iter().filter_map(move |(key, value)| {
        // Check three spellings, because a plugin may use the value unchanged, trim it as Java does, or also trim it as
        // Rust does.
        let trimmed = value?.trim_matches(|c| c <= ' ');
        let spellings = [value?, trimmed, trimmed.trim()].into_iter();
        let files = spellings
            .filter(|_| !trimmed.is_empty())
            .flat_map(|value| written_files(key, value, kind));
        let locations = files.filter_map(|file| folders.locate(&file));
        Some((key, locations.max_by_key(|location| location.is_code)?))
    })
}

fn written_files(key: &str, value: &str, kind: PluginKind) -> Vec<PathBuf> {
    let is_sink = kind == PluginKind::Sink;
    if (is_sink && key == "file") || key == "signal.file" || key.ends_with(".file.filename") {
        return vec![value.into()];
    }
    if let Some(path) = database_url::file_path(value).filter(|_| is_sink && key == target::URL) {
        return vec![path.into()];
    }
    let Some(url) = strip_scheme(value, "jdbc:sqlite:").filter(|_| is_sink) else {
        return Vec::new();
    };
    let name = url.split('?').next().unwrap_or_default();
    // Check both names: the Java driver passes the name to SQLite unchanged, and the native driver first removes a
    // `file:` prefix.
    let names = [name, name.strip_prefix("file:").unwrap_or(name)];
    names.map(sqlite_file).into()
}

/// Returns the file that SQLite opens for a name, which may be a URI.
fn sqlite_file(name: &str) -> PathBuf {
    let Some(uri) = name.strip_prefix("file:") else {
        return name.into();
    };
    let path = uri.strip_prefix("//localhost").unwrap_or(uri);
    let mut parts = path.split('#').next().unwrap_or_default().split('%');
    let mut bytes = Vec::from(parts.next().unwrap_or_default());
    for part in parts {
        let escape = part.split_at_checked(2).filter(|_| !part.starts_with('+'));
        let decoded = escape.and_then(|(digits, rest)| Some((u8::from_str_radix(digits, 16).ok()?, rest)));
        let (byte, rest) = decoded.unwrap_or((b'%', part));
        if byte == 0 {
            break;
        }
        bytes.push(byte);
        bytes.extend(rest.bytes());
    }
    OsString::from_vec(bytes).into()
}
