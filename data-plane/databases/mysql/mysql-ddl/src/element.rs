//! The parts that `CREATE TABLE` and `ALTER TABLE` share: columns, indexes, table options and partitioning.

use crate::column::{self, Column};
use crate::cursor::Cursor;
use crate::lexer::{Kind, Token};
use crate::shape::{ForeignKey, IndexKind, Part, Reaction};
use crate::text::{self, is_listed};

/// Table options that the model does not have. MariaDB's engines define more, which always have a `=`.
const OTHER_OPTIONS: &str = "AUTOEXTEND_SIZE AUTO_INCREMENT AVG_ROW_LENGTH CHECKSUM COMPRESSION CONNECTION \
    DELAY_KEY_WRITE ENCRYPTION ENGINE_ATTRIBUTE INSERT_METHOD KEY_BLOCK_SIZE MAX_ROWS MIN_ROWS PACK_KEYS \
    PAGE_CHECKSUM PASSWORD ROW_FORMAT SECONDARY_ENGINE SECONDARY_ENGINE_ATTRIBUTE SEQUENCE STATS_AUTO_RECALC \
    STATS_PERSISTENT STATS_SAMPLE_PAGES STORAGE TABLESPACE TABLE_CHECKSUM TRANSACTIONAL";

/// The columns of an index. `None` stands for an expression or a period.
pub(crate) type KeyParts = Vec<Option<Part>>;

#[derive(Clone, Debug)]
pub(crate) enum Element {
    Column(Box<Column>),
    PrimaryKey {
        parts: KeyParts,
        if_not_exists: bool,
    },
    Unique {
        name: Option<String>,
        parts: KeyParts,
    },
    Index {
        name: Option<String>,
        parts: KeyParts,
        kind: IndexKind,
    },
    ForeignKey(ForeignKey),
    /// A vector index, a check or a period.
    Other,
}

pub(crate) fn key_parts(cursor: &mut Cursor<'_>) -> Option<KeyParts> {
    let mut parts = Vec::new();
    cursor.expect("(")?;
    loop {
        let name = cursor.name();
        let start = cursor.at;
        if name.is_none() || cursor.is_at("(") {
            cursor.skip_parentheses()?;
        }

        let prefix = cursor
            .since(start)
            .get(1)
            .and_then(|length| length.text.parse().ok());
        let is_period = cursor.eat("WITHOUT OVERLAPS");
        let is_descending = !cursor.eat("ASC") && cursor.eat("DESC");
        parts.push(name.filter(|_| !is_period).map(|column| Part {
            column,
            prefix: prefix.unwrap_or(0),
            is_descending,
        }));
        if !cursor.eat(",") {
            cursor.expect(")")?;
            return Some(parts);
        }
    }
}

/// Reads an index from its optional name to its last option.
fn index(cursor: &mut Cursor<'_>) -> Option<(Option<String>, KeyParts)> {
    cursor.eat("IF NOT EXISTS");
    let name = if cursor.is_at("USING") {
        None
    } else {
        cursor.name()
    };
    if cursor.eat_any(&["USING", "TYPE"]) {
        cursor.name()?;
    }

    let parts = key_parts(cursor)?;
    let options = [
        "USING",
        "TYPE",
        "COMMENT",
        "KEY_BLOCK_SIZE",
        "WITH PARSER",
        "ENGINE_ATTRIBUTE",
        "SECONDARY_ENGINE_ATTRIBUTE",
    ];
    loop {
        if cursor.eat_any(&options) {
            cursor.skip_value()?;
        } else if !cursor.eat_any(&["VISIBLE", "INVISIBLE", "IGNORED", "NOT IGNORED"])
            && !cursor.eat_assignment()
        {
            return Some((name, parts));
        }
    }
}

/// Reads what follows `REFERENCES`. The key has no name, and its parent has a database only if one is named.
pub(crate) fn reference(cursor: &mut Cursor<'_>, columns: Vec<String>) -> Option<ForeignKey> {
    let database = std::mem::take(&mut cursor.database);
    let parent = cursor.table();
    cursor.database = database;

    let mut key = ForeignKey {
        columns,
        parent: parent?,
        ..ForeignKey::default()
    };
    let start = cursor.at;
    if cursor.is_at("(") {
        cursor.skip_parentheses()?;
        key.parent_columns = cursor.since(start).iter().filter_map(Token::name).collect();
    }

    cursor.eat_any(&["MATCH FULL", "MATCH PARTIAL", "MATCH SIMPLE"]);
    loop {
        let reaction = if cursor.eat("ON DELETE") {
            &mut key.on_delete
        } else if cursor.eat("ON UPDATE") {
            &mut key.on_update
        } else {
            return Some(key);
        };
        if cursor.eat("CASCADE") {
            *reaction = Some(Reaction::Cascade);
        } else if cursor.eat("SET NULL") {
            *reaction = Some(Reaction::SetNull);
        } else {
            cursor
                .eat_any(&["RESTRICT", "SET DEFAULT", "NO ACTION"])
                .then_some(())?;
        }
    }
}

/// Whether an index, a constraint or a period is next. `VECTOR` and `PERIOD` can also be the names of columns.
pub(crate) fn is_at_constraint(cursor: &Cursor<'_>) -> bool {
    cursor.is_at_any(&[
        "CONSTRAINT",
        "PRIMARY",
        "UNIQUE",
        "FOREIGN",
        "CHECK",
        "KEY",
        "INDEX",
        "FULLTEXT",
        "SPATIAL",
        "VECTOR KEY",
        "VECTOR INDEX",
        "VECTOR (",
        "PERIOD FOR",
        "PERIOD IF",
    ])
}

pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<Element> {
    if !is_at_constraint(cursor) {
        return Some(Element::Column(Box::new(column::parse(cursor)?)));
    }

    let mut constraint = None;
    if cursor.eat("CONSTRAINT") {
        cursor.eat("IF NOT EXISTS");
        if !cursor.is_at_any(&["PRIMARY", "UNIQUE", "FOREIGN", "CHECK"]) {
            constraint = Some(cursor.name()?);
        }
    }

    if cursor.eat("PRIMARY KEY") {
        let if_not_exists = cursor.is_at("IF NOT EXISTS");
        return Some(Element::PrimaryKey {
            parts: index(cursor)?.1,
            if_not_exists,
        });
    } else if cursor.eat_any(&["UNIQUE KEY", "UNIQUE INDEX", "UNIQUE"]) {
        let (name, parts) = index(cursor)?;
        let name = name.or(constraint);
        return Some(Element::Unique { name, parts });
    } else if cursor.eat("FOREIGN KEY") {
        let (name, parts) = index(cursor)?;
        cursor.expect("REFERENCES")?;
        let key = reference(
            cursor,
            parts.into_iter().flatten().map(|part| part.column).collect(),
        )?;
        // Only MariaDB names a constraint after its index.
        let name = constraint
            .or(name.filter(|_| cursor.dialect.is_mariadb))
            .unwrap_or_default();
        return Some(Element::ForeignKey(ForeignKey { name, ..key }));
    } else if cursor.eat("CHECK") {
        cursor.skip_parentheses()?;
        cursor.eat_any(&["ENFORCED", "NOT ENFORCED"]);
    } else if cursor.eat_any(&["PERIOD FOR", "PERIOD IF NOT EXISTS FOR"]) {
        cursor.name()?;
        cursor.skip_parentheses()?;
    } else {
        let kind = if cursor.eat("FULLTEXT") {
            Some(IndexKind::Fulltext)
        } else if cursor.eat("SPATIAL") {
            Some(IndexKind::Spatial)
        } else {
            (!cursor.eat("VECTOR")).then_some(IndexKind::Plain)
        };
        (cursor.eat_any(&["KEY", "INDEX"]) || kind != Some(IndexKind::Plain)).then_some(())?;
        let (name, parts) = index(cursor)?;
        return Some(kind.map_or(Element::Other, |kind| Element::Index { name, parts, kind }));
    }
    Some(Element::Other)
}

/// Reads elements in parentheses.
pub(crate) fn parse_list(cursor: &mut Cursor<'_>) -> Option<Vec<Element>> {
    cursor.expect("(")?;
    let mut elements = vec![parse(cursor)?];
    while cursor.eat(",") {
        elements.push(parse(cursor)?);
    }
    cursor.expect(")")?;
    Some(elements)
}

#[derive(Clone, Debug)]
pub(crate) enum Charset {
    Named(String),
    /// `DEFAULT`: the database's character set.
    Inherited,
}

impl Charset {
    pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<Self> {
        cursor.eat("=");
        Some(if cursor.eat("DEFAULT") {
            Self::Inherited
        } else {
            Self::Named(cursor.name_or_string()?)
        })
    }

    pub(crate) fn resolve(&self, inherited: Option<&str>) -> Option<String> {
        match self {
            Self::Named(name) => Some(name.clone()),
            Self::Inherited => inherited.map(str::to_owned),
        }
    }
}

#[derive(Clone, Debug, Default)]
pub(crate) struct TableOptions {
    pub(crate) charset: Option<Charset>,
    pub(crate) collation: Option<String>,
    pub(crate) engine: Option<String>,
    pub(crate) comment: Option<String>,
}

impl TableOptions {
    /// Reads one option. Returns whether there was one.
    pub(crate) fn read(&mut self, cursor: &mut Cursor<'_>) -> Option<bool> {
        let has_default = cursor.eat("DEFAULT");
        if cursor.eat_charset_keyword() {
            self.charset = Some(Charset::parse(cursor)?);
        } else if cursor.eat("COLLATE") {
            cursor.eat("=");
            let collation = self.collation.insert(cursor.name_or_string()?);
            if let Some(charset) = cursor.dialect.charset_of_collation(collation) {
                self.charset = Some(Charset::Named(charset));
            }
        } else if has_default {
            return None;
        } else if cursor.eat("COMMENT") {
            cursor.eat("=");
            self.comment = text::comment(cursor.take(&[Kind::String])?, cursor.dialect);
        } else if cursor.eat("ENGINE") {
            cursor.eat("=");
            self.engine = Some(cursor.name_or_string()?);
        } else if cursor.eat("UNION") {
            cursor.eat("=");
            cursor.skip_parentheses()?;
        } else if cursor.eat_any(&["DATA DIRECTORY", "INDEX DIRECTORY"]) {
            cursor.skip_value()?;
        } else if cursor
            .peek()
            .is_some_and(|token| is_listed(OTHER_OPTIONS, token.text))
        {
            cursor.advance();
            cursor.skip_value()?;
        } else {
            return Some(
                cursor.eat_any(&["WITH SYSTEM VERSIONING", "START TRANSACTION"]) || cursor.eat_assignment(),
            );
        }
        Some(true)
    }
}

/// Skips the rest of the statement, which is about partitions. Fails if the rest contains a query, or a clause that
/// could change columns.
pub(crate) fn skip_partitioning(cursor: &mut Cursor<'_>) -> Option<()> {
    const FOREIGN_WORDS: &str = "ADD ALTER AS CHANGE CONVERT DROP MODIFY RENAME TABLE VALUES";
    cursor
        .rest()
        .iter()
        .all(|token| !token.is("SELECT") && token.kind != Kind::Unclosed)
        .then_some(())?;
    while let Some(token) = cursor.peek() {
        if token.is("(") {
            cursor.skip_parentheses()?;
        } else if is_listed(FOREIGN_WORDS, token.text) {
            return None;
        } else {
            cursor.advance();
        }
    }
    Some(())
}
