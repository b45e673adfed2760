//! Resolves connector names and patterns from the command line.

use clap::Args;
use towpath_java_regex::Pattern;

use crate::failure::CommandError;
use crate::session::Session;

/// The connectors that a command applies to.
#[derive(Debug, Args)]
pub(crate) struct Selection {
    /// Names of connectors
    #[arg(value_name = "CONNECTOR NAME", required = true)]
    pub(crate) names: Vec<String>,
    /// Treat the names as regular expressions, each matching a whole connector name
    #[arg(short = 'e', long = "reg-exp")]
    pub(crate) patterns: bool,
}

/// Returns the selected names without duplicates: the given names, or all connectors whose whole name matches a
/// pattern.
pub(super) async fn names(session: &Session<'_>, selection: &Selection) -> Result<Vec<String>, CommandError> {
    if !selection.patterns {
        return Ok(deduplicated(&selection.names));
    }
    let patterns = selection
        .names
        .iter()
        .map(|pattern| whole(pattern))
        .collect::<Result<Vec<_>, _>>()?;
    let mut names = session.cluster.names().await?;
    // A pattern that exceeds the backtracking limit counts as not matching.
    names.retain(|name| patterns.iter().any(|pattern| pattern.is_full_match(name)));
    names.sort();
    if names.is_empty() {
        session.printer.warning(&format!(
            "no connector matches `{}`",
            selection.names.join("`, `")
        ));
    }
    Ok(names)
}

pub(super) fn deduplicated(names: &[String]) -> Vec<String> {
    let mut seen = std::collections::HashSet::new();
    names.iter().filter(|name| seen.insert(*name)).cloned().collect()
}

fn whole(pattern: &str) -> Result<Pattern, CommandError> {
    Pattern::compile(pattern).map_err(|source| CommandError::Pattern {
        pattern: pattern.to_owned(),
        source,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pattern_has_to_match_the_whole_name() {
        let pattern = whole(r"match-\d-test|other").unwrap();
        assert!(pattern.is_full_match("match-1-test"));
        assert!(pattern.is_full_match("other"));
        assert!(!pattern.is_full_match("nomatch-1-test"));
        assert!(!pattern.is_full_match("others"));
        assert!(matches!(whole("("), Err(CommandError::Pattern { .. })));
    }

    #[test]
    fn name_patterns_have_java_syntax() {
        for (pattern, matching, other) in [
            (r"a\h1", "a 1", "ab1"),
            (r"\w", "e", "é"),
            (r"\d", "3", "٣"),
            (r"\Qa.b\E", "a.b", "a-b"),
        ] {
            let compiled = whole(pattern).unwrap();
            assert!(compiled.is_full_match(matching), "{pattern}");
            assert!(!compiled.is_full_match(other), "{pattern}");
        }
    }

    #[test]
    fn names_are_deduplicated_in_order() {
        let names = ["b", "a", "b"].map(str::to_owned);
        assert_eq!(deduplicated(&names), ["b", "a"]);
    }
}
