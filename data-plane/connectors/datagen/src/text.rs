//! Random text that matches a regular expression.

mod length;

use std::ops::{Range, RangeInclusive};

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;
use regex_syntax::hir::{Class, ClassUnicode, ClassUnicodeRange, Hir, HirKind};

use crate::dialect;
use crate::generator::times;

/// How many repetitions `*`, `+` and `{n,}` add at most.
const OPEN_REPETITIONS: u32 = 10;

#[derive(Debug)]
pub(crate) enum Text {
    Literal(String),
    Class(Vec<RangeInclusive<char>>),
    Repeat {
        count: Range<usize>,
        /// Whether the repetition has no upper limit, in which case the `length` annotation may exceed `count`.
        is_open: bool,
        part: Box<Text>,
    },
    Sequence(Vec<Text>),
    Either(Vec<Text>),
}

impl Text {
    pub(crate) fn letters(length: Range<usize>) -> Self {
        Self::Repeat {
            count: length,
            is_open: false,
            part: Box::new(Self::Class(vec!['a'..='z', 'A'..='Z'])),
        }
    }

    pub(crate) fn matching(pattern: &str) -> Result<Self, String> {
        let parsed = regex_syntax::parse(&dialect::translate(pattern))
            .map_err(|cause| format!("`regex` is not valid: {cause}"))?;
        // Prefer printable ASCII for an ASCII pattern: users do not expect `\d` or `.` to generate arbitrary Unicode.
        let last = if pattern.is_ascii() { '~' } else { char::MAX };
        let preferred = ClassUnicode::new([ClassUnicodeRange::new(' ', last)]);
        Self::from_hir(&parsed, &preferred)
            .ok_or_else(|| "`regex` has a class that matches no character".to_owned())
    }

    fn from_hir(pattern: &Hir, preferred: &ClassUnicode) -> Option<Self> {
        let all = |parts: &[Hir]| {
            parts
                .iter()
                .map(|part| Self::from_hir(part, preferred))
                .collect::<Option<_>>()
        };

        Some(match pattern.kind() {
            HirKind::Empty | HirKind::Look(_) => Self::Literal(String::new()),
            HirKind::Literal(literal) => Self::Literal(String::from_utf8_lossy(&literal.0).into_owned()),
            HirKind::Class(Class::Unicode(class)) => Self::class(class, preferred)?,
            HirKind::Class(Class::Bytes(class)) => Self::class(&class.to_unicode_class()?, preferred)?,
            HirKind::Repetition(repeat) => {
                let max = repeat.max.unwrap_or(repeat.min.saturating_add(OPEN_REPETITIONS));
                Self::Repeat {
                    count: repeat.min as usize..max as usize + 1,
                    is_open: repeat.max.is_none(),
                    part: Box::new(Self::from_hir(&repeat.sub, preferred)?),
                }
            }
            HirKind::Capture(group) => Self::from_hir(&group.sub, preferred)?,
            HirKind::Concat(parts) => Self::Sequence(all(parts)?),
            HirKind::Alternation(parts) => Self::Either(all(parts)?),
        })
    }

    fn class(class: &ClassUnicode, preferred: &ClassUnicode) -> Option<Self> {
        let mut narrowed = class.clone();
        narrowed.intersect(preferred);
        let class = [&narrowed, class]
            .into_iter()
            .find(|class| !class.ranges().is_empty())?;
        Some(Self::Class(
            class.iter().map(|range| range.start()..=range.end()).collect(),
        ))
    }

    pub(crate) fn generate(&self, random: &mut SmallRng) -> String {
        let mut out = String::new();
        self.append(&mut out, random);
        out
    }

    fn append(&self, out: &mut String, random: &mut SmallRng) {
        match self {
            Self::Literal(text) => out.push_str(text),
            Self::Class(ranges) => {
                let range = ranges.choose_weighted(random, |range| range.size_hint().0);
                out.push(random.random_range(range.expect("a class is not empty").clone()));
            }
            Self::Repeat { count, part, .. } => times(count, random).for_each(|_| part.append(out, random)),
            Self::Sequence(parts) => parts.iter().for_each(|part| part.append(out, random)),
            Self::Either(parts) => parts[random.random_range(0..parts.len())].append(out, random),
        }
    }

    pub(crate) fn max_bytes(&self) -> usize {
        match self {
            Self::Literal(text) => text.len().max(1),
            Self::Class(ranges) => ranges.last().map_or(1, |range| range.end().len_utf8()),
            Self::Repeat { count, part, .. } => part.max_bytes().saturating_mul(count.end - 1),
            Self::Sequence(parts) => parts.iter().map(Self::max_bytes).fold(0, usize::saturating_add),
            Self::Either(parts) => parts.iter().map(Self::max_bytes).max().unwrap_or(1),
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn text_matches_its_pattern(pattern in r"((a|é|\.|\\d|\[\^b-y\]|\(x\|yz\))(\*|\+|\?|\{2,4\})?){0,5}", seed: u64) {
            let text = super::Text::matching(&pattern).unwrap();
            let generated = text.generate(&mut rand::SeedableRng::seed_from_u64(seed));
            let whole = regex::Regex::new(&format!("^{pattern}$")).unwrap();
            prop_assert!(whole.is_match(&generated) && generated.len() <= text.max_bytes(), "{}", generated);
        }

        #[test]
        fn text_has_the_wanted_length(pattern in r"((é|a\?|\(x\|yz\))(\*|\{1,2\})?){0,3}", length in 12..200_usize, seed: u64) {
            let pattern = pattern.replace("a?", "(a?)") + "[0-9]+";
            let text = super::Text::matching(&pattern).unwrap();
            let generated = text.generate_with_length(&(length..length + 1), &mut rand::SeedableRng::seed_from_u64(seed));
            prop_assert!(regex::Regex::new(&format!("^{pattern}$")).unwrap().is_match(&generated), "{}", generated);
            prop_assert_eq!(generated.chars().count(), length);
        }
    }
}
