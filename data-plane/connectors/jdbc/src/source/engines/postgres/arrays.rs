//! Decodes the binary array format: the dimensions, followed by all elements in sequence.

use towpath_connect::Value;
use towpath_sql_client::error::FieldError;

use crate::source::types::Target;

const BROKEN: FieldError = FieldError::Unfit("an array that cannot be read");

/// Decodes an array into nested lists. `element` decodes one element.
pub(super) fn decode(
    mut bytes: &[u8],
    target: &Target,
    element: impl Fn(&[u8], &Target) -> Result<Value, FieldError>,
) -> Result<Value, FieldError> {
    let dimensions = number(&mut bytes)?;
    // Skip the has-nulls flag and the element type, which are not needed.
    number(&mut bytes)?;
    number(&mut bytes)?;
    if dimensions == 0 {
        return Ok(Value::Array(Vec::new()));
    }
    let mut lengths = Vec::new();
    for _ in 0..dimensions {
        lengths.push(number(&mut bytes)?);
        let _first_index = number(&mut bytes)?;
    }
    let value = nested(&mut bytes, &lengths, target, &element)?;
    if bytes.is_empty() { Ok(value) } else { Err(BROKEN) }
}

pub(super) fn dimensions(mut bytes: &[u8]) -> Option<u8> {
    number(&mut bytes).ok()?.try_into().ok()
}

fn nested(
    bytes: &mut &[u8],
    lengths: &[i32],
    target: &Target,
    element: &impl Fn(&[u8], &Target) -> Result<Value, FieldError>,
) -> Result<Value, FieldError> {
    match (lengths.split_first(), target) {
        (Some((length, inner)), Target::Array(target)) => {
            let values = (0..*length).map(|_| nested(bytes, inner, target, element));
            values.collect::<Result<_, _>>().map(Value::Array)
        }
        (None, target) if !matches!(target, Target::Array(_)) => {
            let length = number(bytes)?;
            if length < 0 {
                return Ok(Value::Null);
            }
            let length = usize::try_from(length).map_err(|_| BROKEN)?;
            let (value, rest) = bytes.split_at_checked(length).ok_or(BROKEN)?;
            *bytes = rest;
            element(value, target)
        }
        _ => Err(FieldError::Unfit(
            "an array with another number of dimensions than was declared",
        )),
    }
}

fn number(bytes: &mut &[u8]) -> Result<i32, FieldError> {
    let (first, rest) = bytes.split_first_chunk().ok_or(BROKEN)?;
    *bytes = rest;
    Ok(i32::from_be_bytes(*first))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wire(lengths: &[i32], elements: &[Option<u8>]) -> Vec<u8> {
        let mut numbers = vec![i32::try_from(lengths.len()).unwrap(), 0, 18];
        numbers.extend(lengths.iter().flat_map(|length| [*length, 1]));
        let mut bytes: Vec<u8> = numbers.iter().flat_map(|number| number.to_be_bytes()).collect();
        for element in elements {
            match element {
                Some(element) => bytes.extend([0, 0, 0, 1, *element]),
                None => bytes.extend([0xff; 4]),
            }
        }
        bytes
    }

    fn read(bytes: &[u8], depth: u8) -> Result<Value, FieldError> {
        let target = (0..depth).fold(Target::Int8, |inner, _| Target::Array(Box::new(inner)));
        decode(bytes, &target, |bytes, _| Ok(Value::Int8(bytes[0].cast_signed())))
    }

    #[test]
    fn arrays_decode_to_lists_with_the_declared_dimensions() {
        let one = |n| Value::Int8(n);
        let flat = wire(&[3], &[Some(1), None, Some(3)]);
        assert_eq!(
            read(&flat, 1).unwrap(),
            Value::Array(vec![one(1), Value::Null, one(3)])
        );
        let square = wire(&[2, 1], &[Some(1), Some(2)]);
        let row = |n| Value::Array(vec![one(n)]);
        assert_eq!(read(&square, 2).unwrap(), Value::Array(vec![row(1), row(2)]));
        assert_eq!(read(&wire(&[], &[]), 2).unwrap(), Value::Array(Vec::new()));
    }

    #[test]
    fn array_with_wrong_dimensions_or_length_is_rejected() {
        let square = wire(&[1, 1], &[Some(1)]);
        assert!(read(&square, 1).is_err() && read(&square, 3).is_err());
        let flat = wire(&[2], &[Some(1), Some(2)]);
        assert_eq!(read(&flat[..flat.len() - 1], 1), Err(BROKEN));
        assert_eq!(read(&[&flat[..], &[0]].concat(), 1), Err(BROKEN));
    }
}
