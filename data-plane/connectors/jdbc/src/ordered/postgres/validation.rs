//! Checks that a PostgreSQL database can take an ordered copy, without changing it.

use std::sync::Arc;

use towpath_connect::ConfigWarning;
use towpath_copy::messages::Name;

use super::link::Link;
use super::sql::{is_reserved, quoted, text_array};
use super::tables::rename_advice;
use super::{OrderedSettings, PostgresDialect};
use crate::error::DbError;
use crate::keys::URL;
use crate::ordered::settings::{CHECK_COLLATION, CHECK_EXTENSIONS};
use crate::ordered::validation::Checks;

const SERVER: &str = "SELECT current_setting('server_version_num')::int >= 130000, \
    current_setting('transaction_read_only'), current_setting('server_encoding'), datcollate \
    FROM pg_catalog.pg_database WHERE datname = current_database()";

struct Checker<'a> {
    link: Link,
    checks: &'a mut Checks,
}

pub(crate) async fn check(settings: &OrderedSettings, checks: &mut Checks) -> Result<(), DbError> {
    let link = Link::open(&settings.connection).await?;
    let mut checker = Checker { link, checks };
    checker.check_server().await?;
    checker.check_tables(&settings.schema).await?;
    checker.check_extensions().await?;
    checker.link.close().await;
    Ok(())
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
            self.checks.note_read_only();
        }
        if !["UTF8", "SQL_ASCII"].contains(&encoding.as_str()) {
            let message = format!(
                "the target's encoding is {encoding}, so a table with other characters is parked; use a database with the encoding UTF8"
            );
            self.checks.warnings.push(ConfigWarning::new(URL, message));
        }
        let source = self.checks.parsed.string(CHECK_COLLATION);
        if !source.is_empty() && normalized(source) != normalized(&collation) {
            let message = format!(
                "the target's default collation is \"{collation}\", but the source's is \"{source}\", so text can sort \
                 differently; for the same order, use a database with the source's locale"
            );
            self.checks
                .warnings
                .push(ConfigWarning::new(CHECK_COLLATION, message));
        }
        Ok(())
    }

    async fn check_tables(&mut self, own_schema: &str) -> Result<(), DbError> {
        let tables = self.checks.translate(Arc::new(PostgresDialect));
        let mut schemas = vec![own_schema];
        for Name { schema, name } in &tables {
            if is_reserved(schema) {
                self.checks.errors.push(format!(
                    "table \"{schema}.{name}\" is in a reserved schema; exclude it"
                ));
            } else {
                schemas.push(schema);
            }
        }
        if let Some(grants) = missing_grants(&self.link, &schemas).await? {
            self.checks.errors.push(format!(
                "the user may not create the copy's schemas and tables; in the target, run `{grants}`"
            ));
        }
        // This includes the tables of an earlier sink with the same name, which may have copied another source.
        let taken = format!(
            "SELECT nspname, relname FROM unnest({}, {}) t(s, r) JOIN pg_namespace n ON nspname = s \
             JOIN pg_class ON relnamespace = n.oid AND relname = r ORDER BY 1, 2",
            text_array(tables.iter().map(|table| table.schema.as_str())),
            text_array(tables.iter().map(|table| table.name.as_str()))
        );
        for [schema, name] in self.read(&taken).await? {
            let name = Name { schema, name };
            self.checks.note_taken(&name, &rename_advice(&name));
        }
        Ok(())
    }

    async fn check_extensions(&mut self) -> Result<(), DbError> {
        let missing = format!(
            "SELECT DISTINCT e FROM unnest({}) e WHERE e <> '' AND e NOT IN (SELECT extname FROM pg_extension) ORDER BY 1",
            text_array(
                self.checks
                    .parsed
                    .list(CHECK_EXTENSIONS)
                    .iter()
                    .map(String::as_str)
            )
        );
        for [name] in self.read(&missing).await? {
            self.checks.errors.push(format!(
                "extension \"{name}\" has types that the source's columns use; in the target, run \
                 `CREATE EXTENSION IF NOT EXISTS {} CASCADE`",
                quoted(&name)
            ));
        }
        Ok(())
    }
}
