//! Deletes the rows of a partition that PostgreSQL has dropped. Its bounds arrive as the SQL of
//! `pg_get_partition_constraintdef`, which this module rewrites. Any form that it does not know causes a reload.

#[cfg(test)]
mod tests;

use towpath_copy::sink::Place;
use towpath_copy::tokens::Tokens;

use super::positions::delete_rows;
use crate::errors::{Result, diverged};
use crate::history::Histories;
use crate::storage::{Field, history};
use crate::values::Scalar;
use crate::writer::Writer;

const MAX_DEPTH: usize = 100;
/// The years that every supported server has in both dates and timestamps. It would clamp a bound outside them.
const YEARS: std::ops::RangeInclusive<&str> = "1900"..="2299";

pub(crate) async fn prune(
    writer: &mut Writer,
    histories: &mut Histories,
    place: &Place,
    bounds: &str,
) -> Result<()> {
    let storage = writer.state.require_storage(place)?;
    let condition =
        rewrite(bounds, &storage.fields).ok_or_else(|| diverged(place, "a partition was dropped"))?;
    if history::is_kept(place) {
        // An interrupted attempt may already have written the rows of a later partition with these bounds.
        let is_current = writer.state.is_not_abandoned("_towpath._version");
        histories
            .keep_rows_where(writer, place, &format!("{condition} AND {is_current}"))
            .await?;
    }

    let rows = format!("{} AND {condition}", storage.current_rows(&writer.client));
    delete_rows(&mut writer.state, place, &storage, &rows).await
}

/// Returns a condition that selects the same rows in ClickHouse.
fn rewrite(bounds: &str, fields: &[Field]) -> Option<String> {
    let mut parser = Parser {
        tokens: Tokens::new(bounds).ok()?,
        fields,
    };
    let condition = parser.condition(0)?;
    parser.tokens.is_at_end().then_some(condition)
}

struct Parser<'a> {
    tokens: Tokens<'a>,
    fields: &'a [Field],
}

impl<'a> Parser<'a> {
    /// Parses terms that `AND` and `OR` join. Both engines give them the same precedence.
    fn condition(&mut self, depth: usize) -> Option<String> {
        let mut sql = self.term(depth)?;
        while let Some(word) = ["AND", "OR"]
            .into_iter()
            .find(|word| self.tokens.take_keyword(word))
        {
            sql = format!("{sql} {word} {}", self.term(depth)?);
        }
        Some(format!("({sql})"))
    }

    fn term(&mut self, depth: usize) -> Option<String> {
        let start = self.tokens.clone();
        if let Some(comparison) = self.comparison() {
            return Some(comparison);
        }

        self.tokens = start;
        (depth < MAX_DEPTH && self.tokens.take_symbol("(")).then_some(())?;
        let condition = self.condition(depth + 1)?;
        self.tokens.take_symbol(")").then_some(condition)
    }

    fn comparison(&mut self) -> Option<String> {
        let field = self.column()?;
        let name = field.quoted();
        let scalar = field.data_type.scalar;
        if self.tokens.take_keyword("IS") {
            let not = if self.tokens.take_keyword("NOT") {
                "NOT "
            } else {
                ""
            };
            return self
                .tokens
                .take_keyword("NULL")
                .then(|| format!("{name} IS {not}NULL"));
        }

        let operator = [">=", "<=", "=", "<", ">"]
            .into_iter()
            .find(|symbol| self.tokens.take_symbol(symbol))?;
        // ClickHouse orders these types differently, or has NaN in them.
        let is_ordered = !matches!(scalar, Scalar::Text | Scalar::Uuid);
        if matches!(scalar, Scalar::Float32 | Scalar::Float64) || (operator != "=" && !is_ordered) {
            return None;
        }
        if !self.tokens.take_keyword("ANY") {
            return Some(format!("{name} {operator} {}", self.value(scalar)?));
        }

        let mut open = 0;
        while self.tokens.take_symbol("(") {
            open += 1;
        }
        (operator == "=" && self.tokens.take_keyword("ARRAY") && self.tokens.take_symbol("["))
            .then_some(())?;
        let mut alternatives = vec![format!("{name} = {}", self.value(scalar)?)];
        while self.tokens.take_symbol(",") {
            alternatives.push(format!("{name} = {}", self.value(scalar)?));
        }
        self.tokens.take_symbol("]").then_some(())?;
        for _ in 0..open {
            self.tokens.take_symbol(")").then_some(())?;
            self.tokens.take_symbol("::text[]");
        }
        Some(format!("({})", alternatives.join(" OR ")))
    }

    /// Parses `name`, or `(name)::text` for a `varchar`.
    fn column(&mut self) -> Option<&'a Field> {
        let is_cast = self.tokens.take_symbol("(");
        let name = self.tokens.name("").ok()?;
        (!is_cast || self.tokens.take_symbol(")::text")).then_some(())?;
        self.fields.iter().find(|field| field.alias == name)
    }

    /// Parses a constant with its casts, and returns it as a value of `scalar`.
    fn value(&mut self, scalar: Scalar) -> Option<String> {
        let is_nested = self.tokens.take_symbol("(");
        let text = match self.tokens.take_string().ok()? {
            Some(text) => text,
            None if self.tokens.take_keyword("true") => "t".to_owned(),
            None if self.tokens.take_keyword("false") => "f".to_owned(),
            None => self.tokens.take_integer()?.to_string(),
        };
        let type_name = self.cast()?;
        (!is_nested || self.tokens.take_symbol(")::text")).then_some(())?;

        // Other types that are stored as text, such as `citext` and `interval`, have equal values with different texts.
        let is_comparable = scalar != Scalar::Text || ["text", "character varying"].contains(&type_name);
        let is_in_range = !scalar.is_time() || YEARS.contains(&text.get(..4)?);
        // A backslash is doubled unless the source has `standard_conforming_strings`.
        (is_comparable && is_in_range && !text.contains('\\')).then_some(())?;
        scalar.to_sql(text.as_bytes())
    }

    /// Parses an optional cast to a built-in type, and returns the type's name without modifiers.
    fn cast(&mut self) -> Option<&'static str> {
        const TYPES: [&str; 9] = [
            "bigint",
            "character varying",
            "date",
            "integer",
            "numeric",
            "smallint",
            "text",
            "timestamp",
            "uuid",
        ];
        if !self.tokens.take_symbol("::") {
            return Some("");
        }

        let name = TYPES.into_iter().find(|name| {
            let mut rest = self.tokens.clone();
            let is_match = name.split(' ').all(|word| rest.take_keyword(word));
            if is_match {
                self.tokens = rest;
            }
            is_match
        })?;
        if self.tokens.take_symbol("(") {
            while self.tokens.take_integer().is_some() && self.tokens.take_symbol(",") {}
            self.tokens.take_symbol(")").then_some(())?;
        }
        for zone in ["with time zone", "without time zone"] {
            self.tokens.take_symbol(zone);
        }
        Some(name)
    }
}
