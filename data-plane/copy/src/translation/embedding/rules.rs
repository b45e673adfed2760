//! Parses `copy.embed`. The names in the rules are resolved later, against the source's tables.

use std::fmt;
use std::str::FromStr;

use crate::messages::Name;
use crate::tokens::{SyntaxError, Tokens};

/// The most joins in one rule. Each join costs one search for each page of documents.
const MAX_JOINS: usize = 3;

/// The parsed value of `copy.embed`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EmbedRules(pub(super) Vec<Rule>);

#[derive(Debug, thiserror::Error)]
#[error(
    "{0}; a rule is `TABLE.FIELD: TABLE(COLUMN, ...) [ON OUTER=OWN]`, with up to {MAX_JOINS} joined tables of which \
     only the last lists columns, such as `articles.tags: article_tags ON id=article_id, tags(name) ON tag_id=id`"
)]
pub struct EmbedSyntaxError(SyntaxError);

/// One embedded field. The schema of an unqualified table name is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) root: Name,
    pub(super) field: String,
    pub(super) joins: Vec<JoinClause>,
    /// The embedded columns of the last joined table.
    pub(super) columns: Vec<String>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct JoinClause {
    pub(super) table: Name,
    pub(super) on: Option<On>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct On {
    /// A column of the previous table.
    pub(super) outer: String,
    /// A column of the joined table.
    pub(super) own: String,
}

impl EmbedRules {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

impl FromStr for EmbedRules {
    type Err = EmbedSyntaxError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        rules(text).map(Self).map_err(EmbedSyntaxError)
    }
}

/// Names the rule in messages.
impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "`{}.{}`", self.root, self.field)
    }
}

fn rules(text: &str) -> Result<Vec<Rule>, SyntaxError> {
    let mut tokens = Tokens::new(text)?;
    let mut rules = Vec::new();
    while !tokens.is_at_end() {
        rules.push(rule(&mut tokens)?);
        if !tokens.is_at_end() && !tokens.take_symbol(";") {
            return Err(tokens.expected("the end of the rule"));
        }
    }
    Ok(rules)
}

fn rule(tokens: &mut Tokens<'_>) -> Result<Rule, SyntaxError> {
    let mut root = Name::new("", tokens.name("a table name")?);
    tokens.expect_symbol(".")?;
    let mut field = tokens.name("a field name")?;
    if tokens.take_symbol(".") {
        root = Name::new(root.name, field);
        field = tokens.name("a field name")?;
    }
    tokens.expect_symbol(":")?;

    let mut joins = Vec::new();
    loop {
        let table = table_name(tokens)?;
        let columns = column_list(tokens)?;
        let on = on(tokens)?;
        joins.push(JoinClause { table, on });
        if !columns.is_empty() {
            return Ok(Rule {
                root,
                field,
                joins,
                columns,
            });
        }
        if joins.len() == MAX_JOINS || !tokens.take_symbol(",") {
            return Err(tokens.expected("a last table with a column list"));
        }
    }
}

fn table_name(tokens: &mut Tokens<'_>) -> Result<Name, SyntaxError> {
    let first = tokens.name("a table name")?;
    if tokens.take_symbol(".") {
        return Ok(Name::new(first, tokens.name("a table name")?));
    }
    Ok(Name::new("", first))
}

fn column_list(tokens: &mut Tokens<'_>) -> Result<Vec<String>, SyntaxError> {
    if !tokens.take_symbol("(") {
        return Ok(Vec::new());
    }
    let mut columns = vec![tokens.name("a column name")?];
    while tokens.take_symbol(",") {
        columns.push(tokens.name("a column name")?);
    }
    tokens.expect_symbol(")")?;
    Ok(columns)
}

fn on(tokens: &mut Tokens<'_>) -> Result<Option<On>, SyntaxError> {
    if !tokens.take_keyword("ON") {
        return Ok(None);
    }
    let outer = tokens.name("a column of the previous table")?;
    tokens.expect_symbol("=")?;
    let own = tokens.name("a column of the joined table")?;
    Ok(Some(On { outer, own }))
}
