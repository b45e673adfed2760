//! Parses column types. A source type is text from a record, so it reaches SQL only after the checks in this file.

use std::collections::HashSet;

use towpath_sql_client::database::Database;

use crate::sink::capacity::Capacity;

/// The words that occur in PostgreSQL's multi-word type names.
const POSTGRES_WORDS: &str = "bit character varying double precision time timestamp with without zone interval year \
     month day hour minute second to";
const MYSQL_INTEGERS: &str = "tinyint smallint mediumint int bigint";
const MYSQL_SPATIAL: &str =
    "geometry point linestring polygon multipoint multilinestring multipolygon geometrycollection";
const MYSQL_OTHERS: &str = "decimal float double bit year date time datetime timestamp char varchar tinytext text \
     mediumtext longtext binary varbinary tinyblob blob mediumblob longblob json vector uuid inet4 inet6";

fn is_in(list: &str, word: &str) -> bool {
    list.split(' ').any(|listed| listed == word)
}

/// The parts of a type such as `time(3) with time zone[]`.
#[derive(Debug)]
pub(super) struct TypeName<'t> {
    /// The name without modifiers and brackets.
    pub(super) words: String,
    /// The text in parentheses.
    pub(super) modifiers: &'t str,
    pub(super) is_array: bool,
}

impl<'t> TypeName<'t> {
    pub(super) fn new(declared: &'t str) -> Self {
        let element = declared.strip_suffix("[]");
        let text = element.unwrap_or(declared);
        let parts = text
            .split_once('(')
            .and_then(|(name, rest)| Some((name, rest.rsplit_once(')')?)));
        let (name, (modifiers, suffix)) = parts.unwrap_or((text, ("", "")));
        Self {
            words: format!("{name}{suffix}"),
            modifiers,
            is_array: element.is_some(),
        }
    }

    pub(super) fn base(&self) -> &str {
        self.words.split(' ').next().unwrap_or_default()
    }

    /// The modifier, if there is exactly one and it is a number.
    pub(super) fn size(&self) -> Option<usize> {
        self.modifiers.parse().ok()
    }

    pub(super) fn is_spatial(&self) -> bool {
        is_in(MYSQL_SPATIAL, self.base())
    }

    /// Whether the values of this MySQL type are bytes.
    pub(super) fn is_binary(&self) -> bool {
        let base = self.base();
        self.is_spatial() || base == "bit" || base.ends_with("blob") || base.ends_with("binary")
    }

    pub(super) fn is_postgres_syntax(&self) -> bool {
        let words = self.words.as_str();
        let is_identifier = words.starts_with(|c: char| c.is_ascii_lowercase())
            && words
                .bytes()
                .all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'_'));
        let is_name = is_identifier
            || matches!(words, "\"char\"" | "\"bit\"")
            || words.split(' ').all(|word| is_in(POSTGRES_WORDS, word));
        let is_modifier = |text: &str| {
            let text = text.strip_prefix('-').unwrap_or(text);
            !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_alphanumeric())
        };
        is_name && (self.modifiers.is_empty() || self.modifiers.split(',').all(is_modifier))
    }

    /// The labels of a MySQL `ENUM` or `SET`. Returns `None` for other types, and unless all modifiers are literals.
    pub(super) fn labels(&self) -> Option<Vec<String>> {
        if !matches!(self.words.as_str(), "enum" | "set") {
            return None;
        }

        let mut labels = Vec::new();
        let mut chars = self.modifiers.chars().peekable();
        loop {
            chars.next_if_eq(&'\'')?;
            let mut label = String::new();
            loop {
                label.push(match chars.next()? {
                    '\'' if chars.next_if_eq(&'\'').is_none() => break,
                    '\\' => match chars.next()? {
                        '0' => '\0',
                        'n' => '\n',
                        'r' => '\r',
                        't' => '\t',
                        'Z' => '\x1a',
                        other => other,
                    },
                    other => other,
                });
            }
            labels.push(label);
            match chars.next() {
                None => return Some(labels),
                Some(',') => {}
                Some(_) => return None,
            }
        }
    }
}

/// Spells an `ENUM` or `SET` for a session with backslash escapes.
pub(super) fn with_labels(base: &str, labels: &[String]) -> String {
    let literals = labels.iter().map(|label| {
        let escaped = label
            .replace('\\', "\\\\")
            .replace('\'', "''")
            .replace('\0', "\\0");
        format!("'{escaped}'")
    });
    format!("{base}({})", literals.collect::<Vec<_>>().join(","))
}

/// Whether MySQL's default collation, which ignores case and accents, may treat two of the labels as equal.
pub(super) fn may_collide(labels: &[String]) -> bool {
    let mut seen = HashSet::new();
    labels
        .iter()
        .any(|label| !label.is_ascii() || !seen.insert(label.to_ascii_lowercase()))
}

/// Respells a MySQL type without the attributes that only affect its display. Returns `None` if it is not a known type.
pub(super) fn normalize_mysql(declared: &str) -> Option<String> {
    let name = TypeName::new(declared);
    if let Some(labels) = name.labels().filter(|_| !name.is_array) {
        return Some(with_labels(&name.words, &labels));
    }

    let words = name
        .words
        .split(" /*")
        .next()
        .unwrap_or_default()
        .trim_end_matches(" zerofill");
    let (base, sign) = words
        .strip_suffix(" unsigned")
        .map_or((words, ""), |base| (base, " unsigned"));
    let base = if base == "geomcollection" {
        "geometrycollection"
    } else {
        base
    };

    let is_known = [MYSQL_INTEGERS, MYSQL_SPATIAL, MYSQL_OTHERS]
        .iter()
        .any(|list| is_in(list, base));
    let has_sizes = name.modifiers.split(',').all(|size| size.parse::<u32>().is_ok());
    if !is_known || name.is_array {
        None
    } else if name.modifiers.is_empty() || is_in(MYSQL_INTEGERS, base) || base == "year" {
        Some(format!("{base}{sign}"))
    } else {
        has_sizes.then(|| format!("{base}({}){sign}", name.modifiers))
    }
}

/// The maximum length of a MySQL type for text, bytes or JSON.
pub(super) fn mysql_length(declared: &str) -> Option<usize> {
    match Capacity::parse(Database::MySql, declared) {
        Some(Capacity::Text(length) | Capacity::Bytes(length)) => Some(length.unwrap_or(usize::MAX)),
        _ => (declared == "json").then_some(usize::MAX),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grammar_accepts_types_and_nothing_else() {
        for valid in [
            "\"char\"",
            "numeric(5,-2)[]",
            "time(3) with time zone",
            "geometry(Point,4326)",
        ] {
            assert!(TypeName::new(valid).is_postgres_syntax(), "{valid}");
        }

        for invalid in [
            "",
            "text primary key",
            "text, x int",
            "int; SELECT 1",
            "bit(--)",
            "bit(1), x bit(1)",
        ] {
            assert!(!TypeName::new(invalid).is_postgres_syntax(), "{invalid}");
        }

        for (declared, expected) in [
            ("int(10) unsigned zerofill", Some("int unsigned")),
            ("decimal(5,2) unsigned", Some("decimal(5,2) unsigned")),
            (
                r"enum('a)','it''s','b\\c','')",
                Some(r"enum('a)','it''s','b\\c','')"),
            ),
            (r"set('a\'b')", Some("set('a''b')")),
            ("enum('a'), x enum('b')", None),
            (r"enum('a\')", None),
            ("varchar(5), x char(5)", None),
            ("int primary key", None),
        ] {
            assert_eq!(normalize_mysql(declared).as_deref(), expected, "{declared}");
        }
    }
}
