//! Parses what the user asks to install: a file, a URL or Maven coordinates.

use std::path::{Path, PathBuf};

use reqwest::Url;

use super::error::InstallError;
use super::maven::{CENTRAL, Repository};

/// The supported Maven types, which are also file name extensions.
const TYPES: [&str; 5] = ["jar", "zip", "tar.gz", "tgz", "tar"];
/// The maximum length of a plugin's name. It leaves room for a suffix within the 255 bytes of a file name.
const MAX_NAME_CHARS: usize = 200;

pub(super) enum Source {
    File(PathBuf),
    Url(Url),
    Maven(Repository, Coordinates),
}

/// Maven coordinates. Every part satisfies [`is_name`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Coordinates {
    pub(super) group: String,
    pub(super) artifact: String,
    /// `None` means the newest release.
    pub(super) version: Option<String>,
    /// The type, if the user has chosen one file.
    pub(super) extension: Option<String>,
    pub(super) classifier: Option<String>,
}

impl Source {
    /// Parses the source of a plugin. Errors quote `text` only if it cannot be a URL with credentials.
    pub(super) fn parse(text: &str, repository: Option<&str>) -> Result<Self, InstallError> {
        let source = if text.contains("://") {
            Self::Url(http_url(text).ok_or(InstallError::Source)?)
        } else if Path::new(text).is_file() {
            Self::File(text.into())
        } else if Path::new(text).exists() {
            return Err(InstallError::NotAFile(text.to_owned()));
        } else if let Some(coordinates) = Coordinates::parse(text) {
            if coordinates
                .version
                .as_ref()
                .is_some_and(|version| version.ends_with("-SNAPSHOT"))
            {
                return Err(InstallError::Snapshot);
            }
            let url = http_url(repository.unwrap_or(CENTRAL)).ok_or(InstallError::Repository)?;
            return Ok(Self::Maven(Repository::new(url), coordinates));
        } else if is_hub_name(text) {
            return Err(InstallError::HubName(text.to_owned()));
        } else if text.contains([':', '@', '?']) {
            return Err(InstallError::Source);
        } else {
            return Err(InstallError::NoFile(text.to_owned()));
        };

        match repository {
            Some(_) => Err(InstallError::Repository),
            None => Ok(source),
        }
    }
}

impl Coordinates {
    /// Parses coordinates in either of Maven's orders: that of `dependency:get`, with the version third, or that of
    /// Maven's output, with the version last.
    fn parse(text: &str) -> Option<Self> {
        let parts: Vec<&str> = text.split(':').collect();
        let is_type = |part: &str| TYPES.contains(&part);
        let (version, extension, classifier) = match *parts.get(2..)? {
            [] => (None, None, None),
            [extension] if is_type(extension) => (None, Some(extension), None),
            [version] => (Some(version), None, None),
            [version, extension] | [extension, version] if is_type(extension) => {
                (Some(version), Some(extension), None)
            }
            [version, extension, classifier] | [extension, classifier, version] if is_type(extension) => {
                (Some(version), Some(extension), Some(classifier))
            }
            _ => return None,
        };
        parts.iter().all(|part| is_name(part)).then(|| Self {
            group: parts[0].to_owned(),
            artifact: parts[1].to_owned(),
            version: version.map(str::to_owned),
            extension: extension.map(str::to_owned),
            classifier: classifier.map(str::to_owned),
        })
    }
}

/// Whether the text can be used unescaped as a file name, as a segment of a URL and in a pom.
pub(super) fn is_name(text: &str) -> bool {
    text.starts_with(|first: char| first.is_ascii_alphanumeric()) && text.chars().all(is_name_char)
}

/// Derives the name of a plugin's folder from the name of its archive.
pub(super) fn plugin_name(file_name: &str) -> String {
    let stem = TYPES
        .iter()
        .find_map(|extension| file_name.strip_suffix(&format!(".{extension}")));
    let chars = stem
        .unwrap_or(file_name)
        .chars()
        .skip_while(|first| !first.is_ascii_alphanumeric());
    let name: String = chars
        .map(|char| if is_name_char(char) { char } else { '-' })
        .take(MAX_NAME_CHARS)
        .collect();
    if name.is_empty() {
        "plugin".to_owned()
    } else {
        name
    }
}

fn is_name_char(char: char) -> bool {
    char.is_ascii_alphanumeric() || "._-+".contains(char)
}

fn http_url(text: &str) -> Option<Url> {
    Url::parse(text)
        .ok()
        .filter(|url| matches!(url.scheme(), "http" | "https"))
}

/// Whether the text has the form `owner/name:version`.
fn is_hub_name(text: &str) -> bool {
    let parts = text
        .split_once('/')
        .and_then(|(owner, rest)| Some((owner, rest.split_once(':')?)));
    parts.is_some_and(|(owner, (name, version))| [owner, name, version].into_iter().all(is_name))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const PART: &str = "[0-9][a-zA-Z0-9._+-]{0,8}";

    proptest! {
        #[test]
        fn plugin_coordinates_mean_the_same_in_both_orders(
            group in PART, artifact in PART, version in PART, classifier in PART,
            extension in prop::sample::select(&TYPES[..]),
        ) {
            let texts = [
                format!("{group}:{artifact}:{version}:{extension}:{classifier}"),
                format!("{group}:{artifact}:{extension}:{classifier}:{version}"),
            ];
            let version = Some(version);
            let classifier = Some(classifier);
            let expected = Coordinates { group, artifact, version, extension: Some(extension.to_owned()), classifier };
            for text in texts {
                prop_assert_eq!(Coordinates::parse(&text), Some(expected.clone()));
            }
        }

        #[test]
        fn plugin_name_is_one_visible_path_component(file_name in "(\\PC|[./,]|\\.zip){0,12}") {
            let name = plugin_name(&file_name);
            prop_assert!(!name.is_empty() && !name.starts_with('.') && !name.contains(['/', ',']), "{}", name);
        }
    }

    #[test]
    fn plugin_source_errors_name_the_mistake_but_no_password() {
        for (text, repository, expected) in [
            (
                "mongodb/kafka-connect-mongodb:latest",
                None,
                "pass the URL or path",
            ),
            ("missing/plugin.zip", None, "`missing/plugin.zip` does not exist"),
            ("/", None, "`/` is not a file"),
            ("a:b:1-SNAPSHOT", None, "snapshot versions"),
            (
                "a:b:1",
                Some("ftp://u:secret@localhost"),
                "`--repository` must be",
            ),
            (
                "http://localhost/a.zip",
                Some("http://localhost"),
                "only to Maven coordinates",
            ),
            ("ftp://u:secret@localhost/a.zip", None, "GROUP:ARTIFACT"),
            ("u:secret@localhost/a.zip", None, "GROUP:ARTIFACT"),
            ("a::1", None, "GROUP:ARTIFACT"),
            ("a:b:..", None, "GROUP:ARTIFACT"),
            ("a:b:1</version>", None, "GROUP:ARTIFACT"),
            ("a:b:1:war", None, "GROUP:ARTIFACT"),
        ] {
            let message = Source::parse(text, repository).err().expect(text).to_string();
            assert!(
                message.contains(expected) && !message.contains("secret"),
                "{text}: {message}"
            );
        }
    }
}
