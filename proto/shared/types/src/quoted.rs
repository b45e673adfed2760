//! Translates the names that a message quotes in backticks, such as keys and commands, for a reader who knows them by
//! other names. The words around a name are never read, so rewording a message does not change the result.

/// Replaces each quoted name, including its backticks, for which `replacement` returns a text. MySQL's names have
/// backticks too, so any two consecutive backticks may form a pair.
pub fn replace(text: &str, replacement: impl Fn(&str) -> Option<String>) -> String {
    let mut replaced = String::new();
    let mut rest = text;
    while let Some((before, after)) = rest.split_once('`') {
        replaced += before;
        let found = after
            .split_once('`')
            .and_then(|(name, following)| Some((replacement(name)?, following)));
        let (new, following) = found.unwrap_or_else(|| ("`".to_owned(), after));
        replaced += &new;
        rest = following;
    }
    replaced + rest
}

/// Replaces the start of each quoted name that starts with the first text of a pair. The first such pair applies.
pub fn replace_prefixes(text: &str, prefixes: &[(&str, &str)]) -> String {
    replace(text, |name| {
        let mut pairs = prefixes.iter();
        pairs.find_map(|(old, new)| Some(format!("`{new}{}`", name.strip_prefix(old)?)))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_quoted_names_are_replaced_and_each_only_once() {
        let prefixes = [("a.", "b."), ("b.", "c.")];
        assert_eq!(
            replace_prefixes("set `a.x` or `b.y=1`, not a.z or `d.a.x`", &prefixes),
            "set `b.x` or `c.y=1`, not a.z or `d.a.x`"
        );
    }

    #[test]
    fn unpaired_backtick_does_not_hide_later_names() {
        assert_eq!(
            replace_prefixes("table `t``1 needs `a.x` and ` `a.y`", &[("a.", "b.")]),
            "table `t``1 needs `b.x` and ` `b.y`"
        );
    }
}
