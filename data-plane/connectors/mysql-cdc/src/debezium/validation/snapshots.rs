//! Checks what a snapshot needs: its locks, the list of XA transactions and the time zone.

use std::collections::BTreeSet;

use towpath_cdc::TableId;
use towpath_cdc::validation::causes;
use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_wire::{Error, ORIGINAL_TIME_ZONE};

use crate::server::sql::text;
use crate::server::validation::hosting::Hosting;
use crate::server::validation::privileges::Account;
use crate::server::validation::{Checker, USER};
use crate::settings::Locking;

/// Warns if the user may not run `XA RECOVER`, but only on a server that has prepared an XA transaction since it
/// started.
pub(super) async fn check_xa_recovery(checker: &mut Checker<'_>, account: &Account) -> Result<(), Error> {
    let prepared = checker
        .connection
        .query("SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'")
        .await?;
    // MySQL reports the missing privilege as a failure of the statement.
    if prepared.iter().any(|row| text(row, 1) != "0")
        && checker
            .connection
            .query("XA RECOVER")
            .await
            .is_err_and(|error| error.code().is_some())
    {
        let message = format!(
            "the server has XA transactions, and a snapshot can miss the changes of prepared ones that the user may not \
             list; run `GRANT XA_RECOVER_ADMIN ON *.* TO {};`",
            account.quoted
        );
        checker.findings.warning(USER, message);
    }
    Ok(())
}

/// Checks the lock privileges. This gives only a warning, because the connector takes no snapshot if it has an offset.
pub(super) fn check_locking(checker: &mut Checker<'_>, account: &Account) {
    if !account.has_any_lock_privilege() && checker.settings.locking != Locking::None {
        let message = format!(
            "the user may take neither the global read lock nor table locks for a snapshot; run `GRANT RELOAD, LOCK \
             TABLES ON *.* TO {};`, or set `snapshot.locking.mode=none`",
            account.quoted
        );
        checker.findings.classify(causes::CANNOT_LOCK, USER, &message);
        checker.findings.warning(USER, message);
    }
}

/// Checks the table locks that a snapshot takes if the global read lock is refused, which Amazon does despite
/// `RELOAD`. [`check_locking`] reports a user without any lock privilege.
pub(super) async fn check_lock_fallback(
    checker: &mut Checker<'_>,
    tables: &BTreeSet<TableId>,
    account: &Account,
    hosting: Hosting,
) -> Result<(), Error> {
    let locks_tables = matches!(checker.settings.locking, Locking::Minimal | Locking::Extended)
        && (hosting == Hosting::Amazon || !account.may_flush());
    if !locks_tables || !account.has_any_lock_privilege() {
        return Ok(());
    }

    let mut grants = Vec::new();
    for database in tables.iter().map(|id| &id.namespace).collect::<BTreeSet<_>>() {
        if !checker.may_lock_tables(database).await? {
            let name = quote_identifier(database);
            grants.push(format!("GRANT LOCK TABLES ON {name}.* TO {};", account.quoted));
        }
    }

    if !grants.is_empty() {
        let message = format!(
            "without `RELOAD`, and on RDS and Aurora, a snapshot locks the captured tables, which the user may not \
             do; run `{}`",
            grants.join(" ")
        );
        checker.findings.validation_only(USER, message);
    }
    Ok(())
}

/// Warns that custom snapshot statements run in UTC, if the server has another time zone in winter or in summer.
pub(super) async fn check_time_zone(checker: &mut Checker<'_>) -> Result<(), Error> {
    if checker.settings.common.snapshot.overrides.is_empty() {
        return Ok(());
    }
    let differs = |time| format!("CONVERT_TZ('{time}', '+00:00', {ORIGINAL_TIME_ZONE}) != '{time}'");
    let sql = format!(
        "SELECT {} OR {}",
        differs("2020-01-01 00:00:00"),
        differs("2020-07-01 00:00:00")
    );
    if checker.connection.query_value(&sql).await?.as_deref() == Some("1") {
        let message = "the statements run in UTC, not in the server's time zone as in Debezium; write `TIMESTAMP` \
                       literals in UTC, and convert `NOW()` with `CONVERT_TZ` before you compare it with a `DATETIME`";
        checker
            .findings
            .warning("snapshot.select.statement.overrides", message.to_owned());
    }
    Ok(())
}
