//! `get tenants`.

use towpath_wire::v1;

use super::get::print_table;
use crate::args::OutputArgs;
use crate::failure::CommandError;
use crate::output::{self, Format};
use crate::session::Session;
use crate::table::{self, Column};

pub(super) async fn list(session: &Session<'_>, output: OutputArgs) -> Result<(), CommandError> {
    let tenants = session.cluster.tenants().await?;
    match output.format() {
        Format::Table => {
            let columns = [
                "NAME",
                "PATTERNS",
                "CONNECTORS",
                "TASKS",
                "RECORDS/S",
                "BYTES/S",
                "TOPICS",
            ];
            let rows: Vec<_> = tenants.iter().map(row).collect();
            let table = table::render(&columns.map(Column::new), &rows, session.printer.style());
            print_table(session, &table);
        }
        format => output::print(session.printer, format, &tenants),
    }
    Ok(())
}

fn row(tenant: &v1::Tenant) -> Vec<String> {
    let quotas = tenant.quotas.unwrap_or_default();
    let usage = tenant.usage.unwrap_or_default();

    let used = |used: u64, quota: Option<u64>| {
        quota.map_or_else(|| used.to_string(), |quota| format!("{used}/{quota}"))
    };
    let rate = |quota: Option<u64>| quota.map_or_else(|| "unlimited".to_owned(), |quota| quota.to_string());
    let topics = tenant.allow.as_ref().map(|allow| {
        let read_only = allow
            .read_only_topics
            .iter()
            .map(|topic| format!("{topic} (read)"));
        allow
            .topics
            .iter()
            .cloned()
            .chain(read_only)
            .collect::<Vec<_>>()
            .join(", ")
    });

    vec![
        tenant.name.clone(),
        tenant.connectors.join(", "),
        used(usage.connectors, quotas.connectors),
        used(usage.tasks, quotas.tasks),
        rate(quotas.record_rate),
        rate(quotas.byte_rate),
        topics.unwrap_or_else(|| "*".to_owned()),
    ]
}
