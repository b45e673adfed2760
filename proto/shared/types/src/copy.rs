//! The settings of an ordered copy that the control plane, the worker and the connectors all read.

pub mod check;
pub mod check_settings;
pub mod row_key;

/// Makes a source write, or a sink read, the stream of an ordered copy.
pub const ORDERED: &str = "copy.ordered";
/// The source connector to which a sink reports.
pub const SOURCE: &str = "copy.source";
/// A sink's rules for types and values that its target cannot keep, separated by commas.
pub const CASTS: &str = "copy.casts";
/// A source's row conditions, each as `TABLE: CONDITION`, separated by semicolons.
pub const WHERE: &str = "copy.where";
/// The rows that a search sink embeds in its documents, each as `TABLE.FIELD: JOINS`, separated by semicolons.
pub const EMBED: &str = "copy.embed";
/// Whether a search sink makes searchable only the tables of [`EMBED`]'s fields, and those of [`SEARCHABLE`].
pub const EMBED_ONLY: &str = "copy.embed.only";
/// The other tables that are searchable with [`EMBED_ONLY`], separated by commas.
pub const SEARCHABLE: &str = "copy.searchable.tables";
/// Makes all of a sink's tables wait while one cannot take changes.
pub const LOCKSTEP: &str = "copy.lockstep";
/// Marks a source whose tables the control plane derives from the rules of [`WHERE`] and [`EMBED`].
pub const DERIVED_TABLES: &str = "copy.tables.derived";
/// The source schema whose tables a sink puts into its target's default schema.
pub const DEFAULT_SCHEMA: &str = "copy.default.schema";
/// The default-format sink whose tables or indexes a sink replaces with their first loads.
pub const REPLACES: &str = "copy.replaces";

/// Whether this value of [`ORDERED`] selects an ordered copy.
pub fn is_enabled(value: Option<&str>) -> bool {
    value.is_some_and(|value| value.trim().eq_ignore_ascii_case("true"))
}

/// The topic of the source with this `topic.prefix`.
pub fn topic(prefix: &str) -> String {
    format!("{}.ordered", prefix.trim())
}
