//! Apicurio's own registry API (version 2), and the places where Apicurio's converters put a schema ID.
//!
//! Apicurio has two kinds of ID. A global ID identifies one version of an artifact, and a content ID identifies a
//! schema text. Apicurio's Confluent-compatible API exposes only one of the two kinds.

mod artifacts;
mod framing;

pub(crate) use artifacts::Artifacts;
pub(crate) use framing::Framing;

/// The kind of a schema ID.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum IdKind {
    Global,
    Content,
}

/// The size of a schema ID that precedes the payload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdSize {
    FourBytes,
    EightBytes,
}

/// How a converter registers schemas and refers to them in messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ApicurioFormat {
    /// The type of new artifacts, such as `AVRO`.
    pub artifact_type: &'static str,
    pub id_kind: IdKind,
    pub id_size: IdSize,
    /// Whether the ID is written to a header instead of a payload prefix. If so, messages with either form of ID can be
    /// read.
    pub uses_headers: bool,
}

/// The schema ID in a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) struct ApicurioId {
    pub(crate) kind: IdKind,
    pub(crate) number: i32,
}

impl IdKind {
    fn name(self) -> &'static str {
        match self {
            Self::Global => "global ID",
            Self::Content => "content ID",
        }
    }
}
