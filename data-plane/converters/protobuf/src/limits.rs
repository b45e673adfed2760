//! Size limits for schemas and messages. They are far above realistic sizes, and prevent a small malicious input from
//! exhausting memory.

/// The maximum message nesting depth, which matches Google's libraries.
pub(crate) const MAX_NESTING: usize = 100;
/// The maximum number of fields in a schema, including nested messages.
pub(crate) const MAX_FIELDS: usize = 100_000;
/// The maximum number of times that a recursive message is expanded within itself. Connect schemas cannot be recursive.
pub(crate) const MAX_RECURSION: usize = 8;
/// The maximum number of fields, set or unset, across all messages in one record. That many values take about 160 MB.
pub(crate) const MAX_VALUES: usize = 4_000_000;
/// The maximum size of a `.proto` file, in bytes.
pub(crate) const MAX_TEXT: usize = 4 << 20;
/// The maximum size of a decimal, in bytes. That is 9,864 digits.
pub(crate) const MAX_DECIMAL: usize = 4096;
