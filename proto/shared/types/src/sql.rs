//! Quotes the names of databases, tables and columns, with one function for each SQL dialect.

/// PostgreSQL. Its rule is the SQL standard's, which the names in settings and in Debezium's records also follow.
pub mod postgres {
    pub fn quote_identifier(name: &str) -> String {
        format!("\"{}\"", name.replace('"', "\"\""))
    }
}

/// MySQL and MariaDB, in every `sql_mode`. SQLite accepts the same form, and needs it: it reads an unknown column in
/// double quotes as a string.
pub mod mysql {
    pub fn quote_identifier(name: &str) -> String {
        format!("`{}`", name.replace('`', "``"))
    }
}

pub mod clickhouse {
    pub fn quote_identifier(name: &str) -> String {
        format!("`{}`", name.replace('\\', r"\\").replace('`', r"\`"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_dialect_escapes_only_its_own_special_characters() {
        let name = r#"a"b`c\"#;
        assert_eq!(postgres::quote_identifier(name), r#""a""b`c\""#);
        assert_eq!(mysql::quote_identifier(name), r#"`a"b``c\`"#);
        assert_eq!(clickhouse::quote_identifier(name), r#"`a"b\`c\\`"#);
    }
}
