//! Parses and prints the rules of `copy.casts`, and finds those that apply to a table or column.

use std::fmt;
use std::str::FromStr;

use towpath_connect::sql::postgres::quote_identifier;

use crate::keys::{CASTS, shell_word};
use crate::messages::{Column, Fallback, Name, Table, Type, TypeKind};

/// The most digits of `decimal(P,S)`, which is PostgreSQL's limit.
const MAX_PRECISION: u32 = 1000;
const ACTIONS: [(&str, Action); 8] = [
    ("text", Action::Retype(TypeKind::Text)),
    ("binary", Action::Retype(TypeKind::Binary)),
    ("boolean", Action::Retype(TypeKind::Boolean)),
    ("float", Action::Retype(TypeKind::Float64)),
    ("keep", Action::Keep),
    ("null", Action::Fallback(Fallback::Null)),
    ("park", Action::Fallback(Fallback::Park)),
    ("replace", Action::Fallback(Fallback::Unspecified)),
];

/// A list of `SELECTOR=ACTION`, separated by commas.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Rules(pub(super) Vec<Rule>);

#[derive(Debug, thiserror::Error)]
#[error("rule `{rule}` {problem}")]
pub struct RuleError {
    rule: String,
    problem: &'static str,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Rule {
    /// What the rule applies to: a type or schema name, or the trailing parts of a qualified table or column name.
    selector: Vec<String>,
    action: Action,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    Retype(TypeKind),
    Decimal(Digits),
    Keep,
    Fallback(Fallback),
    Rename(String),
    RenameTable(String),
    RenameSchema(String),
}

/// The arguments of `decimal(P,S)`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Digits {
    pub(super) precision: u32,
    pub(super) scale: u32,
}

/// What the rules say about one column.
#[derive(Default)]
pub(super) struct Choice<'a> {
    pub(super) kind: Option<TypeKind>,
    /// Applies only if `kind` is a decimal.
    pub(super) digits: Digits,
    /// `None` unless a rule names a fallback.
    pub(super) fallback: Option<Fallback>,
    /// Whether `kind` is from one of the user's rules, and not a default.
    pub(super) is_explicit: bool,
    pub(super) name: Option<&'a str>,
}

impl Choice<'_> {
    fn cast_to(&mut self, kind: TypeKind) {
        self.kind = Some(kind);
        self.is_explicit = true;
    }

    /// A value that the target cannot hold is replaced only if the user has asked for that, either with a fallback or
    /// with a type whose purpose is to round.
    pub(super) fn forbids_substitutes(&self) -> bool {
        let rounds = matches!(
            self.kind,
            Some(TypeKind::Boolean | TypeKind::Decimal | TypeKind::Float64)
        );
        self.fallback.is_none() && !(rounds && self.is_explicit)
    }
}

impl Rules {
    /// Applies the matching rules to `choice`, the most specific last.
    pub(super) fn choose<'a>(&'a self, table: &Name, column: &Column, choice: &mut Choice<'a>) {
        let ranked = self
            .0
            .iter()
            .filter_map(|rule| Some((rule.specificity(table, column)?, rule)));
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_by_key(|(specificity, _)| *specificity);

        for (_, rule) in ranked {
            match &rule.action {
                Action::Retype(kind) => choice.cast_to(*kind),
                Action::Decimal(digits) => {
                    choice.cast_to(TypeKind::Decimal);
                    choice.digits = *digits;
                }
                Action::Keep => choice.kind = None,
                Action::Fallback(fallback) => choice.fallback = Some(*fallback),
                Action::Rename(name) => choice.name = Some(name),
                Action::RenameTable(_) | Action::RenameSchema(_) => {}
            }
        }
    }

    pub(super) fn table_name(&self, table: &Name) -> Option<&str> {
        let names = self
            .0
            .iter()
            .filter_map(|rule| Some((rule.selector.len(), rule.table_name(table)?)));
        names
            .max_by_key(|(specificity, _)| *specificity)
            .map(|(_, name)| name)
    }

    pub(super) fn schema_name(&self, schema: &str) -> Option<&str> {
        self.0.iter().rev().find_map(|rule| rule.schema_name(schema))
    }

    /// Describes each rule that applies to none of these source tables.
    pub(super) fn unmatched(&self, tables: &[&Table]) -> Vec<String> {
        let unmatched = self
            .0
            .iter()
            .filter(|rule| !tables.iter().any(|table| rule.matches(table)));
        unmatched
            .map(|rule| format!("cast rule `{rule}` matches nothing that is copied"))
            .collect()
    }

    /// Adds a rule that casts a column to a decimal with this precision and scale, or else to a float.
    pub fn cast_number(&mut self, table: &Name, column: &str, digits: Option<(u32, u32)>) {
        let decimal = digits.map(|(precision, scale)| Action::Decimal(Digits { precision, scale }));
        let action = decimal.unwrap_or(Action::Retype(TypeKind::Float64));
        self.0.push(Rule::new(table, Some(column), action));
    }

    /// Tells the user how to add these rules.
    pub fn advice(&self) -> String {
        // The key has no backticks, because a pipeline's checks replace a quoted key with its option.
        let rules = shell_word(&self.to_string());
        format!(
            "add `--cast {rules}` to `kcctl replicate` and repeat any existing rules, or append it to the sink's {CASTS} setting"
        )
    }
}

impl Rule {
    pub(super) fn new(table: &Name, column: Option<&str>, action: Action) -> Self {
        let parts = [table.schema.as_str(), table.name.as_str()]
            .into_iter()
            .chain(column);
        Self {
            selector: parts.filter(|part| !part.is_empty()).map(str::to_owned).collect(),
            action,
        }
    }

    fn parse(text: &str) -> Result<Self, &'static str> {
        let [selector, action] = split(text, '=')[..] else {
            return Err(
                "must be `TYPE=ACTION` or `TABLE.COLUMN=ACTION`, with balanced quotes and parentheses",
            );
        };

        let selector: Vec<_> = split(selector, '.')
            .into_iter()
            .map(unquoted)
            .collect::<Result<_, _>>()?;
        let action = match action.split_once(':') {
            Some(("rename", name)) => Action::Rename(unquoted(name.trim())?),
            Some(("rename-table", name)) => Action::RenameTable(unquoted(name.trim())?),
            Some(("rename-schema", name)) => Action::RenameSchema(unquoted(name.trim())?),
            _ if action.to_ascii_lowercase().starts_with("decimal") => Action::Decimal(
                Digits::parse(action)
                    .ok_or("must end with `decimal(P,S)`, where P is 1 to 1000, and S is 0 to P")?,
            ),
            _ => {
                let known = ACTIONS
                    .into_iter()
                    .find(|(word, _)| word.eq_ignore_ascii_case(action));
                known.map(|(_, action)| action).ok_or(
                    "must end with `text`, `binary`, `boolean`, `float`, `decimal(P,S)`, `keep`, `null`, `park`, \
                     `replace`, `rename:NAME`, `rename-table:NAME` or `rename-schema:NAME`",
                )?
            }
        };

        match (&action, selector.len()) {
            (Action::RenameSchema(_), 2..) => Err("must begin with `SCHEMA`"),
            (Action::RenameTable(_), 3..) => Err("must begin with `TABLE` or `SCHEMA.TABLE`"),
            (Action::Rename(_), 1) | (_, 4..) => {
                Err("must begin with `TABLE.COLUMN` or `SCHEMA.TABLE.COLUMN`")
            }
            _ => Ok(Self { selector, action }),
        }
    }

    fn matches(&self, table: &Table) -> bool {
        table.name.as_ref().is_some_and(|name| {
            let mut columns = table.columns.iter();
            self.table_name(name).is_some()
                || self.schema_name(&name.schema).is_some()
                || columns.any(|column| self.specificity(name, column).is_some())
        })
    }

    fn selects(&self, path: &[&String]) -> bool {
        self.selector
            .iter()
            .rev()
            .zip(path.iter().rev())
            .all(|(own, other)| own == *other)
    }

    fn table_name(&self, table: &Name) -> Option<&str> {
        let Action::RenameTable(name) = &self.action else {
            return None;
        };
        self.selects(&[&table.schema, &table.name]).then_some(name)
    }

    fn schema_name(&self, schema: &str) -> Option<&str> {
        let Action::RenameSchema(name) = &self.action else {
            return None;
        };
        (self.selector == [schema]).then_some(name)
    }

    /// Ranks the rule for a column, or returns `None` if it does not apply.
    /// Rules that name the column outrank rules for a type.
    fn specificity(&self, table: &Name, column: &Column) -> Option<(usize, u8)> {
        match &self.selector[..] {
            _ if matches!(self.action, Action::RenameTable(_) | Action::RenameSchema(_)) => None,
            [selector] => Some((1, type_specificity(selector, column.r#type.as_ref()?)?)),
            path => self
                .selects(&[&table.schema, &table.name, &column.name])
                .then_some((path.len(), 0)),
        }
    }
}

impl Digits {
    fn parse(action: &str) -> Option<Self> {
        let action = action.to_ascii_lowercase();
        let arguments = action.strip_prefix("decimal")?.trim_start().strip_prefix('(')?;
        let (precision, scale) = arguments.strip_suffix(')')?.split_once(',')?;
        let precision = precision.trim().parse().ok()?;
        let scale = scale.trim().parse().ok()?;
        ((1..=MAX_PRECISION).contains(&precision) && scale <= precision).then_some(Self { precision, scale })
    }
}

impl FromStr for Rules {
    type Err = RuleError;

    fn from_str(text: &str) -> Result<Self, RuleError> {
        let parse = |rule: &str| {
            Rule::parse(rule).map_err(|problem| RuleError {
                rule: rule.to_owned(),
                problem,
            })
        };
        let rules = split(text, ',').into_iter().filter(|rule| !rule.is_empty());
        rules.map(parse).collect::<Result<_, _>>().map(Self)
    }
}

impl fmt::Display for Rules {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0.iter().map(Rule::to_string).collect::<Vec<_>>().join(","))
    }
}

impl fmt::Display for Rule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let selector = self
            .selector
            .iter()
            .map(|part| quoted(part))
            .collect::<Vec<_>>()
            .join(".");
        match &self.action {
            Action::Rename(name) => write!(f, "{selector}=rename:{}", quoted(name)),
            Action::RenameTable(name) => write!(f, "{selector}=rename-table:{}", quoted(name)),
            Action::RenameSchema(name) => write!(f, "{selector}=rename-schema:{}", quoted(name)),
            Action::Decimal(Digits { precision, scale }) => {
                write!(f, "{selector}=decimal({precision},{scale})")
            }
            Action::Retype(_) | Action::Keep | Action::Fallback(_) => {
                let known = ACTIONS.into_iter().find(|(_, action)| *action == self.action);
                write!(f, "{selector}={}", known.ok_or(fmt::Error)?.0)
            }
        }
    }
}

/// Matches a family such as `integer`, a name such as `int` or `int unsigned`, or a name with its modifiers. Only a
/// selector that ends with `[]` matches arrays.
fn type_specificity(selector: &str, declared: &Type) -> Option<u8> {
    let selector = if declared.is_array {
        selector.strip_suffix("[]")?
    } else {
        selector
    };

    let (start, rest) = selector.split_once('(').unwrap_or((selector, ")"));
    let (modifiers, end) = rest.split_once(')')?;
    let selected = format!("{}{end}", start.trim_end());
    let name = declared.name.as_ref().map_or("", |name| &name.name);
    let family = match declared.kind() {
        TypeKind::Int16 | TypeKind::Int32 | TypeKind::Int64 => "integer",
        TypeKind::Float32 | TypeKind::Float64 => "float",
        kind @ (TypeKind::Boolean
        | TypeKind::Decimal
        | TypeKind::Text
        | TypeKind::Binary
        | TypeKind::Json) => kind.as_str_name().trim_start_matches("TYPE_KIND_"),
        _ => name,
    };

    let candidates = [(2, name), (1, name.split(' ').next()?), (0, family)];
    let (rank, _) = candidates
        .into_iter()
        .find(|(_, name)| name.eq_ignore_ascii_case(&selected))?;
    if modifiers.is_empty() {
        return Some(rank);
    }
    (modifiers.replace(' ', "") == declared.modifiers.join(",")).then_some(rank + 3)
}

/// Splits at the separators outside quotes and parentheses, and trims the parts.
fn split(text: &str, separator: char) -> Vec<&str> {
    let mut is_quoted = false;
    let mut depth = 0_i64;
    let parts = text.split(|character: char| {
        match character {
            '"' => is_quoted = !is_quoted,
            '(' if !is_quoted => depth += 1,
            ')' if !is_quoted => depth -= 1,
            _ => {}
        }
        character == separator && !is_quoted && depth == 0
    });
    parts.map(str::trim).collect()
}

fn is_plain(name: &str) -> bool {
    let is_one_part = |separator| split(&format!("{name}{separator}"), separator) == [name, ""];
    !name.contains('"') && ['.', ',', '='].into_iter().all(is_one_part)
}

fn unquoted(part: &str) -> Result<String, &'static str> {
    match part.strip_prefix('"').and_then(|rest| rest.strip_suffix('"')) {
        inner if inner.unwrap_or(part).is_empty() => Err("has an empty name"),
        Some(inner) if !inner.replace("\"\"", "").contains('"') => Ok(inner.replace("\"\"", "\"")),
        None if is_plain(part) => Ok(part.to_owned()),
        Some(_) | None => {
            Err("must have double quotes around a name with punctuation, and any within it doubled")
        }
    }
}

fn quoted(name: &str) -> String {
    if is_plain(name) {
        return name.to_owned();
    }
    quote_identifier(name)
}
