//! The functions that expressions may call.

pub(crate) mod conversions;
mod json;
mod patterns;
mod strings;
pub(crate) mod times;

use std::fmt;
use std::ops::RangeInclusive;

use chrono::{Datelike as _, Timelike as _};
use ring::hmac;

use self::Style::{Both, Global, Method};
use crate::context::Context;
use crate::decimals;
use crate::fault::Problem;
use crate::val::{NANOS_PER_MILLI, NANOS_PER_SECOND, Outcome, Val};

/// Takes the receiver, if any, and the arguments.
type Plain = for<'a> fn(&[Val<'a>], &Context<'_>) -> Outcome<'a>;
type Body = dyn for<'a> Fn(&[Val<'a>], &Context<'_>) -> Outcome<'a> + Send + Sync;

pub(crate) struct Function {
    body: Box<Body>,
    /// Whether the same arguments can give another result.
    pub(crate) is_volatile: bool,
}

/// A call in an expression.
pub(crate) struct Call<'a> {
    pub(crate) name: &'a str,
    pub(crate) is_method: bool,
    /// The receiver and each argument, if it is a constant.
    pub(crate) constants: &'a [Option<&'a Val<'static>>],
    pub(crate) hmac_secret: Option<&'a str>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Style {
    Global,
    Method,
    Both,
}

enum Definition {
    Plain(Plain),
    Volatile(Plain),
    /// Compiles a pattern or checks a constant first.
    Prepared(fn(&Call<'_>) -> Result<Function, String>),
}

/// The name, the style, the number of arguments with the receiver, and the definition.
#[rustfmt::skip]
const FUNCTIONS: &[(&str, Style, RangeInclusive<usize>, Definition)] = {
    use Definition::{Plain, Prepared, Volatile};
    &[
        ("bool", Global, 1..=1, Plain(conversions::bool)),
        ("bytes", Global, 1..=1, Plain(conversions::bytes)),
        ("charAt", Method, 2..=2, Plain(strings::char_at)),
        ("contains", Method, 2..=2, Plain(|values, _| strings::test(values, |text, part| text.contains(part)))),
        ("decimal", Global, 1..=1, Plain(conversions::decimal)),
        ("decimals.round", Global, 1..=2, Plain(round)),
        ("double", Global, 1..=1, Plain(conversions::double)),
        ("duration", Global, 1..=1, Plain(times::to_duration)),
        ("dyn", Global, 1..=1, Plain(|values, context| values[0].copied(context))),
        ("endsWith", Method, 2..=2, Plain(|values, _| strings::test(values, |text, part| text.ends_with(part)))),
        ("formatTime", Global, 2..=3, Prepared(times::formatter)),
        ("getDate", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.day().into(), None))),
        ("getDayOfMonth", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.day0().into(), None))),
        ("getDayOfWeek", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.weekday().num_days_from_sunday().into(), None))),
        ("getDayOfYear", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.ordinal0().into(), None))),
        ("getFullYear", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.year().into(), None))),
        ("getHours", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.hour().into(), Some(|nanos| nanos / NANOS_PER_SECOND / 3600)))),
        ("getMilliseconds", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.timestamp_subsec_millis().into(), Some(|nanos| nanos / NANOS_PER_MILLI % 1000)))),
        ("getMinutes", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.minute().into(), Some(|nanos| nanos / NANOS_PER_SECOND / 60)))),
        ("getMonth", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.month0().into(), None))),
        ("getSeconds", Method, 1..=2, Prepared(|call| times::getter(call, |at| at.second().into(), Some(|nanos| nanos / NANOS_PER_SECOND)))),
        ("hmac", Global, 1..=1, Prepared(signer)),
        ("indexOf", Method, 2..=3, Plain(strings::index_of)),
        ("int", Global, 1..=1, Plain(conversions::int)),
        ("join", Method, 1..=2, Plain(strings::join)),
        ("lastIndexOf", Method, 2..=3, Plain(strings::last_index_of)),
        ("lowerAscii", Method, 1..=1, Plain(|values, context| strings::map(values, context, str::to_ascii_lowercase))),
        ("matches", Both, 2..=2, Prepared(patterns::matcher)),
        ("now", Global, 0..=0, Volatile(|_, context| Ok(Val::from_millis(context.now_ms())))),
        ("parseTime", Global, 2..=3, Prepared(times::parser)),
        ("regexReplace", Global, 3..=3, Prepared(patterns::replacer)),
        ("replace", Method, 3..=4, Plain(strings::replace)),
        ("reverse", Method, 1..=1, Plain(|values, context| strings::map(values, context, |text| text.chars().rev().collect()))),
        ("size", Both, 1..=1, Plain(strings::size)),
        ("split", Method, 2..=3, Plain(strings::split)),
        ("startsWith", Method, 2..=2, Plain(|values, _| strings::test(values, |text, part| text.starts_with(part)))),
        ("string", Global, 1..=1, Plain(conversions::string)),
        ("substring", Method, 2..=3, Plain(strings::substring)),
        ("timestamp", Global, 1..=2, Prepared(times::converter)),
        ("toJson", Global, 1..=1, Plain(json::to_json)),
        ("trim", Method, 1..=1, Plain(|values, context| strings::map(values, context, |text| text.trim().to_owned()))),
        ("type", Global, 1..=1, Plain(|values, _| Ok(Val::Type(values[0].kind())))),
        ("uint", Global, 1..=1, Plain(conversions::uint)),
        ("upperAscii", Method, 1..=1, Plain(|values, context| strings::map(values, context, str::to_ascii_uppercase))),
        ("uuid", Global, 0..=0, Volatile(|_, _| Ok(Val::string(uuid::Uuid::new_v4().to_string())))),
    ]
};

/// # Errors
/// Says what is wrong with the call.
pub(crate) fn find(call: &Call<'_>) -> Result<Function, String> {
    let name = call.name;
    let Some((_, style, counts, definition)) = FUNCTIONS.iter().find(|(known, ..)| *known == name) else {
        return Err(unknown(name));
    };
    match (style, call.is_method) {
        (Global, true) => return Err(format!("`{name}` is no method; write `{name}(x)`")),
        (Method, false) => return Err(format!("`{name}` is a method; write `x.{name}()`")),
        _ => {}
    }
    if !counts.contains(&call.constants.len()) {
        let [least, most] = [counts.start(), counts.end()].map(|count| count - usize::from(call.is_method));
        let counts = if least == most {
            least.to_string()
        } else {
            format!("{least} or {most}")
        };
        return Err(format!("`{name}` takes {counts} argument(s)"));
    }

    match *definition {
        Definition::Plain(body) => Ok(Function::new(body)),
        Definition::Volatile(body) => Ok(Function {
            is_volatile: true,
            ..Function::new(body)
        }),
        Definition::Prepared(prepare) => prepare(call),
    }
}

fn unknown(name: &str) -> String {
    let names = || FUNCTIONS.iter().map(|(name, ..)| *name).chain(["coalesce"]);
    let meant = match name {
        "toLowerCase" | "lower" => Some("lowerAscii"),
        "toUpperCase" | "upper" => Some("upperAscii"),
        "length" | "len" => Some("size"),
        "round" => Some("decimals.round"),
        _ => towpath_types::spelling::closest(name, names()),
    };
    match meant.filter(|meant| *meant != name) {
        Some(meant) => format!("there is no function `{name}`; did you mean `{meant}`?"),
        None => {
            format!("there is no function `{name}` with these arguments; see the reference of expressions")
        }
    }
}

impl Function {
    fn new(body: impl for<'a> Fn(&[Val<'a>], &Context<'_>) -> Outcome<'a> + Send + Sync + 'static) -> Self {
        Self {
            body: Box::new(body),
            is_volatile: false,
        }
    }

    pub(crate) fn call<'a>(&self, values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
        (self.body)(values, context)
    }
}

impl fmt::Debug for Function {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Function").finish_non_exhaustive()
    }
}

impl<'a> Call<'a> {
    fn constant_text(&self, index: usize) -> Option<&'a str> {
        match self.constants.get(index) {
            Some(Some(Val::String(text))) => Some(text),
            _ => None,
        }
    }

    /// Returns an argument that must be a string literal, so that it is compiled once and no record can choose it.
    fn literal(&self, index: usize, what: &str) -> Result<&'a str, String> {
        self.constant_text(index)
            .ok_or_else(|| format!("the {what} of `{}` must be text in quotes", self.name))
    }
}

fn round<'a>(values: &[Val<'a>], _: &Context<'_>) -> Outcome<'a> {
    match (
        decimals::from_number(&values[0]),
        values.get(1).unwrap_or(&Val::Int(0)),
    ) {
        (Some(number), Val::Int(scale)) => decimals::round(&*number?, *scale).map(Val::decimal),
        _ => Err(Problem::types(values)),
    }
}

fn signer(call: &Call<'_>) -> Result<Function, String> {
    let secret = call.hmac_secret.filter(|secret| !secret.is_empty());
    let secret = secret.ok_or("`hmac` needs the key `hmac.secret` of the transform `Compute`")?;
    let key = hmac::Key::new(hmac::HMAC_SHA256, secret.as_bytes());
    Ok(Function::new(move |values, _| {
        let bytes = match values {
            [Val::String(text)] => text.as_bytes(),
            [Val::Bytes(bytes)] => bytes,
            _ => return Err(Problem::types(values)),
        };
        Ok(Val::string(hex::encode(hmac::sign(&key, bytes))))
    }))
}
