//! Metrics, as families of samples. Code reports its values to a [`Samples`] sink, which encodes them either as
//! Prometheus text ([`crate::prometheus`]) or as OTLP.

mod export;
mod histogram;
mod otlp;
pub mod process;

use std::borrow::Cow;

pub(crate) use export::MetricExport;
pub use export::export;
pub use histogram::{DURATION_BOUNDS, Histogram, HistogramCounts};

/// The type of a metric family.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind {
    /// A value that only increases, except on restart.
    Counter,
    /// A value that can increase and decrease.
    Gauge,
    /// A distribution of durations.
    Histogram,
    /// A value of unknown type.
    Untyped,
}

/// Name and value of a label.
pub type Label<'a> = (&'static str, Cow<'a, str>);

/// Receives metric families, one at a time.
pub trait Samples {
    /// Starts a family, to which the following samples belong. A family without samples is omitted. Use each name only
    /// once.
    fn family(&mut self, name: &str, kind: Kind, help: &str);

    /// Adds a sample to the current family. NaN is valid, for example as the average of no values.
    fn sample(&mut self, labels: &[Label<'_>], value: f64);

    /// Adds a histogram to the current family, which must be of kind [`Kind::Histogram`].
    fn histogram(&mut self, labels: &[Label<'_>], counts: &HistogramCounts);
}

/// Converts a count to a sample value. Counts above 2^53 lose precision.
#[expect(clippy::cast_precision_loss, reason = "the loss is documented")]
pub fn number(count: u64) -> f64 {
    count as f64
}

/// Like [`number`], for a `usize`.
pub fn length(count: usize) -> f64 {
    number(u64::try_from(count).unwrap_or(u64::MAX))
}
