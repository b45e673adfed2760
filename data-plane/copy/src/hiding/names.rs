//! Recognizes the names of backups and replacements, such as `users_bak_2027`, `users2` and `oldUsers` for `users`.

/// The words that mean a backup whatever follows them, as in `users_backup_before_upgrade`.
const BACKUP_WORDS: [&str; 8] = ["archive", "backup", "bak", "bk", "bkp", "bkup", "copy", "old"];
/// The other words that are added to a table's name.
const AFFIXES: [&str; 15] = [
    "archived", "del", "deleted", "gho", "new", "next", "orig", "original", "prev", "shadow", "snapshot",
    "staging", "temp", "tmp", "v",
];
const MONTHS: [&str; 12] = [
    "january",
    "february",
    "march",
    "april",
    "may",
    "june",
    "july",
    "august",
    "september",
    "october",
    "november",
    "december",
];

/// Returns the names of the tables that `table` is named after, such as `users` for `users_backup_2027`.
pub fn stems(table: &str) -> Vec<String> {
    let starts = (0..table.len()).filter(|start| is_stem_start(table, *start));
    let ends = Vec::from_iter((1..=table.len()).filter(|end| is_stem_end(table, *end)));
    let stems = starts.flat_map(|start| ends.iter().filter_map(move |end| table.get(start..*end)));
    let stems = stems.filter(|stem| *stem != table && stem.contains(char::is_alphanumeric));
    stems.map(str::to_owned).collect()
}

/// Whether an excluded table stays hidden after this rename. It does not if it was prepared to replace the table whose
/// name it takes, as when `orders_new` becomes `orders`. This reveals rows, so it accepts fewer names than [`stems`].
pub fn keeps_exclusion(from: &str, to: &str) -> bool {
    let is_added = |text: &str| {
        text.split('_').all(|word| {
            let word = word.trim_end_matches(|character: char| character.is_ascii_digit());
            word.is_empty() || is_listed(&BACKUP_WORDS, word) || is_listed(&AFFIXES, word)
        })
    };
    let is_stem = |(start, _): (usize, &str)| {
        let (prefix, _) = from.split_at(start);
        let (_, suffix) = from.split_at(start + to.len());
        (prefix.is_empty() || prefix.ends_with('_'))
            && (suffix.is_empty() || suffix.starts_with('_'))
            && is_added(prefix)
            && is_added(suffix)
    };
    from == to || !from.match_indices(to).any(is_stem)
}

/// Whether `table` is `original` or has it as a stem, in any letter case.
pub(super) fn is_named_after(table: &str, original: &str) -> bool {
    (0..table.len()).any(|start| {
        let end = start + original.len();
        let stem = table.get(start..end);
        stem.is_some_and(|stem| stem.eq_ignore_ascii_case(original))
            && is_stem_start(table, start)
            && is_stem_end(table, end)
    })
}

/// Whether `table` is `original`, or has the name that an online schema change gives to its replacement.
pub(super) fn is_replacement(table: &str, original: &str) -> bool {
    let stem = table.strip_suffix("_new").or_else(|| table.strip_suffix("_gho"));
    let prefix = stem.and_then(|stem| stem.strip_suffix(original));
    table == original || prefix.is_some_and(|prefix| prefix.bytes().all(|byte| byte == b'_'))
}

fn is_stem_start(table: &str, index: usize) -> bool {
    table.split_at_checked(index).is_some_and(|(prefix, rest)| {
        prefix.is_empty()
            || (can_split(prefix.chars().next_back(), rest.chars().next()) && words(prefix).all(is_affix))
    })
}

fn is_stem_end(table: &str, index: usize) -> bool {
    table.split_at_checked(index).is_some_and(|(rest, suffix)| {
        let decisive = words(suffix).find(|word| is_listed(&BACKUP_WORDS, word) || !is_affix(word));
        suffix.is_empty()
            || (can_split(suffix.chars().next(), rest.chars().next_back()) && decisive.is_none_or(is_affix))
    })
}

/// Whether a stem can end between these characters. A number is never split, and a separator belongs to the affix.
fn can_split(of_affix: Option<char>, of_stem: Option<char>) -> bool {
    of_affix.zip(of_stem).is_some_and(|(affix, stem)| {
        !affix.is_alphanumeric() || stem.is_alphabetic() || (stem.is_numeric() && affix.is_alphabetic())
    })
}

/// Splits at separators, at digits, and before the capitals of camel case.
fn words(text: &str) -> impl Iterator<Item = &str> {
    let mut rest = text;
    std::iter::from_fn(move || {
        rest = rest.get(rest.find(char::is_alphabetic)?..)?;
        let mut follows_lowercase = false;
        let end = rest.find(|character: char| {
            let is_end = !character.is_alphabetic() || (follows_lowercase && character.is_uppercase());
            follows_lowercase = character.is_lowercase();
            is_end
        });
        let word;
        (word, rest) = rest.split_at(end.unwrap_or(rest.len()));
        Some(word)
    })
}

fn is_affix(word: &str) -> bool {
    is_listed(&BACKUP_WORDS, word)
        || is_listed(&AFFIXES, word)
        || is_listed(&MONTHS, word)
        || MONTHS
            .iter()
            .any(|month| month.split_at(3).0.eq_ignore_ascii_case(word))
}

fn is_listed(list: &[&str], word: &str) -> bool {
    list.iter().any(|listed| listed.eq_ignore_ascii_case(word))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_words_of_backups_are_removed_from_a_name() {
        for name in [
            "api_keys_old",
            "_api_keys_gho",
            "tmp_api_keys",
            "api_keys_BAK2_2027_01",
            "api_keys_v2",
            "api_keys2",
            "api_keys20270109",
            "api_keysbak",
            "api_keysBackupJan",
            "api_keys-backup",
            "api_keys_backup_jan",
            "api_keys_2027_bak_vor_änderung",
            "backup_january_api_keys",
        ] {
            assert!(stems(name).contains(&"api_keys".to_owned()), "{name}");
            assert!(is_named_after(name, "API_keys"), "{name}");
        }
        for name in ["api_keys", "api_keys_usage", "bak", "_", "", "größe"] {
            assert_eq!(stems(name), [""; 0], "{name}");
        }
        assert_eq!(stems("new_t12"), ["new_t", "t", "t12"]);
        assert!(!is_named_after("api_keys_usage_backup", "api_keys"));
    }

    #[test]
    fn only_a_replacement_loses_its_exclusion() {
        for (from, expected) in [
            ("keys_new", false),
            ("_keys_gho", false),
            ("tmp_keys_2", false),
            ("keys", true),
            ("keys2", true),
            ("keys_copy_secret", true),
            ("api_keys", true),
        ] {
            assert_eq!(keeps_exclusion(from, "keys"), expected, "{from}");
        }
    }
}
