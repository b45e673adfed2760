//! Looks for rows that a row condition reads differently than the server does, and for conditions that match no row.

use tokio::time::Instant;
use towpath_copy::conditions::{PROBE_TIMEOUT, PROBES_DEADLINE};
use towpath_copy::keys::WHERE;
use towpath_mysql_wire::{Error, Flavor};

use crate::ordered::schema::Schema;
use crate::server::sql::text;
use crate::server::validation::Checker;

pub(super) async fn probe_conditions(checker: &mut Checker<'_>, schema: &Schema) -> Result<(), Error> {
    let deadline = Instant::now() + PROBES_DEADLINE;
    for definition in schema.definitions() {
        for probe in definition.condition_probes() {
            if Instant::now() >= deadline {
                return Ok(());
            }

            let sql = with_timeout(&probe.sql, checker.connection.flavor());
            let rows = match checker.connection.query(&sql).await {
                Err(error) if error.code().is_some() => continue,
                outcome => outcome?,
            };
            if let Some(row) = rows.first() {
                let warning = probe.warning(&definition.name.to_string(), text(row, 0));
                checker.findings.validation_only(WHERE, warning);
            }
        }
    }
    Ok(())
}

fn with_timeout(select: &str, flavor: Flavor) -> String {
    match flavor {
        Flavor::MySql => {
            let hinted = format!("SELECT /*+ MAX_EXECUTION_TIME({}) */", PROBE_TIMEOUT.as_millis());
            select.replacen("SELECT", &hinted, 1)
        }
        Flavor::MariaDb => format!(
            "SET STATEMENT max_statement_time = {} FOR {select}",
            PROBE_TIMEOUT.as_secs()
        ),
    }
}
