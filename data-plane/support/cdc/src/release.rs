//! The Debezium release whose records a connector imitates.

use towpath_connector_kit::SettingError;

/// The key that names the release.
pub const RELEASE_KEY: &str = "debezium.version";

/// The supported releases, each with the version that `source.version` shows unless the setting has a full one.
const RELEASES: [(Release, &str); 9] = [
    (Release::new(2, 7), "2.7.4.Final"),
    (Release::new(3, 0), "3.0.8.Final"),
    (Release::new(3, 1), "3.1.3.Final"),
    (Release::new(3, 2), "3.2.7.Final"),
    (Release::new(3, 3), "3.3.2.Final"),
    (Release::new(3, 4), "3.4.3.Final"),
    (Release::new(3, 5), "3.5.2.Final"),
    (Release::new(3, 6), "3.6.1.Final"),
    (Release::NEWEST, "3.7.1.Final"),
];

/// A minor release of Debezium.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Release {
    major: u8,
    minor: u8,
}

impl Release {
    /// The default. It must not change when a newer release is added, or an upgrade would change users' records.
    pub const DEFAULT: Self = Self::new(3, 7);
    const NEWEST: Self = Self::new(3, 7);

    pub const fn new(major: u8, minor: u8) -> Self {
        Self { major, minor }
    }

    /// Whether this is the given release or a later one.
    pub fn is_at_least(self, major: u8, minor: u8) -> bool {
        self >= Self::new(major, minor)
    }

    /// Parses `3.1` or `3.1.3.Final` into the release and the text of `source.version`. Empty text is the default.
    ///
    /// # Errors
    /// If the release is not supported.
    pub fn parse(text: &str) -> Result<(Self, String), SettingError> {
        let text = text.trim();
        let mut parts = text.splitn(3, '.');
        let mut number = || parts.next()?.parse().ok();
        let wanted = match (number(), number()) {
            (Some(major), Some(minor)) => Some(Self::new(major, minor)),
            _ => text.is_empty().then_some(Self::DEFAULT),
        };
        let Some((release, latest)) = RELEASES.iter().find(|(release, _)| Some(*release) == wanted) else {
            return Err(SettingError::new(
                RELEASE_KEY,
                format!(
                    "is `{text}`; use a Debezium release from 2.7 to 3.7, such as `3.1` or `3.1.3.Final`"
                ),
            ));
        };
        let version = if parts.next().is_some() { text } else { latest };
        Ok((*release, version.to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn short_release_version_expands_to_the_full_version() {
        let parsed = |text| Release::parse(text).unwrap();
        assert_eq!(
            parsed("3.1.0.Final"),
            (Release::new(3, 1), "3.1.0.Final".to_owned())
        );
        assert_eq!(parsed(" 2.7 "), (Release::new(2, 7), "2.7.4.Final".to_owned()));
        assert_eq!(parsed(""), (Release::new(3, 7), "3.7.1.Final".to_owned()));
        for text in ["2.6", "3", "4.0.0.Final", "latest"] {
            assert_eq!(Release::parse(text).unwrap_err().key, RELEASE_KEY, "{text}");
        }
    }
}
