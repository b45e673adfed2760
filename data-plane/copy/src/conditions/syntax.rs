//! Parses the rules of `copy.where`, without knowing any table.

use std::cmp::Ordering;

use super::collations::Collation;
use super::logic::{Connective, Logic};
use crate::tokens::{SyntaxError, Tokens};

/// The deepest nesting of parentheses, which bounds the recursion here and in the source.
const MAX_DEPTH: usize = 20;
const SUPPORTED: &str = "write `TABLE: CONDITION`, where the condition tests columns with `=`, `<>`, `<`, `<=`, `>`, \
    `>=`, `[NOT] BETWEEN`, `[NOT] IN (…)` or `IS [NOT] NULL`, joined by `AND` and `OR`. Values are numbers, `true`, \
    `false` or 'text'";
/// The functions with which the sources read the clock.
const CLOCKS: [&str; 7] = [
    "now",
    "current_timestamp",
    "current_date",
    "localtimestamp",
    "curdate",
    "sysdate",
    "utc_timestamp",
];
/// Each operator, the order that it tests for, and whether it negates that test. Prefixes come last.
const OPERATORS: [(&str, Ordering, bool); 7] = [
    ("<>", Ordering::Equal, true),
    ("!=", Ordering::Equal, true),
    ("<=", Ordering::Greater, true),
    (">=", Ordering::Less, true),
    ("=", Ordering::Equal, false),
    ("<", Ordering::Less, false),
    (">", Ordering::Greater, false),
];

/// Each message completes a sentence that starts with the setting's key.
#[derive(Debug, thiserror::Error)]
pub(super) enum ParseError {
    #[error("cannot be parsed: {0}; {SUPPORTED}")]
    Syntax(#[from] SyntaxError),
    #[error("has more than {MAX_DEPTH} levels of parentheses; simplify the condition")]
    TooDeep,
    #[error(
        "cannot use `{0}`, because the source logs no change when time passes; copy the rows, and filter them when \
         they are read, as in docs/reference/copy-targets.md#published-before-now"
    )]
    Clock(&'static str),
}

#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub(super) schema: Option<String>,
    pub(super) table: String,
    pub(super) comparisons: Vec<Comparison>,
    /// Refers to `comparisons` by index.
    pub(super) logic: Logic,
}

#[derive(Clone, Debug)]
pub(super) struct Comparison {
    pub(super) column: String,
    /// How the value must compare with a literal.
    pub(super) order: Ordering,
    pub(super) is_negated: bool,
    /// Empty for `IS NULL`.
    pub(super) literals: Vec<Literal>,
    /// Set by [`Conditions::with_collations`](super::Conditions::with_collations).
    pub(super) collation: Option<Collation>,
}

#[derive(Clone, Debug)]
pub(super) enum Literal {
    Integer(i128),
    Decimal(String),
    Boolean(bool),
    Text(String),
}

/// Parses the condition of one rule.
struct Parser<'a, 't> {
    tokens: &'a mut Tokens<'t>,
    comparisons: Vec<Comparison>,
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

pub(super) fn parse(text: &str) -> Result<Vec<Rule>, ParseError> {
    let mut tokens = Tokens::new(text)?;
    let mut rules = Vec::new();
    while !tokens.is_at_end() {
        if !tokens.take_symbol(";") {
            rules.push(rule(&mut tokens)?);
        }
    }
    Ok(rules)
}

fn rule(tokens: &mut Tokens<'_>) -> Result<Rule, ParseError> {
    let mut schema = None;
    let mut table = tokens.name("a table name")?;
    if tokens.take_symbol(".") {
        schema = Some(table);
        table = tokens.name("a table name")?;
    }
    tokens.expect_symbol(":")?;

    let mut parser = Parser {
        tokens,
        comparisons: Vec::new(),
    };
    let logic = parser.alternatives(0)?;
    let comparisons = parser.comparisons;

    if !tokens.is_at_end() && !tokens.take_symbol(";") {
        return Err(tokens.expected("`AND`, `OR` or the end of the rule").into());
    }
    Ok(Rule {
        schema,
        table,
        comparisons,
        logic,
    })
}

impl Parser<'_, '_> {
    /// Parses tests that are joined by `AND` and `OR`, inside `depth` parentheses.
    fn alternatives(&mut self, depth: usize) -> Result<Logic, ParseError> {
        let mut alternatives = Vec::new();
        while alternatives.is_empty() || self.tokens.take_keyword("OR") {
            let mut required = vec![self.operand(depth)?];
            while self.tokens.take_keyword("AND") {
                required.push(self.operand(depth)?);
            }
            alternatives.push(Logic::join(Connective::And, required));
        }
        Ok(Logic::join(Connective::Or, alternatives))
    }

    fn operand(&mut self, depth: usize) -> Result<Logic, ParseError> {
        if !self.tokens.take_symbol("(") {
            return self.comparison();
        }
        if depth == MAX_DEPTH {
            return Err(ParseError::TooDeep);
        }

        let inner = self.alternatives(depth + 1)?;
        self.tokens.expect_symbol(")")?;
        Ok(inner)
    }

    fn comparison(&mut self) -> Result<Logic, ParseError> {
        let mut start = self.tokens.clone();
        let column = self.tokens.name("a column name")?;

        let mut operators = OPERATORS.into_iter();
        if let Some((_, order, is_negated)) = operators.find(|(symbol, ..)| self.tokens.take_symbol(symbol)) {
            let literals = vec![literal(self.tokens)?];
            return Ok(self.add(&column, order, is_negated, literals));
        }

        if self.tokens.take_keyword("IS") {
            let is_negated = self.tokens.take_keyword("NOT");
            self.expect_keyword("NULL")?;
            return Ok(self.add(&column, Ordering::Equal, is_negated, Vec::new()));
        }

        let is_negated = self.tokens.take_keyword("NOT");
        if self.tokens.take_keyword("BETWEEN") {
            return self.range(&column, is_negated);
        }
        if !self.tokens.take_keyword("IN") {
            refuse_clock(&mut start)?;
            return Err(self.tokens.expected("a supported operator").into());
        }

        self.tokens.expect_symbol("(")?;
        let mut literals = Vec::new();
        while literals.is_empty() || self.tokens.take_symbol(",") {
            literals.push(literal(self.tokens)?);
        }
        self.tokens.expect_symbol(")")?;
        Ok(self.add(&column, Ordering::Equal, is_negated, literals))
    }

    /// Parses the bounds after `BETWEEN`, which become two comparisons.
    fn range(&mut self, column: &str, is_outside: bool) -> Result<Logic, ParseError> {
        let low = literal(self.tokens)?;
        self.expect_keyword("AND")?;
        let high = literal(self.tokens)?;

        let bounds = vec![
            self.add(column, Ordering::Less, !is_outside, vec![low]),
            self.add(column, Ordering::Greater, !is_outside, vec![high]),
        ];
        let connective = if is_outside {
            Connective::Or
        } else {
            Connective::And
        };
        Ok(Logic::join(connective, bounds))
    }

    fn add(&mut self, column: &str, order: Ordering, is_negated: bool, literals: Vec<Literal>) -> Logic {
        self.comparisons.push(Comparison {
            column: column.to_owned(),
            order,
            is_negated,
            literals,
            collation: None,
        });
        Logic::Test(self.comparisons.len() - 1)
    }

    fn expect_keyword(&mut self, keyword: &str) -> Result<(), SyntaxError> {
        if self.tokens.take_keyword(keyword) {
            return Ok(());
        }
        Err(self.tokens.expected(&format!("`{keyword}`")))
    }
}

fn literal(tokens: &mut Tokens<'_>) -> Result<Literal, ParseError> {
    if let Some(text) = tokens.take_string()? {
        Ok(Literal::Text(text))
    } else if let Some(number) = tokens.take_integer() {
        Ok(Literal::Integer(number))
    } else if let Some(number) = tokens.take_decimal() {
        Ok(Literal::Decimal(number.to_owned()))
    } else if tokens.take_keyword("TRUE") {
        Ok(Literal::Boolean(true))
    } else if tokens.take_keyword("FALSE") {
        Ok(Literal::Boolean(false))
    } else {
        refuse_clock(tokens)?;
        Err(tokens.expected("a supported value").into())
    }
}

fn refuse_clock(tokens: &mut Tokens<'_>) -> Result<(), ParseError> {
    let clock = CLOCKS.into_iter().find(|name| tokens.take_keyword(name));
    clock.map_or(Ok(()), |name| Err(ParseError::Clock(name)))
}
