//! Text that matches a pattern and also has a given length.

use std::ops::Range;

use rand::RngExt;
use rand::rngs::SmallRng;
use rand::seq::IndexedRandom;

use super::Text;

/// How often to try for the wanted length. With a pattern such as `(a|bbbb)+`, a random choice can be a dead end.
const ATTEMPTS: usize = 16;

/// The minimum and maximum length in characters; `usize::MAX` means unlimited.
#[derive(Clone, Copy)]
struct Bounds {
    min: usize,
    max: usize,
}

impl Bounds {
    fn exactly(count: usize) -> Self {
        Self {
            min: count,
            max: count,
        }
    }

    fn plus(self, other: Self) -> Self {
        Self {
            min: self.min.saturating_add(other.min),
            max: self.max.saturating_add(other.max),
        }
    }

    fn times(self, count: Self) -> Self {
        Self {
            min: self.min.saturating_mul(count.min),
            max: self.max.saturating_mul(count.max),
        }
    }

    /// Returns the bounds that remain for one part if the other parts take `others`.
    fn without(self, others: Self) -> Self {
        Self {
            min: self.min.saturating_sub(others.max),
            max: self.max.saturating_sub(others.min),
        }
    }

    fn overlaps(self, other: Self) -> bool {
        self.min <= other.max && other.min <= self.max
    }
}

impl Text {
    /// Generates text that always matches the pattern. The length is best effort, since the pattern may not allow it.
    pub(crate) fn generate_with_length(&self, length: &Range<usize>, random: &mut SmallRng) -> String {
        let wanted = Bounds {
            min: length.start,
            max: length.end - 1,
        };
        let mut out = String::new();
        for _ in 0..ATTEMPTS {
            out.clear();
            if length.contains(&self.fit(wanted, &mut out, random)) || !self.bounds().overlaps(wanted) {
                break;
            }
        }
        out
    }

    fn bounds(&self) -> Bounds {
        match self {
            Self::Literal(text) => Bounds::exactly(text.chars().count()),
            Self::Class(_) => Bounds::exactly(1),
            Self::Repeat { count, is_open, part } => part.bounds().times(Bounds {
                min: count.start,
                max: if *is_open { usize::MAX } else { count.end - 1 },
            }),
            Self::Sequence(parts) => total(parts),
            Self::Either(parts) => {
                let widest = parts.iter().map(Self::bounds).reduce(|one, other| Bounds {
                    min: one.min.min(other.min),
                    max: one.max.max(other.max),
                });
                widest.unwrap_or(Bounds::exactly(0))
            }
        }
    }

    /// Appends text and returns its number of characters.
    fn fit(&self, wanted: Bounds, out: &mut String, random: &mut SmallRng) -> usize {
        let mut written = 0;
        match self {
            Self::Literal(_) | Self::Class(_) => {
                self.append(out, random);
                written = self.bounds().min;
            }
            Self::Repeat { count, is_open, part } => {
                let each = part.bounds();
                let limit = if *is_open { usize::MAX } else { count.end - 1 };
                let least = wanted.min.div_ceil(each.max.max(1)).clamp(count.start, limit);
                let most = wanted.max.checked_div(each.min).unwrap_or(count.end - 1);
                for left in (0..random.random_range(least..=most.clamp(least, limit))).rev() {
                    let others = each.times(Bounds::exactly(left)).plus(Bounds::exactly(written));
                    written += part.fit(wanted.without(others), out, random);
                }
            }
            Self::Sequence(parts) => {
                for (index, part) in parts.iter().enumerate() {
                    let others = total(&parts[index + 1..]).plus(Bounds::exactly(written));
                    written += part.fit(wanted.without(others), out, random);
                }
            }
            Self::Either(parts) => {
                let fitting: Vec<_> = parts
                    .iter()
                    .filter(|part| part.bounds().overlaps(wanted))
                    .collect();
                let chosen = fitting.choose(random).copied().or_else(|| parts.choose(random));
                written = chosen.map_or(0, |part| part.fit(wanted, out, random));
            }
        }
        written
    }
}

fn total(parts: &[Text]) -> Bounds {
    parts
        .iter()
        .map(Text::bounds)
        .fold(Bounds::exactly(0), Bounds::plus)
}
