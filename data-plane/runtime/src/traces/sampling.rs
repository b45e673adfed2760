//! Chooses which records start a trace. The distance to the next sampled record is drawn in advance, so an unsampled
//! record costs only a subtraction.

use rand::RngExt;

#[derive(Debug)]
pub(super) struct Sampling {
    ratio: f64,
    /// The number of records to skip before the next sampled one.
    to_skip: u64,
}

impl Sampling {
    pub(super) fn new(ratio: f64) -> Self {
        let mut sampling = Self { ratio, to_skip: 0 };
        sampling.choose();
        sampling
    }

    /// If the next record is not sampled, counts it and returns `true`. Otherwise changes nothing.
    #[inline]
    pub(super) fn skips_next(&mut self) -> bool {
        let is_skipped = self.to_skip > 0;
        self.to_skip -= u64::from(is_skipped);
        is_skipped
    }

    pub(super) fn takes_next(&mut self) -> bool {
        if self.skips_next() {
            return false;
        }
        self.choose();
        true
    }

    /// Draws the number of records to skip from a geometric distribution, so that every record is equally likely to be
    /// sampled.
    fn choose(&mut self) {
        self.to_skip = if self.ratio >= 1.0 {
            0
        } else if self.ratio > 0.0 {
            let chance: f64 = rand::rng().random_range(f64::MIN_POSITIVE..1.0);
            let to_skip = chance.ln() / (-self.ratio).ln_1p();
            #[expect(
                clippy::cast_possible_truncation,
                clippy::cast_sign_loss,
                reason = "neither negative nor needed exactly"
            )]
            let to_skip = to_skip as u64;
            to_skip
        } else {
            u64::MAX
        };
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn taken(ratio: f64) -> usize {
        let mut sampling = Sampling::new(ratio);
        (0..100_000).filter(|_| sampling.takes_next()).count()
    }

    #[test]
    fn records_are_sampled_at_the_configured_ratio() {
        assert_eq!((taken(0.0), taken(1.0)), (0, 100_000));
        // The bounds are nine standard deviations from the mean.
        assert!((700..1_300).contains(&taken(0.01)), "{}", taken(0.01));
        assert!((48_500..51_500).contains(&taken(0.5)));
    }
}
