//! The servers' character sets, and their conversion to UTF-8.

mod tables;

use std::borrow::Cow;
use std::fmt;

use self::tables::Scheme;
use crate::error::Error;

/// Each character set, with the ids of its collations below 101.
const CHARSETS: [(&str, Scheme, &[u16]); 41] = [
    ("utf8mb4", Scheme::Utf8, &[45, 46]),
    ("utf8mb3", Scheme::Utf8, &[33, 76, 83]),
    ("latin1", Scheme::SingleByte, &[5, 8, 15, 31, 47, 48, 49, 94]),
    ("ascii", Scheme::SingleByte, &[11, 65]),
    ("binary", Scheme::Binary, &[63]),
    ("ucs2", Scheme::Utf16, &[35, 90]),
    ("utf16", Scheme::Utf16, &[54, 55]),
    ("utf16le", Scheme::Utf16Le, &[56, 62]),
    ("utf32", Scheme::Utf32, &[60, 61]),
    ("big5", Scheme::Big5, &[1, 84]),
    ("cp932", Scheme::ShiftJis, &[95, 96]),
    ("eucjpms", Scheme::EucJp, &[97, 98]),
    ("euckr", Scheme::EucKr, &[19, 85]),
    ("gb18030", Scheme::Gb18030, &[]),
    ("gb2312", Scheme::Gbk, &[24, 86]),
    ("gbk", Scheme::Gbk, &[28, 87]),
    ("sjis", Scheme::ShiftJis, &[13, 88]),
    ("ujis", Scheme::EucJp, &[12, 91]),
    ("armscii8", Scheme::SingleByte, &[32, 64]),
    ("cp1250", Scheme::SingleByte, &[26, 34, 44, 66, 99]),
    ("cp1251", Scheme::SingleByte, &[14, 23, 50, 51, 52]),
    ("cp1256", Scheme::SingleByte, &[57, 67]),
    ("cp1257", Scheme::SingleByte, &[29, 58, 59]),
    ("cp850", Scheme::SingleByte, &[4, 80]),
    ("cp852", Scheme::SingleByte, &[40, 81]),
    ("cp866", Scheme::SingleByte, &[36, 68]),
    ("dec8", Scheme::SingleByte, &[3, 69]),
    ("geostd8", Scheme::SingleByte, &[92, 93]),
    ("greek", Scheme::SingleByte, &[25, 70]),
    ("hebrew", Scheme::SingleByte, &[16, 71]),
    ("hp8", Scheme::SingleByte, &[6, 72]),
    ("keybcs2", Scheme::SingleByte, &[37, 73]),
    ("koi8r", Scheme::SingleByte, &[7, 74]),
    ("koi8u", Scheme::SingleByte, &[22, 75]),
    ("latin2", Scheme::SingleByte, &[2, 9, 21, 27, 77]),
    ("latin5", Scheme::SingleByte, &[30, 78]),
    ("latin7", Scheme::SingleByte, &[20, 41, 42, 79]),
    ("macce", Scheme::SingleByte, &[38, 43]),
    ("macroman", Scheme::SingleByte, &[39, 53]),
    ("swe7", Scheme::SevenBit, &[10, 82]),
    ("tis620", Scheme::SingleByte, &[18, 89]),
];

/// The name of the character set that a collation of MySQL or MariaDB belongs to.
pub fn charset_of_collation(id: u16) -> Option<&'static str> {
    Some(match id {
        224..=247 | 255..=323 | 608..=611 | 2304..=2559 => "utf8mb4",
        192..=223 | 576..=579 | 2048..=2303 => "utf8mb3",
        128..=159 | 640..=642 | 2560..=2815 => "ucs2",
        101..=124 | 672..=674 | 2816..=3071 => "utf16",
        160..=183 | 736..=738 | 3072..=3327 => "utf32",
        248..=250 => "gb18030",
        // MariaDB's variants without padding.
        1024..=1535 => return charset_of_collation(id - 1024),
        _ => CHARSETS.iter().find(|(_, _, ids)| ids.contains(&id))?.0,
    })
}

/// A character set in which a server stores text.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Charset {
    /// The index in `CHARSETS`.
    index: usize,
    scheme: Scheme,
}

impl fmt::Debug for Charset {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl Charset {
    /// Finds a character set by the server's name for it, in any case. `binary` is not text, and gives `None`.
    pub fn named(name: &str) -> Option<Self> {
        let name = if name.eq_ignore_ascii_case("utf8") {
            "utf8mb3"
        } else {
            name
        };
        let index = CHARSETS
            .iter()
            .position(|known| known.0.eq_ignore_ascii_case(name))?;
        let scheme = CHARSETS[index].1;
        (scheme != Scheme::Binary).then_some(Self { index, scheme })
    }

    pub(crate) fn from_collation(id: u16) -> Option<Self> {
        Self::named(charset_of_collation(id)?)
    }

    pub fn name(self) -> &'static str {
        CHARSETS[self.index].0
    }

    /// Whether a column in this character set can store the character.
    pub fn can_encode(self, character: char) -> bool {
        match self.scheme {
            _ if matches!(self.name(), "utf8mb3" | "ucs2") => character.len_utf16() == 1,
            Scheme::Binary
            | Scheme::Utf8
            | Scheme::Utf16
            | Scheme::Utf16Le
            | Scheme::Utf32
            | Scheme::Gb18030 => true,
            _ => tables::table(self).contains(&character),
        }
    }

    /// Converts text as the server does, so a character without a Unicode equivalent becomes `?`. The result is borrowed
    /// only if it has the same bytes.
    ///
    /// # Errors
    /// If the bytes are not well-formed in this character set, or contain an unpaired surrogate.
    #[inline]
    pub fn decode(self, bytes: &[u8]) -> Result<Cow<'_, str>, Error> {
        let text = match self.scheme {
            Scheme::Utf8 | Scheme::Binary => str::from_utf8(bytes).ok().map(Cow::Borrowed),
            Scheme::Utf16 => String::from_utf16be(bytes).ok().map(Cow::Owned),
            Scheme::Utf16Le => String::from_utf16le(bytes).ok().map(Cow::Owned),
            Scheme::Utf32 => decode_utf32(bytes).map(Cow::Owned),
            scheme if scheme != Scheme::SevenBit && bytes.is_ascii() => {
                str::from_utf8(bytes).ok().map(Cow::Borrowed)
            }
            _ => tables::decode(self, bytes).map(Cow::Owned),
        };
        text.ok_or_else(|| {
            Error::permanent(format!(
                "the text is not valid in the character set {}",
                self.name()
            ))
        })
    }
}

fn decode_utf32(bytes: &[u8]) -> Option<String> {
    let (units, []) = bytes.as_chunks() else {
        return None;
    };
    units
        .iter()
        .map(|unit| char::from_u32(u32::from_be_bytes(*unit)))
        .collect()
}
