//! Publishes stored generated columns, which PostgreSQL 18 requires if they are part of a replica identity.

use towpath_connect::sql::postgres::quote_identifier;

use crate::settings::Settings;

/// The first version that requires the generated columns of a replica identity to be published.
pub(crate) const CHECKS_GENERATED: u32 = 180_000;

/// The comment on a publication that has stored generated columns only because PostgreSQL 18 would otherwise reject writes
/// with `REPLICA IDENTITY FULL`. The source discards their values. Without this comment, the user has chosen to publish
/// them, and they are captured as plain columns. Databases store the text, so it must not change.
pub(crate) const DISCARD_GENERATED: &str = "Towpath discards generated values";

/// Whether a new publication gets [`publish_generated_sql`]. Every one does, because tables and columns can be added later.
pub(crate) fn creates_with_generated(version: u32) -> bool {
    version >= CHECKS_GENERATED
}

/// Builds the SQL that publishes generated columns. It sets the comment first, so that the source never takes the
/// columns for plain ones.
pub(crate) fn publish_generated_sql(settings: &Settings) -> String {
    let name = quote_identifier(&settings.publication.name);
    format!(
        "COMMENT ON PUBLICATION {name} IS '{DISCARD_GENERATED}'; \
         ALTER PUBLICATION {name} SET (publish_generated_columns = stored)"
    )
}
