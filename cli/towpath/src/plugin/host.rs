//! Finds the Java host as a worker does, and builds it from the embedded sources if necessary. The build uses the same
//! pom as `data-plane/java-host/build`.

use std::fs;
use std::path::{Path, PathBuf};

use tokio_util::sync::CancellationToken;
use towpath_plugin_host::installation::{self, PluginClass, is_host};

use super::checksum::Checksum;
use super::error::{InstallError, OnPath as _};
use super::staging::{self, Staging};
use super::{is_system_wide, tools};
use crate::printer::Printer;

/// The relative path and the content of each file.
const SOURCES: &[(&str, &[u8])] = include!(concat!(env!("OUT_DIR"), "/java_host.rs"));
/// The file that identifies the sources of a host that this command built.
const STAMP: &str = "lib/sources.id";
const WITHOUT_JAVA: &str =
    "; or, if the plugin will not run in Java here, use `towpath plugin install --files-only`";

pub(super) struct JavaHost {
    folder: PathBuf,
    needs_build: bool,
    /// Holds a host that is built but not yet published.
    staging: Option<Staging>,
}

impl JavaHost {
    /// Locates the Java host. Fails if a tool is missing that is needed to run the host, or to build it if it is not
    /// installed.
    pub(super) async fn locate(printer: &mut Printer) -> Result<Self, InstallError> {
        let own = installation::user_host().filter(|_| !is_system_wide());
        let packaged = installation::packaged_host();
        let mut candidates = own.iter().chain(&packaged);
        let found = candidates.find(|folder| is_host(folder)).cloned();

        let build_tools = [tools::JDK, tools::MAVEN];
        let purpose = "building the Java host, which runs Java plugins,";
        let Some(folder) = found else {
            tools::require(&build_tools, purpose, WITHOUT_JAVA).await?;
            let folder = if is_system_wide() { packaged } else { own };
            return Ok(Self::new(folder.ok_or(InstallError::NoHome)?, true));
        };
        tools::require(&[tools::JAVA], "a Java plugin", WITHOUT_JAVA).await?;

        let is_outdated = match fs::read_to_string(folder.join(STAMP)) {
            Ok(stamp) => stamp != sources_id() && (own.as_ref() == Some(&folder) || is_system_wide()),
            // A package's host has no stamp, and is upgraded with its package.
            Err(_) => own.as_ref() == Some(&folder),
        };
        if is_outdated && let Err(error) = tools::require(&build_tools, "updating it", "").await {
            let shown = folder.display();
            printer.error(&format!(
                "warning: the Java host in {shown} may be from another version; {error}"
            ));
            return Ok(Self::new(folder, false));
        }
        Ok(Self::new(folder, is_outdated))
    }

    fn new(folder: PathBuf, needs_build: bool) -> Self {
        Self {
            folder,
            needs_build,
            staging: None,
        }
    }

    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Builds the host in a staging folder, if it is missing or outdated.
    pub(super) async fn build(
        &mut self,
        printer: &mut Printer,
        stop: &CancellationToken,
    ) -> Result<(), InstallError> {
        if !self.needs_build {
            return Ok(());
        }

        printer.line("Building the Java host with Maven");
        let staging = Staging::create(&self.folder)?;
        let built = staging.path();
        for (name, content) in SOURCES {
            let file = built.join(name);
            let parent = file.parent().unwrap_or(built);
            fs::create_dir_all(parent).on_path("create", parent)?;
            fs::write(&file, content).on_path("write", &file)?;
        }

        let output = format!("-Dhost.folder={}", built.display());
        let arguments = ["package", &output];
        tools::run_maven("build the Java host", built, &arguments, stop).await?;
        fs::write(built.join(STAMP), sources_id()).on_path("write", built)?;
        self.staging = Some(staging);
        Ok(())
    }

    /// Lists the classes in a folder of plugins. Fails if there are none.
    pub(super) fn list_classes(
        &self,
        plugins: &Path,
        printer: &mut Printer,
    ) -> Result<Vec<PluginClass>, InstallError> {
        let host = self.staging.as_ref().map_or(self.folder.as_path(), Staging::path);
        let (classes, failures) = installation::list_classes(host, plugins).map_err(InstallError::Listing)?;
        let staging = format!("{}/", plugins.display());
        for failure in failures.values().take(super::SHOWN_CLASSES) {
            printer.error(&format!("warning: {}", failure.replace(&staging, "")));
        }
        if classes.is_empty() {
            return Err(InstallError::NoClasses);
        }
        Ok(classes)
    }

    /// Moves a built host into place. Only the jars are replaced, so bundled plugins stay.
    pub(super) fn publish(&mut self) -> Result<(), InstallError> {
        let Some(staging) = self.staging.take() else {
            return Ok(());
        };
        let jars = self.folder.join("lib");
        let previous = staging.path().join("previous");
        if jars.exists() {
            fs::rename(&jars, &previous).on_path("replace", &jars)?;
        }
        let outcome = staging::publish(&staging.path().join("lib"), &jars);
        if outcome.is_err() && previous.exists() {
            fs::rename(&previous, &jars).on_path("restore", &jars)?;
        }
        outcome
    }
}

fn sources_id() -> String {
    let parts: Vec<&[u8]> = SOURCES
        .iter()
        .flat_map(|(name, content)| [name.as_bytes(), *content])
        .collect();
    Checksum::abbreviate(parts.concat())
}
