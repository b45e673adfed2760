//! The Java plugins that ship in Towpath's packages, such as MirrorMaker 2. `data-plane/java-host/bundle` lists them
//! when the package is built, so a worker starts no JVM until one of them is used.

use std::io;
use std::path::Path;

use towpath_connect::ConfigMap;
use towpath_connect::hosts::ALLOWED_HOSTS;
use tracing::warn;

use crate::messages::DescribedPlugin;

const ENABLE: &str = "java.bundled.plugins.enable";

/// Whether the worker offers the bundled plugins. They are off by default on a worker that restricts which hosts
/// connectors may connect to, because Java plugins ignore that restriction.
pub(crate) fn are_enabled(file: &ConfigMap) -> bool {
    match file.get(ENABLE) {
        Some(value) => value.trim().eq_ignore_ascii_case("true"),
        None => file.get(ALLOWED_HOSTS).is_none(),
    }
}

/// Returns the plugins that are bundled with the Java host in this folder.
pub(crate) fn plugins(host: &Path) -> Vec<DescribedPlugin> {
    let folder = host.join("bundled");
    read(&folder).unwrap_or_else(|error| {
        if error.kind() != io::ErrorKind::NotFound {
            warn!(%error, folder = %folder.display(), "cannot read the list of bundled Java plugins");
        }
        Vec::new()
    })
}

fn read(folder: &Path) -> io::Result<Vec<DescribedPlugin>> {
    let mut plugins: Vec<DescribedPlugin> =
        serde_json::from_slice(&std::fs::read(folder.join("plugins.json"))?)?;
    // Resolve the locations against the folder. They are stored as relative paths, because a package can be unpacked
    // anywhere.
    for location in plugins.iter_mut().filter_map(|plugin| plugin.location.as_mut()) {
        *location = folder.join(&*location).display().to_string();
    }
    Ok(plugins)
}

#[cfg(test)]
mod tests {
    use crate::PluginWatch;

    #[test]
    fn bundled_plugins_are_listed_without_a_jvm_unless_allowed_hosts_is_set() {
        let host = tempfile::tempdir().unwrap();
        for folder in ["lib", "bundled"] {
            std::fs::create_dir(host.path().join(folder)).unwrap();
        }
        let list =
            r#"[{"class": "com.example.Mirror", "kind": "source", "version": "1", "location": "mirror"}]"#;
        std::fs::write(host.path().join("bundled/plugins.json"), list).unwrap();

        for (lines, expected) in [
            ("", 1),
            ("java.bundled.plugins.enable=false", 0),
            ("connector.allowed.hosts=db", 0),
            ("connector.allowed.hosts=db\njava.bundled.plugins.enable=true", 1),
        ] {
            let folder = host.path().display();
            let text = format!("java.host.path={folder}\njava.home={folder}/no-java\n{lines}");
            let (_, hosted) = PluginWatch::scan(&towpath_connect::properties::parse(&text).unwrap());
            assert_eq!(
                (hosted.plugins.len(), hosted.lacks_java),
                (expected, false),
                "{lines}"
            );
        }
    }
}
