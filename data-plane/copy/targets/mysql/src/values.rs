//! Converts the stream's values to SQL literals and conditions, and converts query results to the stream's format.

use towpath_copy::cells::Cell;
use towpath_copy::messages::{Column, Table};
use towpath_copy::translation::{from_hex, to_hex};
use towpath_sql_client::mysql::results::TextRow;
use towpath_sql_target::columns::base_type;
use towpath_sql_target::names::joined;

use crate::sql::{Form, form, literal, quoted, tokens};

/// The text of a statement. Binary values are embedded as raw bytes, because hexadecimal would double their size.
#[derive(Debug, Default)]
pub(super) struct Sql(pub(super) Vec<u8>);

pub(super) struct Field<'a> {
    pub(super) column: &'a Column,
    /// The quoted column name.
    pub(super) name: String,
    pub(super) form: Form,
}

impl<'a> Field<'a> {
    pub(super) fn new(column: &'a Column) -> Self {
        Self {
            column,
            name: quoted(&column.name),
            form: form(column).unwrap_or(Form::Parsed),
        }
    }

    pub(super) fn all(table: &'a Table) -> Vec<Self> {
        table.streamed_columns().map(Self::new).collect()
    }

    pub(super) fn with_ids(table: &'a Table, ids: &[u32]) -> Vec<Self> {
        ids.iter()
            .filter_map(|id| table.column(*id))
            .map(Self::new)
            .collect()
    }

    /// Whether `cell` is the empty string that MySQL stores for an invalid enum label outside strict mode.
    pub(super) fn is_invalid_label(&self, cell: Cell<'_>) -> bool {
        let mut labels = self.column.r#type.iter().flat_map(|kind| &kind.labels);
        self.form == Form::Enum && cell == Cell::Value(b"") && !labels.any(String::is_empty)
    }

    /// Returns the SQL prefix and suffix that make a comparison of this column exact, regardless of collation.
    pub(super) fn exact(&self) -> (&'static str, &'static str) {
        match self.form {
            Form::Text | Form::Json => ("CAST(CONVERT(", " USING utf8mb4) AS BINARY)"),
            Form::Opaque => ("CAST(", " AS BINARY)"),
            Form::Enum
            | Form::Number
            | Form::Float
            | Form::Double
            | Form::Binary
            | Form::Instant
            | Form::Parsed => ("", ""),
        }
    }

    /// Returns `value` as a column default. A literal avoids a table rewrite, but `TEXT` and `BLOB` need an expression.
    pub(super) fn default(&self, value: &[u8]) -> String {
        let text = match self.form {
            Form::Binary | Form::Opaque => {
                format!("x'{}'", hex::encode(from_hex(value).as_deref().unwrap_or(value)))
            }
            Form::Text | Form::Json => format!("_utf8mb4 x'{}'", hex::encode(value)),
            Form::Enum | Form::Number | Form::Float | Form::Double | Form::Instant | Form::Parsed => {
                return String::from_utf8_lossy(&Sql::default().value(self, Cell::Value(value)).0)
                    .into_owned();
            }
        };
        match (base_type(self.column), self.form) {
            ("char" | "varchar" | "binary" | "varbinary", _) => text,
            (_, Form::Text | Form::Json) => format!("(CONVERT(x'{}' USING utf8mb4))", hex::encode(value)),
            _ => format!("({text})"),
        }
    }
}

impl Sql {
    pub(super) fn push(&mut self, text: &str) -> &mut Self {
        self.0.extend_from_slice(text.as_bytes());
        self
    }

    pub(super) fn list<T>(
        &mut self,
        items: impl IntoIterator<Item = T>,
        separator: &str,
        write: impl Fn(&mut Self, T) -> &mut Self,
    ) -> &mut Self {
        for (at, item) in items.into_iter().enumerate() {
            write(self.push(if at == 0 { "" } else { separator }), item);
        }
        self
    }

    /// Like [`literal`], for bytes.
    pub(super) fn string(&mut self, value: &[u8]) -> &mut Self {
        let is_special = |byte: &u8| matches!(byte, b'\'' | b'\\');
        self.0.reserve(value.len() + 2);
        self.0.push(b'\'');
        for part in value.split_inclusive(is_special) {
            self.0.extend_from_slice(part);
            self.0.extend(part.last().copied().filter(is_special));
        }
        self.push("'")
    }

    /// Appends `cell` as a literal. A malformed number is written as a string, which the server then rejects.
    pub(super) fn value(&mut self, field: &Field<'_>, cell: Cell<'_>) -> &mut Self {
        let Cell::Value(value) = cell else {
            return self.push("NULL");
        };

        let text = || str::from_utf8(value).unwrap_or_default();
        let double = |number: f64| number.is_finite().then(|| format!("{number:e}"));
        let expression = match field.form {
            Form::Number if is_decimal(value) => return self.push(text()),
            Form::Float => text().parse::<f32>().ok().map(f64::from).and_then(double),
            Form::Double => text().parse().ok().and_then(double),
            Form::Json => Some(json(text())),
            Form::Binary | Form::Opaque => {
                return self
                    .push("_binary")
                    .string(from_hex(value).as_deref().unwrap_or(value));
            }
            Form::Instant => return self.string(value.strip_suffix(b"+00").unwrap_or(value)),
            Form::Enum if field.is_invalid_label(cell) => return self.push("0"),
            Form::Number | Form::Enum | Form::Text | Form::Parsed => None,
        };

        match expression {
            Some(expression) => self.push(&expression),
            None => self.string(value),
        }
    }

    /// Appends a condition that `fields` equal one of `tuples`. It compares by collation, so it can use indexes.
    pub(super) fn any_of(&mut self, fields: &[Field<'_>], tuples: &[Vec<Cell<'_>>]) -> &mut Self {
        if let [field] = fields
            && field.form != Form::Enum
        {
            self.push(&field.name).push(" IN (");
            return self
                .list(tuples, ",", |sql, tuple| sql.value(field, tuple[0]))
                .push(")");
        }
        self.push("(").list(tuples, " OR ", |sql, tuple| {
            sql.list(fields.iter().zip(tuple), " AND ", |sql, (field, cell)| {
                sql.push(&field.name).push("=").value(field, *cell)
            })
        });
        self.push(")")
    }

    /// Writes the condition that the fields have exactly these values.
    pub(super) fn identical(&mut self, fields: &[Field<'_>], tuple: &[Cell<'_>]) -> &mut Self {
        self.push("TRUE")
            .list(fields.iter().zip(tuple), "", |sql, (field, cell)| {
                let (open, close) = field.exact();
                sql.push(&format!(" AND {open}{}{close}<=>{open}", field.name));
                sql.value(field, *cell).push(close)
            })
    }
}

/// Returns the condition that the tables `t` and `s` have exactly the same values in `fields`.
pub(super) fn same_values(fields: &[Field<'_>]) -> String {
    let conditions = fields.iter().map(|field| {
        let (open, close) = field.exact();
        let name = &field.name;
        format!("{open}t.{name}{close} <=> {open}s.{name}{close}")
    });
    joined(conditions, " AND ")
}

/// Like [`same_values`], but can use the key's index.
pub(super) fn same_key(key: &[Field<'_>]) -> String {
    let indexed = key
        .iter()
        .map(|Field { name, .. }| format!("t.{name} = s.{name} AND "));
    joined(indexed, "") + &same_values(key)
}

fn is_decimal(value: &[u8]) -> bool {
    let mut parts = value
        .strip_prefix(b"-")
        .unwrap_or(value)
        .splitn(2, |byte| *byte == b'.');
    parts.all(|part| !part.is_empty() && part.iter().all(u8::is_ascii_digit))
}

/// Returns an SQL expression for a JSON document. MySQL's JSON parser loses precision in decimals and long fractions,
/// so `JSON_REPLACE` sets those numbers from exact SQL literals.
fn json(text: &str) -> String {
    /// A double holds 15 digits exactly.
    const EXACT_CHARS: usize = 16;
    // The path to the current token: `(Some(index), _)` for an array, and `(None, key)` for an object.
    let mut path: Vec<(Option<usize>, &str)> = Vec::new();
    let mut replacements = String::new();
    let mut previous = "";

    for token in tokens(text) {
        match (token, path.last_mut()) {
            ("[", _) => path.push((Some(0), "")),
            ("{", _) => path.push((None, "")),
            ("]" | "}", _) => path.truncate(path.len().saturating_sub(1)),
            (",", Some((Some(index), _))) => *index += 1,
            (":", Some((_, key))) => *key = previous,
            _ => {}
        }
        previous = token;

        let is_integer = token.parse::<i64>().is_ok() || token.parse::<u64>().is_ok();
        let Some(number) = token
            .parse::<f64>()
            .ok()
            .filter(|number| number.is_finite() && !is_integer)
        else {
            continue;
        };

        let is_plain = is_decimal(token.as_bytes());
        let is_double = token.contains('.') && token.trim_end_matches(".0") == number.to_string();
        let exact = match (is_plain, is_double) {
            (true, true) if token.len() <= EXACT_CHARS => continue,
            (true, false) => token.to_owned(),
            _ => format!("{number:e}"),
        };

        let steps = path
            .iter()
            .map(|(index, key)| index.map_or_else(|| format!(".{key}"), |index| format!("[{index}]")));
        replacements += &format!(",{},{exact}", literal(&format!("${}", joined(steps, ""))));
    }

    if replacements.is_empty() {
        return format!("CAST({} AS JSON)", literal(text));
    }
    format!("JSON_REPLACE({}{replacements})", literal(text))
}

/// Returns the select list for [`respell`]. Floats are read as doubles, because the server prints a `FLOAT` with six
/// digits.
pub(super) fn selection(fields: &[Field<'_>]) -> String {
    let values = fields.iter().map(|field| match base_type(field.column) {
        "float" | "double" => format!("{} * 1e0", field.name),
        "bit" | "year" => format!("{} + 0", field.name),
        _ => field.name.clone(),
    });
    joined(values.chain(fields.is_empty().then(|| "1".to_owned())), ", ")
}

pub(super) fn respell(row: &mut TextRow, forms: &[Form]) {
    fn shortest<T: Copy + Into<f64> + std::fmt::Display + std::fmt::LowerExp>(number: T) -> Vec<u8> {
        match number.into().abs() {
            0.0 => "0".into(),
            1e-4..1e15 => number.to_string().into(),
            _ => format!("{number:e}").into(),
        }
    }
    row.truncate(forms.len());
    for (cell, form) in row.iter_mut().zip(forms) {
        let Some(value) = cell else { continue };
        let text = || str::from_utf8(value).unwrap_or_default();
        *value = match form {
            Form::Float => text().parse::<f32>().map_or_else(|_| value.clone(), shortest),
            Form::Double => text().parse::<f64>().map_or_else(|_| value.clone(), shortest),
            Form::Binary | Form::Opaque => to_hex(value).into_bytes(),
            Form::Instant => format!("{}+00", text()).into_bytes(),
            Form::Number | Form::Text | Form::Enum | Form::Json | Form::Parsed => continue,
        };
    }
}
