//! Checks the privileges that concern the whole server. Only a refusal by the server is an error, because roles, proxy
//! users and hosted services make the list of grants an unreliable guide.

use std::collections::BTreeSet;
use std::time::Duration;

use towpath_cdc::TableId;
use towpath_cdc::validation::causes;
use towpath_mysql_wire::{Connection, DumpRequest, Error, LogPosition, Start, quote_identifier};

use super::hosting::Hosting;
use crate::debezium::snapshot::lock::Locking;
use crate::validation::{Checker, USER, text};

const DATABASE_DENIED: u16 = 1044;
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Whether the server refused a command for lack of a privilege.
pub(crate) fn is_denied(error: &Error) -> bool {
    matches!(error.code(), Some(1044 | 1045 | 1142 | 1143 | 1227))
}

/// Quotes the result of `CURRENT_USER()` for `GRANT`.
pub(crate) fn quote_account(name: &str) -> String {
    let (user, host) = name.rsplit_once('@').unwrap_or((name, "%"));
    format!("'{}'@'{}'", user.replace('\'', "''"), host.replace('\'', "''"))
}

pub(crate) struct Account {
    /// The name of the account for `GRANT`.
    pub(crate) quoted: String,
    /// The output of `SHOW GRANTS`, which includes the privileges of the active roles.
    grants: Vec<String>,
}

impl Account {
    pub(crate) async fn read(connection: &mut Connection) -> Result<Self, Error> {
        let rows = connection.query("SELECT CURRENT_USER()").await?;
        let name = rows.first().map(|row| text(row, 0)).unwrap_or_default();
        let grants = connection.query("SHOW GRANTS").await?;
        Ok(Self {
            quoted: quote_account(name),
            grants: grants.iter().map(|row| text(row, 0).to_owned()).collect(),
        })
    }

    /// Whether the privilege is granted on an object whose name starts with `scope`.
    fn has(&self, privilege: &str, scope: &str) -> bool {
        let grants = self.grants.iter();
        let mut grants = grants.filter_map(|grant| grant.strip_prefix("GRANT ")?.split_once(" ON "));
        grants.any(|(privileges, object)| {
            let mut names = privileges.split(',').map(str::trim);
            object.starts_with(scope) && names.any(|name| name == privilege || name == "ALL PRIVILEGES")
        })
    }

    /// Whether the user may read only single tables of the database. The server hides the others.
    pub(crate) fn reads_single_tables(&self, database: &str) -> bool {
        let prefix = format!("{}.", quote_identifier(database));
        self.has("SELECT", &prefix)
            && !self.has("SELECT", &format!("{prefix}*"))
            && !self.has("SELECT", "*.*")
    }

    fn may_flush(&self) -> bool {
        self.has("RELOAD", "*.*") || self.has("FLUSH_TABLES", "*.*")
    }

    fn has_any_lock_privilege(&self) -> bool {
        self.may_flush() || self.has("LOCK TABLES", "")
    }

    pub(crate) fn has_everywhere(&self, privilege: &str) -> bool {
        self.has(privilege, "*.*") && !self.grants.iter().any(|grant| grant.starts_with("REVOKE "))
    }
}

impl Checker<'_> {
    pub(crate) async fn check_log_access(&mut self, account: &Account) -> Result<(), Error> {
        let mut missing = |privilege: &str, purpose: &str| {
            let message = format!(
                "the user may not {purpose}; run `GRANT {privilege} ON *.* TO {};`",
                account.quoted
            );
            self.findings.error(USER, message);
            self.script.grants.insert(format!("{privilege} ON *.*"));
        };

        let end = match self.connection.log_end().await {
            Err(error) if is_denied(&error) => {
                missing("REPLICATION CLIENT", "read the binlog's position");
                None
            }
            end => end?,
        };

        if self.settings.common.snapshot.mode.streams
            && !account.has("REPLICATION SLAVE", "*.*")
            && let Ok(Err(error)) =
                tokio::time::timeout(PROBE_TIMEOUT, read_log(&self.settings.connection, end)).await
            && is_denied(&error)
        {
            missing("REPLICATION SLAVE", "read the binlog");
        }
        Ok(())
    }

    /// Warns if the user may not run `XA RECOVER`, but only on a server that has prepared an XA transaction since it
    /// started.
    pub(crate) async fn check_xa_recovery(&mut self, account: &Account) -> Result<(), Error> {
        let prepared = self
            .connection
            .query("SHOW GLOBAL STATUS LIKE 'Com_xa_prepare'")
            .await?;
        // MySQL reports the missing privilege as a failure of the statement.
        if prepared.iter().any(|row| text(row, 1) != "0")
            && self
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
            self.findings.warning(USER, message);
        }
        Ok(())
    }

    /// Checks the lock privileges. This gives only a warning, because the connector takes no snapshot if it has an offset.
    pub(crate) fn check_locking(&mut self, account: &Account) {
        if !account.has_any_lock_privilege() && self.settings.locking != Locking::None {
            let message = format!(
                "the user may take neither the global read lock nor table locks for a snapshot; run `GRANT RELOAD, LOCK \
                 TABLES ON *.* TO {};`, or set `snapshot.locking.mode=none`",
                account.quoted
            );
            self.findings.classify(causes::CANNOT_LOCK, USER, &message);
            self.findings.warning(USER, message);
        }
    }

    /// Checks the table locks that a snapshot takes if the global read lock is refused, which Amazon does despite
    /// `RELOAD`. [`Self::check_locking`] reports a user without any lock privilege.
    pub(crate) async fn check_lock_fallback(
        &mut self,
        tables: &BTreeSet<TableId>,
        account: &Account,
        hosting: Hosting,
    ) -> Result<(), Error> {
        let locks_tables = matches!(self.settings.locking, Locking::Minimal | Locking::Extended)
            && (hosting == Hosting::Amazon || !account.may_flush());
        if !locks_tables || !account.has_any_lock_privilege() {
            return Ok(());
        }

        let mut grants = Vec::new();
        for database in tables.iter().map(|id| &id.namespace).collect::<BTreeSet<_>>() {
            if !self.may_lock_tables(database).await? {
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
            self.findings.validation_only(USER, message);
        }
        Ok(())
    }

    pub(crate) async fn may_lock_tables(&mut self, database: &str) -> Result<bool, Error> {
        // There is no such table, so this locks nothing.
        let probe = format!("LOCK TABLES {}._towpath_probe READ", quote_identifier(database));
        match self.connection.query(&probe).await {
            Err(error) if error.code() == Some(DATABASE_DENIED) => Ok(false),
            Err(error) if error.is_transient() => Err(error),
            Ok(_) | Err(_) => Ok(true),
        }
    }
}

/// Requests the binlog with the server id 0, which disconnects no other reader. The server checks the privilege first.
async fn read_log(settings: &towpath_mysql_wire::Settings, end: Option<LogPosition>) -> Result<(), Error> {
    let (name, position) = end.map_or((String::new(), 4), |end| (end.file, end.position));
    let request = DumpRequest {
        server_id: 0,
        start: Start::File { name, position },
        heartbeat: PROBE_TIMEOUT,
        wants_queries: false,
    };
    let reader = Connection::open(settings)
        .await?
        .start_replication(&request)
        .await?;
    reader.close().await;
    Ok(())
}
