//! The keys in the offset of an incremental snapshot. Debezium stores each as a serialized Java `Object[]`, in hexadecimal.

use uuid::Uuid;

use crate::modes::hex;

/// The serialized `null`, with which Debezium starts at the beginning of a table.
pub const NULL: &str = "aced000570";

const HEADER: [u8; 4] = [0xac, 0xed, 0, 5];
const TAG_NULL: u8 = 0x70;
const TAG_REFERENCE: u8 = 0x71;
const TAG_CLASS: u8 = 0x72;
const TAG_OBJECT: u8 = 0x73;
const TAG_STRING: u8 = 0x74;
const TAG_ARRAY: u8 = 0x75;
const TAG_END: u8 = 0x78;
const SERIALIZABLE: u8 = 2;
const FIRST_HANDLE: u32 = 0x7e_0000;

/// The Java class of a key column's values.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum JavaType {
    Integer,
    Long,
    String,
    Uuid,
}

/// A class's name, its `serialVersionUID`, and the type code and name of each field.
struct Class(&'static str, u64, &'static [(u8, &'static str)]);

const ARRAY: Class = Class("[Ljava.lang.Object;", 0x90ce_589f_1073_296c, &[]);
const NUMBER: Class = Class("java.lang.Number", 0x86ac_951d_0b94_e08b, &[]);
const INTEGER: Class = Class("java.lang.Integer", 0x12e2_a0a4_f781_8738, &[(b'I', "value")]);
const LONG: Class = Class("java.lang.Long", 0x3b8b_e490_cc8f_23df, &[(b'J', "value")]);
const UUID: Class = Class(
    "java.util.UUID",
    0xbc99_03f7_986d_852f,
    &[(b'J', "leastSigBits"), (b'J', "mostSigBits")],
);

/// Serializes a key from the text of its columns. Returns `None` if a value does not fit its type.
pub fn encode(types: &[JavaType], values: &[String]) -> Option<String> {
    let mut out = Vec::from(HEADER);
    put_class(&mut out, TAG_ARRAY, &[ARRAY])?;
    out.extend(u32::try_from(values.len()).ok()?.to_be_bytes());

    for (index, text) in values.iter().enumerate() {
        match types.get(index)? {
            JavaType::Integer => {
                put_class(&mut out, TAG_OBJECT, &[INTEGER, NUMBER])?;
                out.extend(text.parse::<i32>().ok()?.to_be_bytes());
            }
            JavaType::Long => {
                put_class(&mut out, TAG_OBJECT, &[LONG, NUMBER])?;
                out.extend(text.parse::<i64>().ok()?.to_be_bytes());
            }
            JavaType::Uuid => {
                put_class(&mut out, TAG_OBJECT, &[UUID])?;
                let (most, least) = Uuid::try_parse(text).ok()?.as_u64_pair();
                out.extend([least, most].into_iter().flat_map(u64::to_be_bytes));
            }
            JavaType::String => {
                out.push(TAG_STRING);
                put_text(&mut out, text)?;
            }
        }
    }

    Some(hex(&out))
}

fn put_class(out: &mut Vec<u8>, tag: u8, ancestry: &[Class]) -> Option<()> {
    out.push(tag);
    for Class(name, version, fields) in ancestry {
        out.push(TAG_CLASS);
        put_text(out, name)?;
        out.extend(version.to_be_bytes());
        out.extend([SERIALIZABLE, 0, u8::try_from(fields.len()).ok()?]);
        for (code, name) in *fields {
            out.push(*code);
            put_text(out, name)?;
        }
        out.push(TAG_END);
    }
    out.push(TAG_NULL);
    Some(())
}

/// Appends a string, or returns `None` if it contains NUL or a character outside the basic plane, for which Java's
/// modified UTF-8 differs from UTF-8.
fn put_text(out: &mut Vec<u8>, text: &str) -> Option<()> {
    if text
        .chars()
        .any(|character| character == '\0' || character.len_utf16() > 1)
    {
        return None;
    }
    out.extend(u16::try_from(text.len()).ok()?.to_be_bytes());
    out.extend(text.as_bytes());
    Some(())
}

/// Returns the text of a key's columns, or `None` if the key is null or has a value of another type.
pub fn decode(digits: &str) -> Option<Vec<String>> {
    let byte = |index: usize| u8::from_str_radix(digits.get(index..index + 2)?, 16).ok();
    let bytes: Vec<u8> = (0..digits.len()).step_by(2).map(byte).collect::<Option<_>>()?;
    let mut reader = Reader {
        rest: bytes.strip_prefix(&HEADER)?.strip_prefix(&[TAG_ARRAY])?,
        handles: Vec::new(),
    };
    reader.class()?;
    reader.handles.push(String::new());
    let count = u32::from_be_bytes(reader.take()?);
    (0..count).map(|_| reader.value()).collect()
}

struct Reader<'a> {
    rest: &'a [u8],
    /// The name of each class and the text of each value so far, to which the stream can refer.
    handles: Vec<String>,
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let (bytes, rest) = self.rest.split_first_chunk()?;
        self.rest = rest;
        Some(*bytes)
    }

    fn text(&mut self) -> Option<String> {
        let length = u16::from_be_bytes(self.take()?);
        let (text, rest) = self.rest.split_at_checked(length.into())?;
        self.rest = rest;
        String::from_utf8(text.to_vec()).ok()
    }

    fn referenced(&mut self) -> Option<String> {
        let handle = u32::from_be_bytes(self.take()?).checked_sub(FIRST_HANDLE)?;
        self.handles.get(usize::try_from(handle).ok()?).cloned()
    }

    /// Reads the description of a class and its ancestors, and returns its name.
    fn class(&mut self) -> Option<String> {
        let mut first = None;
        loop {
            match self.take::<1>()? {
                [TAG_NULL] => return first,
                [TAG_REFERENCE] => return self.referenced().map(|name| first.unwrap_or(name)),
                [TAG_CLASS] => {}
                _ => return None,
            }
            let name = self.text()?;
            self.handles.push(name.clone());
            first.get_or_insert(name);
            let _version_and_flags = self.take::<9>()?;
            for _ in 0..u16::from_be_bytes(self.take()?) {
                self.take::<1>().filter(|code| matches!(code, [b'I' | b'J']))?;
                self.text()?;
            }
            self.take::<1>().filter(|tag| *tag == [TAG_END])?;
        }
    }

    fn value(&mut self) -> Option<String> {
        let text = match self.take::<1>()? {
            [TAG_REFERENCE] => return self.referenced(),
            [TAG_STRING] => self.text()?,
            [TAG_OBJECT] => match self.class()? {
                name if name == INTEGER.0 => i32::from_be_bytes(self.take()?).to_string(),
                name if name == LONG.0 => i64::from_be_bytes(self.take()?).to_string(),
                name if name == UUID.0 => {
                    let least = u64::from_be_bytes(self.take()?);
                    Uuid::from_u64_pair(u64::from_be_bytes(self.take()?), least).to_string()
                }
                _ => return None,
            },
            _ => return None,
        };
        self.handles.push(text.clone());
        Some(text)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const ID: &str = "00112233-4455-6677-8899-aabbccddeeff";
    /// Written by `ObjectOutputStream` for `{-7, "é", uuid}`.
    const DISTINCT: &str = "aced0005757200135b4c6a6176612e6c616e672e4f626a6563743b90ce589f1073296c020000787000000003737200116a61\
        76612e6c616e672e496e746567657212e2a0a4f781873802000149000576616c7565787200106a6176612e6c616e672e4e75\
        6d62657286ac951d0b94e08b0200007870fffffff9740002c3a97372000e6a6176612e7574696c2e55554944bc9903f7986d\
        852f0200024a000c6c65617374536967426974734a000b6d6f73745369674269747378708899aabbccddeeff001122334455\
        6677";
    /// Written for `{1, 2L, 3, 1}`, with references to classes and to a value.
    const REPEATED: &str = "aced0005757200135b4c6a6176612e6c616e672e4f626a6563743b90ce589f1073296c020000787000000004737200116a61\
        76612e6c616e672e496e746567657212e2a0a4f781873802000149000576616c7565787200106a6176612e6c616e672e4e75\
        6d62657286ac951d0b94e08b0200007870000000017372000e6a6176612e6c616e672e4c6f6e673b8be490cc8f23df020001\
        4a000576616c75657871007e000300000000000000027371007e00020000000371007e0004";

    #[test]
    fn keys_are_read_and_written_as_java_does() {
        let values = ["-7", "é", ID].map(str::to_owned);
        let types = [JavaType::Integer, JavaType::String, JavaType::Uuid];
        assert_eq!(encode(&types, &values).unwrap(), DISTINCT);
        assert_eq!(decode(DISTINCT).unwrap(), values);
        assert_eq!(decode(REPEATED).unwrap(), ["1", "2", "3", "1"]);
        assert_eq!(decode(NULL), None);
        assert!((0..DISTINCT.len()).all(|end| decode(DISTINCT.get(..end).unwrap()).is_none()));
    }
}
