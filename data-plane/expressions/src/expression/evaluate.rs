//! The compiled tree of an expression, and its evaluation.

use std::sync::Arc;

use crate::context::Context;
use crate::fault::{Fault, MAX_ARGUMENTS, Problem};
use crate::functions::Function;
use crate::operators::{self, Binary};
use crate::path::{Input, Path};
use crate::val::{Entries, List, Stored, Val};

type Evaluated<'a> = Result<Val<'a>, Fault<'a>>;

#[derive(Debug)]
pub(super) struct Node {
    pub(super) form: Form,
    /// The operator, function or field, for errors.
    pub(super) subject: Arc<str>,
    /// The byte offset in the expression.
    pub(super) at: usize,
}

#[derive(Debug)]
pub(super) enum Form {
    Constant(Val<'static>),
    Path(Path),
    Metadata(Metadata),
    /// The variable of an enclosing macro, counted from the innermost.
    Local(usize),
    /// The field `subject` of a computed value.
    Field(Box<Node>),
    Has(Box<Node>),
    /// Compares a path with null, which needs no unchanged value.
    IsNull(Path),
    List(Vec<Node>),
    Map(Vec<(Node, Node)>),
    Not(Box<Node>),
    Negate(Box<Node>),
    /// `||` if `true` decides the result, and `&&` if `false` does.
    Logical(bool, Box<[Node; 2]>),
    Conditional(Box<[Node; 3]>),
    Binary(Binary, Box<[Node; 2]>),
    Coalesce(Vec<Node>),
    Call(Function, Vec<Node>),
    Macro(Box<Node>, Box<Macro>),
}

#[derive(Clone, Copy, Debug)]
pub(crate) enum Metadata {
    Topic,
    Partition,
    Timestamp,
    Offset,
    Headers,
}

#[derive(Debug)]
pub(super) enum Macro {
    /// `exists` if `true` decides the result, and `all` if `false` does.
    Quantifier(bool, Node),
    ExistsOne(Node),
    /// `map` and `filter`, with the condition and the new element.
    Collect(Option<Node>, Node),
}

#[derive(Clone, Copy)]
pub(super) struct Scope<'s, 'a> {
    input: Input<'a>,
    context: &'s Context<'s>,
    /// The innermost macro's variable, and the scope around that macro.
    local: Option<(&'s Val<'a>, &'s Self)>,
}

impl<'s, 'a> Scope<'s, 'a> {
    pub(super) fn new(input: Input<'a>, context: &'s Context<'s>) -> Self {
        Self {
            input,
            context,
            local: None,
        }
    }
}

impl Node {
    fn fault(&self, problem: Problem) -> Fault<'_> {
        Fault {
            problem,
            subject: &self.subject,
            at: self.at,
        }
    }

    pub(super) fn evaluate<'a>(&'a self, scope: &Scope<'_, 'a>) -> Evaluated<'a> {
        let context = scope.context;
        let outcome = match &self.form {
            Form::Constant(constant) => Ok(constant.borrowed()),
            Form::Path(path) => match self.resolve(path, scope)?.read(context) {
                Err(Problem::UnchangedPart) => Err(Problem::Unchanged),
                outcome => outcome,
            },
            Form::Binary(operator, operands) => {
                let [left, right] = &**operands;
                operator.apply(&left.evaluate(scope)?, &right.evaluate(scope)?, context)
            }
            Form::Logical(decisive, operands) => {
                return decide(
                    *decisive,
                    operands.iter().map(|operand| self.test(operand, scope)),
                );
            }
            Form::Conditional(parts) => {
                let [condition, then, otherwise] = &**parts;
                return if self.test(condition, scope)? {
                    then
                } else {
                    otherwise
                }
                .evaluate(scope);
            }
            Form::Not(operand) => Ok(Val::Bool(!self.test(operand, scope)?)),
            Form::Negate(operand) => operators::negate(&operand.evaluate(scope)?),
            Form::Metadata(metadata) => Ok(metadata.read(scope.input)),
            Form::Local(depth) => {
                let mut locals = std::iter::successors(scope.local, |(_, outer)| outer.local);
                locals
                    .nth(*depth)
                    .map_or(Ok(Val::Null), |(local, _)| local.copied(context))
            }
            Form::Field(parent) => match parent.evaluate(scope)? {
                Val::Map(map) => map.get(&Val::string(&*self.subject), context),
                Val::Null => Err(Problem::NullParent),
                other => Err(Problem::NoFields(other.kind())),
            },
            Form::IsNull(path) => Ok(Val::Bool(self.resolve(path, scope)?.value.is_null())),
            Form::Has(field) => return field.is_present(scope).map(Val::Bool),
            Form::Coalesce(alternatives) => return coalesce(alternatives, scope),
            Form::Call(function, arguments) => return self.call(function, arguments, scope),
            Form::List(elements) => return self.build_list(elements, scope),
            Form::Map(entries) => return self.build_map(entries, scope),
            Form::Macro(range, body) => return self.iterate(range, body, scope),
        };
        outcome.map_err(|problem| self.fault(problem))
    }

    #[inline]
    fn resolve<'a>(&'a self, path: &'a Path, scope: &Scope<'_, 'a>) -> Result<Stored<'a>, Fault<'a>> {
        let stored = path.resolve(scope.input, scope.context);
        stored.map_err(|(problem, subject)| Fault {
            subject,
            ..self.fault(problem)
        })
    }

    /// Evaluates an operand that must be a boolean.
    #[inline]
    fn test<'a>(&'a self, operand: &'a Self, scope: &Scope<'_, 'a>) -> Result<bool, Fault<'a>> {
        match operand.evaluate(scope)? {
            Val::Bool(holds) => Ok(holds),
            other => Err(self.fault(Problem::types([&other]))),
        }
    }

    fn is_present<'a>(&'a self, scope: &Scope<'_, 'a>) -> Result<bool, Fault<'a>> {
        let is_null = match &self.form {
            Form::Path(path) => self.resolve(path, scope).map(|stored| stored.value.is_null()),
            _ => self.evaluate(scope).map(|value| matches!(value, Val::Null)),
        };
        match is_null {
            Ok(is_null) => Ok(!is_null),
            Err(fault)
                if matches!(
                    fault.problem,
                    Problem::NullParent | Problem::MissingField | Problem::MissingKey
                ) =>
            {
                Ok(false)
            }
            Err(fault) => Err(fault),
        }
    }

    fn call<'a>(
        &'a self,
        function: &Function,
        arguments: &'a [Self],
        scope: &Scope<'_, 'a>,
    ) -> Evaluated<'a> {
        let mut values = <[Val<'a>; MAX_ARGUMENTS]>::default();
        for (value, argument) in values.iter_mut().zip(arguments) {
            *value = argument.evaluate(scope)?;
        }
        let outcome = function.call(&values[..arguments.len()], scope.context);
        outcome.map_err(|problem| self.fault(problem))
    }

    fn build_list<'a>(&'a self, elements: &'a [Self], scope: &Scope<'_, 'a>) -> Evaluated<'a> {
        scope
            .context
            .count_elements(elements.len())
            .map_err(|problem| self.fault(problem))?;
        let elements: Result<_, _> = elements.iter().map(|element| element.evaluate(scope)).collect();
        Ok(Val::List(List::Built(elements?)))
    }

    fn build_map<'a>(&'a self, entries: &'a [(Self, Self)], scope: &Scope<'_, 'a>) -> Evaluated<'a> {
        let evaluate = |(key, value): &'a (Self, Self)| Ok((key.evaluate(scope)?, value.evaluate(scope)?));
        let entries = entries.iter().map(evaluate).collect::<Result<_, _>>()?;
        new_map(entries, scope.context).map_err(|problem| self.fault(problem))
    }

    fn iterate<'a>(&'a self, range: &'a Self, body: &'a Macro, scope: &Scope<'_, 'a>) -> Evaluated<'a> {
        let context = scope.context;
        let fault = |problem| self.fault(problem);
        let list = match range.evaluate(scope)? {
            Val::List(list) => list,
            Val::Map(map) => List::Built(map.keys(context).map_err(fault)?.into()),
            other => return Err(fault(Problem::types([&other]))),
        };

        let mut stopped = None;
        let elements = list.iter(context).map_while(|element| {
            let element = context.count_iteration().and(element);
            element.inspect_err(|problem| stopped = Some(*problem)).ok()
        });
        let result = self.fold(elements, body, scope);
        stopped.map_or(result, |problem| Err(fault(problem)))
    }

    fn fold<'a>(
        &'a self,
        elements: impl Iterator<Item = Val<'a>>,
        body: &'a Macro,
        scope: &Scope<'_, 'a>,
    ) -> Evaluated<'a> {
        let test = |condition: &'a Self, element: &Val<'a>| {
            self.test(
                condition,
                &Scope {
                    local: Some((element, scope)),
                    ..*scope
                },
            )
        };
        match body {
            Macro::Quantifier(decisive, condition) => {
                decide(*decisive, elements.map(|element| test(condition, &element)))
            }
            Macro::ExistsOne(condition) => {
                let matches: Result<usize, _> = elements
                    .map(|element| test(condition, &element).map(usize::from))
                    .sum();
                Ok(Val::Bool(matches? == 1))
            }
            Macro::Collect(condition, new) => {
                let mut collected = Vec::new();
                for element in elements {
                    if condition
                        .as_ref()
                        .map_or(Ok(true), |condition| test(condition, &element))?
                    {
                        collected.push(new.evaluate(&Scope {
                            local: Some((&element, scope)),
                            ..*scope
                        })?);
                    }
                }
                Ok(Val::List(List::Built(collected.into())))
            }
        }
    }
}

/// Returns `decisive` if any operand has that value. As CEL specifies, the faults of the others then do not matter.
#[inline]
fn decide<'a>(decisive: bool, operands: impl Iterator<Item = Result<bool, Fault<'a>>>) -> Evaluated<'a> {
    let mut worst: Option<Fault<'a>> = None;
    for operand in operands {
        match operand {
            Ok(value) if value == decisive => return Ok(Val::Bool(decisive)),
            // Prefer another fault to a null, which `coalesce` and `null.operands` would accept.
            Err(fault) if worst.is_none_or(|worst| worst.problem.is_null() && !fault.problem.is_null()) => {
                worst = Some(fault);
            }
            Ok(_) | Err(_) => {}
        }
    }
    worst.map_or(Ok(Val::Bool(!decisive)), Err)
}

/// A struct that lacks a field is still a fault, because the name is probably misspelled.
fn coalesce<'a>(alternatives: &'a [Node], scope: &Scope<'_, 'a>) -> Evaluated<'a> {
    for alternative in alternatives {
        match alternative.evaluate(scope) {
            Ok(Val::Null) => {}
            Err(fault) if fault.problem.is_null() || fault.problem == Problem::MissingKey => {}
            evaluated => return evaluated,
        }
    }
    Ok(Val::Null)
}

pub(super) fn new_map<'a>(
    entries: Vec<(Val<'a>, Val<'a>)>,
    context: &Context<'_>,
) -> Result<Val<'a>, Problem> {
    context.count_elements(entries.len())?;
    for (index, (key, _)) in entries.iter().enumerate() {
        if !matches!(key, Val::String(_) | Val::Int(_) | Val::Uint(_) | Val::Bool(_)) {
            return Err(Problem::types([key]));
        }
        let earlier = entries[..index].iter().map(|(earlier, _)| Ok(earlier.borrowed()));
        match operators::position(earlier, key, context) {
            Ok(None) | Err(Problem::Types(_)) => {}
            Ok(Some(_)) => return Err(Problem::Invalid("has the same key twice")),
            Err(problem) => return Err(problem),
        }
    }
    Ok(Val::Map(Entries::Built(entries.into())))
}

impl Metadata {
    fn read(self, input: Input<'_>) -> Val<'_> {
        let record = input.record;
        match self {
            Self::Topic => Val::string(&*record.topic),
            Self::Partition => record
                .partition
                .map_or(Val::Null, |partition| Val::Int(partition.into())),
            Self::Timestamp => record.timestamp.map_or(Val::Null, Val::from_millis),
            Self::Offset => input.offset.map_or(Val::Null, Val::Int),
            Self::Headers => Val::Map(Entries::Headers(&record.headers)),
        }
    }
}
