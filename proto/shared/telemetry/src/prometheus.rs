//! Encodes metrics in the Prometheus text exposition format, version 0.0.4.

#[cfg(test)]
mod tests;

use std::fmt::Write as _;

use crate::metrics::{DURATION_BOUNDS, HistogramCounts, Kind, Label, Samples};

/// The `Content-Type` of the exposition format.
pub const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// The output is emitted in chunks of about this size, because it runs to megabytes for a thousand tasks.
const PIECE_BYTES: usize = 64 * 1024;
/// Extra capacity for the line that fills a chunk.
const PIECE_ROOM: usize = 4 * 1024;

/// Writes samples as text.
#[derive(Debug)]
pub struct Text<F> {
    text: String,
    /// The name of the current family.
    name: String,
    /// The current family's `HELP` and `TYPE` lines, held back until its first sample.
    header: String,
    out: F,
}

impl<F: FnMut(String)> Text<F> {
    /// Creates an encoder that calls `out` with each chunk of text.
    pub fn new(out: F) -> Self {
        Self {
            text: String::with_capacity(PIECE_BYTES + PIECE_ROOM),
            name: String::new(),
            header: String::new(),
            out,
        }
    }

    /// Emits the last chunk.
    pub fn finish(mut self) {
        (self.out)(self.text);
    }

    fn line(&mut self, suffix: &str, labels: &[Label<'_>], bound: Option<&str>, value: f64) {
        if !self.header.is_empty() {
            self.text.push_str(&self.header);
            self.header.clear();
        }

        self.text.push_str(&self.name);
        self.text.push_str(suffix);

        let mut separator = '{';
        for (key, label) in labels {
            self.text.push(separator);
            self.text.push_str(key);
            self.text.push_str("=\"");
            escape(&mut self.text, label, true);
            self.text.push('"');
            separator = ',';
        }
        if let Some(bound) = bound {
            self.text.push(separator);
            self.text.push_str("le=\"");
            self.text.push_str(bound);
            self.text.push('"');
            separator = ',';
        }
        if separator == ',' {
            self.text.push('}');
        }

        self.text.push(' ');
        write_number(&mut self.text, value);
        self.text.push('\n');

        if self.text.len() >= PIECE_BYTES {
            let next = String::with_capacity(PIECE_BYTES + PIECE_ROOM);
            (self.out)(std::mem::replace(&mut self.text, next));
        }
    }
}

impl<F: FnMut(String)> Samples for Text<F> {
    fn family(&mut self, name: &str, kind: Kind, help: &str) {
        name.clone_into(&mut self.name);
        self.header.clear();
        let kind = match kind {
            Kind::Counter => "counter",
            Kind::Gauge => "gauge",
            Kind::Histogram => "histogram",
            Kind::Untyped => "untyped",
        };
        self.header.push_str("# HELP ");
        self.header.push_str(name);
        self.header.push(' ');
        escape(&mut self.header, help, false);
        // Writing to a string does not fail.
        let _written = writeln!(self.header, "\n# TYPE {name} {kind}");
    }

    fn sample(&mut self, labels: &[Label<'_>], value: f64) {
        self.line("", labels, None, value);
    }

    fn histogram(&mut self, labels: &[Label<'_>], counts: &HistogramCounts) {
        let mut up_to = 0;
        for (bound, count) in DURATION_BOUNDS.iter().zip(&counts.counts) {
            up_to += count;
            self.line(
                "_bucket",
                labels,
                Some(&bound.to_string()),
                crate::metrics::number(up_to),
            );
        }
        let total = crate::metrics::number(counts.total());
        self.line("_bucket", labels, Some("+Inf"), total);
        self.line("_sum", labels, None, counts.sum);
        self.line("_count", labels, None, total);
    }
}

/// Escapes a label value or help text. Only label values are quoted, so only they need `"` escaped.
fn escape(out: &mut String, text: &str, is_label: bool) {
    let mut rest = text;
    while let Some(at) = rest.find(['\\', '\n', '"']) {
        let (before, from) = rest.split_at(at);
        out.push_str(before);
        let mut characters = from.chars();
        match characters.next() {
            Some('\\') => out.push_str("\\\\"),
            Some('\n') => out.push_str("\\n"),
            Some('"') if is_label => out.push_str("\\\""),
            other => out.extend(other),
        }
        rest = characters.as_str();
    }
    out.push_str(rest);
}

fn write_number(out: &mut String, value: f64) {
    if value.is_nan() {
        out.push_str("NaN");
    } else if value.is_infinite() {
        out.push_str(if value > 0.0 { "+Inf" } else { "-Inf" });
    } else {
        let _written = write!(out, "{value}");
    }
}
