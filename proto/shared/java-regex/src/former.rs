//! The *former* syntax: the regex engine's own, which the HTTP sink and kcctl used up to release 688b69c.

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

/// Returns the edits that make a pattern mean in Java's syntax what it meant in the syntax of Rust's `fancy-regex`. The
/// list is empty if the pattern means the same in both, or is valid in only one of them.
pub fn edits_for_former_meaning(text: &str) -> Vec<&'static str> {
    match translate::translate(text) {
        Ok(translation) if Regex::new(text).is_ok() => translation.edits.into_iter().collect(),
        _ => Vec::new(),
    }
}

/// Like [`build`], but a pattern that is invalid in Java is read in the former syntax. If that fails too, returns the
/// error for Java's syntax.
pub(crate) fn build_lenient(
    text: &str,
    prefix: &str,
    suffix: &str,
    backtrack_limit: usize,
) -> Result<Regex, PatternError> {
    build(text, prefix, suffix, backtrack_limit).or_else(|error| {
        // Do not fall back for a named character (`\N{…}`). It is valid in Java and only unsupported here, and the
        // former syntax would give it another meaning.
        if text.contains(r"\N{") {
            return Err(error);
        }
        compile(&format!("{prefix}{text}{suffix}"), backtrack_limit).map_err(|_| error)
    })
}
