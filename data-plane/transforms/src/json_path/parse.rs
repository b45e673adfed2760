//! Parses JSONPath expressions and their filter conditions.

use towpath_connect::{Pattern, Value};

use super::condition::{Condition, Operand, Operator};
use super::{JsonPath, Step};

type Result<T> = std::result::Result<T, String>;

/// The maximum nesting depth of conditions and lists.
const MAX_DEPTH: usize = 32;

/// All operators except `=~`, whose right operand is a regex.
const OPERATORS: [(&str, Operator); 14] = [
    ("==", Operator::Equal),
    ("!=", Operator::NotEqual),
    ("<=", Operator::LessOrEqual),
    (">=", Operator::GreaterOrEqual),
    ("<", Operator::Less),
    (">", Operator::Greater),
    ("in", Operator::In),
    ("nin", Operator::NotIn),
    ("contains", Operator::Contains),
    ("size", Operator::Size),
    ("empty", Operator::Empty),
    ("anyof", Operator::AnyOf),
    ("noneof", Operator::NoneOf),
    ("subsetof", Operator::SubsetOf),
];

pub(super) fn path(text: &str) -> Result<JsonPath> {
    let text = text.trim();
    let mut reader = Reader { rest: text };
    if !reader.eat("$") && !text.starts_with('[') {
        let first = reader.name()?;
        let mut path = reader.steps()?;
        path.steps.insert(0, first);
        return reader.end(path);
    }
    let path = reader.steps()?;
    reader.end(path)
}

/// A parser that holds the unparsed rest of the input.
struct Reader<'t> {
    rest: &'t str,
}

impl<'t> Reader<'t> {
    fn eat(&mut self, token: &str) -> bool {
        let rest = self.rest.strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn expect(&mut self, token: &str) -> Result<()> {
        if self.eat(token) {
            return Ok(());
        }
        Err(match self.rest {
            "" => format!("it ends where `{token}` is expected"),
            rest => format!("`{token}` is expected before `{rest}`"),
        })
    }

    fn end(&self, path: JsonPath) -> Result<JsonPath> {
        match self.rest {
            "" => Ok(path),
            rest if rest.starts_with('(') => Err("functions are not supported".to_owned()),
            rest => Err(format!(
                "`{rest}` is not valid in a path; conditions are written `$[?(@.field == 'text')]`"
            )),
        }
    }

    fn blanks(&mut self) {
        self.rest = self.rest.trim_start();
    }

    /// Consumes text up to the first character for which `ends` returns true.
    fn until(&mut self, ends: impl Fn(char) -> bool) -> &'t str {
        let after = self.rest.trim_start_matches(|c| !ends(c));
        let taken = self.rest.strip_suffix(after).unwrap_or(self.rest);
        self.rest = after;
        taken
    }

    fn steps(&mut self) -> Result<JsonPath> {
        let mut steps = Vec::new();
        loop {
            if self.eat("..") {
                if steps.iter().any(|step| matches!(step, Step::Descend)) {
                    return Err("`..` may appear only once in a path".to_owned());
                }
                steps.push(Step::Descend);
                if !self.rest.starts_with('[') {
                    steps.push(self.name()?);
                }
            } else if self.eat(".[") || self.eat("[") {
                self.blanks();
                steps.push(self.bracket()?);
                self.blanks();
                if self.rest.starts_with([',', ':']) {
                    return Err(
                        "several names or indexes in one pair of brackets are not supported".to_owned(),
                    );
                }
                self.expect("]")?;
            } else if self.eat(".") {
                steps.push(self.name()?);
            } else {
                return Ok(JsonPath { steps });
            }
        }
    }

    /// Parses an unquoted name or `*`.
    fn name(&mut self) -> Result<Step> {
        if self.eat("*") {
            return Ok(Step::Every);
        }
        let name = self.until(|c| c.is_whitespace() || ".[]()=<>!~&|,'\"".contains(c));
        if name.is_empty() {
            return Err(format!("a name is expected before `{}`", self.rest));
        }
        Ok(Step::Name(name.to_owned()))
    }

    /// Parses the step that follows a `[`.
    fn bracket(&mut self) -> Result<Step> {
        if self.eat("*") {
            return Ok(Step::Every);
        }
        if self.eat("?") {
            self.blanks();
            self.expect("(")?;
            let condition = self.condition(0)?;
            self.expect(")")?;
            return Ok(Step::Filter(condition));
        }
        if self.rest.starts_with(['\'', '"']) {
            return self.parse_quoted().map(Step::Name);
        }
        let index = self.until(|c| "],:".contains(c)).trim();
        index.parse().map(Step::Index).map_err(|_| {
            format!("`{index}` in brackets is not an index; put quotes around a name in brackets")
        })
    }

    /// Parses a single- or double-quoted string. A backslash escapes the next character.
    fn parse_quoted(&mut self) -> Result<String> {
        let mut rest = self.rest.chars();
        let quote = rest.next();
        let mut text = String::new();
        loop {
            match rest.next() {
                None => return Err("unterminated string".to_owned()),
                Some('\\') => text.extend(rest.next()),
                end if end == quote => {
                    self.rest = rest.as_str();
                    return Ok(text);
                }
                Some(other) => text.push(other),
            }
        }
    }

    fn condition(&mut self, depth: usize) -> Result<Condition> {
        let mut any = vec![self.all(depth)?];
        while self.eat("||") {
            any.push(self.all(depth)?);
        }
        Ok(one_or(any, Condition::Or))
    }

    fn all(&mut self, depth: usize) -> Result<Condition> {
        let mut all = vec![self.single(depth)?];
        while self.eat("&&") {
            all.push(self.single(depth)?);
        }
        Ok(one_or(all, Condition::And))
    }

    /// Parses a comparison, a negation or a parenthesized condition, including surrounding whitespace.
    fn single(&mut self, depth: usize) -> Result<Condition> {
        if depth > MAX_DEPTH {
            return Err(format!(
                "conditions may be nested at most {MAX_DEPTH} levels deep"
            ));
        }
        self.blanks();
        let condition = if self.eat("!") {
            Condition::Not(Box::new(self.single(depth + 1)?))
        } else if self.eat("(") {
            let inner = self.condition(depth + 1)?;
            self.expect(")")?;
            inner
        } else {
            self.comparison()?
        };
        self.blanks();
        Ok(condition)
    }

    fn comparison(&mut self) -> Result<Condition> {
        let left = self.operand()?;
        self.blanks();
        if self.eat("=~") {
            self.blanks();
            return Ok(Condition::Matches(left, self.pattern()?));
        }
        let ends = |rest: &str| rest.is_empty() || rest.starts_with([')', '&', '|']);
        if ends(self.rest) {
            return match left {
                Operand::Literal(_) => Err("a literal on its own is not a condition".to_owned()),
                path => Ok(Condition::Exists(path)),
            };
        }
        let operator = self.operator()?;
        self.blanks();
        Ok(Condition::Compare(left, operator, self.operand()?))
    }

    fn operator(&mut self) -> Result<Operator> {
        let is_word = self.rest.starts_with(|c: char| c.is_ascii_alphabetic());
        let word = if is_word {
            self.until(|c| !c.is_ascii_alphabetic()).to_ascii_lowercase()
        } else {
            self.until(|c| !"=!<>~".contains(c)).to_owned()
        };
        let known = OPERATORS.iter().find(|(name, _)| *name == word);
        known.map(|(_, operator)| *operator).ok_or_else(|| {
            let names: Vec<&str> = OPERATORS.iter().map(|(name, _)| *name).collect();
            format!(
                "`{word}` is not a valid operator; use one of {} and =~",
                names.join(" ")
            )
        })
    }

    fn operand(&mut self) -> Result<Operand> {
        for (root, of) in [("@", Operand::Here as fn(_) -> _), ("$", Operand::Root)] {
            if self.eat(root) {
                let path = self.steps()?;
                if self.rest.starts_with('(') {
                    return Err("functions are not supported".to_owned());
                }
                if !path.is_definite() {
                    return Err("a path in a condition must select a single value".to_owned());
                }
                return Ok(of(path));
            }
        }
        self.literal(0).map(Operand::Literal)
    }

    fn literal(&mut self, depth: usize) -> Result<Value> {
        if self.rest.starts_with(['\'', '"']) {
            return self.parse_quoted().map(Value::string);
        }
        if self.eat("[") {
            return self.list(depth);
        }

        let word = self.until(|c| c.is_whitespace() || ")],=<>!&|".contains(c));
        match word {
            "null" => return Ok(Value::Null),
            "true" => return Ok(Value::Boolean(true)),
            "false" => return Ok(Value::Boolean(false)),
            _ => {}
        }
        if let Ok(integer) = word.parse() {
            return Ok(Value::Int64(integer));
        }
        let is_number = word.starts_with(|c: char| c == '-' || c.is_ascii_digit());
        match word.parse() {
            Ok(number) if is_number => Ok(Value::Float64(number)),
            _ => Err(format!(
                "`{word}` is not a valid value; put quotes around a string"
            )),
        }
    }

    /// Parses the list literal that follows a `[`.
    fn list(&mut self, depth: usize) -> Result<Value> {
        if depth > MAX_DEPTH {
            return Err(format!("lists may be nested at most {MAX_DEPTH} levels deep"));
        }
        let mut elements = Vec::new();
        self.blanks();
        while !self.eat("]") {
            if !elements.is_empty() {
                self.expect(",")?;
                self.blanks();
            }
            elements.push(self.literal(depth + 1)?);
            self.blanks();
        }
        Ok(Value::Array(elements))
    }

    /// Parses a regex literal, `/text/flags`. A slash in the text is escaped with a backslash.
    fn pattern(&mut self) -> Result<Pattern> {
        self.expect("/")?;
        let mut rest = self.rest.chars();
        let mut text = String::new();
        loop {
            match rest.next() {
                None => return Err("a regular expression must end with `/`".to_owned()),
                Some('/') => break,
                Some('\\') => match rest.next() {
                    Some('/') => text.push('/'),
                    other => {
                        text.push('\\');
                        text.extend(other);
                    }
                },
                Some(other) => text.push(other),
            }
        }
        self.rest = rest.as_str();

        let flags = self.until(|c| !c.is_ascii_alphabetic());
        if !flags.is_empty() {
            text = format!("(?{flags}){text}");
        }
        Pattern::compile(&text)
            .map_err(|problem| format!("`{text}` is not a valid regular expression: {problem}"))
    }
}

fn one_or(mut conditions: Vec<Condition>, join: fn(Vec<Condition>) -> Condition) -> Condition {
    match conditions.pop() {
        Some(only) if conditions.is_empty() => only,
        last => {
            conditions.extend(last);
            join(conditions)
        }
    }
}
