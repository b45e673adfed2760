//! The definition of a column: its type and its attributes.

use crate::cursor::Cursor;
use crate::default_value::{self, Constant, DefaultValue};
use crate::dialect::collation_prefix;
use crate::lexer::{Kind, Token};
use crate::shape::ForeignKey;
use crate::{ColumnDef, data_type, element, text};

const TIME_FUNCTIONS: [&str; 4] = ["CURRENT_TIMESTAMP", "NOW", "LOCALTIME", "LOCALTIMESTAMP"];

/// A column as a statement declares it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Column {
    pub(crate) definition: ColumnDef,
    pub(crate) is_primary_key: bool,
    pub(crate) is_unique: bool,
    pub(crate) is_invisible: bool,
    /// The last `NULL` or `NOT NULL`.
    pub(crate) declared_optional: Option<bool>,
    /// Whether the type is `SERIAL`.
    pub(crate) is_serial: bool,
    /// Whether the column has `AS (expression)`.
    pub(crate) is_computed: bool,
    /// Whether the column has `AUTO_INCREMENT` or a default other than `NULL`, even one that the model lacks.
    pub(crate) fills_rows: bool,
    /// The default, if it is one plain literal.
    pub(crate) constant: Option<Constant>,
    pub(crate) collation: Option<String>,
    /// The names in the column's expression, including function names.
    pub(crate) inputs: Vec<String>,
    /// Whether the column has the check with which MariaDB marks a `JSON` column.
    pub(crate) is_checked_json: bool,
    pub(crate) foreign_key: Option<ForeignKey>,
}

impl Column {
    fn set_auto_increment(&mut self) {
        self.definition.is_auto_incremented = true;
        self.definition.is_generated = true;
        self.fills_rows = true;
    }

    fn set_serial(&mut self) {
        self.set_auto_increment();
        self.is_unique = true;
        self.definition.is_optional = self.declared_optional == Some(true);
    }

    fn set_optional(&mut self, is_optional: bool) {
        self.declared_optional = Some(is_optional);
        self.definition.is_optional = is_optional;
    }

    fn read_default(&mut self, cursor: &mut Cursor<'_>) -> Option<()> {
        let is_time = cursor.is_at_any(&TIME_FUNCTIONS);
        let start = cursor.at;
        let value = default_value::parse(cursor)?;
        self.constant = Constant::from_tokens(cursor.since(start), cursor.dialect);
        self.fills_rows |= !matches!(value, DefaultValue::Null);
        if !matches!(value, DefaultValue::Null | DefaultValue::Ignored) {
            self.definition.has_default = true;
            self.definition.default_expression = value.into_expression();
        }
        // Skip `ON UPDATE` here, because the legacy parser treats it as part of the default, and so does not mark the
        // column as generated.
        if is_time && cursor.dialect.is_legacy && cursor.eat("ON UPDATE") {
            default_value::parse(cursor)?;
        }
        Some(())
    }

    /// Reads a collation. Debezium's parsers name the same character set differently, depending on the position of
    /// `COLLATE`.
    fn read_collation(&mut self, cursor: &mut Cursor<'_>, follows_type: bool) -> Option<()> {
        cursor.eat("=");
        let collation = cursor.name_or_string()?;
        let column = &mut self.definition;
        let declared = column.charset.take();
        column.charset = if !cursor.dialect.is_legacy {
            declared.or_else(|| collation_prefix(&collation).map(str::to_owned))
        } else if follows_type && declared.is_some() && column.enum_values.is_empty() {
            declared
        } else {
            cursor.dialect.charset_of_collation(&collation).or(declared)
        };
        self.collation = Some(collation);
        Some(())
    }

    /// Reads an attribute that the model has. Returns whether there was one.
    fn read_attribute(&mut self, cursor: &mut Cursor<'_>, follows_type: bool) -> Option<bool> {
        if cursor.eat("NOT NULL") {
            cursor.eat("ENABLE");
            self.set_optional(false);
        } else if cursor.eat("NULL") {
            self.set_optional(true);
        } else if cursor.eat("DEFAULT") {
            self.read_default(cursor)?;
        } else if cursor.eat("COLLATE") {
            self.read_collation(cursor, follows_type)?;
        } else if cursor.eat("COMMENT") {
            let token = cursor.take(&[Kind::String, Kind::NationalString])?;
            self.definition.comment = text::comment(token, cursor.dialect);
        } else if cursor.eat("AUTO_INCREMENT") {
            self.set_auto_increment();
        } else if cursor.eat("ON UPDATE") {
            default_value::parse(cursor)?;
            self.set_auto_increment();
        } else if cursor.eat("SERIAL DEFAULT VALUE") {
            self.set_serial();
        } else if cursor.eat_any(&["PRIMARY KEY", "KEY"]) {
            self.is_primary_key = true;
            self.definition.is_optional = false;
        } else if cursor.eat_any(&["UNIQUE KEY", "UNIQUE"]) {
            self.is_unique = true;
        } else if cursor.eat("INVISIBLE") {
            self.is_invisible = true;
        } else if cursor.eat_any(&["GENERATED ALWAYS AS", "AS"]) {
            self.is_computed = true;
            if !cursor.eat_any(&["ROW START", "ROW END"]) {
                let start = cursor.at;
                cursor.skip_parentheses()?;
                self.inputs = cursor.since(start).iter().filter_map(Token::name).collect();
            }
        } else if cursor.eat("CHECK") {
            let start = cursor.at;
            let calls_function = cursor.is_at("( JSON_VALID (");
            cursor.skip_parentheses()?;
            self.is_checked_json |= calls_function
                && matches!(cursor.since(start), [_, _, _, argument, _, _] if argument.name().as_ref() == Some(&self.definition.name));
        } else if cursor.eat("REFERENCES") {
            self.foreign_key = Some(element::reference(cursor, vec![self.definition.name.clone()])?);
        } else {
            return Some(false);
        }
        Some(true)
    }
}

/// Skips an attribute that the model does not have. Returns whether there was one.
fn skip_attribute(cursor: &mut Cursor<'_>) -> Option<bool> {
    const FLAGS: [&str; 10] = [
        "VISIBLE",
        "VIRTUAL",
        "STORED",
        "PERSISTENT",
        "ENFORCED",
        "NOT ENFORCED",
        "NOT SECONDARY",
        "WITH SYSTEM VERSIONING",
        "WITHOUT SYSTEM VERSIONING",
        "COLUMN_FORMAT COMPRESSED",
    ];
    const OPTIONS: [&str; 6] = [
        "COLUMN_FORMAT",
        "STORAGE",
        "SRID",
        "ENGINE_ATTRIBUTE",
        "SECONDARY_ENGINE_ATTRIBUTE",
        "WITH COMPRESSION_DICTIONARY",
    ];

    if cursor.eat("CONSTRAINT") {
        if !cursor.is_at_any(&["CHECK", "REFERENCES"]) {
            cursor.name()?;
        }
        cursor.is_at_any(&["CHECK", "REFERENCES"]).then_some(())?;
    } else if cursor.eat_any(&FLAGS) || data_type::eat_compression(cursor) {
        return Some(true);
    } else if cursor.eat_any(&OPTIONS) {
        cursor.skip_value()?;
    } else {
        return Some(!cursor.is_at("CHARSET") && cursor.eat_assignment());
    }
    Some(true)
}

/// Reads a column's name and definition, up to the first token that is not an attribute.
pub(crate) fn parse(cursor: &mut Cursor<'_>) -> Option<Column> {
    let name = cursor.column_name()?;
    let definition = ColumnDef {
        name,
        is_optional: true,
        ..data_type::parse(cursor)?
    };

    let is_serial = definition.type_name == "SERIAL";
    let mut column = Column {
        definition,
        is_serial,
        ..Column::default()
    };
    if is_serial {
        column.definition.type_name = "BIGINT UNSIGNED".to_owned();
        column.set_serial();
    }

    column
        .definition
        .type_expression
        .clone_from(&column.definition.type_name);

    let mut follows_type = true;
    while column.read_attribute(cursor, follows_type)? || skip_attribute(cursor)? {
        follows_type = false;
    }
    Some(column)
}
