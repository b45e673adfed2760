//! The checks of the server and of the user that both formats need.

pub(crate) mod hosting;
pub(crate) mod privileges;
pub(crate) mod replica;
pub(crate) mod variables;

use std::collections::BTreeSet;

use towpath_cdc::validation::{Findings, causes};
use towpath_connect::ConfigMap;
use towpath_mysql_wire::{Connection, Error, Flavor, TextRow};

use super::codes::is_denied;
use crate::keys::Class;
use crate::settings::Settings;

pub(crate) const HOSTNAME: &str = "database.hostname";
pub(crate) const USER: &str = "database.user";

/// A connection, and what the checks need to know and report.
pub(crate) struct Checker<'a> {
    pub(crate) connection: &'a mut Connection,
    pub(crate) settings: &'a Settings,
    pub(crate) config: &'a ConfigMap,
    pub(crate) findings: &'a mut Findings,
    pub(crate) purpose: Purpose,
    pub(crate) script: Script,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Purpose {
    Validation,
    /// A task logs the findings when it starts.
    Start,
    /// Omits the checks of binlog access and of the copies, whose problems the running task reports itself.
    Running,
}

/// The statements that the source needs. They are only printed, never run.
#[derive(Default)]
pub(crate) struct Script {
    /// Each is `PRIVILEGE ON OBJECT`.
    pub(crate) grants: BTreeSet<String>,
    /// Each is `VARIABLE = VALUE`.
    pub(crate) variables: Vec<String>,
}

impl Checker<'_> {
    pub(crate) fn check_class(&mut self) {
        let class = self.settings.class;
        let is_ordered = self.settings.ordered.is_some();
        let message = match (class, self.connection.flavor()) {
            (Class::MariaDb, Flavor::MySql) => {
                "the server is MySQL; set `connector.class=io.debezium.connector.mysql.MySqlConnector`"
            }
            (Class::MySql, Flavor::MariaDb) if is_ordered => {
                "the server is MariaDB; for a new connector, set `connector.class=io.debezium.connector.mariadb.MariaDbConnector`"
            }
            (Class::MySql, Flavor::MariaDb) => {
                "the server is MariaDB, whose GTIDs this class does not use, so it cannot continue on another server; for a \
                 new connector, set `connector.class=io.debezium.connector.mariadb.MariaDbConnector`"
            }
            _ => return,
        };

        self.findings.classify(causes::OTHER_ENGINE, HOSTNAME, message);
        match class {
            Class::MariaDb => self.findings.error(HOSTNAME, message.to_owned()),
            Class::MySql if is_ordered => self.findings.validation_only(HOSTNAME, message.to_owned()),
            Class::MySql => self.findings.warning(HOSTNAME, message.to_owned()),
        }
    }

    /// Runs the first of two spellings of a statement that the server knows. Returns no rows if the user may not run it.
    pub(super) async fn show(&mut self, spellings: [&str; 2]) -> Result<Vec<TextRow>, Error> {
        const SYNTAX_ERROR: u16 = 1064;
        for sql in spellings {
            match self.connection.query(sql).await {
                Err(error) if error.code() == Some(SYNTAX_ERROR) => {}
                Err(error) if is_denied(&error) => break,
                outcome => return outcome,
            }
        }
        Ok(Vec::new())
    }
}
