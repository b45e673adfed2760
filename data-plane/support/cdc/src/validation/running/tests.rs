//! Tests the background checks against a server that is only a list of tables.

use super::*;
use crate::tests::settings;

/// A server with a list of tables. `None` means that it refuses the checks.
struct Server(Option<&'static str>);

#[async_trait]
impl Checks for Server {
    async fn checksum(&mut self) -> Result<String> {
        self.0
            .map(str::to_owned)
            .ok_or_else(|| ConnectorError::external("permission denied"))
    }

    async fn check_tables(&mut self, findings: &mut Findings) -> Result<()> {
        let entry = |name: &str| {
            (
                name.to_owned(),
                TableId {
                    namespace: "a".to_owned(),
                    name: name.to_owned(),
                },
            )
        };
        findings.set_available(self.0.unwrap().split(' ').map(entry).collect());
        Ok(())
    }

    async fn has_earlier_rows(&mut self, _table: &TableId) -> Result<bool> {
        Ok(true)
    }

    async fn check_settings(&mut self, _findings: &mut Findings) -> Result<()> {
        Ok(())
    }
}

fn start() -> (ServerFindings, CheckSchedule) {
    let findings = Findings::default().log();
    (findings.clone(), CheckSchedule::new(findings))
}

#[tokio::test(start_paused = true)]
async fn check_that_fails_twice_is_degraded_until_it_succeeds() {
    let (findings, mut schedule) = start();
    schedule.run_due(&mut Server(None)).await.unwrap_err();
    assert_eq!(findings.current(), []);
    schedule.run_due(&mut Server(None)).await.unwrap_err();

    // Neither a working connection nor a round without a due check clears the finding.
    schedule.note_connection(None);
    schedule.run_due(&mut Server(None)).await.unwrap();
    let found = findings.current().remove(0);
    assert!(
        found.severity == Severity::Degraded && found.message.ends_with("permission denied"),
        "{found}"
    );

    tokio::time::advance(CHECK_INTERVAL).await;
    schedule.run_due(&mut Server(Some("t"))).await.unwrap();
    assert_eq!(findings.current(), []);
}

#[tokio::test]
async fn late_table_becomes_known_to_the_offset_only_once_it_is_unread() {
    let (findings, mut schedule) = start();
    schedule.run_due(&mut Server(Some("t"))).await.unwrap();
    let stored = findings.stored_tables().unwrap();

    let (findings, mut schedule) = start();
    findings.restore_tables(&stored);
    schedule.run_due(&mut Server(Some("t u"))).await.unwrap();
    assert!(findings.is_comparing());
    assert_eq!(findings.stored_tables().unwrap(), stored);

    let mut requests = Requests::default();
    findings.report_late_tables(&mut requests, &settings(""), &|_| true);
    assert_eq!(Vec::from_iter(requests.unread.names().clone()), ["a.u"]);
    assert!(!findings.is_comparing());
    assert_ne!(findings.stored_tables().unwrap(), stored);
}
