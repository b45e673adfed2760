//! The function `toJson`.

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

use super::conversions::to_text;
use crate::context::Context;
use crate::fault::Problem;
use crate::val::{Outcome, Val};

/// A null stays null, and does not become the text `null`.
pub(super) fn to_json<'a>(values: &[Val<'a>], context: &Context<'_>) -> Outcome<'a> {
    match &values[0] {
        Val::Null => Ok(Val::Null),
        value => Ok(Val::string(convert(value, context)?.to_string())),
    }
}

fn convert(value: &Val<'_>, context: &Context<'_>) -> Result<Json, Problem> {
    Ok(match value {
        Val::Null => Json::Null,
        Val::Bool(value) => (*value).into(),
        Val::Int(_) | Val::Uint(_) | Val::Double(_) | Val::Decimal(_) => {
            let number = to_text(value, context)?.parse();
            Json::Number(number.map_err(|_| Problem::Invalid("got NaN or infinity, which JSON lacks"))?)
        }
        Val::Bytes(bytes) => {
            context.count_bytes(bytes.len())?;
            STANDARD.encode(bytes).into()
        }
        Val::List(list) => {
            let elements = list.iter(context).map(|element| convert(&element?, context));
            Json::Array(elements.collect::<Result<_, _>>()?)
        }
        Val::Map(map) => {
            let member = |(key, value)| Ok((to_text(&key, context)?, convert(&value, context)?));
            Json::Object(
                map.entries(context)?
                    .into_iter()
                    .map(member)
                    .collect::<Result<_, Problem>>()?,
            )
        }
        Val::String(_) | Val::Timestamp(_) | Val::Duration(_) | Val::Type(_) => {
            to_text(value, context)?.into()
        }
    })
}
