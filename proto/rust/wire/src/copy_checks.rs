//! Converts the checks of a pipeline's source and target between wire and domain types, and applies [`check_settings`] to
//! messages.

use towpath_types::ConnectorConfig;
use towpath_types::copy::check::{
    CopyCheck, PostgresSchema, SetupScript, SourcePreparation, SourceSchema, TargetCheck,
};
use towpath_types::copy::check_settings::{self, SinkWarning};

use crate::v1;

impl v1::ValidateConfig {
    #[must_use]
    pub fn with_copy_check(mut self, check: Option<CopyCheck<'_>>) -> Self {
        match check {
            Some(CopyCheck::PrepareSource) => self.prepare_source = Some(v1::PrepareSource {}),
            Some(CopyCheck::CheckTarget(check)) => self.check_target = Some(Box::new(check.clone().into())),
            None => {}
        }
        self
    }

    /// Replaces `check_target` with the settings that a plugin reads.
    pub fn move_check_to_settings(&mut self) {
        let Some(check) = self.check_target.take() else {
            return;
        };

        let mut config = ConnectorConfig::from(self.config.take().unwrap_or_default());
        for (key, value) in check_settings::encode_check(&TargetCheck::from(*check)) {
            config.insert(key, value);
        }
        self.config = Some((&config).into());
    }
}

impl v1::CheckTargetResult {
    /// Removes the warnings with which a plugin answers the settings of a check.
    pub fn take_from_warnings(warnings: &mut Vec<v1::ConfigWarning>) -> Self {
        let mut result = Self::default();
        for warning in std::mem::take(warnings) {
            let meaning = if warning.kind() == v1::ConfigWarningKind::Unknown {
                SinkWarning::for_unknown_key(&warning.key)
            } else {
                SinkWarning::for_known_key(&warning.key)
            };
            match meaning {
                SinkWarning::Adoption => result.adoptions.push(warning.message),
                SinkWarning::Released => result.is_released = true,
                SinkWarning::TakenName => result.taken_names.push(warning.message),
                SinkWarning::Irrelevant => {}
                SinkWarning::Ordinary => warnings.push(warning),
            }
        }
        result
    }
}

impl From<SourcePreparation> for v1::PrepareSourceResult {
    fn from(preparation: SourcePreparation) -> Self {
        Self {
            script_parts: preparation.script.into_parts(),
            schema: Some(preparation.schema.into()),
            fingerprint: preparation.fingerprint,
            is_slot_idle: preparation.is_slot_idle,
            secret_columns: preparation.secret_columns,
            unmatched_column_rules: preparation.unmatched_column_rules,
        }
    }
}

impl From<v1::PrepareSourceResult> for SourcePreparation {
    fn from(result: v1::PrepareSourceResult) -> Self {
        Self {
            script: SetupScript::from_parts(result.script_parts),
            schema: result.schema.unwrap_or_default().into(),
            fingerprint: result.fingerprint,
            is_slot_idle: result.is_slot_idle,
            secret_columns: result.secret_columns,
            unmatched_column_rules: result.unmatched_column_rules,
        }
    }
}

impl From<TargetCheck> for v1::CheckTarget {
    fn from(check: TargetCheck) -> Self {
        Self {
            schema: Some(check.schema.into()),
            adoptable_source: check.adoptable_source,
            accepts_own_tables: check.accepts_own_tables,
            target_names: check.target_names,
        }
    }
}

impl From<v1::CheckTarget> for TargetCheck {
    fn from(check: v1::CheckTarget) -> Self {
        Self {
            schema: check.schema.unwrap_or_default().into(),
            adoptable_source: check.adoptable_source,
            accepts_own_tables: check.accepts_own_tables,
            target_names: check.target_names,
        }
    }
}

impl From<SourceSchema> for v1::SourceSchema {
    fn from(schema: SourceSchema) -> Self {
        Self {
            definitions: schema.definitions,
            postgres: schema.postgres.map(Into::into),
        }
    }
}

impl From<v1::SourceSchema> for SourceSchema {
    fn from(schema: v1::SourceSchema) -> Self {
        Self {
            definitions: schema.definitions,
            postgres: schema.postgres.map(Into::into),
        }
    }
}

impl From<PostgresSchema> for v1::PostgresSchema {
    fn from(postgres: PostgresSchema) -> Self {
        let tables = postgres.tables.into_iter();
        Self {
            tables: tables
                .map(|(schema, name)| v1::postgres_schema::Table { schema, name })
                .collect(),
            type_extensions: postgres.type_extensions,
            index_extensions: postgres.index_extensions,
            collations: postgres.collations,
            default_collation: postgres.default_collation,
        }
    }
}

impl From<v1::PostgresSchema> for PostgresSchema {
    fn from(postgres: v1::PostgresSchema) -> Self {
        let tables = postgres.tables.into_iter();
        Self {
            tables: tables.map(|table| (table.schema, table.name)).collect(),
            type_extensions: postgres.type_extensions,
            index_extensions: postgres.index_extensions,
            collations: postgres.collations,
            default_collation: postgres.default_collation,
        }
    }
}
