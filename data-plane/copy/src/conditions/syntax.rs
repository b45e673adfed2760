//! Parses the rules of `copy.where`, without knowing any table.

use crate::tokens::{SyntaxError, Tokens};

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) schema: Option<String>,
    pub(super) table: String,
    /// A row must satisfy all of them.
    pub(super) comparisons: Vec<Comparison>,
}

#[derive(Clone, Debug)]
pub(super) struct Comparison {
    pub(super) column: String,
    pub(super) is_negated: bool,
    /// Empty for `IS NULL`.
    pub(super) literals: Vec<Literal>,
}

#[derive(Clone, Debug)]
pub(super) enum Literal {
    Integer(i128),
    Boolean(bool),
    Text(String),
}

impl Rule {
    pub(super) fn applies_to(&self, schema: &str, table: &str) -> bool {
        self.table == table && self.schema.as_ref().is_none_or(|own| own == schema)
    }

    pub(super) fn name(&self) -> String {
        match &self.schema {
            Some(schema) => format!("{schema}.{}", self.table),
            None => self.table.clone(),
        }
    }
}

pub(super) fn parse(text: &str) -> Result<Vec<Rule>, SyntaxError> {
    let mut tokens = Tokens::new(text)?;
    let mut rules = Vec::new();
    while !tokens.is_at_end() {
        if !tokens.take_symbol(";") {
            rules.push(rule(&mut tokens)?);
        }
    }
    Ok(rules)
}

fn rule(tokens: &mut Tokens<'_>) -> Result<Rule, SyntaxError> {
    let mut schema = None;
    let mut table = tokens.name("a table name")?;
    if tokens.take_symbol(".") {
        schema = Some(table);
        table = tokens.name("a table name")?;
    }
    tokens.expect_symbol(":")?;
    let mut comparisons = vec![comparison(tokens)?];
    while tokens.take_keyword("AND") {
        comparisons.push(comparison(tokens)?);
    }
    if !tokens.is_at_end() && !tokens.take_symbol(";") {
        return Err(tokens.expected("`AND` or the end of the rule"));
    }
    Ok(Rule {
        schema,
        table,
        comparisons,
    })
}

fn comparison(tokens: &mut Tokens<'_>) -> Result<Comparison, SyntaxError> {
    let column = tokens.name("a column name")?;
    let mut is_negated = tokens.take_symbol("<>") || tokens.take_symbol("!=");
    let mut literals = Vec::new();

    if is_negated || tokens.take_symbol("=") {
        literals.push(literal(tokens)?);
    } else if tokens.take_keyword("IS") {
        is_negated = tokens.take_keyword("NOT");
        if !tokens.take_keyword("NULL") {
            return Err(tokens.expected("`NULL`"));
        }
    } else {
        is_negated = tokens.take_keyword("NOT");
        if !tokens.take_keyword("IN") {
            return Err(tokens.expected("a supported operator"));
        }
        tokens.expect_symbol("(")?;
        while literals.is_empty() || tokens.take_symbol(",") {
            literals.push(literal(tokens)?);
        }
        tokens.expect_symbol(")")?;
    }

    Ok(Comparison {
        column,
        is_negated,
        literals,
    })
}

fn literal(tokens: &mut Tokens<'_>) -> Result<Literal, SyntaxError> {
    if let Some(text) = tokens.take_string()? {
        Ok(Literal::Text(text))
    } else if let Some(number) = tokens.take_integer() {
        Ok(Literal::Integer(number))
    } else if tokens.take_keyword("TRUE") {
        Ok(Literal::Boolean(true))
    } else if tokens.take_keyword("FALSE") {
        Ok(Literal::Boolean(false))
    } else {
        Err(tokens.expected("a supported value"))
    }
}
