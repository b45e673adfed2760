//! The checks that only Debezium's format needs.

mod columns;
mod copies;
pub(crate) mod history;
mod snapshots;
mod tables;

use std::collections::BTreeSet;

use async_trait::async_trait;
use towpath_cdc::TableId;
use towpath_mysql_ddl::Options;
use towpath_mysql_wire::Error;

use crate::catalog::validation::FormatChecks;
use crate::keys::Class;
use crate::server::validation::hosting::Hosting;
use crate::server::validation::privileges::Account;
use crate::server::validation::{Checker, Purpose};
use crate::settings::Settings;

pub(crate) struct DebeziumChecks;

#[async_trait]
impl FormatChecks for DebeziumChecks {
    async fn check_snapshots(&self, checker: &mut Checker<'_>, account: &Account) -> Result<(), Error> {
        snapshots::check_locking(checker, account);
        snapshots::check_time_zone(checker).await?;
        snapshots::check_xa_recovery(checker, account).await
    }

    async fn check_tables(
        &self,
        checker: &mut Checker<'_>,
        tables: &BTreeSet<TableId>,
        account: &Account,
        hosting: Hosting,
    ) -> Result<(), Error> {
        tables::check_tables(checker, tables, account).await?;
        if checker.purpose != Purpose::Running {
            snapshots::check_lock_fallback(checker, tables, account, hosting).await?;
        }

        if checker.settings.common.auto_backfill.is_some() {
            if checker.purpose != Purpose::Running {
                copies::check_copies(checker, tables).await?;
            }
            checker.check_visibility(tables, account);
            copies::check_cascades(checker, tables).await?;
        }
        Ok(())
    }
}

/// The options with which the checks parse a table's definition.
fn ddl_options(settings: &Settings) -> Options {
    Options {
        ignores_case: false,
        is_mariadb: settings.class == Class::MariaDb,
        release: settings.common.modes.release,
        keeps_comments: false,
    }
}
