//! Checks the privileges that concern the whole server. Only a refusal by the server is an error, because roles, proxy
//! users and hosted services make the list of grants an unreliable guide.

use std::time::Duration;

use towpath_connect::sql::mysql::quote_identifier;
use towpath_mysql_wire::{Connection, DumpRequest, Error, LogPosition, Start};

use super::{Checker, USER};
use crate::server::codes::is_denied;
use crate::server::sql::{quote_account, text};

const DATABASE_DENIED: u16 = 1044;
const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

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

    pub(crate) fn may_flush(&self) -> bool {
        self.has("RELOAD", "*.*") || self.has("FLUSH_TABLES", "*.*")
    }

    pub(crate) fn has_any_lock_privilege(&self) -> bool {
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
