//! Headless Chromium, driven over WebDriver. Controls are found by their labels, as a user finds them.

use std::process::Command;
use std::time::Duration;

use serde_json::{Value, json};
use tempfile::TempDir;
use towpath_testkit::{Process, Service, Services, free_port, wait_until};

const TIMEOUT: Duration = Duration::from_secs(60);
const ELEMENT: &str = "element-6066-11e4-a52e-4f735466cecf";
/// Control-A, in WebDriver's key codes.
const SELECT_ALL: &str = "\u{e009}a\u{e000}";
pub(crate) const ENTER: &str = "\u{e007}";

const FIND: &str = "
    const name = (e) => e.ariaLabel ?? (e.labels?.[0] ?? e).firstChild?.textContent;
    return [...document.querySelectorAll('a, button, input, select, option, textarea, summary')]
        .find((e) => name(e) === arguments[0] && !e.disabled && e.ariaDisabled !== 'true');";

pub(crate) struct Browser {
    client: reqwest::Client,
    session: String,
    _driver: Process,
    _folder: TempDir,
}

impl Browser {
    pub(crate) async fn start() -> Self {
        Services::install(&[Service::Chromium]).await.unwrap();
        let (folder, port) = (tempfile::tempdir().unwrap(), free_port().unwrap());
        let mut command = Command::new("chromedriver");
        command.arg(format!("--port={port}")).env("TMPDIR", folder.path());
        let mut driver = Process::spawn(command, folder.path().join("driver.log"))
            .expect("tests/run installs chromium-driver");
        driver
            .wait_for_line("started successfully", TIMEOUT)
            .await
            .unwrap();
        let mut browser = Self {
            client: towpath_testkit::http::client(),
            session: format!("http://127.0.0.1:{port}/session"),
            _driver: driver,
            _folder: folder,
        };
        let arguments = [
            "--headless",
            // Chromium's sandbox does not run as root.
            "--no-sandbox",
            "--disable-gpu",
            "--window-size=1280,1400",
            // With a pipe, Chromium ends when the driver is killed.
            "--remote-debugging-pipe",
            "--no-proxy-server",
            "--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
        ];
        let wanted = json!({"acceptInsecureCerts": true, "goog:chromeOptions": {"args": arguments}});
        let session = browser
            .post("", json!({"capabilities": {"alwaysMatch": wanted}}))
            .await;
        browser.session += &format!("/{}", session["sessionId"].as_str().unwrap());
        browser
    }

    pub(crate) async fn open(&self, url: &str) {
        self.post("/url", json!({"url": url})).await;
    }

    /// Runs the body of a function in the page.
    pub(crate) async fn run(&self, script: &str, arguments: &[&str]) -> Value {
        self.post("/execute/sync", json!({"script": script, "args": arguments}))
            .await
    }

    /// Waits until the script returns something other than `null` or `false`.
    pub(crate) async fn until(&self, script: &str, arguments: &[&str]) -> Value {
        let look = || async {
            Some(self.run(script, arguments).await).filter(|value| !value.is_null() && *value != false)
        };
        match wait_until(&format!("{script} with {arguments:?}"), TIMEOUT, look).await {
            Ok(value) => value,
            Err(error) => panic!(
                "{error}\n{}",
                self.run("return document.body.innerText", &[]).await
            ),
        }
    }

    pub(crate) async fn sees(&self, selector: &str, text: &str) {
        let script = "return [...document.querySelectorAll(arguments[0])].some((e) => e.innerText.includes(arguments[1]))";
        self.until(script, &[selector, text]).await;
    }

    pub(crate) async fn offers(&self, label: &str) -> bool {
        !self.run(FIND, &[label]).await.is_null()
    }

    pub(crate) async fn click(&self, label: &str) {
        self.act(label, "click", json!({})).await;
    }

    pub(crate) async fn press(&self, label: &str, keys: &str) {
        self.act(label, "value", json!({"text": keys})).await;
    }

    pub(crate) async fn fill(&self, label: &str, text: &str) {
        self.press(label, &format!("{SELECT_ALL}{text}")).await;
    }

    /// Asserts that there has been no JavaScript exception or content security policy violation. Failed requests are
    /// ignored.
    pub(crate) async fn assert_no_faults(&self) {
        let log = self.post("/se/log", json!({"type": "browser"})).await;
        let is_fault = |entry: &Value| entry["level"] == "SEVERE" && entry["source"] != "network";
        assert!(!log.as_array().unwrap().iter().any(is_fault), "{log:#}");
    }

    async fn act(&self, label: &str, verb: &str, body: Value) {
        let element = self.until(FIND, &[label]).await;
        self.post(
            &format!("/element/{}/{verb}", element[ELEMENT].as_str().unwrap()),
            body,
        )
        .await;
    }

    async fn post(&self, path: &str, body: Value) -> Value {
        let answer = self
            .client
            .post(format!("{}{path}", self.session))
            .json(&body)
            .send()
            .await
            .unwrap();
        let status = answer.status();
        let value = answer.json::<Value>().await.unwrap()["value"].take();
        assert!(status.is_success(), "{path} {body}: {}", value["message"]);
        value
    }
}
