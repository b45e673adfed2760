//! Gets plugins from a Maven repository. Maven itself runs only for a jar that needs its dependencies.

use std::fs;
use std::path::{Path, PathBuf};

use reqwest::{StatusCode, Url};
use tokio_util::sync::CancellationToken;

use super::download::{Downloader, shown};
use super::error::{InstallError, OnPath as _};
use super::source::{Coordinates, is_name, plugin_name};
use super::{Fetched, tools};
use crate::printer::Printer;

pub(super) const CENTRAL: &str = "https://repo.maven.apache.org/maven2";

/// The types and classifiers under which projects publish a plugin with its dependencies, in order of preference.
const SELF_CONTAINED: [(&str, &str); 8] = [
    ("tar.gz", "plugin"),
    ("zip", "plugin"),
    ("tar.gz", "package"),
    ("zip", "package"),
    ("jar", "all"),
    ("jar", "jar-with-dependencies"),
    ("jar", "shaded"),
    ("jar", "uber"),
];
/// The dependencies that the Java host provides to every plugin.
const PROVIDED: [(&str, &str); 6] = [
    ("org.apache.kafka", "kafka-clients"),
    ("org.apache.kafka", "connect-api"),
    ("org.apache.kafka", "connect-json"),
    ("org.apache.kafka", "connect-runtime"),
    ("org.apache.kafka", "connect-transforms"),
    ("org.slf4j", "slf4j-api"),
];
/// The plugin with Debezium's scripted transforms. Its pom names no script engine.
const SCRIPTING: (&str, &str) = ("io.debezium", "debezium-scripting");
/// A dependency to exclude. Debezium's library must use the Java host's Jackson, because it passes Jackson's types to
/// Kafka's JsonConverter.
const JACKSON: (&str, &str) = ("com.fasterxml.jackson.core", "*");
/// Debezium is built against Groovy 4.
const GROOVY_VERSION: &str = "4.0.32";
/// The Maven goal that copies dependencies. Its version matches the Java host's pom, so that Maven downloads the plugin
/// only once.
const COPY_GOAL: &str = "org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies";

pub(super) struct Repository(Url);

impl Repository {
    pub(super) fn new(url: Url) -> Self {
        Self(url)
    }

    /// Downloads the file that the coordinates name to `file`. If they name no type, a file that includes its
    /// dependencies is preferred.
    pub(super) async fn fetch(
        self,
        mut coordinates: Coordinates,
        file: PathBuf,
        printer: &mut Printer,
    ) -> Result<Fetched, InstallError> {
        let downloader = Downloader::new()?;
        let version = match coordinates.version.clone() {
            Some(version) => version,
            None => self.newest_release(&downloader, &coordinates, printer).await?,
        };

        let stem = format!("{}-{version}", coordinates.artifact);
        let plain_jar = format!("{stem}.jar");
        let names: Vec<String> = match (&coordinates.extension, &coordinates.classifier) {
            (Some(extension), Some(classifier)) => vec![format!("{stem}-{classifier}.{extension}")],
            (Some(extension), None) => vec![format!("{stem}.{extension}")],
            (None, _) => {
                let bundles =
                    SELF_CONTAINED.map(|(extension, classifier)| format!("{stem}-{classifier}.{extension}"));
                bundles.into_iter().chain([plain_jar.clone()]).collect()
            }
        };

        let mut forbidden = None;
        for name in &names {
            let url = self.url(&coordinates, &format!("{version}/{name}"));
            match downloader.save(&url, &file, printer).await {
                Ok(true) => {}
                Ok(false) => continue,
                // Some repositories, such as S3 buckets, respond with 403 for a missing file.
                Err(
                    error @ InstallError::Status {
                        status: StatusCode::FORBIDDEN,
                        ..
                    },
                ) => {
                    forbidden = Some(error);
                    continue;
                }
                Err(error) => return Err(error),
            }

            let needs_dependencies = coordinates.extension.is_none() && *name == plain_jar;
            coordinates.version = Some(version);
            return Ok(Fetched {
                file,
                name: plugin_name(&stem),
                published: downloader.published_checksum(&url).await?,
                dependencies: needs_dependencies.then_some((self, coordinates)),
            });
        }

        let name = names.last().unwrap_or(&plain_jar);
        Err(forbidden
            .unwrap_or_else(|| self.lacks(format!("file `{name}` in the group `{}`", coordinates.group))))
    }

    /// Creates `folder` with the verified `jar` and its runtime dependencies. Maven's files go into `scratch`.
    pub(super) async fn resolve(
        &self,
        coordinates: &Coordinates,
        jar: &Path,
        folder: &Path,
        scratch: &Path,
        stop: &CancellationToken,
    ) -> Result<(), InstallError> {
        let alternative = "; or append `:jar` to the coordinates to install the jar without dependencies";
        tools::require(
            &[tools::JAVA, tools::MAVEN],
            "resolving the jar's dependencies",
            alternative,
        )
        .await?;

        let pom = scratch.join("pom.xml");
        fs::write(&pom, self.pom(coordinates)).on_path("write", &pom)?;
        let output = format!("-DoutputDirectory={}", folder.display());
        // Prefix file names with the group ID, because jars of different groups can have the same name.
        let arguments = [
            COPY_GOAL,
            "-DincludeScope=runtime",
            "-Dmdep.prependGroupId=true",
            &output,
        ];
        tools::run_maven("resolve the plugin's dependencies", scratch, &arguments, stop).await?;

        // Replace Maven's copy of the jar with the verified one, because Maven may have taken its copy from a cache or
        // a mirror.
        let Coordinates { group, artifact, .. } = coordinates;
        let version = coordinates.version.as_deref().unwrap_or_default();
        let copy = folder.join(format!("{group}.{artifact}-{version}.jar"));
        fs::rename(jar, &copy).on_path("write", &copy)
    }

    async fn newest_release(
        &self,
        downloader: &Downloader,
        coordinates: &Coordinates,
        printer: &mut Printer,
    ) -> Result<String, InstallError> {
        let metadata = downloader
            .text(&self.url(coordinates, "maven-metadata.xml"))
            .await?;
        let Coordinates { group, artifact, .. } = coordinates;
        let version = metadata.as_deref().and_then(newest_stable);
        let version = version.ok_or_else(|| self.lacks(format!("stable release of `{group}:{artifact}`")))?;
        printer.line(&format!("The newest release is {version}"));
        Ok(version.to_owned())
    }

    /// Returns the URL of an artifact's file. `path` is relative to the artifact's folder.
    fn url(&self, coordinates: &Coordinates, path: &str) -> Url {
        let base = self.0.path().trim_end_matches('/');
        let group = coordinates.group.replace('.', "/");
        let mut url = self.0.clone();
        url.set_path(&format!("{base}/{group}/{}/{path}", coordinates.artifact));
        url
    }

    fn lacks(&self, what: String) -> InstallError {
        InstallError::NoArtifact {
            repository: shown(&self.0),
            what,
        }
    }

    /// Builds the pom that resolves the plugin's dependencies. It omits the repository's credentials, because Maven
    /// prints the URL. Maven reads them from `settings.xml` instead.
    fn pom(&self, coordinates: &Coordinates) -> String {
        let url = shown(&self.0).replace('&', "&amp;");
        let id = if url == CENTRAL { "central" } else { "towpath" };
        let provided = PROVIDED
            .into_iter()
            .chain(is_scripting(coordinates).then_some(JACKSON));
        let exclusions = provided.map(|(group, artifact)| {
            format!("<exclusion><groupId>{group}</groupId><artifactId>{artifact}</artifactId></exclusion>")
        });
        let exclusions: String = exclusions.collect();
        let dependencies = roots(coordinates).into_iter().map(|(group, artifact, version)| {
            format!(
                "<dependency><groupId>{group}</groupId><artifactId>{artifact}</artifactId><version>{version}</version>\
                 <exclusions>{exclusions}</exclusions></dependency>"
            )
        });

        format!(
            "<project><modelVersion>4.0.0</modelVersion>\
             <groupId>io.towpath</groupId><artifactId>plugin-install</artifactId><version>1</version>\
             <repositories><repository><id>{id}</id><url>{url}</url></repository></repositories>\
             <dependencies>{}</dependencies></project>",
            dependencies.collect::<String>()
        )
    }
}

fn is_scripting(coordinates: &Coordinates) -> bool {
    (coordinates.group.as_str(), coordinates.artifact.as_str()) == SCRIPTING
}

/// Returns the group, artifact and version of what Maven must resolve for a plugin's jar.
fn roots(coordinates: &Coordinates) -> Vec<(&str, &str, &str)> {
    let group = coordinates.group.as_str();
    let artifact = coordinates.artifact.as_str();
    let version = coordinates.version.as_deref().unwrap_or_default();
    if !is_scripting(coordinates) {
        return vec![(group, artifact, version)];
    }

    // Debezium 3.5 split `debezium-core`.
    let library = if towpath_types::compare_versions(version, "3.5").is_lt() {
        "debezium-core"
    } else {
        "debezium-connect-plugins"
    };
    vec![
        (group, library, version),
        ("org.apache.groovy", "groovy-jsr223", GROOVY_VERSION),
        ("org.apache.groovy", "groovy-json", GROOVY_VERSION),
    ]
}

/// Returns the highest version in `maven-metadata.xml` that is not a prerelease. The file's `release` element is only
/// the latest upload, which can be an alpha or a fix for an old branch.
fn newest_stable(metadata: &str) -> Option<&str> {
    let listed = metadata.split("<version>").skip(1);
    listed
        .filter_map(|rest| Some(rest.split_once("</version>")?.0.trim()))
        .filter(|version| is_name(version) && !is_prerelease(version))
        .max_by(|one, other| towpath_types::compare_versions(one, other))
}

fn is_prerelease(version: &str) -> bool {
    let version = version.to_ascii_lowercase();
    let mut words = version.split(|char: char| !char.is_ascii_alphabetic());
    words.any(|word| {
        [
            "alpha",
            "beta",
            "cr",
            "m",
            "milestone",
            "preview",
            "rc",
            "snapshot",
        ]
        .contains(&word)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugin_with_scripted_transforms_gets_the_library_of_its_release() {
        for (version, library) in [
            ("2.7.4.Final", "debezium-core"),
            ("3.4.0.Final", "debezium-core"),
            ("3.5.0.Final", "debezium-connect-plugins"),
            ("3.10.1.Final", "debezium-connect-plugins"),
        ] {
            let coordinates = Coordinates {
                group: "io.debezium".to_owned(),
                artifact: "debezium-scripting".to_owned(),
                version: Some(version.to_owned()),
                extension: None,
                classifier: None,
            };
            assert_eq!(roots(&coordinates)[0], ("io.debezium", library, version));
        }
    }

    #[test]
    fn plugin_default_version_is_the_highest_stable_one() {
        let versions = [
            "3.9.0.Final",
            "3.10.1.Final",
            "3.11.0.Alpha1",
            "4.0.0-RC1",
            "9/../9",
            "3.2.7.Final",
        ];
        let listed = versions
            .map(|version| format!("<version>{version}</version>\n"))
            .concat();
        let metadata =
            format!("<versioning><release>3.2.7.Final</release><versions>{listed}</versions></versioning>");
        assert_eq!(newest_stable(&metadata), Some("3.10.1.Final"));
        assert_eq!(newest_stable("<html>"), None);
    }
}
