//! Lookup tables for the character sets that are not Unicode. A table is built on first use, from Latin-1 or from the
//! closest encoding of `encoding_rs`, and corrected by `mappings.txt` where the servers differ from that.

use std::sync::OnceLock;

use encoding_rs::Encoding;

use super::{CHARSETS, Charset};

const MAPPINGS: &str = include_str!("mappings.txt");
const UNMAPPED: char = '?';

static TABLES: [OnceLock<Vec<char>>; CHARSETS.len()] = [const { OnceLock::new() }; CHARSETS.len()];

/// How a character set encodes its characters.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Scheme {
    Binary,
    Utf8,
    Utf16,
    Utf16Le,
    Utf32,
    SingleByte,
    /// A national variant of ASCII, which replaces some of its characters.
    SevenBit,
    Big5,
    EucJp,
    EucKr,
    Gb18030,
    Gbk,
    ShiftJis,
}

impl Scheme {
    fn base(self) -> Option<&'static Encoding> {
        match self {
            Self::Big5 => Some(encoding_rs::BIG5),
            Self::EucJp => Some(encoding_rs::EUC_JP),
            Self::EucKr => Some(encoding_rs::EUC_KR),
            Self::Gb18030 | Self::Gbk => Some(encoding_rs::GB18030),
            Self::ShiftJis => Some(encoding_rs::SHIFT_JIS),
            _ => None,
        }
    }

    /// The size of the character at the start of `bytes`.
    #[inline]
    fn width(self, bytes: &[u8]) -> usize {
        match (self, bytes) {
            (Self::Gb18030, [0x81..=0xFE, b'0'..=b'9', ..]) => 4,
            (Self::EucJp, [0x8F, ..]) => 3,
            (Self::EucJp, [0x8E | 0xA1..=0xFE, ..])
            | (Self::ShiftJis, [0x81..=0x9F | 0xE0..=0xFC, ..])
            | (Self::Big5 | Self::EucKr | Self::Gb18030 | Self::Gbk, [0x81..=0xFE, ..]) => 2,
            _ => 1,
        }
    }
}

/// Returns the character of each code.
pub(super) fn table(charset: Charset) -> &'static [char] {
    TABLES[charset.index].get_or_init(|| build(charset))
}

/// Decodes text. Returns `None` if the last character is incomplete.
pub(super) fn decode(charset: Charset, mut bytes: &[u8]) -> Option<String> {
    let table = table(charset);
    let mut text = String::with_capacity(bytes.len() + bytes.len() / 2);
    while !bytes.is_empty() {
        let (character, rest) = bytes.split_at_checked(charset.scheme.width(bytes))?;
        let code = match *character {
            [only] => Some([0, only]),
            [lead, trail] => Some([lead, trail]),
            [_, lead @ 0xA1..=0xFE, trail] => Some([lead & 0x7F, trail]),
            _ => None,
        };
        text.push(match code {
            Some(code) => *table.get(usize::from(u16::from_be_bytes(code)))?,
            None => convert(charset.scheme.base()?, character),
        });
        bytes = rest;
    }
    Some(text)
}

fn convert(encoding: &'static Encoding, character: &[u8]) -> char {
    let text = encoding.decode_without_bom_handling_and_without_replacement(character);
    text.and_then(|text| text.parse().ok()).unwrap_or(UNMAPPED)
}

fn build(charset: Charset) -> Vec<char> {
    let mut table: Vec<char> = match charset.scheme.base() {
        None => (0..=u8::MAX).map(char::from).collect(),
        Some(encoding) => (0..=u16::MAX)
            .map(|code| match code.to_be_bytes() {
                [0, only] => convert(encoding, &[only]),
                [lead @ ..0x80, trail] => convert(encoding, &[0x8F, lead | 0x80, trail]),
                pair => convert(encoding, &pair),
            })
            .collect(),
    };
    let lines = MAPPINGS.lines().filter_map(|line| line.split_once(' '));
    for (_, runs) in lines.filter(|(name, _)| *name == charset.name()) {
        for run in runs.split(' ') {
            apply(&mut table, run);
        }
    }
    table
}

/// Applies one run of corrections from `mappings.txt`. The tests compare every table with the servers, so they detect
/// an invalid run.
fn apply(table: &mut [char], run: &str) -> Option<()> {
    let (codes, target) = run.split_once('=')?;
    let (first, last) = codes.split_once('-').unwrap_or((codes, codes));
    let codes = usize::from_str_radix(first, 16).ok()?..=usize::from_str_radix(last, 16).ok()?;
    let entries = table.get_mut(codes)?;
    if target == "?" {
        entries.fill(UNMAPPED);
    } else {
        let start = char::from_u32(u32::from_str_radix(target, 16).ok()?)?;
        for (entry, character) in entries.iter_mut().zip(start..=char::MAX) {
            *entry = character;
        }
    }
    Some(())
}
