//! An expression of the configuration: parsed and checked once, and evaluated for each record.

mod compile;
mod evaluate;

use std::collections::BTreeSet;

use cel::common::ast::{IdedExpr, SourceInfo};
use cel::parser::Parser;
use towpath_connect::{ConnectorError, Result};

use self::compile::{Compiler, calculate_exactly};
pub(crate) use self::evaluate::Metadata;
use self::evaluate::{Form, Node, Scope};
use crate::context::Context;
use crate::fault::{Fault, Problem};
use crate::path::{Input, Path, Side};
use crate::val::Val;

const MAX_BYTES: usize = 16 << 10;
/// The deepest nesting, and the longest chain of operators other than `&&` and `||`.
const MAX_DEPTH: u16 = 48;
const PARSER_STACK_BYTES: usize = 32 << 20;
/// How much of the expression an error quotes.
const EXCERPT_CHARS: usize = 24;
const NOT_CEL: &str = "the expression is not valid CEL";

#[derive(Debug)]
pub(crate) struct Expression {
    /// The configuration key.
    pub(crate) key: String,
    source: String,
    root: Node,
    pub(crate) reads: Reads,
}

/// What the result of an expression depends on.
#[derive(Debug, Default)]
pub(crate) struct Reads {
    pub(crate) paths: BTreeSet<Path>,
    pub(crate) has_metadata: bool,
    pub(crate) has_hmac: bool,
    /// Whether it calls `now()` or `uuid()`.
    pub(crate) is_volatile: bool,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Options<'a> {
    pub(crate) hmac_secret: Option<&'a str>,
    pub(crate) has_offset: bool,
    /// Whether `value.after` stands for `value.before`.
    pub(crate) is_mirror: bool,
    /// Whether the result becomes a decimal.
    pub(crate) is_decimal: bool,
}

/// A field that an expression only copies.
#[derive(Clone, Copy)]
pub(crate) enum Copied<'a> {
    Path(&'a Path),
    Metadata(Metadata),
}

impl Reads {
    pub(crate) fn has_side(&self, side: Side) -> bool {
        self.paths.iter().any(|path| path.side() == Some(side))
    }

    pub(crate) fn has_field(&self, field: &str) -> bool {
        self.paths.iter().any(|path| path.includes_field(field))
    }

    /// Whether the result can change only when one field does.
    pub(crate) fn is_one_path(&self) -> bool {
        self.paths.len() == 1 && !self.has_metadata && !self.is_volatile
    }
}

impl Expression {
    /// # Errors
    /// Says what is wrong and where, without the key.
    pub(crate) fn compile(key: &str, source: &str, options: Options<'_>) -> Result<Self, String> {
        if source.trim().is_empty() {
            return Err("the expression is empty; write `''` for empty text, or remove the key".to_owned());
        }
        if source.len() > MAX_BYTES {
            return Err(format!(
                "the expression exceeds {} KiB; divide it among several transforms",
                MAX_BYTES >> 10
            ));
        }

        let (tree, positions) = parse(source)?;
        let mut compiler = Compiler::new(source, &positions, options);
        let mut root = compiler
            .compile(&tree)
            .map_err(|(at, problem)| format!("{}: {problem}", position(source, at)))?;
        if options.is_decimal {
            calculate_exactly(&mut root);
        }
        Ok(Self {
            key: key.to_owned(),
            source: source.to_owned(),
            root,
            reads: compiler.reads,
        })
    }

    pub(crate) fn copied(&self) -> Option<Copied<'_>> {
        match &self.root.form {
            Form::Path(path) => Some(Copied::Path(path)),
            Form::Metadata(metadata) => Some(Copied::Metadata(*metadata)),
            _ => None,
        }
    }

    #[inline]
    pub(crate) fn evaluate<'a>(
        &'a self,
        input: Input<'a>,
        context: &Context<'_>,
    ) -> Result<Val<'a>, Fault<'a>> {
        self.root.evaluate(&Scope::new(input, context))
    }

    /// Evaluates a condition.
    pub(crate) fn test(&self, input: Input<'_>, context: &Context<'_>) -> Result<bool> {
        match self.evaluate(input, context) {
            Ok(Val::Bool(holds)) => Ok(holds),
            Ok(other) => Err(ConnectorError::data(format!(
                "`{}` must be true or false, but its result has the type {}; compare it with a value",
                self.key,
                other.kind().name()
            ))),
            Err(fault) => Err(ConnectorError::data(self.describe(fault))),
        }
    }

    #[cold]
    pub(crate) fn describe(&self, fault: Fault<'_>) -> String {
        let is_mismatch = matches!(fault.problem, Problem::Types(_)) && !fault.problem.is_null();
        let advice = if is_mismatch { self.header_advice() } else { "" };
        format!(
            "`{}` {}: {fault}{advice}",
            self.key,
            position(&self.source, fault.at)
        )
    }

    /// The default header converter reads `007` as the number 7, which `string()` cannot undo.
    pub(crate) fn header_advice(&self) -> &'static str {
        if self.reads.paths.iter().all(|path| path.side().is_some()) {
            return "";
        }
        "; to get every header of a sink as text, set `header.converter` to `StringConverter`"
    }
}

/// Parses on a new thread, because the generated parser needs more stack for [`MAX_DEPTH`] than a task has.
fn parse(source: &str) -> Result<(IdedExpr, SourceInfo), String> {
    let parse = || {
        let parser = Parser::new()
            .max_recursion_depth(MAX_DEPTH)
            .error_recovery_limit(1);
        let parsed = parser
            .enable_ident_escape_syntax(true)
            .parse_with_source_info(source);
        parsed.map_err(|errors| syntax_error(source, &errors.errors))
    };
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new()
            .stack_size(PARSER_STACK_BYTES)
            .spawn_scoped(scope, parse);
        let thread = thread.map_err(|error| format!("the parser's thread cannot be started: {error}"))?;
        thread.join().unwrap_or_else(|_| Err(NOT_CEL.to_owned()))
    })
}

/// Describes a byte offset, for example as "at column 7 (`totl > 100`)".
fn position(source: &str, at: usize) -> String {
    let (before, rest) = source.split_at(source.floor_char_boundary(at));
    let column = before.chars().rev().take_while(|c| *c != '\n').count() + 1;
    let line = match before.matches('\n').count() {
        0 => String::new(),
        earlier => format!("line {}, ", earlier + 1),
    };

    // End at a quote, because a literal can be a secret, and only a whole secret is masked.
    let excerpt = rest.split(['\n', '\'', '"']).next().unwrap_or_default();
    let excerpt: String = excerpt.trim_end().chars().take(EXCERPT_CHARS).collect();
    if excerpt.is_empty() {
        return format!("at {line}column {column}");
    }
    format!("at {line}column {column} (`{excerpt}`)")
}

fn syntax_error(source: &str, errors: &[cel::ParseError]) -> String {
    let is_too_deep = |error: &cel::ParseError| {
        let cause = error.source.as_ref().map(ToString::to_string);
        [&error.msg, &cause.unwrap_or_default()]
            .iter()
            .any(|text| text.to_lowercase().contains("recursion"))
    };
    if errors.iter().any(is_too_deep) {
        return format!(
            "the expression has more than {MAX_DEPTH} levels of brackets or operators; divide it among several transforms"
        );
    }

    let located = errors.iter().find_map(|error| {
        let [line, column] = [error.pos.0, error.pos.1].map(|number| usize::try_from(number - 1).ok());
        let start: usize = source.split_inclusive('\n').take(line?).map(str::len).sum();
        let column: usize = source
            .get(start..)?
            .chars()
            .take(column?)
            .map(char::len_utf8)
            .sum();
        Some((start + column, &error.msg))
    });
    let Some((at, message)) = located else {
        return NOT_CEL.to_owned();
    };

    // The parser's own syntax errors list the tokens of its grammar.
    let rest = source.get(at..).unwrap_or_default();
    let word = rest
        .split(|c: char| !c.is_ascii_alphabetic())
        .next()
        .unwrap_or_default();
    let problem = match word.to_ascii_lowercase().as_str() {
        _ if !message.starts_with("Syntax error") => message,
        "and" | "or" | "not" => "write `&&`, `||` and `!` for the logical operators",
        _ if rest.starts_with('=') => "write `==` to compare",
        _ if rest.starts_with(['\'', '"']) && message.contains("token recognition") => {
            "the string has no closing quote, or an invalid escape; write a pattern with backslashes as `r'\\d'`, doubled in a properties file"
        }
        _ if rest.trim().is_empty() => "the expression is incomplete",
        _ => {
            "invalid syntax; CEL writes `x != 1`, `x == null`, `x in [1, 2]`, `x.startsWith('a')` and `coalesce(x, 0)`"
        }
    };
    format!("{}: {problem}", position(source, at))
}
