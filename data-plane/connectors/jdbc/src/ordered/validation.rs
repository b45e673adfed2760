//! Checks that the target can take an ordered copy, without changing it. The `copy.check.*` keys describe the source.

use tokio::time::timeout;
use towpath_connect::config_def::KeyResult;
use towpath_connect::error::Chain;
use towpath_connect::{ConfigMap, ConfigWarning, ParsedConfig};
use towpath_copy::keys::ORDERED;
use towpath_copy::messages::Name;

use super::link::Link;
use super::settings::{self, CHECK_COLLATION, CHECK_EXTENSIONS, CHECK_TABLES, OrderedSettings};
use super::sql::{is_reserved, quoted, text_array};
use super::tables::rename_advice;
use crate::Flavour;
use crate::error::DbError;
use crate::keys::URL;
use crate::keys::sink::sink_definition;
use crate::validation::{DEADLINE, add, compare};

const SERVER: &str = "SELECT current_setting('server_version_num')::int >= 130000, \
    current_setting('transaction_read_only'), current_setting('server_encoding'), datcollate \
    FROM pg_catalog.pg_database WHERE datname = current_database()";

struct Checker<'a> {
    link: Link,
    parsed: &'a ParsedConfig,
    errors: Vec<String>,
    warnings: Vec<ConfigWarning>,
}

/// Adds the errors to the results, and returns the warnings.
pub(crate) async fn validate(config: &ConfigMap, results: &mut [KeyResult]) -> Vec<ConfigWarning> {
    let parsed = compare(
        &sink_definition(Flavour::Confluent),
        &settings::used_keys(config),
        results,
        settings::problems,
    );
    let (Some(parsed), Ok(settings)) = (parsed, OrderedSettings::parse(config)) else {
        return Vec::new();
    };
    let checked = timeout(DEADLINE, async {
        let link = Link::open(&settings.connection).await?;
        let mut checker = Checker {
            link,
            parsed: &parsed,
            errors: Vec::new(),
            warnings: Vec::new(),
        };
        checker.check_server().await?;
        checker.check_tables(&settings.schema).await?;
        checker.check_extensions().await?;
        checker.link.close().await;
        Ok((checker.errors, checker.warnings))
    });
    let checked = checked
        .await
        .unwrap_or_else(|error| Err(DbError::timed_out(&settings.connection.url, error)));
    let (errors, warnings) = checked.unwrap_or_else(|error| {
        add(results, URL, Chain(&error).to_string());
        Default::default()
    });
    for error in errors {
        add(results, ORDERED, error);
    }
    warnings
}

/// Returns the statements that let the user create these schemas, or tables in those that exist.
pub(super) async fn missing_grants(link: &Link, schemas: &[&str]) -> Result<Option<String>, DbError> {
    let sql = format!(
        "SELECT DISTINCT CASE WHEN n.oid IS NULL THEN format('GRANT CREATE ON DATABASE %I TO %I', current_database(), current_user) \
         ELSE format('GRANT USAGE, CREATE ON SCHEMA %I TO %I', nspname, current_user) END \
         FROM unnest({}) s LEFT JOIN pg_catalog.pg_namespace n ON nspname = s \
         WHERE NOT COALESCE(has_schema_privilege(n.oid, 'USAGE') AND has_schema_privilege(n.oid, 'CREATE'), \
         has_database_privilege(current_database(), 'CREATE')) ORDER BY 1",
        text_array(schemas.iter().copied())
    );
    let grants = link
        .read(&format!("{}; {sql}; COMMIT", link.begin()))
        .await?
        .concat();
    Ok((!grants.is_empty()).then(|| grants.join("; ")))
}

/// Makes spellings such as `en_US.UTF-8` and `en_US.utf8` equal.
fn normalized(locale: &str) -> String {
    locale.to_ascii_lowercase().replace('-', "").replace("posix", "c")
}

impl Checker<'_> {
    async fn read<const N: usize>(&self, sql: &str) -> Result<Vec<[String; N]>, DbError> {
        self.link
            .rows(&format!(
                "BEGIN; SET LOCAL search_path = pg_catalog; {sql}; COMMIT"
            ))
            .await
    }

    async fn check_server(&mut self) -> Result<(), DbError> {
        let [is_supported, read_only, encoding, collation] =
            self.read::<4>(SERVER).await?.pop().unwrap_or_default();
        if is_supported != "t" {
            return Err(DbError::Setting(
                "an ordered copy needs PostgreSQL 13 or later as its target".to_owned(),
            ));
        }
        if read_only == "on" {
            self.errors.push(format!(
                "the target is read-only; promote it if it is a standby, or name the primary in `{URL}`"
            ));
        }
        if !["UTF8", "SQL_ASCII"].contains(&encoding.as_str()) {
            let message = format!(
                "the target's encoding is {encoding}, so a table with other characters is parked; use a database with the encoding UTF8"
            );
            self.warnings.push(ConfigWarning::new(URL, message));
        }
        let source = self.parsed.string(CHECK_COLLATION);
        if !source.is_empty() && normalized(source) != normalized(&collation) {
            let message = format!(
                "the target's default collation is \"{collation}\", but the source's is \"{source}\", so text can sort \
                 differently; for the same order, use a database with the source's locale"
            );
            self.warnings.push(ConfigWarning::new(CHECK_COLLATION, message));
        }
        Ok(())
    }

    async fn check_tables(&mut self, own_schema: &str) -> Result<(), DbError> {
        let tables = self.parsed.optional_string(CHECK_TABLES).unwrap_or("[]");
        let tables: Vec<(String, String)> = serde_json::from_str(tables).unwrap_or_else(|_| {
            self.errors.push(format!(
                "`{CHECK_TABLES}` must be a JSON array of `[schema, name]`"
            ));
            Vec::new()
        });
        let mut schemas = vec![own_schema];
        for (schema, name) in &tables {
            if is_reserved(schema) {
                self.errors.push(format!(
                    "table \"{schema}.{name}\" is in a reserved schema; exclude it"
                ));
            } else {
                schemas.push(schema);
            }
        }
        if let Some(grants) = missing_grants(&self.link, &schemas).await? {
            self.errors.push(format!(
                "the user may not create the copy's schemas and tables; in the target, run `{grants}`"
            ));
        }
        // This includes the tables of an earlier sink with the same name, which may have copied another source.
        let taken = format!(
            "SELECT nspname, relname FROM unnest({}, {}) t(s, r) JOIN pg_namespace n ON nspname = s \
             JOIN pg_class ON relnamespace = n.oid AND relname = r ORDER BY 1, 2",
            text_array(tables.iter().map(|(schema, _)| schema.as_str())),
            text_array(tables.iter().map(|(_, name)| name.as_str()))
        );
        for [schema, name] in self.read(&taken).await? {
            let name = Name { schema, name };
            let message = format!(
                "table \"{name}\" already exists in the target, but a new copy writes only to tables that it creates; \
                 exclude it, drop it, or in the target, run `{}`",
                rename_advice(&name)
            );
            self.warnings.push(ConfigWarning::new(CHECK_TABLES, message));
        }
        Ok(())
    }

    async fn check_extensions(&mut self) -> Result<(), DbError> {
        let missing = format!(
            "SELECT DISTINCT e FROM unnest({}) e WHERE e <> '' AND e NOT IN (SELECT extname FROM pg_extension) ORDER BY 1",
            text_array(self.parsed.list(CHECK_EXTENSIONS).iter().map(String::as_str))
        );
        for [name] in self.read(&missing).await? {
            self.errors.push(format!(
                "extension \"{name}\" has types that the source's columns use; in the target, run \
                 `CREATE EXTENSION IF NOT EXISTS {} CASCADE`",
                quoted(&name)
            ));
        }
        Ok(())
    }
}
