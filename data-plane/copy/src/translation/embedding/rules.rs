//! Parses `copy.embed` and `copy.searchable.tables`. Their names are resolved later, against the source's tables.

use std::fmt;
use std::str::FromStr;

use crate::messages::Name;
use crate::tokens::{SyntaxError, Tokens};

/// The most joins in one rule. Each join costs one search for each page of documents.
const MAX_JOINS: usize = 3;
/// The most comparisons in one `ON`. It is PostgreSQL's limit for the columns of a key.
const MAX_COMPARISONS: usize = 32;

/// The parsed value of `copy.embed`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EmbedRules(pub(super) Vec<Rule>);

/// The parsed value of `copy.searchable.tables`. The schema of an unqualified name is empty.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TableList(pub(super) Vec<Name>);

#[derive(Debug, thiserror::Error)]
#[error(
    "{0}; a rule is `TABLE.FIELD: TABLE(COLUMN, ...) [ON OUTER=OWN AND COLUMN=CONSTANT ...]`, with up to \
     {MAX_JOINS} joined tables of which only the last lists columns, such as \
     `articles.tags: article_tags ON id=article_id, tags(name) ON tag_id=id`"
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
    /// The columns that `ON` compares with each other. If there are none, a foreign key supplies them.
    pub(super) on: Vec<On>,
    pub(super) tests: Vec<Test>,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct On {
    /// A column of the previous table.
    pub(super) outer: String,
    /// A column of the joined table.
    pub(super) own: String,
}

/// A comparison of a column with a constant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Test {
    /// The name of the previous or of the joined table, if the rule gives it.
    pub(super) table: Option<String>,
    pub(super) column: String,
    pub(super) value: Literal,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Literal {
    Text(String),
    Integer(i128),
    Boolean(bool),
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

impl FromStr for TableList {
    type Err = SyntaxError;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let mut tokens = Tokens::new(text)?;
        let mut names = Vec::new();
        while !tokens.is_at_end() {
            names.push(table_name(&mut tokens)?);
            if !tokens.is_at_end() {
                tokens.expect_symbol(",")?;
            }
        }
        Ok(Self(names))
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
        joins.push(join_clause(table, tokens)?);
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

fn join_clause(table: Name, tokens: &mut Tokens<'_>) -> Result<JoinClause, SyntaxError> {
    let mut clause = JoinClause {
        table,
        on: Vec::new(),
        tests: Vec::new(),
    };

    let mut keyword = "ON";
    while clause.on.len() + clause.tests.len() < MAX_COMPARISONS && tokens.take_keyword(keyword) {
        keyword = "AND";
        let mut table = None;
        let mut column = tokens.name("a column name")?;
        if tokens.take_symbol(".") {
            table = Some(column);
            column = tokens.name("a column name")?;
        }
        tokens.expect_symbol("=")?;

        if let Some(value) = literal(tokens)? {
            clause.tests.push(Test { table, column, value });
        } else if table.is_none() {
            let own = tokens.name("a column of the joined table, or a constant")?;
            clause.on.push(On { outer: column, own });
        } else {
            return Err(tokens.expected("a constant, because a comparison of two columns names no table"));
        }
    }
    Ok(clause)
}

fn literal(tokens: &mut Tokens<'_>) -> Result<Option<Literal>, SyntaxError> {
    if let Some(text) = tokens.take_string()? {
        return Ok(Some(Literal::Text(text)));
    }
    if let Some(number) = tokens.take_integer() {
        return Ok(Some(Literal::Integer(number)));
    }
    let mut booleans = [("TRUE", true), ("FALSE", false)].into_iter();
    let found = booleans.find(|(keyword, _)| tokens.take_keyword(keyword));
    Ok(found.map(|(_, value)| Literal::Boolean(value)))
}
