//! Plugins in other languages: a directory on `plugin.path` with a manifest that names the program to start. The
//! program speaks the same protocol as the Java host.

use std::path::Path;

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

/// Runs each manifest's program and adds the plugins that it lists. Programs that fail are logged and skipped.
pub(crate) fn add(plugin_path: &str, hosted: &mut Hosted) {
    for place in plugin_path::entries(plugin_path).map(Path::new) {
        let within = std::fs::read_dir(place).into_iter().flatten().flatten();
        for folder in std::iter::once(place.to_owned()).chain(within.map(|entry| entry.path())) {
            match std::fs::read(folder.join(FILE)) {
                Ok(manifest) => add_folder(&folder, &manifest, hosted),
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => {}
                Err(error) if error.kind() == std::io::ErrorKind::NotADirectory => {}
                Err(error) => warn!(%error, folder = %folder.display(), "`{FILE}` cannot be read"),
            }
        }
    }
}

fn add_folder(folder: &Path, manifest: &[u8], hosted: &mut Hosted) {
    let shown = folder.display();
    let command = match serde_json::from_slice::<Manifest>(manifest) {
        Ok(manifest) => manifest.command,
        Err(error) => {
            warn!(%error, folder = %shown, "`{FILE}` must have the form {{\"command\": [\"python3\", \"plugin.py\"]}}");
            return;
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

    match Host::discover(program) {
        Ok((host, listing)) => hosted.add(host, listing.plugins, Language::Other),
        Err(error) => {
            warn!(error = %Chain(&error), folder = %shown, "the plugins of this folder cannot be used");
        }
    }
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
