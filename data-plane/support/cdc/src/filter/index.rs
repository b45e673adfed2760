//! Finds the first of many expressions that matches a name. A pipeline can list thousands of tables, each as
//! `(?-i)NAME` or `(?-i)(?!(?:EXCLUDED|…)$)NAME`. Such names are looked up in a hash map, because running each
//! expression for each table would block the worker for seconds.

use std::collections::HashMap;
use std::sync::Arc;

use towpath_connect::Pattern;

const CASE_SENSITIVE: &str = "(?-i)";

#[derive(Clone, Debug, Default)]
pub(super) struct Index {
    /// The position of the first expression that matches only this name.
    names: HashMap<String, usize>,
    /// The other expressions in order, each with its position and its exclusions.
    others: Vec<(usize, Pattern, Option<Arc<Index>>)>,
    len: usize,
    /// The compiled exclusions by their text, because the entries of a list usually repeat them.
    exclusions: HashMap<String, Arc<Index>>,
}

impl Index {
    /// Adds an expression, which ignores case by default.
    pub(super) fn push(&mut self, text: &str) -> Result<(), String> {
        if self.push_parts(text).is_none() {
            let pattern = Pattern::compile(&format!("(?i){text}")).map_err(|error| error.to_string())?;
            self.others.push((self.len, pattern, None));
        }
        self.len += 1;
        Ok(())
    }

    pub(super) fn is_empty(&self) -> bool {
        self.len == 0
    }

    pub(super) fn position(&self, name: &str) -> Option<usize> {
        let named = self.names.get(name).copied();
        self.others
            .iter()
            .take_while(|(position, ..)| named.is_none_or(|named| *position < named))
            .find(|(_, pattern, excluded)| pattern.is_full_match(name) && admits(excluded.as_deref(), name))
            .map_or(named, |(position, ..)| Some(*position))
    }

    /// Whether the lookahead of any expression rejects the name.
    pub(super) fn excludes(&self, name: &str) -> bool {
        self.exclusions.values().any(|list| list.position(name).is_some())
    }

    /// The lookaheads, as expressions for the names that they reject.
    pub(super) fn exclusions(&self) -> impl Iterator<Item = String> {
        self.exclusions
            .keys()
            .map(|list| format!("{CASE_SENSITIVE}(?:{list})"))
    }

    /// Adds an expression in one of the forms that a pipeline generates. Returns `None` if it is invalid or has another
    /// form.
    fn push_parts(&mut self, text: &str) -> Option<()> {
        let mut rest = text.strip_prefix(CASE_SENSITIVE)?;
        let mut excluded = None;
        if let Some((list, after)) = rest
            .strip_prefix("(?!(?:")
            .and_then(|rest| rest.split_once(")$)"))
        {
            excluded = Some(self.compile_exclusions(list)?);
            rest = after;
        }

        if let Some(name) = literal(rest) {
            if admits(excluded.as_deref(), &name) {
                self.names.entry(name).or_insert(self.len);
            }
            return Some(());
        }

        let [only] = alternatives(rest)?[..] else {
            return None;
        };
        self.others
            .push((self.len, Pattern::compile(only).ok()?, excluded));
        Some(())
    }

    fn compile_exclusions(&mut self, list: &str) -> Option<Arc<Self>> {
        if !self.exclusions.contains_key(list) {
            let mut index = Self::default();
            for text in alternatives(list)? {
                index.push(&format!("{CASE_SENSITIVE}{text}")).ok()?;
            }
            self.exclusions.insert(list.to_owned(), Arc::new(index));
        }
        self.exclusions.get(list).cloned()
    }
}

fn admits(excluded: Option<&Index>, name: &str) -> bool {
    excluded.is_none_or(|excluded| excluded.position(name).is_none())
}

/// Splits at each `|` outside groups. Returns `None` for any syntax that a glob does not produce.
fn alternatives(text: &str) -> Option<Vec<&str>> {
    let mut parts = Vec::new();
    let mut start = text;
    let mut rest = text;
    let mut depth = 0_usize;
    while !rest.is_empty() {
        let wildcards = ["[^.]*", ".*", ".+", "."];
        rest = if let Some(after) = wildcards.iter().find_map(|wildcard| rest.strip_prefix(wildcard)) {
            after
        } else if let Some(after) = rest.strip_prefix("(?:") {
            depth += 1;
            after
        } else if let Some(after) = rest.strip_prefix(')') {
            depth = depth.checked_sub(1)?;
            after
        } else if let Some(after) = rest.strip_prefix('|') {
            if depth == 0 {
                parts.push(start.get(..start.len() - rest.len())?);
                start = after;
            }
            after
        } else {
            character(rest)?.1
        };
    }

    parts.push(start);
    (depth == 0).then_some(parts)
}

fn literal(mut text: &str) -> Option<String> {
    let mut name = String::new();
    while !text.is_empty() {
        let (first, rest) = character(text)?;
        name.push(first);
        text = rest;
    }
    Some(name)
}

/// Returns the literal character at the start, and what follows it.
fn character(text: &str) -> Option<(char, &str)> {
    if let Some(rest) = text.strip_prefix(r"\.") {
        return Some(('.', rest));
    }
    if let Some(rest) = text.strip_prefix(r"\x{") {
        let (digits, rest) = rest
            .split_once('}')
            .filter(|(digits, _)| !digits.starts_with('+'))?;
        return Some((char::from_u32(u32::from_str_radix(digits, 16).ok()?)?, rest));
    }
    let mut characters = text.chars();
    let first = characters.next()?;
    (first.is_alphanumeric() || matches!(first, '_' | '-')).then_some((first, characters.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn index_agrees_with_the_regular_expressions() {
        let parts = [
            r"s\.a",
            r"s\.\x{fc}",
            r"s\.a\x{a}",
            r"[^.]*\..*",
            r"s\.a|s\.b",
            r"s\.(?:a|b)|x",
            r"(?i)x|s\.A",
            r"s\.ab?",
            r"s\.a)|(?:x",
            r"\x{+61}",
            "?x",
            "",
        ];
        let names = ["s.a", "s.A", "s.b", "s.ab", "s.ü", "s.a\n", "sxa", "x", "a", ""];

        let mut texts = Vec::new();
        for part in parts {
            texts.extend(parts.map(|excluded| format!("(?-i)(?!(?:{excluded})$){part}")));
            texts.extend([format!("(?-i){part}"), part.to_owned()]);
        }

        let mut all = Index::default();
        let mut patterns = Vec::new();
        for text in texts {
            let mut one = Index::default();
            let pattern = Pattern::compile(&format!("(?i){text}"));
            assert_eq!(one.push(&text).is_ok(), pattern.is_ok(), "{text}");
            let Ok(pattern) = pattern else { continue };
            for name in names {
                assert_eq!(
                    one.position(name).is_some(),
                    pattern.is_full_match(name),
                    "{text}: {name:?}"
                );
            }
            all.push(&text).unwrap();
            patterns.push(pattern);
        }

        for name in names {
            let first = patterns.iter().position(|pattern| pattern.is_full_match(name));
            assert_eq!(all.position(name), first, "{name:?}");
        }
    }
}
