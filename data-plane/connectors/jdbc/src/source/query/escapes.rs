//! Translates JDBC's escape syntax, such as `{fn ucase(name)}` and `{d '2024-02-29'}`, as the Java drivers do. Anything
//! that is not a known escape stays as it is, so that the database reports it.

use towpath_sql_client::database::Database;

use super::{Token, is_one_of, tokens};

/// Escapes that are nested more deeply are not translated, because each level scans its text again.
const MAX_DEPTH: usize = 32;

/// The JDBC functions that PostgreSQL lacks or defines differently: the name, the number of arguments, and the
/// replacement, in which `$0` is the first argument.
const POSTGRES_FUNCTIONS: &[(&str, usize, &str)] = &[
    ("char", 1, "chr($0)"),
    ("curdate", 0, "current_date"),
    ("curtime", 0, "current_time"),
    ("database", 0, "current_database()"),
    ("dayname", 1, "to_char($0, 'Day')"),
    ("dayofmonth", 1, "extract(day FROM $0)"),
    ("dayofweek", 1, "(extract(dow FROM $0) + 1)"),
    ("dayofyear", 1, "extract(doy FROM $0)"),
    ("hour", 1, "extract(hour FROM $0)"),
    ("ifnull", 2, "coalesce($0, $1)"),
    ("insert", 4, "overlay($0 PLACING $3 FROM $1 FOR $2)"),
    ("lcase", 1, "lower($0)"),
    ("length", 1, "length(rtrim($0))"),
    ("locate", 2, "position($0 IN $1)"),
    ("log", 1, "ln($0)"),
    ("log10", 1, "log($0)"),
    ("minute", 1, "extract(minute FROM $0)"),
    ("month", 1, "extract(month FROM $0)"),
    ("monthname", 1, "to_char($0, 'Month')"),
    ("quarter", 1, "extract(quarter FROM $0)"),
    ("second", 1, "extract(second FROM $0)"),
    ("space", 1, "repeat(' ', $0)"),
    ("truncate", 2, "trunc($0, $1)"),
    ("ucase", 1, "upper($0)"),
    ("user", 0, "user"),
    ("week", 1, "extract(week FROM $0)"),
    ("year", 1, "extract(year FROM $0)"),
];

pub(crate) fn translate(text: &str, database: Database) -> String {
    // SQLite's driver has no escapes.
    if database == Database::Sqlite {
        return text.to_owned();
    }

    let mut sql = String::new();
    // The positions in `sql` of the braces that are not closed yet.
    let mut braces = Vec::new();
    let mut copied = 0;
    let mut tokens = tokens(text, database).into_iter().peekable();
    while let Some(token) = tokens.next() {
        let end = token.at + token.text.len();
        sql.push_str(text.get(copied..end).unwrap_or_default());
        copied = end;
        match token.text {
            "{" => braces.push(sql.len() - 1),
            "}" => {
                if let Some(start) = braces.pop().filter(|_| braces.len() < MAX_DEPTH)
                    && let Some(inner) = sql.get(start + 1..sql.len() - 1)
                    && let Some(native) = escape(inner, database)
                {
                    sql.replace_range(start.., &format!(" {native} "));
                }
            }
            // `?` is a placeholder in JDBC, so a `?` in a PostgreSQL operator is written as `??`.
            "?" if database == Database::Postgres => {
                let second = tokens.next_if(|next| next.text == "?" && next.at == end);
                copied += usize::from(second.is_some());
            }
            _ => {}
        }
    }
    sql + text.get(copied..).unwrap_or_default()
}

/// Translates the text between two braces. For MySQL, only `escape` is translated, because the server understands all
/// the others.
fn escape(inner: &str, database: Database) -> Option<String> {
    let keyword = *tokens(inner, database).first()?;
    let rest = inner.get(keyword.at + keyword.text.len()..)?;
    match (keyword.text.to_ascii_lowercase().as_str(), database) {
        ("escape", _) => Some(format!("ESCAPE{rest}")),
        ("d", Database::Postgres) => Some(format!("DATE{rest}")),
        ("t", Database::Postgres) => Some(format!("TIME{rest}")),
        ("ts", Database::Postgres) => Some(format!("TIMESTAMP{rest}")),
        ("oj", Database::Postgres) => Some(rest.to_owned()),
        ("fn", Database::Postgres) => Some(postgres_function(rest).unwrap_or_else(|| rest.to_owned())),
        _ => None,
    }
}

/// Translates a JDBC function call for PostgreSQL. Returns `None` if the call needs no translation, or has none.
fn postgres_function(call: &str) -> Option<String> {
    let tokens = tokens(call, Database::Postgres);
    let (name, list) = tokens.split_first()?;
    let arguments = arguments(call, list)?;

    match (name.text.to_ascii_lowercase().as_str(), &arguments[..]) {
        // Use `||`, because the result must be null if an argument is null, and PostgreSQL's `concat` ignores nulls.
        ("concat", _) => Some(format!("({})", arguments.join(" || "))),
        ("timestampadd", [unit, count, time]) => {
            let (_, unit) = unit
                .trim()
                .rsplit_once('_')
                .filter(|(prefix, _)| is_one_of(prefix, &["SQL_TSI"]))?;
            let interval = if is_one_of(unit, &["QUARTER"]) {
                "3 MONTH".to_owned()
            } else {
                format!("1 {unit}")
            };
            Some(format!("(({count}) * INTERVAL '{interval}' + {time})"))
        }
        (name, _) => {
            let mut known = POSTGRES_FUNCTIONS.iter();
            let (.., template) =
                known.find(|(known, count, _)| *known == name && *count == arguments.len())?;
            fill(template, &arguments)
        }
    }
}

/// Splits a parenthesized list at its top-level commas.
fn arguments<'a>(text: &'a str, list: &[Token<'_>]) -> Option<Vec<&'a str>> {
    let [open, inner @ .., close] = list else {
        return None;
    };
    if open.text != "(" || close.text != ")" || inner.iter().any(|token| token.depth == 0) {
        return None;
    }
    let commas = inner.iter().filter(|token| token.text == "," && token.depth == 1);
    let mut arguments = Vec::new();
    let mut start = open.at + 1;
    for separator in commas.chain([close]) {
        arguments.push(text.get(start..separator.at)?);
        start = separator.at + 1;
    }
    if matches!(arguments[..], [only] if only.trim().is_empty()) {
        arguments.clear();
    }
    Some(arguments)
}

fn fill(template: &str, arguments: &[&str]) -> Option<String> {
    let mut parts = template.split('$');
    let mut sql = parts.next()?.to_owned();
    for part in parts {
        let (index, rest) = part.split_at_checked(1)?;
        sql.push_str(arguments.get(index.parse::<usize>().ok()?)?);
        sql.push_str(rest);
    }
    Some(sql)
}

#[cfg(test)]
mod tests {
    use rand::rngs::SmallRng;
    use rand::seq::IndexedRandom;
    use rand::{RngExt, SeedableRng};

    use super::*;

    #[test]
    fn escapes_become_postgres_syntax() {
        for (jdbc, native) in [
            (
                "doc ?? 'a' AND doc ??| b AND doc ? 'c'",
                "doc ? 'a' AND doc ?| b AND doc ? 'c'",
            ),
            ("a AND{D '2024-02-29'}<b", "a AND DATE '2024-02-29' <b"),
            (
                "{fn ucase({fn ifnull(f(a,b),'$0,}')})}",
                "upper( coalesce(f(a,b), '$0,}') )",
            ),
            ("{fn abs(a)}", "abs(a)"),
            ("{call f()} {fn", "{call f()} {fn"),
        ] {
            assert_eq!(translate(jdbc, Database::Postgres).trim(), native);
        }
    }

    #[test]
    fn quoted_text_and_comments_survive_any_escapes_around_them() {
        let syntax = [
            "{fn concat(",
            "{fn insert(",
            "{fn ucase(",
            "{d ",
            "{",
            ")}",
            "}",
            "(",
            ")",
            ",",
            "?",
            "é",
        ];
        let opaque = ["'{fn ucase(a)} ??'", "\"{d ??}\"", "/* {oj ??} */", "-- {t ??}\n"];

        let mut random = SmallRng::seed_from_u64(1);
        for _ in 0..2000 {
            let noise = |random: &mut SmallRng| -> String {
                (0..random.random_range(0..8))
                    .map(|_| *syntax.choose(random).unwrap())
                    .collect()
            };
            let kept = opaque.choose(&mut random).unwrap();
            let text = format!("{}f({kept}){}", noise(&mut random), noise(&mut random));
            for database in [Database::Postgres, Database::MySql] {
                assert_eq!(translate(&text, database).matches(kept).count(), 1, "{text}");
            }
        }
    }
}
