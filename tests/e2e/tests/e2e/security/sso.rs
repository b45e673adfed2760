//! Tests single sign-on (SSO) and sessions in the web UI, against the server tests' mock identity provider.

#[path = "../../../../../control-plane/server/tests/it/guarded/provider/endpoints.rs"]
mod endpoints;

use self::endpoints::{CLIENT_SECRET, Endpoints};
use super::{CURL, Shell, ports};
use crate::browser::{Browser, ENTER};

const SSO: &str = "Log in with single sign-on";
const NEW_KEY: &str = "openssl rand -base64 32 > new.key; mv new.key session.key";
const ACCESS: &str = r#"
towpath certs
cat > access.yaml <<END
users:
  vera: {password: "$(echo vera-password | towpath credentials password)", roles: [viewer]}
sessions: {key_file: session.key}
oidc:
  issuer: $issuer
  jwks_url: $issuer/keys
  groups_claim: realm.roles
  groups: {editor: [editor]}
  sso: {client_id: confidential, client_secret_file: client.secret, redirect_url: "$ui", scopes: [groups]}
END"#;

async fn reload(browser: &Browser) {
    let url = browser.run("return location.href", &[]).await;
    // Opening the same URL would only scroll to its fragment.
    browser.open("about:blank").await;
    browser.open(url.as_str().unwrap()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn login_by_sso_or_password_survives_a_page_reload() {
    let (shell, ports) = (Shell::new().await, ports());
    let ui = format!("https://127.0.0.1:{}/ui", ports[0]);
    let (provider, _) = Endpoints::serve(&ui, None);
    let issuer = &provider.url;
    shell.write("client.secret", CLIENT_SECRET);
    shell
        .run(&format!("issuer={issuer} ui={ui}\n{NEW_KEY}{ACCESS}"))
        .unwrap();
    let flags = "--tls-cert certs/node-1.pem --tls-ca certs/ca.pem --access-file access.yaml";
    let _node = shell.node(1, ports, flags);
    shell.until(&format!("{CURL} -f {ui}")).await;
    let (browser, view) = (Browser::start().await, format!("{ui}#/connectors/orders/events"));
    browser.open(&view).await;

    // The provider's error is shown as text.
    browser.click(SSO).await;
    browser.click("cancel").await;
    browser
        .sees("#login [role=alert]", "<b>Cancelled</b> (access_denied)")
        .await;

    browser.click(SSO).await;
    browser.click("editor").await;
    browser.sees("#account", "editor").await;
    assert_eq!(browser.run("return location.href", &[]).await, view);
    browser.open(&format!("{ui}#/")).await;
    reload(&browser).await;
    browser.sees("#account", "editor").await;

    // A new key ends the session while the view is open.
    shell.run(NEW_KEY).unwrap();
    browser.sees("#login [role=alert]", "session has ended").await;
    browser.fill("User name", "vera").await;
    browser.fill("Password", &format!("vera-password{ENTER}")).await;
    browser
        .until("return !document.getElementById('login')", &[])
        .await;
    reload(&browser).await;
    browser.sees("#account", "vera").await;
    let readable = "return [document.cookie, sessionStorage.length, Object.keys(localStorage)].join()";
    assert_eq!(browser.run(readable, &[]).await, ",0,towpath.session /ui");

    browser.click("Log out").await;
    browser.sees("#login", SSO).await;
    assert_eq!(browser.run(readable, &[]).await, ",0,");
    browser.assert_no_faults().await;
}
