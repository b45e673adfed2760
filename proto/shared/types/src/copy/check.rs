//! What the two ends of a copy tell each other before it starts. The control plane asks the source for a
//! [`SourcePreparation`], and gives each sink a [`TargetCheck`]. Both are answered as part of a validation.

/// The key of a sink's warning that a load will overwrite a table that was created by a sink with the same name. Users
/// see this key.
pub const OWN_COPY: &str = super::check_settings::EXISTING;

/// The cause with which a sink reports that its target stores no state under its name, so that a reset would do nothing.
pub const UNUSED_TARGET: &str = "UNUSED_TARGET";

/// The additional work that a validation does for a pipeline.
#[derive(Clone, Copy, Debug)]
pub enum CopyCheck<'a> {
    PrepareSource,
    CheckTarget(&'a TargetCheck),
}

/// What the source of an ordered copy has found in its database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourcePreparation {
    pub script: SetupScript,
    pub schema: SourceSchema,
    /// Identifies the source's server and database. `None` if it could not be read.
    pub fingerprint: Option<u32>,
    /// Whether the replication slot exists, and has no reader.
    pub is_slot_idle: bool,
    /// The copied, unmasked columns that are named like secrets, each as `schema.table.column`.
    pub secret_columns: Vec<String>,
    /// The expressions of the `column.*` settings that match no column.
    pub unmatched_column_rules: Vec<String>,
}

/// The SQL that an administrator must run in the source. The value of `database.user` is left blank, because a worker
/// must not reveal a config provider's value.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SetupScript {
    /// The pieces of the SQL, to be joined with the user's name. Empty if the source needs nothing.
    parts: Vec<String>,
}

/// What a target must be able to hold.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SourceSchema {
    /// The tables' definitions, which only `towpath_copy::translation` encodes and decodes.
    pub definitions: Option<String>,
    /// `None` for another engine.
    pub postgres: Option<PostgresSchema>,
}

/// What a PostgreSQL source reports in addition to its definitions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PostgresSchema {
    /// The schema and name of each table.
    pub tables: Vec<(String, String)>,
    /// The extensions that define the columns' types.
    pub type_extensions: Vec<String>,
    /// The extensions that the indexes use.
    pub index_extensions: Vec<String>,
    /// The collations that columns and indexes name, each as `schema.name`.
    pub collations: Vec<String>,
    /// The database's default collation. Empty if it is unknown.
    pub default_collation: String,
}

/// What a sink checks its target against.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetCheck {
    /// The source's schema. Set only for an ordered copy.
    pub schema: SourceSchema,
    /// The fingerprint of the source whose earlier copy the sink may adopt. Only for a new sink of an ordered copy.
    pub adoptable_source: Option<u32>,
    /// Whether the tables that a sink of this name has created may be overwritten.
    pub accepts_own_tables: bool,
    /// The names that a topic-per-table sink checks in place of its `topics`, which a tenant's allowlist restricts.
    /// A name has no comma, no config provider reference, and no white space at its ends.
    pub target_names: Vec<String>,
}

impl SetupScript {
    /// The placeholder for the user's name in a template. No SQL identifier can contain this character.
    pub const USER: char = '\0';

    pub fn from_template(template: &str) -> Self {
        if template.is_empty() {
            return Self::default();
        }
        Self::from_parts(template.split(Self::USER).map(str::to_owned).collect())
    }

    pub fn from_parts(parts: Vec<String>) -> Self {
        Self { parts }
    }

    pub fn into_parts(self) -> Vec<String> {
        self.parts
    }

    pub fn names_user(&self) -> bool {
        self.parts.len() > 1
    }

    /// Returns the SQL, which is empty if the source needs nothing.
    pub fn render(&self, quoted_user: &str) -> String {
        self.parts.join(quoted_user)
    }
}
