//! Plugins in other languages: a directory on `plugin.path` with a manifest that names the program to start. The
//! program speaks the same protocol as the Java host.

pub(crate) mod files;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use serde::Deserialize;
use towpath_connect::error::Chain;
use tracing::warn;

use crate::installation::MANIFEST as FILE;
use crate::process::{Host, Program};
use crate::{Hosted, Language, plugin_path};

#[derive(Deserialize)]
struct Manifest {
    /// The program and its arguments. It is started in the folder of the manifest.
    command: Vec<String>,
}

/// Returns the folders that may have a manifest: the path's entries, and their children.
pub(crate) fn folders(plugin_path: &str) -> Vec<PathBuf> {
    let is_absent =
        |error: std::io::Error| matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory);
    let mut folders = Vec::new();
    for place in plugin_path::entries(plugin_path).map(Path::new) {
        let within = std::fs::read_dir(place).into_iter().flatten().flatten();
        let mut within: Vec<_> = within.map(|entry| entry.path()).collect();
        within.sort();
        folders.push(place.to_owned());
        folders.extend(within);
    }
    folders.retain(|folder| !folder.join(FILE).metadata().is_err_and(is_absent));
    folders
}

/// Runs the program of a folder's manifest, and returns the plugins that it lists. A failure is logged.
pub(crate) fn hosted(folder: &Path) -> Option<Hosted> {
    let shown = folder.display();
    let manifest = std::fs::read(folder.join(FILE))
        .inspect_err(|error| warn!(%error, folder = %shown, "`{FILE}` cannot be read"))
        .ok()?;
    let command = match serde_json::from_slice::<Manifest>(&manifest) {
        Ok(manifest) => manifest.command,
        Err(error) => {
            warn!(%error, folder = %shown, "`{FILE}` must have the form {{\"command\": [\"python3\", \"plugin.py\"]}}");
            return None;
        }
    };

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

    let (host, listing) = Host::discover(program)
        .inspect_err(|error| warn!(error = %Chain(error), folder = %shown, "the plugins of this folder cannot be used"))
        .ok()?;
    let mut hosted = Hosted::default();
    hosted.add(host.following_files(), listing.plugins, Language::Other);
    Some(hosted)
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
