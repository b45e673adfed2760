//! Tests the web UI of a cluster with access control: logging in, and what each role can see.

use super::{CURL, Shell, ports, worker_tls};
use crate::browser::{Browser, ENTER};

const USERS: &str = r#"
towpath certs
towpath credentials token > team.token
echo 'vera: s3cret' > passwords
cat > access.yaml <<END
password_file: passwords
users:
  admin: {certificate: true, roles: [admin]}
  vera: {roles: [viewer]}
  team: {token: "$(tail -1 team.token)", roles: ["operator:orders", "viewer:stock"]}
tenants:
  shop: {connectors: [orders, stock], quotas: {connectors: 5}}
  finance: {connectors: ["finance-*"], allow: {topics: ["ledger.*"], secrets: ["<b>x</b>"]}}
END"#;

/// The user is a viewer of the whole cluster.
async fn a_viewer_reads_workers_and_tenants(browser: &Browser) {
    assert!(!browser.offers("Select billing").await);
    browser.click("Workers").await;
    browser.sees("[aria-label=Workers]", "w1").await;
    assert!(!browser.offers("Drain w1").await);
    browser.click("Tenants").await;
    browser.sees("[aria-label='Tenant shop']", "2 of 5").await;
    for entry in ["ledger.*", "<b>x</b>"] {
        browser.sees("[aria-label='Tenant finance'] code", entry).await;
    }
    browser.click("Pipelines").await;
    browser.sees("main", "No pipelines yet").await;
    assert!(!browser.offers("New pipeline").await);
    browser.click("Cluster").await;
}

/// The user is an operator of `orders` and a viewer of `stock`.
async fn a_bulk_action_reports_the_connector_that_was_denied(browser: &Browser) {
    assert!(!browser.offers("Workers").await);
    browser.click("Select all matching connectors").await;
    assert!(!browser.offers("Delete").await);
    browser.click("Pause").await;
    browser.sees("dialog", "Could not pause 1 of 2 connectors").await;
    browser.sees("dialog", r#"for connector "stock""#).await;
    browser.click("Close").await;
    browser.sees(".bulk", "1 selected").await;
    browser.sees("[data-key=orders]", "Paused").await;
}

#[tokio::test(flavor = "multi_thread")]
async fn web_ui_requires_a_login_and_offers_only_permitted_actions() {
    let (shell, ports) = (Shell::new().await, ports());
    shell.run(USERS).unwrap();
    let _node = shell.node(
        1,
        ports,
        "--tls-cert certs/node-1.pem --tls-ca certs/ca.pem --access-file access.yaml",
    );
    let tls = worker_tls("certs/worker-w1.pem");
    let _worker = shell.worker(
        "w1",
        &format!("control.plane.endpoints=127.0.0.1:{} {tls}", ports[1]),
    );
    let base = format!("https://127.0.0.1:{}", ports[0]);
    let config = r#"{"connector.class": "FileStreamSource", "topic": "page-roles", "file": "absent"}"#;
    for name in ["orders", "stock", "billing"] {
        let put = format!("{CURL} -f --cert certs/user-admin.pem -X PUT --json '{config}'");
        shell
            .until(&format!("{put} {base}/connectors/{name}/config"))
            .await;
    }
    let browser = Browser::start().await;
    browser.open(&format!("{base}/ui")).await;

    browser.fill("User name", "vera").await;
    browser.fill("Password", &format!("wrong{ENTER}")).await;
    browser.sees("[role=alert]", "password is wrong").await;
    browser.fill("Password", &format!("s3cret{ENTER}")).await;
    browser.sees("button", "All 3").await;
    assert!(!browser.offers("New connector").await);
    a_viewer_reads_workers_and_tenants(&browser).await;
    browser.click("billing").await;
    browser.click("Configuration").await;
    browser.sees("table", "[hidden]").await;
    browser.click("‹ Cluster").await;
    browser.click("Log out").await;

    let token = shell.run("head -1 team.token").unwrap().trim().to_owned();
    shell.prints(
        &format!("{CURL} --oauth2-bearer {token} {base}/overview"),
        r#""workers":[]"#,
    );
    browser.click("Other ways to log in").await;
    browser.fill("Token", &format!("{token}{ENTER}")).await;
    for (name, is_operator) in [("orders", true), ("stock", false)] {
        browser.sees("button", "All 2").await;
        browser.click(name).await;
        browser.sees("[aria-label=Tasks]", "Running").await;
        assert_eq!(browser.offers("Pause").await, is_operator);
        assert_eq!(browser.offers("Log").await, is_operator);
        assert_eq!(browser.offers("Move task 0").await, is_operator);
        for for_editors in ["Delete", "Change limits", "History"] {
            assert!(!browser.offers(for_editors).await, "{for_editors}");
        }
        browser.click("Runs").await;
        browser.sees("main", "No runs yet").await;
        assert_eq!(browser.offers("Run now").await, is_operator);
        browser.click("‹ Cluster").await;
    }
    a_bulk_action_reports_the_connector_that_was_denied(&browser).await;

    // A demotion removes the buttons without a reload.
    browser.click("orders").await;
    browser.sees(".title", "Restart").await;
    shell
        .run("sed -i s/operator:orders/viewer:orders/ access.yaml")
        .unwrap();
    let is_read_only = "const title = document.querySelector('.title'); \
                        return !!title?.querySelector('.badge') && !title.querySelector('button')";
    browser.until(is_read_only, &[]).await;

    shell.run("sed -i /team/d access.yaml").unwrap();
    browser.sees("#login", "token is not accepted").await;
    browser.assert_no_faults().await;
}
