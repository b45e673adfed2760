//! Parses just enough of a custom query to find the end of the statement and its trailing `LIMIT`.

pub(crate) mod escapes;

use towpath_sql_client::database::Database;

/// A custom query from the configuration.
#[derive(Clone)]
pub(crate) struct Query {
    /// The SQL text without a trailing semicolon.
    text: String,
    /// The byte offset of the top-level `LIMIT` or `FETCH` clause.
    limit: Option<usize>,
    /// Whether the query starts with `SELECT` or `WITH`.
    pub(crate) reads: bool,
    /// Whether another statement follows the query.
    pub(crate) is_followed: bool,
    /// Whether the query skips rows with an offset.
    pub(crate) skips_rows: bool,
    /// Whether a subquery has a limit.
    pub(crate) has_inner_limit: bool,
    /// Whether the query, and database errors that may quote it, must be hidden.
    pub(crate) is_masked: bool,
}

impl std::fmt::Debug for Query {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str(if self.is_masked { "[hidden]" } else { &self.text })
    }
}

impl Query {
    /// Returns `None` if the text contains only whitespace and semicolons.
    pub(crate) fn new(text: &str, is_masked: bool, database: Database) -> Option<Self> {
        let mut text = text
            .trim_start_matches(|c: char| c == ';' || c.is_whitespace())
            .trim_end();
        if text.is_empty() {
            return None;
        }

        let all = tokens(text, database);
        let (statement, rest) = all.split_at(all.iter().position(Token::is_end).unwrap_or(all.len()));
        let is_followed = !rest.iter().all(Token::is_end);
        if let Some(end) = rest.first() {
            text = text.get(..end.at)?.trim_end();
        }

        let mut statement = statement.to_vec();
        while let Some(inner) = without_parentheses(text, &statement) {
            text = inner;
            statement = tokens(text, database);
        }

        let tail = Tail::parse(&statement, database);
        let first = statement.iter().map(|token| token.text).find(|text| *text != "(");
        Some(Self {
            text: text.to_owned(),
            limit: tail.limit,
            reads: first.is_some_and(|first| is_one_of(first, &["SELECT", "WITH"])),
            is_followed,
            skips_rows: tail.skips_rows,
            has_inner_limit: tail.has_inner_limit,
            is_masked,
        })
    }

    /// The full query, including any limit.
    pub(crate) fn text(&self) -> &str {
        &self.text
    }

    /// Splits the query into its body and its trailing limit clause.
    pub(crate) fn parts(&self) -> (&str, Option<&str>) {
        match self.limit.and_then(|limit| self.text.split_at_checked(limit)) {
            Some((rows, limit)) => (rows.trim_end(), Some(limit)),
            None => (&self.text, None),
        }
    }
}

/// The limit and offset clauses of a statement.
struct Tail {
    limit: Option<usize>,
    skips_rows: bool,
    has_inner_limit: bool,
}

impl Tail {
    fn parse(statement: &[Token<'_>], database: Database) -> Self {
        let is_word = |index: usize, words: &[&str]| {
            // A keyword is an identifier if it follows a dot or `AS`.
            let is_name = index > 0 && is_one_of(statement[index - 1].text, &[".", "AS"]);
            !is_name && is_one_of(statement[index].text, words)
        };
        let limits: Vec<usize> = (0..statement.len())
            .filter(|&index| is_word(index, &["LIMIT", "FETCH"]))
            .collect();
        let own = limits.iter().copied().find(|&index| statement[index].depth == 0);

        let skips_rows = |index: usize| {
            let comes_after_limit = own.is_some_and(|own| own < index);
            let is_zero = statement.get(index + 1).is_some_and(|next| next.text == "0");
            // Except in PostgreSQL, `offset` without a preceding `LIMIT` is an ordinary identifier.
            let is_offset = (comes_after_limit || database == Database::Postgres)
                && is_word(index, &["OFFSET"])
                && !is_zero;
            let is_pair = comes_after_limit && statement[index].text == ",";
            statement[index].depth == 0 && (is_offset || is_pair)
        };

        Self {
            skips_rows: (0..statement.len()).any(skips_rows),
            has_inner_limit: limits.iter().any(|&index| statement[index].depth > 0),
            limit: own.map(|index| statement[index].at),
        }
    }
}

/// A word, number or symbol, with its byte offset and its depth in parentheses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Token<'a> {
    text: &'a str,
    at: usize,
    depth: usize,
}

impl Token<'_> {
    fn is_end(&self) -> bool {
        self.text == ";"
    }
}

fn is_one_of(text: &str, words: &[&str]) -> bool {
    words.iter().any(|word| text.eq_ignore_ascii_case(word))
}

/// Returns the inner text if one pair of parentheses encloses the whole statement.
fn without_parentheses<'a>(text: &'a str, statement: &[Token<'_>]) -> Option<&'a str> {
    let [open, .., close] = statement else {
        return None;
    };
    let is_pair = open.text == "(" && close.text == ")" && close.depth == 0;
    let holds_all = statement.iter().filter(|token| token.depth == 0).count() == 2;
    if is_pair && holds_all {
        text.get(open.at + 1..close.at).map(str::trim)
    } else {
        None
    }
}

/// Tokenizes the text, skipping whitespace, comments and quoted text.
fn tokens(text: &str, database: Database) -> Vec<Token<'_>> {
    let bytes = text.as_bytes();
    let is_word = |byte: &u8| byte.is_ascii_alphanumeric() || *byte == b'_' || !byte.is_ascii();
    let mut tokens = Vec::new();
    let mut at = 0;
    let mut depth = 0usize;

    while let Some(byte) = bytes.get(at) {
        if let Some(end) = opaque_end(bytes, at, database) {
            at = end;
            continue;
        }

        let length = bytes[at..].iter().take_while(|byte| is_word(byte)).count().max(1);
        if *byte == b')' {
            depth = depth.saturating_sub(1);
        }
        if !byte.is_ascii_whitespace() {
            let text = text.get(at..at + length).unwrap_or_default();
            tokens.push(Token { text, at, depth });
        }
        if *byte == b'(' {
            depth += 1;
        }
        at += length;
    }
    tokens
}

/// If a comment or quoted text starts at `at`, returns its end.
fn opaque_end(text: &[u8], at: usize, database: Database) -> Option<usize> {
    let rest = &text[at..];
    let until = |end: &[u8], from: usize| {
        let found = rest
            .get(from..)?
            .windows(end.len())
            .position(|window| window == end);
        found.map(|found| at + from + found + end.len())
    };

    let is_mysql = database == Database::MySql;
    let end = match rest {
        [b'\'' | b'"', ..] => {
            let has_escapes = is_mysql || (database == Database::Postgres && is_escape_string(text, at));
            quoted_end(rest, has_escapes).map(|length| at + length)
        }
        [b'`', ..] if database != Database::Postgres => until(b"`", 1),
        [b'[', ..] if database == Database::Sqlite => until(b"]", 1),
        // In MySQL `1--1` is a subtraction.
        [b'-', b'-', after, ..] if is_mysql && !after.is_ascii_whitespace() => return None,
        [b'-', b'-', ..] => until(b"\n", 2),
        [b'#', ..] if is_mysql => until(b"\n", 1),
        [b'/', b'*', ..] => until(b"*/", 2),
        [b'$', ..] if database == Database::Postgres => {
            let tag = rest[1..]
                .iter()
                .take_while(|byte| byte.is_ascii_alphabetic() || **byte == b'_');
            let tag = rest.get(..tag.count() + 2).filter(|tag| tag.ends_with(b"$"))?;
            until(tag, tag.len())
        }
        _ => return None,
    };
    // An unterminated comment or quote extends to the end of the text.
    Some(end.unwrap_or(text.len()))
}

/// Whether the quote at `at` starts a PostgreSQL escape string (`E'…'`).
fn is_escape_string(text: &[u8], at: usize) -> bool {
    matches!(text.get(..at), Some([.., before, b'e' | b'E']) if !before.is_ascii_alphanumeric())
}

/// Returns the end of a quoted string. A doubled quote is treated as two adjacent strings, which is equivalent.
fn quoted_end(text: &[u8], has_escapes: bool) -> Option<usize> {
    let quote = *text.first()?;
    let mut at = 1;
    loop {
        match *text.get(at)? {
            b'\\' if has_escapes => at += 2,
            byte if byte == quote => return Some(at + 1),
            _ => at += 1,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn query(text: &str, database: Database) -> Query {
        Query::new(text, false, database).unwrap_or_else(|| panic!("{text}"))
    }

    #[test]
    fn limit_clause_is_extracted_only_from_the_outermost_query() {
        for (text, rows, limit) in [
            (
                "SELECT a FROM t ORDER BY a LIMIT 2",
                "SELECT a FROM t ORDER BY a",
                Some("LIMIT 2"),
            ),
            (
                " (select a from t limit 2) ; ",
                "select a from t",
                Some("limit 2"),
            ),
            (
                "SELECT 'LIMIT 2' FROM t -- LIMIT 3",
                "SELECT 'LIMIT 2' FROM t -- LIMIT 3",
                None,
            ),
            (
                "SELECT (SELECT a FROM u LIMIT 1) FROM t",
                "SELECT (SELECT a FROM u LIMIT 1) FROM t",
                None,
            ),
            (
                "SELECT t.limit, a AS limit FROM t",
                "SELECT t.limit, a AS limit FROM t",
                None,
            ),
            (
                "SELECT 'it''s' FROM t /* ' */ LIMIT 5",
                "SELECT 'it''s' FROM t /* ' */",
                Some("LIMIT 5"),
            ),
        ] {
            for database in [Database::MySql, Database::Postgres, Database::Sqlite] {
                assert_eq!(query(text, database).parts(), (rows, limit), "{database}");
            }
        }

        let fetch = "SELECT a FROM t FETCH FIRST 5 ROWS ONLY";
        let fetch = query(fetch, Database::Postgres);
        assert_eq!(
            fetch.parts(),
            ("SELECT a FROM t", Some("FETCH FIRST 5 ROWS ONLY"))
        );
    }

    #[test]
    fn query_parsing_follows_dialect_quoting_and_comment_rules() {
        for (database, text) in [
            (
                Database::MySql,
                r#"SELECT 'a\' LIMIT 1', "\" LIMIT 2" FROM `LIMIT 3` # LIMIT 4"#,
            ),
            (
                Database::Postgres,
                r#"SELECT E'a\' LIMIT 1', $x$' LIMIT 2$x$ FROM "LIMIT 3""#,
            ),
            (Database::Sqlite, r#"SELECT "LIMIT 1" FROM [LIMIT 2]"#),
        ] {
            assert_eq!(query(text, database).parts(), (text, None), "{database}");
        }
        let ends_in_backslash = query(r"SELECT 'a\' FROM t LIMIT 1", Database::Postgres);
        assert_eq!(ends_in_backslash.parts().1, Some("LIMIT 1"));
        assert_eq!(
            query("SELECT 1--1 LIMIT 1", Database::MySql).parts().1,
            Some("LIMIT 1")
        );
    }

    #[test]
    fn nonzero_offset_clause_is_detected() {
        for (text, skips) in [
            ("SELECT a FROM t LIMIT 5 OFFSET 5", true),
            ("SELECT a FROM t LIMIT 5, 5", true),
            ("SELECT a FROM t LIMIT 5 OFFSET 0", false),
            ("SELECT a, b FROM t LIMIT 5", false),
        ] {
            assert_eq!(query(text, Database::MySql).skips_rows, skips, "{text}");
        }
        assert!(!query("SELECT offset FROM t", Database::MySql).skips_rows);
        assert!(query("SELECT a FROM t OFFSET 3", Database::Postgres).skips_rows);
        assert!(!query("SELECT a FROM t OFFSET 0", Database::Postgres).skips_rows);
    }

    #[test]
    fn query_parsing_detects_writes_and_multiple_statements() {
        for text in [
            "SELECT 1; -- the end",
            "/* orders */ with x AS (SELECT 1) SELECT * FROM x;;",
            "-- first\nSELECT 1",
            "(SELECT 1) UNION (SELECT 2)",
        ] {
            let query = query(text, Database::MySql);
            assert!(query.reads && !query.is_followed, "{text}");
            assert!(!query.text().contains(';'), "{text}");
        }
        assert!(!query("DELETE FROM t", Database::MySql).reads);
        assert!(query("SELECT 1; DELETE FROM t", Database::MySql).is_followed);
        assert!(
            query("SELECT ';' FROM t", Database::MySql)
                .text()
                .ends_with("FROM t")
        );
        assert!(!query(" ; -- nothing", Database::MySql).reads);
        assert!(Query::new(" ; \n", false, Database::MySql).is_none());
    }

    #[test]
    fn limit_in_a_subquery_is_detected() {
        let wrapped = "SELECT * FROM (SELECT a FROM t LIMIT 2) x";
        assert!(query(wrapped, Database::MySql).has_inner_limit);
        assert!(!query("SELECT a FROM t LIMIT 2", Database::MySql).has_inner_limit);
    }
}
