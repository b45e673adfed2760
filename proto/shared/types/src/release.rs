//! The release number and the Git commit of the running program.
//!
//! Only a program's `main` knows the commit at compile time, so that a new commit recompiles no library.

use std::sync::OnceLock;

use crate::VersionRange;

/// The release number, which is also the version of most native plugins.
pub const NUMBER: &str = env!("CARGO_PKG_VERSION");
/// Kafka Connect reports this many digits of its commit.
const COMMIT_DIGITS: usize = 16;

static COMMIT: OnceLock<&str> = OnceLock::new();

/// Records the commit that the program was built from. Call it first in `main`. An empty value means unknown.
pub fn set_commit(hash: Option<&'static str>) {
    if let Some(hash) = hash.filter(|hash| !hash.is_empty()) {
        COMMIT.get_or_init(|| hash.get(..COMMIT_DIGITS).unwrap_or(hash));
    }
}

/// Returns the first 16 digits of the commit, if the build knows it.
pub fn commit() -> Option<&'static str> {
    COMMIT.get().copied()
}

/// Returns the text for `--version`, such as `0.1.7 (5b9a5fe5c4f1a2d3)`.
pub fn description() -> &'static str {
    static DESCRIPTION: OnceLock<String> = OnceLock::new();

    match commit() {
        Some(commit) => DESCRIPTION.get_or_init(|| format!("{NUMBER} ({commit})")),
        None => NUMBER,
    }
}

/// Whether a native plugin of this version satisfies `range`. A plugin that has Towpath's release number also counts as
/// each earlier release of the series, so that a configuration which names an earlier release survives an upgrade.
pub fn native_version_satisfies(version: &str, range: &VersionRange) -> bool {
    range.contains(version) || (version == NUMBER && earlier_numbers().any(|number| range.contains(&number)))
}

fn earlier_numbers() -> impl Iterator<Item = String> {
    let series = concat!(
        env!("CARGO_PKG_VERSION_MAJOR"),
        ".",
        env!("CARGO_PKG_VERSION_MINOR")
    );
    let patch: u32 = env!("CARGO_PKG_VERSION_PATCH")
        .parse()
        .expect("Cargo accepts only numbers here");
    (0..patch).map(move |earlier| format!("{series}.{earlier}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn satisfies(version: &str, range: &str) -> bool {
        native_version_satisfies(version, &VersionRange::parse(range).unwrap().unwrap())
    }

    #[test]
    fn native_plugin_satisfies_requests_for_earlier_releases_only() {
        for range in ["0.1.0", "[0.1.0]", "(,0.1.1)", "[0.1,0.2)", NUMBER] {
            assert!(satisfies(NUMBER, range), "{range}");
        }
        for range in ["0.0.9", "0.1.999", "3.1.3.Final", "[1,)"] {
            assert!(!satisfies(NUMBER, range), "{range}");
        }
        assert!(!satisfies("4.3.1", "0.1.0"));
    }
}
