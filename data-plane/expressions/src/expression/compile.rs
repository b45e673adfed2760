//! Turns the parser's syntax tree into [`Node`]s. It resolves names, joins the fields of a path, computes constants, and
//! notes what the expression reads.

use std::sync::Arc;

use cel::common::ast::{
    CallExpr, ComprehensionExpr, EntryExpr, Expr, IdedExpr, LiteralValue, MapExpr, SourceInfo,
};

use super::evaluate::{Form, Macro, Metadata, Node, new_map};
use super::{Options, Reads};
use crate::context::Context;
use crate::fault::{Fault, Problem};
use crate::functions::{self, Call};
use crate::operators::Binary;
use crate::path::{Path, Root, Side};
use crate::val::{Kind, List, Val};

/// The error has a byte offset.
type Compiled<T> = Result<T, (usize, String)>;

const VARIABLES: &str = "`key`, `value`, `headers`, `topic`, `partition`, `timestamp`";

pub(super) struct Compiler<'a> {
    source: &'a str,
    positions: &'a SourceInfo,
    options: Options<'a>,
    /// The variables of the enclosing macros, the innermost last.
    locals: Vec<&'a str>,
    pub(super) reads: Reads,
}

impl<'a> Compiler<'a> {
    pub(super) fn new(source: &'a str, positions: &'a SourceInfo, options: Options<'a>) -> Self {
        Self {
            source,
            positions,
            options,
            locals: Vec::new(),
            reads: Reads::default(),
        }
    }

    pub(super) fn compile(&mut self, tree: &'a IdedExpr) -> Compiled<Node> {
        let at = self.position(tree);
        if let Some((root, names)) = names_of(tree)
            && let Some(node) = self.variable(root, &names)?
        {
            return Ok(node);
        }

        let (form, subject) = match &tree.expr {
            Expr::Literal(literal) => (Form::Constant(constant(literal)), ""),
            Expr::Select(select) => {
                let parent = Box::new(self.compile_parent(&select.operand, &select.field)?);
                match (select.test, &parent.form) {
                    (true, Form::Path(_)) if self.is_record_path(&select.operand) => {
                        (Form::Has(parent), "has")
                    }
                    (true, _) => (
                        Form::Has(Box::new(node(Form::Field(parent), &select.field, at))),
                        "has",
                    ),
                    (false, _) => (Form::Field(parent), &*select.field),
                }
            }
            Expr::Call(call) => return self.call(call, at),
            Expr::List(list) => (self.list(&list.elements)?, "[]"),
            Expr::Map(map) => (self.map(map, at)?, "{}"),
            Expr::Comprehension(comprehension) => self.comprehension(comprehension, at)?,
            Expr::Ident(_) | Expr::Struct(_) | Expr::Unspecified => {
                return Err((
                    at,
                    "messages are not supported; write a map such as `{'id': 1}`".to_owned(),
                ));
            }
        };
        Ok(node(form, subject, at))
    }

    fn position(&self, tree: &IdedExpr) -> usize {
        self.positions
            .offset_for(tree.id)
            .map_or(0, |(start, _)| start as usize)
    }

    /// Whether the tree is a path from `key`, `value` or `headers`.
    fn is_record_path(&self, tree: &IdedExpr) -> bool {
        let name = names_of(tree).and_then(|(root, _)| identifier(root));
        name.is_some_and(|name| ["key", "value", "headers"].contains(&name) && !self.locals.contains(&name))
    }

    /// Compiles the operand of a selection. In `has(value.a.b)`, that is the whole path, including `field`.
    fn compile_parent(&mut self, operand: &'a IdedExpr, field: &'a str) -> Compiled<Node> {
        if let Some((root, mut names)) = names_of(operand).filter(|_| self.is_record_path(operand)) {
            names.push(field);
            if let Some(path) = self.variable(root, &names)? {
                return Ok(path);
            }
        }
        self.compile(operand)
    }

    /// Compiles an identifier with the fields after it. Returns `None` if the fields must be selected one by one.
    fn variable(&mut self, root: &IdedExpr, names: &[&str]) -> Compiled<Option<Node>> {
        let at = self.position(root);
        let name = identifier(root).unwrap_or_default();
        if let Some(depth) = self.locals.iter().rev().position(|local| *local == name) {
            return Ok(names.is_empty().then(|| node(Form::Local(depth), name, at)));
        }

        let (root, names) = match (name, names) {
            ("key", _) => (Root::Side(Side::Key), names),
            ("value", _) => (Root::Side(Side::Value), names),
            ("headers", [header, rest @ ..]) => (Root::Header((*header).into()), rest),
            _ => return self.other_variable(name, names, at),
        };
        let mut names = Vec::from_iter(names.iter().copied().map(Arc::<str>::from));
        if self.options.is_mirror
            && root == Root::Side(Side::Value)
            && names.first().is_some_and(|first| &**first == "after")
        {
            names[0] = "before".into();
        }

        let path = Path { root, names };
        let subject = path.last_name().to_owned();
        self.reads.paths.insert(path.clone());
        Ok(Some(node(Form::Path(path), &subject, at)))
    }

    fn other_variable(&mut self, name: &str, names: &[&str], at: usize) -> Compiled<Option<Node>> {
        let metadata = match name {
            "topic" => Metadata::Topic,
            "partition" => Metadata::Partition,
            "timestamp" => Metadata::Timestamp,
            "headers" => Metadata::Headers,
            "offset" if self.options.has_offset => Metadata::Offset,
            "offset" => {
                return Err((
                    at,
                    "a predicate gets no `offset`; use `keep.if` in `Compute`".to_owned(),
                ));
            }
            _ => {
                let whole = [&[name], names].concat().join(".");
                let unknown = || {
                    let keyword = name.to_lowercase();
                    let advice = if ["null", "true", "false"].contains(&&*keyword) {
                        format!("write `{keyword}`")
                    } else {
                        format!("write a field as `value.{whole}`, and text as `'{whole}'`")
                    };
                    (
                        at,
                        format!("`{name}` is not one of the variables {VARIABLES} and `offset`; {advice}"),
                    )
                };
                let kind = Kind::from_identifier(&whole).ok_or_else(unknown)?;
                return Ok(Some(node(Form::Constant(Val::Type(kind)), name, at)));
            }
        };
        self.reads.has_metadata = true;
        Ok(names.is_empty().then(|| node(Form::Metadata(metadata), name, at)))
    }

    fn all(&mut self, trees: impl IntoIterator<Item = &'a IdedExpr>) -> Compiled<Vec<Node>> {
        trees.into_iter().map(|tree| self.compile(tree)).collect()
    }

    fn list(&mut self, elements: &'a [IdedExpr]) -> Compiled<Form> {
        let elements = self.all(elements)?;
        Ok(match constants(&elements) {
            Some(constants) => Form::Constant(Val::List(List::Built(constants.into()))),
            None => Form::List(elements),
        })
    }

    fn map(&mut self, map: &'a MapExpr, at: usize) -> Compiled<Form> {
        let mut entries = Vec::new();
        for entry in &map.entries {
            if let EntryExpr::MapEntry(entry) = &entry.expr {
                entries.push((self.compile(&entry.key)?, self.compile(&entry.value)?));
            }
        }

        let constants = entries
            .iter()
            .map(|(key, value)| as_constant(key).cloned().zip(as_constant(value).cloned()));
        Ok(match constants.collect() {
            Some(constants) => {
                Form::Constant(new_map(constants, &Context::new(None)).map_err(rejection("{}", at))?)
            }
            None => Form::Map(entries),
        })
    }

    fn call(&mut self, call: &'a CallExpr, at: usize) -> Compiled<Node> {
        let name = &*call.func_name;
        let (form, subject) = match (name, &call.args[..]) {
            ("!_", [operand]) => (Form::Not(self.compile(operand)?.into()), "!"),
            ("-_", [operand]) => (Form::Negate(self.compile(operand)?.into()), "-"),
            ("_&&_", [left, right]) => (Form::Logical(false, self.pair(left, right)?), "&&"),
            ("_||_", [left, right]) => (Form::Logical(true, self.pair(left, right)?), "||"),
            ("_?_:_", [condition, then, otherwise]) => {
                let parts = [
                    self.compile(condition)?,
                    self.compile(then)?,
                    self.compile(otherwise)?,
                ];
                (Form::Conditional(parts.into()), "?:")
            }
            (_, [left, right]) if let Some((operator, symbol)) = Binary::find(name) => {
                (binary(operator, self.pair(left, right)?), symbol)
            }
            _ => return self.function(call, at),
        };
        Ok(node(form, subject, at))
    }

    fn pair(&mut self, left: &'a IdedExpr, right: &'a IdedExpr) -> Compiled<Box<[Node; 2]>> {
        Ok([self.compile(left)?, self.compile(right)?].into())
    }

    fn function(&mut self, call: &'a CallExpr, parenthesis: usize) -> Compiled<Node> {
        let before = self.source.get(..parenthesis).unwrap_or_default().trim_end();
        let at = before
            .strip_suffix(&*call.func_name)
            .map_or(parenthesis, str::len);
        let (name, receiver) = match call.target.as_deref() {
            Some(target) if identifier(target) == Some("decimals") => {
                (format!("decimals.{}", call.func_name), None)
            }
            receiver => (call.func_name.clone(), receiver),
        };

        let mut arguments = self.all(receiver.into_iter().chain(&call.args))?;
        if let ("decimal" | "decimals.round", [number, ..]) = (&*name, &mut arguments[..]) {
            calculate_exactly(number);
        }
        if name == "coalesce" && receiver.is_none() && !arguments.is_empty() {
            return Ok(node(Form::Coalesce(arguments), &name, at));
        }

        let found = functions::find(&Call {
            name: &name,
            is_method: receiver.is_some(),
            constants: &Vec::from_iter(arguments.iter().map(as_constant)),
            hmac_secret: self.options.hmac_secret,
        });
        let function = found.map_err(|problem| (at, problem))?;
        self.reads.is_volatile |= function.is_volatile;
        self.reads.has_hmac |= name == "hmac";

        let form = match constants(&arguments).filter(|_| !function.is_volatile) {
            Some(constants) => Form::Constant(
                function
                    .call(&constants, &Context::new(None))
                    .map_err(rejection(&name, at))?,
            ),
            None => Form::Call(function, arguments),
        };
        Ok(node(form, &name, at))
    }

    /// Recognizes the macro that the parser has expanded. The expansion of `map` would take quadratic time.
    fn comprehension(
        &mut self,
        comprehension: &'a ComprehensionExpr,
        at: usize,
    ) -> Compiled<(Form, &'static str)> {
        let range = self.compile(&comprehension.iter_range)?;
        let unknown = || (at, "this macro is not supported".to_owned());
        let added_element = |step: &'a IdedExpr| match call_of(step) {
            Some((
                "_+_",
                [
                    _,
                    IdedExpr {
                        expr: Expr::List(added),
                        ..
                    },
                ],
            )) => added.elements.first().ok_or_else(unknown),
            _ => Err(unknown()),
        };

        self.locals.push(&comprehension.iter_var);
        let step = &comprehension.loop_step;
        let is_list = matches!(comprehension.accu_init.expr, Expr::List(_));
        let (body, name) = match call_of(step).ok_or_else(unknown)? {
            ("_&&_", [_, condition]) => (Macro::Quantifier(false, self.compile(condition)?), "all"),
            ("_||_", [_, condition]) => (Macro::Quantifier(true, self.compile(condition)?), "exists"),
            ("_?_:_", [condition, _, _]) if !is_list => {
                (Macro::ExistsOne(self.compile(condition)?), "exists_one")
            }
            ("_?_:_", [condition, step, _]) => {
                let condition = self.compile(condition)?;
                (
                    Macro::Collect(Some(condition), self.compile(added_element(step)?)?),
                    "filter",
                )
            }
            _ => (Macro::Collect(None, self.compile(added_element(step)?)?), "map"),
        };
        self.locals.pop();
        Ok((Form::Macro(range.into(), body.into()), name))
    }
}

fn node(form: Form, subject: &str, at: usize) -> Node {
    Node {
        form,
        subject: subject.into(),
        at,
    }
}

/// Makes the arithmetic that yields a node's result decimal. As doubles, 2.5 × 1.19 would be rounded to 2.97.
pub(super) fn calculate_exactly(node: &mut Node) {
    let operands = match &mut node.form {
        Form::Binary(operator, operands) if let Binary::Arithmetic(arithmetic) = *operator => {
            *operator = Binary::Decimal(arithmetic);
            &mut operands[..]
        }
        Form::Negate(operand) => std::slice::from_mut(&mut **operand),
        Form::Conditional(parts) => &mut parts[1..],
        Form::Coalesce(alternatives) => alternatives,
        _ => return,
    };
    operands.iter_mut().for_each(calculate_exactly);
}

fn binary(operator: Binary, operands: Box<[Node; 2]>) -> Form {
    let [left, right] = &*operands;
    let ((Form::Path(path), Form::Constant(Val::Null)) | (Form::Constant(Val::Null), Form::Path(path))) =
        (&left.form, &right.form)
    else {
        return Form::Binary(operator, operands);
    };
    match operator {
        Binary::Equal => Form::IsNull(path.clone()),
        Binary::NotEqual => Form::Not(node(Form::IsNull(path.clone()), "!=", left.at).into()),
        _ => Form::Binary(operator, operands),
    }
}

fn rejection(subject: &str, at: usize) -> impl FnOnce(Problem) -> (usize, String) {
    move |problem| (at, Fault { problem, subject, at }.to_string())
}

fn identifier(tree: &IdedExpr) -> Option<&str> {
    match &tree.expr {
        Expr::Ident(name) => Some(name),
        _ => None,
    }
}

fn call_of(tree: &IdedExpr) -> Option<(&str, &[IdedExpr])> {
    match &tree.expr {
        Expr::Call(call) => Some((&call.func_name, &call.args)),
        _ => None,
    }
}

/// Splits `a.b['c']` into the identifier and the names after it.
fn names_of(tree: &IdedExpr) -> Option<(&IdedExpr, Vec<&str>)> {
    let (parent, name) = match (&tree.expr, call_of(tree)) {
        (Expr::Ident(_), _) => return Some((tree, Vec::new())),
        (Expr::Select(select), _) if !select.test => (&*select.operand, &*select.field),
        (
            _,
            Some((
                "_[_]",
                [
                    parent,
                    IdedExpr {
                        expr: Expr::Literal(LiteralValue::String(name)),
                        ..
                    },
                ],
            )),
        ) => (parent, name.inner()),
        _ => return None,
    };
    let (root, mut names) = names_of(parent)?;
    names.push(name);
    Some((root, names))
}

fn constant(literal: &LiteralValue) -> Val<'static> {
    match literal {
        LiteralValue::Null => Val::Null,
        LiteralValue::Boolean(value) => Val::Bool(*value.inner()),
        LiteralValue::Int(number) => Val::Int(*number.inner()),
        LiteralValue::UInt(number) => Val::Uint(*number.inner()),
        LiteralValue::Double(number) => Val::Double(*number.inner()),
        LiteralValue::String(text) => Val::string(text.inner().to_owned()),
        LiteralValue::Bytes(bytes) => Val::Bytes(bytes.inner().to_vec().into()),
    }
}

fn as_constant(node: &Node) -> Option<&Val<'static>> {
    match &node.form {
        Form::Constant(constant) => Some(constant),
        _ => None,
    }
}

fn constants(nodes: &[Node]) -> Option<Vec<Val<'static>>> {
    nodes.iter().map(|node| as_constant(node).cloned()).collect()
}
