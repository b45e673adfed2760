//! A span's identity within its trace, and its encoding in the headers of <https://www.w3.org/TR/trace-context/>.
//!
//! The headers are parsed here because OpenTelemetry's propagator would add half the cost of processing a record, and
//! in some topics every record has them.

use std::num::{NonZeroU64, NonZeroU128};
use std::sync::Arc;

use rand::RngExt as _;

/// The length of `00-TRACE-SPAN-FLAGS`, where the parts have 32, 16 and 2 hexadecimal digits.
const TRACEPARENT_LENGTH: usize = 55;
/// The maximum length of a propagated `tracestate`. The W3C specification asks that at least this many characters be
/// supported.
const MAX_TRACESTATE_LENGTH: usize = 512;
const SAMPLED: u8 = 1;

/// Identifies a span, its parent and its trace.
#[derive(Clone, Debug)]
pub struct TraceContext {
    pub(super) trace_id: NonZeroU128,
    pub(super) span: SpanId,
    pub(super) parent: Option<SpanId>,
    is_sampled: bool,
    state: Option<Arc<str>>,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SpanId {
    pub(super) id: NonZeroU64,
    /// Whether the ID was read from a header.
    pub(super) is_remote: bool,
}

impl TraceContext {
    /// Creates the context for the root span of a new trace.
    pub fn root() -> Self {
        Self {
            trace_id: rand::rng().random(),
            span: SpanId::random(),
            parent: None,
            is_sampled: true,
            state: None,
        }
    }

    /// Creates the context for a new child span.
    #[must_use]
    pub fn child(&self) -> Self {
        Self {
            span: SpanId::random(),
            parent: Some(self.span),
            ..self.clone()
        }
    }

    /// Parses a `traceparent` header. Returns `None` if it is invalid under the W3C specification.
    pub fn from_traceparent(text: &[u8]) -> Option<Self> {
        let (known, rest) = text.trim_ascii().split_first_chunk::<TRACEPARENT_LENGTH>()?;
        let [version] = from_hex(&known[..2])?;
        // Later versions may add fields.
        let is_complete = rest.is_empty() || (version > 0 && rest[0] == b'-');
        if version == u8::MAX || !is_complete || [known[2], known[35], known[52]] != *b"---" {
            return None;
        }
        let [flags] = from_hex(&known[53..])?;
        Some(Self {
            trace_id: NonZeroU128::new(u128::from_be_bytes(from_hex(&known[3..35])?))?,
            span: SpanId {
                id: NonZeroU64::new(u64::from_be_bytes(from_hex(&known[36..52])?))?,
                is_remote: true,
            },
            parent: None,
            is_sampled: flags & SAMPLED != 0,
            state: None,
        })
    }

    /// Attaches a `tracestate` header, which is opaque and propagated unchanged. A value that is too long or not
    /// printable ASCII is dropped.
    #[must_use]
    pub fn with_tracestate(self, text: &[u8]) -> Self {
        let is_allowed = (1..=MAX_TRACESTATE_LENGTH).contains(&text.len())
            && text
                .iter()
                .all(|&byte| byte.is_ascii_graphic() || byte == b' ' || byte == b'\t');
        let state = std::str::from_utf8(text).ok().filter(|_| is_allowed);
        Self {
            state: state.map(Arc::from),
            ..self
        }
    }

    /// Whether the trace is sampled.
    pub fn is_sampled(&self) -> bool {
        self.is_sampled
    }

    /// Formats the `traceparent` header, which is ASCII.
    pub fn traceparent(&self) -> [u8; TRACEPARENT_LENGTH] {
        let mut text = [b'-'; TRACEPARENT_LENGTH];
        to_hex(&[0], &mut text[..2]);
        to_hex(&self.trace_id.get().to_be_bytes(), &mut text[3..35]);
        to_hex(&self.span.id.get().to_be_bytes(), &mut text[36..52]);
        to_hex(&[u8::from(self.is_sampled)], &mut text[53..]);
        text
    }

    /// The value of the header `tracestate`, if there is one.
    pub fn tracestate(&self) -> Option<&str> {
        self.state.as_deref()
    }
}

impl SpanId {
    fn random() -> Self {
        Self {
            id: rand::rng().random(),
            is_remote: false,
        }
    }
}

/// Decodes `2 * N` lower-case hexadecimal digits.
#[inline]
fn from_hex<const N: usize>(digits: &[u8]) -> Option<[u8; N]> {
    let value = |digit: u8| match digit {
        b'0'..=b'9' => Some(digit - b'0'),
        b'a'..=b'f' => Some(digit - b'a' + 10),
        _ => None,
    };
    let mut bytes = [0; N];
    for (byte, pair) in bytes.iter_mut().zip(digits.as_chunks::<2>().0) {
        *byte = value(pair[0])? << 4 | value(pair[1])?;
    }
    Some(bytes)
}

#[inline]
fn to_hex(bytes: &[u8], digits: &mut [u8]) {
    const DIGITS: &[u8; 16] = b"0123456789abcdef";
    for (byte, pair) in bytes.iter().zip(digits.as_chunks_mut::<2>().0) {
        pair[0] = DIGITS[usize::from(byte >> 4)];
        pair[1] = DIGITS[usize::from(byte & 0xf)];
    }
}
