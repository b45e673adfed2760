//! Checks that the server logs every change of the captured tables, and keeps its binlog long enough.

use std::collections::{BTreeMap, BTreeSet};

use towpath_cdc::TableId;
use towpath_cdc::validation::listed;
use towpath_connect::{Finding, FindingKind, Severity};
use towpath_mysql_wire::{Connection, Error, Flavor};

use super::hosting::Hosting;
use super::privileges::Account;
use super::{Checker, HOSTNAME};
use crate::server::sql::text;

const SERVER_ID: &str = "database.server.id";

/// The query for the variables that are checked. Each server version has only some of them.
const VARIABLES: &str = "SHOW GLOBAL VARIABLES WHERE variable_name IN ('log_bin', 'binlog_format', 'binlog_row_image', \
    'log_replica_updates', 'log_slave_updates', 'server_id', 'binlog_expire_logs_seconds', 'expire_logs_days', \
    'binlog_expire_logs_auto_purge', 'binlog_rows_query_log_events', 'binlog_annotate_row_events', 'version', \
    'basedir', 'aurora_version', 'aad_auth_only')";

/// The server's global variables, with values in upper case.
pub(crate) struct Server(BTreeMap<String, String>);

impl Server {
    pub(crate) async fn read(connection: &mut Connection) -> Result<Self, Error> {
        let rows = connection.query(VARIABLES).await?;
        Ok(Self::new(rows.iter().map(|row| (text(row, 0), text(row, 1)))))
    }

    pub(crate) fn new<'a>(variables: impl Iterator<Item = (&'a str, &'a str)>) -> Self {
        let variables = variables.map(|(name, value)| (name.to_owned(), value.to_uppercase()));
        Self(variables.collect())
    }

    pub(crate) fn get(&self, name: &str) -> Option<&str> {
        self.0.get(name).map(String::as_str)
    }

    /// The first of these variables that the server has, if it is off.
    fn first_if_off(&self, names: [&'static str; 2]) -> Option<&'static str> {
        let name = names.into_iter().find(|name| self.0.contains_key(*name));
        name.filter(|name| self.get(name) == Some("OFF"))
    }
}

impl Checker<'_> {
    pub(crate) async fn check_logging(&mut self, server: &Server, account: &Account) -> Result<(), Error> {
        if !self.settings.common.snapshot.mode.streams {
            return Ok(());
        }

        let hosting = server.hosting();
        if server.get("log_bin") == Some("OFF") {
            let message = format!("the server has no binlog; {}", hosting.binlog_advice());
            self.findings.error(HOSTNAME, message);
        }

        for (name, accepted) in self.settings.row_logging() {
            if let Some(value) = server.get(name).filter(|value| !accepted.contains(value)) {
                let fix = hosting.advice(name, &format!("'{}'", accepted[0]));
                let message = format!(
                    "the server's `{name}` is {value}, so its binlog lacks the rows' values; {fix}. Open sessions keep \
                     the old value, so reconnect the applications"
                );
                // Also report a finding, because a task checks this only when it connects, and so keeps running after
                // the variable has changed.
                let finding = Finding::new(FindingKind::Setting, Severity::Degraded, &message, "");
                self.findings.running_only(finding.with_key(HOSTNAME));
                self.findings.error(HOSTNAME, message);
                if hosting == Hosting::SelfManaged {
                    self.script.variables.push(format!("{name} = '{}'", accepted[0]));
                }
            }
        }

        self.check_retention(server, account).await?;
        let queries = server.first_if_off(["binlog_rows_query_log_events", "binlog_annotate_row_events"]);
        if let Some(name) = queries.filter(|_| self.settings.includes_query) {
            let message = format!(
                "the server does not log statements, so `source.query` is null; {}",
                hosting.advice(name, "ON")
            );
            self.findings.warning("include.query", message);
        }
        Ok(())
    }

    /// Checks the server's own source, and its other replicas.
    pub(crate) async fn check_topology(&mut self, server: &Server) -> Result<(), Error> {
        if let Some(name) = server.first_if_off(["log_replica_updates", "log_slave_updates"])
            && self.is_replica().await?
        {
            let message = format!(
                "the server is a replica that does not log the changes of its source, so they are not captured; set \
                 `{name}=ON` in its configuration file and restart it, or connect to the source"
            );
            self.findings.data_loss(HOSTNAME, message);
        }

        let id = self.settings.server_id.to_string();
        // The connector does not register as a replica, so it is not in this list itself.
        let replicas = self.show(["SHOW REPLICAS", "SHOW SLAVE HOSTS"]).await?;
        let owner = if server.get("server_id") == Some(&id) {
            "the server itself"
        } else if replicas.iter().any(|row| text(row, 0) == id) {
            "a connected replica"
        } else {
            return Ok(());
        };

        let message = format!(
            "{owner} has the id {id}, and readers of a binlog that share an id can disconnect each other; set \
             `{SERVER_ID}` to a number that no server, replica or other connector has"
        );
        self.findings.warning(SERVER_ID, message);
        Ok(())
    }

    async fn is_replica(&mut self) -> Result<bool, Error> {
        // Use a status counter for MariaDB, because Debezium's usual privileges do not allow its `SHOW REPLICA STATUS`.
        if self.connection.flavor() == Flavor::MariaDb {
            let rows = self
                .connection
                .query("SHOW GLOBAL STATUS LIKE 'Slaves_running'")
                .await?;
            return Ok(rows.iter().any(|row| text(row, 1) != "0"));
        }
        Ok(!self
            .show(["SHOW REPLICA STATUS", "SHOW SLAVE STATUS"])
            .await?
            .is_empty())
    }

    /// Warns about the captured databases that `binlog_do_db` or `binlog_ignore_db` keeps out of the binlog.
    pub(crate) async fn check_log_filters(&mut self, tables: &BTreeSet<TableId>) -> Result<(), Error> {
        let databases: BTreeSet<&String> = tables.iter().map(|id| &id.namespace).collect();
        let status = self
            .show(["SHOW BINARY LOG STATUS", "SHOW MASTER STATUS"])
            .await?;
        let Some(row) = status.first() else { return Ok(()) };

        let logged = text(row, 2);
        let ignored = text(row, 3);
        if self.settings.ordered.is_some() && !(logged.is_empty() && ignored.is_empty()) {
            let message = "the server has `binlog_do_db` or `binlog_ignore_db`, so a copy misses `TRUNCATE` and other DDL \
                           from sessions whose default database is not logged; remove the option, or run `kcctl resync` \
                           after such a statement";
            self.findings.warning(HOSTNAME, message.to_owned());
        }

        // The server disregards `binlog_ignore_db` if `binlog_do_db` is set.
        let is_hidden = |name: &&String| match logged {
            "" => ignored.split(',').any(|entry| entry == *name),
            _ => !logged.split(',').any(|entry| entry == *name),
        };
        let hidden: Vec<String> = databases.into_iter().filter(is_hidden).cloned().collect();
        if !hidden.is_empty() {
            let (option, fix) = match logged {
                "" => ("binlog_ignore_db", "remove them from"),
                _ => ("binlog_do_db", "add them to"),
            };
            let message = format!(
                "the server does not log the changes of these databases: {}; {fix} `{option}` in its configuration file \
                 and restart it, or exclude them from the capture",
                listed(&hidden)
            );

            // Without an include list, the databases are captured only because they happen to be on the server.
            let is_listed = self.settings.common.filters.has_include_list();
            let severity = if is_listed {
                Severity::Degraded
            } else {
                Severity::Notice
            };
            self.findings.warning_with_severity(severity, HOSTNAME, message);
        }
        Ok(())
    }
}
