//! Parses the plugin version that a configuration requests: an exact version, a range in Maven's notation (`[4,5)`,
//! `(,5]`, `[1,2],[4,)`), or `latest`.

use std::cmp::Ordering;
use std::fmt;

use towpath_types::{Implementation, compare_versions};

use crate::{InstalledPlugin, InstalledPlugins};

/// Selects the newest version.
pub const LATEST: &str = "latest";

/// An error from selecting a plugin version. Messages use Kafka Connect's wording.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum VersionError {
    /// The text is not a valid version range.
    #[error("{0}")]
    NotARange(String),
    /// No installed version of the class is in the range.
    #[error(
        "Plugin {class} not found that matches the version range {range}, available versions: [{available}]"
    )]
    NotInstalled {
        /// The class.
        class: &'static str,
        /// The requested range.
        range: String,
        /// The installed versions.
        available: String,
    },
}

/// The name of the version key under a plugin's prefix.
pub const PLUGIN_VERSION: &str = "plugin.version";

/// Returns the newest version of a plugin that matches `asked`, or `newest` if no version is requested.
pub fn select<'p>(
    plugins: &'p InstalledPlugins,
    newest: &'p InstalledPlugin,
    asked: Option<&str>,
) -> Result<&'p InstalledPlugin, VersionError> {
    let asked = asked.unwrap_or(LATEST);
    let Some(range) = VersionRange::parse(asked).map_err(VersionError::NotARange)? else {
        return Ok(newest);
    };
    if range.contains(newest.version) {
        return Ok(newest);
    }
    let same_class = || {
        plugins
            .list(false)
            .iter()
            .filter(|listed| listed.class == newest.class)
            // If `newest` is not native, skip the native class: a version request must not switch implementations.
            .filter(|listed| listed.is_hosted() || !newest.is_hosted())
    };
    // The list is in ascending order, so the last match is the newest.
    let mut found =
        same_class().filter(|listed| listed.kind() == newest.kind() && range.contains(listed.version));
    found.next_back().ok_or_else(|| {
        // A class with several plugin kinds is listed once per kind.
        let available: Vec<&str> = same_class().map(|listed| listed.version).collect();
        VersionError::NotInstalled {
            class: newest.class,
            range: range.to_string(),
            available: available.join(", "),
        }
    })
}

/// Like [`select`], for a connector. Towpath's native connectors carry Towpath's version, which is unrelated to that of
/// the original connector, so they also run if the requested version is not installed.
pub fn select_connector<'p>(
    plugins: &'p InstalledPlugins,
    newest: &'p InstalledPlugin,
    asked: Option<&str>,
) -> Result<&'p InstalledPlugin, VersionError> {
    let has_towpath_version = !newest.is_hosted() && newest.version == env!("CARGO_PKG_VERSION");
    match select(plugins, newest, asked) {
        Err(VersionError::NotInstalled { .. }) if has_towpath_version => Ok(newest),
        selected => selected,
    }
}

/// Like [`select_connector`], for a stored connector. Its configuration has `java.host` if it runs in Java, so a native
/// one stays native when a JAR with the requested version is installed later.
pub fn select_stored<'p>(
    plugins: &'p InstalledPlugins,
    newest: &'p InstalledPlugin,
    asked: Option<&str>,
) -> Result<&'p InstalledPlugin, VersionError> {
    let selected = select_connector(plugins, newest, asked)?;
    let would_switch = !newest.is_hosted() && selected.implementation == Some(Implementation::Java);
    Ok(if would_switch { newest } else { selected })
}

/// Every version of a plugin's class.
pub fn available(plugins: &InstalledPlugins, plugin: &InstalledPlugin) -> Vec<String> {
    let same = |listed: &&InstalledPlugin| listed.class == plugin.class && listed.kind() == plugin.kind();
    let listed = plugins.list(false).iter().filter(same);
    let mut versions: Vec<String> = listed.map(|listed| listed.version.to_owned()).collect();
    versions.sort_by(|one, other| compare_versions(one, other));
    // The same version may be installed both natively and in Java.
    versions.dedup();
    versions
}

/// One or several intervals, in ascending order.
#[derive(Clone, Debug)]
pub struct VersionRange(Vec<Interval>);

#[derive(Clone, Debug)]
struct Interval {
    low: Option<String>,
    high: Option<String>,
    includes_low: bool,
    includes_high: bool,
}

impl VersionRange {
    /// Parses a range, or returns `None` for `latest`. A bare version matches only itself.
    pub fn parse(text: &str) -> Result<Option<Self>, String> {
        let text = text.trim();
        if text == LATEST {
            return Ok(None);
        }
        if text.starts_with(['[', '(']) {
            intervals(text).map(|found| Some(Self(found)))
        } else {
            interval(&format!("[{text}]")).map(|found| Some(Self(vec![found])))
        }
    }

    pub fn contains(&self, version: &str) -> bool {
        self.0.iter().any(|interval| interval.contains(version))
    }
}

impl Interval {
    fn contains(&self, version: &str) -> bool {
        let above = self
            .low
            .as_ref()
            .is_none_or(|low| match compare_versions(version, low) {
                Ordering::Greater => true,
                Ordering::Equal => self.includes_low,
                Ordering::Less => false,
            });
        let below = self
            .high
            .as_ref()
            .is_none_or(|high| match compare_versions(version, high) {
                Ordering::Less => true,
                Ordering::Equal => self.includes_high,
                Ordering::Greater => false,
            });
        above && below
    }
}

impl fmt::Display for VersionRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, interval) in self.0.iter().enumerate() {
            let comma = if index == 0 { "" } else { "," };
            let (open, close) = (
                if interval.includes_low { '[' } else { '(' },
                if interval.includes_high { ']' } else { ')' },
            );
            let (low, high) = (
                interval.low.as_deref().unwrap_or_default(),
                interval.high.as_deref().unwrap_or_default(),
            );
            write!(f, "{comma}{open}{low},{high}{close}")?;
        }
        Ok(())
    }
}

fn intervals(text: &str) -> Result<Vec<Interval>, String> {
    let mut found: Vec<Interval> = Vec::new();
    let mut rest = text;
    while rest.starts_with(['[', '(']) {
        let Some(end) = rest.find([')', ']']) else {
            return Err(format!("Unbounded range: {text}"));
        };
        let (head, tail) = rest.split_at(end + 1);
        let next = interval(head)?;
        let overlaps = found
            .last()
            .and_then(|last| last.high.as_ref())
            .is_some_and(|high| {
                next.low
                    .as_ref()
                    .is_none_or(|low| compare_versions(low, high) == Ordering::Less)
            });
        if overlaps {
            return Err(format!("Ranges overlap: {text}"));
        }
        found.push(next);
        let tail = tail.trim();
        rest = tail.strip_prefix(',').map_or(tail, str::trim);
    }
    if rest.is_empty() {
        Ok(found)
    } else {
        Err(format!(
            "Only fully-qualified sets allowed in multiple set scenario: {text}"
        ))
    }
}

/// Parses one interval, including its brackets.
fn interval(text: &str) -> Result<Interval, String> {
    let (includes_low, includes_high) = (text.starts_with('['), text.ends_with(']'));
    let inner = text
        .trim_start_matches(['[', '('])
        .trim_end_matches([']', ')'])
        .trim();
    let Some((low, high)) = inner.split_once(',') else {
        if !(includes_low && includes_high) {
            return Err(format!("Single version must be surrounded by []: {text}"));
        }
        return Ok(Interval {
            low: Some(inner.to_owned()),
            high: Some(inner.to_owned()),
            includes_low,
            includes_high,
        });
    };
    let bound = |version: &str| Some(version.trim().to_owned()).filter(|version| !version.is_empty());
    let (low, high) = (bound(low), bound(high));
    if let (Some(low), Some(high)) = (&low, &high) {
        let order = compare_versions(high, low);
        if order == Ordering::Less || (order == Ordering::Equal && !(includes_low && includes_high)) {
            return Err(format!("Range defies version ordering: {text}"));
        }
    }
    Ok(Interval {
        low,
        high,
        includes_low,
        includes_high,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn installed_4_3_1(asked: &str) -> Result<bool, String> {
        VersionRange::parse(asked).map(|range| range.is_none_or(|range| range.contains("4.3.1")))
    }

    #[test]
    fn version_ranges_match_as_in_kafka_connect() {
        for (asked, expected) in [
            ("4.3.1", Ok(true)),
            (" 4.3.1 ", Ok(true)),
            ("latest", Ok(true)),
            ("[4,5)", Ok(true)),
            ("(,5]", Ok(true)),
            (",5", Ok(true)),
            ("[1,2],[4,5]", Ok(true)),
            ("[4.3.1]", Ok(true)),
            ("4.3.1.0", Ok(true)),
            ("9", Ok(false)),
            ("", Ok(false)),
            ("4.3", Ok(false)),
            ("4.3.1-x", Ok(false)),
            ("LATEST", Ok(false)),
            ("a b", Ok(false)),
            ("1,2", Ok(false)),
            ("(4.3.1,)", Ok(false)),
            ("[4.3.0,4.3.1)", Ok(false)),
            ("[4.3.1-SNAPSHOT,4.3.1)", Ok(false)),
            ("[4,", Err("Unbounded range: [4,")),
            ("[4,5", Err("Unbounded range: [4,5")),
            ("(4)", Err("Single version must be surrounded by []: (4)")),
            ("[5,4]", Err("Range defies version ordering: [5,4]")),
            ("[1,3],[2,4]", Err("Ranges overlap: [1,3],[2,4]")),
            (
                "[1,2]x",
                Err("Only fully-qualified sets allowed in multiple set scenario: [1,2]x"),
            ),
        ] {
            assert_eq!(
                installed_4_3_1(asked),
                expected.map_err(str::to_owned),
                "{asked:?}"
            );
        }
    }

    #[test]
    fn version_range_is_displayed_in_interval_notation() {
        for (asked, printed) in [
            ("9", "[9,9]"),
            ("", "[,]"),
            ("[4,5)", "[4,5)"),
            ("(,5]", "(,5]"),
            ("[1,2],(4,)", "[1,2],(4,)"),
        ] {
            let range = VersionRange::parse(asked).unwrap().unwrap();
            assert_eq!(range.to_string(), printed);
        }
    }
}
