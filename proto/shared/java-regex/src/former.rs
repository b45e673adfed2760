//! The regex engine's own syntax, which the HTTP sink and kcctl had up to release 688b69c.

use fancy_regex::Regex;

use crate::{PatternError, build, compile, translate};

pub(crate) const ASCII_CLASSES: &str =
    r"prefix `(?U)`, so that classes such as `\w` and `\d` match more than ASCII";
pub(crate) const HEX_DIGIT: &str = r"write `[0-9a-fA-F]` for `\h`, and `[^0-9a-fA-F]` for `\H`";
pub(crate) const VERTICAL_TAB: &str = r"write `\x0B` for `\v`";
pub(crate) const WORD_EDGE: &str = r"write `\b` for `\<` and `\>`";
pub(crate) const END: &str = r"write `(?=\n*\z)` for `\Z`";
pub(crate) const LAZY: &str = "write lazy quantifiers such as `*?` if `(?U)` was meant to make them lazy";
pub(crate) const NAMED_CLASS: &str = "write ranges such as `a-zA-Z` for classes such as `[:alpha:]`";
pub(crate) const SET_OPERATOR: &str = "write `&&[^…]` for `--` and `~~`";

/// Returns the edits that restore the meaning which a pattern has in the syntax of Rust's `fancy-regex`. There are none
/// if it means the same in Java's syntax, or is valid in only one of them.
pub fn edits_for_former_meaning(text: &str) -> Vec<&'static str> {
    match translate::translate(text) {
        Ok(translation) if Regex::new(text).is_ok() => translation.edits.into_iter().collect(),
        _ => Vec::new(),
    }
}

/// Like [`build`], but a pattern that is invalid in Java is read in the former syntax. An error is always Java's.
pub(crate) fn build_lenient(
    text: &str,
    prefix: &str,
    suffix: &str,
    backtrack_limit: usize,
) -> Result<Regex, PatternError> {
    build(text, prefix, suffix, backtrack_limit).or_else(|error| {
        // A named character is valid in Java and only unsupported here. The engine would read something else.
        if text.contains(r"\N{") {
            return Err(error);
        }
        compile(&format!("{prefix}{text}{suffix}"), backtrack_limit).map_err(|_| error)
    })
}
