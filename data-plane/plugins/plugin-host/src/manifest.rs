//! Plugins in other languages: a directory on `plugin.path` with a manifest that names the program to start. The
//! program speaks the same protocol as the Java host.

pub(crate) mod files;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use towpath_connect::ConnectorError;
use towpath_connect::error::Chain;
use towpath_plugin_catalog::InstalledPlugin;
use tracing::warn;

use crate::installation::MANIFEST as FILE;
use crate::process::{Host, HostError, Program};
use crate::{Hosted, Language, plugin_path};

#[derive(Deserialize)]
struct Manifest {
    /// The program and its arguments. It is started in the folder of the manifest.
    command: Vec<String>,
}

/// Why the plugins of a folder cannot be listed.
#[derive(Debug, thiserror::Error)]
enum ManifestError {
    #[error("`{FILE}` cannot be read")]
    Read(#[source] std::io::Error),
    #[error("`{FILE}` must have the form {{\"command\": [\"python3\", \"plugin.py\"]}}")]
    Form(#[source] serde_json::Error),
    #[error(transparent)]
    Host(#[from] HostError),
}

/// Returns the folders that may have a manifest: the path's entries, and their children.
pub(crate) fn folders(plugin_path: &str) -> Vec<PathBuf> {
    let places = plugin_path::entries(plugin_path).map(Path::new);
    places.flat_map(folders_at).collect()
}

fn folders_at(place: &Path) -> Vec<PathBuf> {
    let within = std::fs::read_dir(place).into_iter().flatten().flatten();
    let mut folders: Vec<_> = within.map(|entry| entry.path()).collect();
    folders.sort();
    folders.insert(0, place.to_owned());

    let is_absent =
        |error: std::io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
    folders.retain(|folder| !folder.join(FILE).metadata().is_err_and(is_absent));
    folders
}

/// Lists the plugins of the manifests in a folder and its children, without starting a JVM.
///
/// # Errors
/// `Config` if there is no manifest, or a program does not list its plugins.
pub fn manifest_plugins(place: &Path) -> Result<Vec<InstalledPlugin>, ConnectorError> {
    let folders = folders_at(place);
    if folders.is_empty() {
        return Err(ConnectorError::config(format!(
            "neither `{}` nor a folder in it has a `{FILE}`",
            place.display()
        )));
    }

    let mut plugins = Vec::new();
    for folder in folders {
        let hosted = load(&folder).map_err(|cause| {
            ConnectorError::config(format!("the plugins in `{}` cannot be used", folder.display()))
                .with_source(cause)
        })?;
        plugins.extend(hosted.plugins);
    }
    Ok(plugins)
}

/// Like [`load`], but logs a failure.
pub(crate) fn hosted(folder: &Path) -> Option<Hosted> {
    let shown = folder.display();
    load(folder)
        .inspect_err(|error| warn!(error = %Chain(error), folder = %shown, "the plugins of this folder cannot be used"))
        .ok()
}

/// Runs the program of a folder's manifest, and returns the plugins that it lists.
fn load(folder: &Path) -> Result<Hosted, ManifestError> {
    let manifest = std::fs::read(folder.join(FILE)).map_err(ManifestError::Read)?;
    let Manifest { command } = serde_json::from_slice(&manifest).map_err(ManifestError::Form)?;

    let program = Program {
        options_end: command.len(),
        quick_options: "",
        port_options: String::new(),
        command,
        plugin_path: folder.display().to_string(),
        known: Vec::new(),
        folder: Some(folder.to_owned()),
        variables: Vec::new(),
        stuck_after: None,
    };

    let (host, listing) = Host::discover(program)?;
    let mut hosted = Hosted::default();
    hosted.add(host.following_files(), listing.plugins, Language::Other);
    Ok(hosted)
}

#[cfg(test)]
mod tests {
    #[test]
    fn python_example_in_the_manual_matches_its_source_file() {
        let manual = include_str!("../../../../docs/reference/plugin-protocol.md");
        let example = include_str!("../examples/python/counter.py");
        assert!(manual.contains(&format!("```python\n{example}```")));
    }
}
