//! `towpath plugin install` against a local HTTP server. The end-to-end tests cover the Java host and workers.
#![cfg(test)]

use std::collections::HashMap;
use std::fs;
use std::io::{Cursor, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tar::EntryType;
use tempfile::TempDir;
use towpath_testkit::http::{Mock, Response, reply};
use towpath_testkit::{Process, wait_until};
use zip::write::SimpleFileOptions;

const TIMEOUT: Duration = Duration::from_secs(60);
const PLUGINS: &str = ".local/share/towpath/plugins";

/// A user with an empty home directory, a strict umask, and neither Java nor Maven.
struct User {
    home: TempDir,
    logs: TempDir,
}

impl User {
    fn new() -> Self {
        Self {
            home: tempfile::tempdir().unwrap(),
            logs: tempfile::tempdir().unwrap(),
        }
    }

    fn start(&self, arguments: &[&str]) -> Process {
        let mut command = Command::new("/bin/sh");
        command
            .args([
                "-c",
                r#"umask 077; exec "$0" plugin install "$@""#,
                env!("CARGO_BIN_EXE_towpath"),
            ])
            .args(arguments)
            .env_clear()
            .envs(std::env::var_os("LD_LIBRARY_PATH").map(|path| ("LD_LIBRARY_PATH", path)))
            .env("HOME", self.home.path())
            .env("PATH", self.logs.path());
        let number = self.logs.path().read_dir().unwrap().count();
        Process::spawn(command, self.logs.path().join(format!("{number}.log"))).unwrap()
    }

    /// Returns the output of an installation with `--files-only`, as an error if it failed.
    async fn install(&self, arguments: &[&str]) -> Result<String, String> {
        let mut process = self.start(&[arguments, &["--files-only"]].concat());
        let status = process.wait(TIMEOUT).await.unwrap();
        let output = process.output().unwrap();
        assert!(!output.contains("secret"), "{output}");
        if status.success() { Ok(output) } else { Err(output) }
    }

    fn plugin(&self, path: &str) -> PathBuf {
        self.home.path().join(PLUGINS).join(path)
    }

    fn plugin_count(&self) -> usize {
        self.plugin("").read_dir().unwrap().count()
    }

    fn assert_home_is_empty(&self) {
        let left: Vec<_> = self.home.path().read_dir().unwrap().collect();
        assert!(left.is_empty(), "{left:?}");
    }
}

fn zip_with(name: &str, content: &str) -> Vec<u8> {
    let mut zip = zip::ZipWriter::new(Cursor::new(Vec::new()));
    zip.start_file(name, SimpleFileOptions::default()).unwrap();
    zip.write_all(content.as_bytes()).unwrap();
    zip.finish().unwrap().into_inner()
}

fn sha256(bytes: &[u8]) -> Vec<u8> {
    hex::encode(Sha256::digest(bytes)).into_bytes()
}

/// Returns a server with these files, and its URL with credentials.
fn serve<const N: usize>(files: [(&'static str, Vec<u8>); N]) -> (Mock, String) {
    let files = HashMap::from(files);
    let server = Mock::start(move |request| match files.get(request.uri.path()) {
        Some(content) => reply(200, content),
        None => reply(404, ""),
    });
    let url = format!("http://user:secret@{}", server.address);
    (server, url)
}

#[tokio::test]
async fn plugin_install_from_a_url_is_repeatable_and_never_overwrites() {
    let (old, new) = (
        zip_with("acme/lib/a.jar", "old"),
        zip_with("acme/lib/a.jar", "new"),
    );
    let (server, url) = serve([
        ("/1/acme.zip.sha256", sha256(&old)),
        ("/1/acme.zip", old),
        ("/2/acme.zip", new.clone()),
    ]);
    let user = User::new();

    let output = user
        .install(&[&format!("{url}/1/acme.zip?token=secret")])
        .await
        .unwrap();
    assert!(
        output.contains("Verified the published checksum (sha256)"),
        "{output}"
    );
    assert!(output.contains("Workers running as you load it"), "{output}");
    assert_eq!(
        server.requests()[0].header("authorization"),
        Some("Basic dXNlcjpzZWNyZXQ=")
    );
    for (path, mode) in [
        ("", 0o755),
        ("acme", 0o755),
        ("acme/lib", 0o755),
        ("acme/lib/a.jar", 0o644),
    ] {
        assert_eq!(
            user.plugin(path).metadata().unwrap().permissions().mode() & 0o777,
            mode,
            "{path}"
        );
    }

    let output = user.install(&[&format!("{url}/1/acme.zip")]).await.unwrap();
    assert!(output.contains("Already installed"), "{output}");
    assert_eq!(user.plugin_count(), 1);

    let output = user.install(&[&format!("{url}/2/acme.zip")]).await.unwrap();
    let checksum = format!("sha256:{}", String::from_utf8(sha256(&new)).unwrap());
    assert!(
        output.contains("not verified") && output.contains(&checksum),
        "{output}"
    );
    assert_eq!(user.plugin_count(), 2);
    assert_eq!(fs::read(user.plugin("acme/lib/a.jar")).unwrap(), b"old");

    let local = user.logs.path().join("renamed.bin");
    fs::write(&local, new).unwrap();
    let output = user
        .install(&[local.to_str().unwrap(), "--checksum", &checksum])
        .await
        .unwrap();
    assert!(
        output.contains("Verified `--checksum`") && output.contains("Already installed"),
        "{output}"
    );
}

#[tokio::test]
async fn plugin_install_from_maven_prefers_a_self_contained_file() {
    let (all, plain) = (zip_with("Sink.class", "all"), zip_with("Sink.class", "plain"));
    let (_server, url) = serve([
        (
            "/m/com/acme/sink/maven-metadata.xml",
            "<version>1.9</version><version>1.10</version>".into(),
        ),
        ("/m/com/acme/sink/1.10/sink-1.10-all.jar.sha256", sha256(&all)),
        ("/m/com/acme/sink/1.10/sink-1.10-all.jar", all.clone()),
        ("/m/com/acme/sink/1.10/sink-1.10.jar", plain.clone()),
        ("/m/com/acme/sink/1.9/sink-1.9.jar.sha256", sha256(&plain)),
        ("/m/com/acme/sink/1.9/sink-1.9.jar", plain.clone()),
    ]);
    let (user, repository) = (User::new(), format!("--repository={url}/m/"));

    let output = user.install(&["com.acme:sink", &repository]).await.unwrap();
    assert!(output.contains("The newest release is 1.10"), "{output}");
    assert_eq!(fs::read(user.plugin("sink-1.10/sink-1.10.jar")).unwrap(), all);

    let error = user
        .install(&["com.acme:sink:1.9", &repository])
        .await
        .unwrap_err();
    assert!(
        error.contains("`mvn` was not found") && error.contains("append `:jar`"),
        "{error}"
    );
    user.install(&["com.acme:sink:1.9:jar", &repository])
        .await
        .unwrap();
    assert_eq!(fs::read(user.plugin("sink-1.9/sink-1.9.jar")).unwrap(), plain);
    assert_eq!(user.plugin_count(), 2);
}

#[tokio::test]
async fn plugin_install_from_maven_tolerates_403_for_missing_files() {
    let jar = zip_with("Sink.class", "");
    let checksum = format!("--checksum={}", hex::encode(Sha256::digest(&jar)));
    let server = Mock::start(move |request| match request.uri.path() {
        "/g/a/1/a-1-all.jar" => reply(200, &jar),
        _ => reply(403, ""),
    });
    let (user, repository) = (User::new(), format!("--repository={}", server.url));
    let error = user.install(&["g:a:2", &repository]).await.unwrap_err();
    assert!(
        error.contains("a-2.jar: the server responded with 403"),
        "{error}"
    );
    let error = user.install(&["g:a:1", &repository]).await.unwrap_err();
    assert!(error.contains("pass `--checksum`"), "{error}");
    user.install(&["g:a:1", &repository, &checksum]).await.unwrap();
}

#[tokio::test]
async fn plugin_install_that_fails_leaves_nothing_behind() {
    let jar = zip_with("Sink.class", "");
    let (server, url) = serve([
        ("/escape.zip", zip_with("../a.jar", "")),
        ("/g/a/1/a-1-all.jar.sha256", sha256(b"other")),
        ("/g/a/1/a-1-all.jar", jar.clone()),
        ("/g/a/2/a-2-all.jar", jar),
    ]);
    let user = User::new();
    let mut without_tools = user.start(&[&format!("{url}/escape.zip")]);
    assert!(!without_tools.wait(TIMEOUT).await.unwrap().success());
    let output = without_tools.output().unwrap();
    assert!(
        output.contains("`apt-get install default-jdk-headless maven`"),
        "{output}"
    );
    assert!(server.requests().is_empty());
    user.assert_home_is_empty();

    let (repository, checksum) = (
        format!("--repository={url}"),
        format!("--checksum={}", "0".repeat(64)),
    );
    for (arguments, expected) in [
        (
            format!("{url}/missing.zip?token=secret"),
            "/missing.zip does not exist",
        ),
        (format!("{url}/escape.zip"), "outside the plugin's folder"),
        (
            format!("{url}/g/a/2/a-2-all.jar {checksum}"),
            "does not match `--checksum`",
        ),
        (
            format!("g:a:1 {repository}"),
            "does not match the published checksum",
        ),
        (format!("g:a:2 {repository}"), "publishes no checksum"),
        (format!("g:a:3 {repository}"), "has no file `a-3.jar`"),
    ] {
        let error = user
            .install(&arguments.split(' ').collect::<Vec<_>>())
            .await
            .unwrap_err();
        assert!(error.contains(expected), "{expected}: {error}");
        user.assert_home_is_empty();
    }
}

#[tokio::test]
async fn plugin_install_that_is_interrupted_leaves_nothing_behind() {
    let server = Mock::start(|_| Response::never());
    let user = User::new();
    let mut process = user.start(&[&format!("{}/a.zip", server.url), "--files-only"]);
    let has_request = || async { !server.requests().is_empty() };
    wait_until("the download to start", TIMEOUT, has_request)
        .await
        .unwrap();
    assert_eq!(user.plugin_count(), 1, "the staging folder exists");

    let signalled = Command::new("kill")
        .args(["-INT", &process.id().to_string()])
        .status();
    assert!(signalled.unwrap().success());
    assert_eq!(process.wait(TIMEOUT).await.unwrap().code(), Some(1));
    user.assert_home_is_empty();
}

#[tokio::test]
async fn plugin_install_limits_tar_headers_but_not_content() {
    let user = User::new();
    let large = vec![b'a'; 2 << 20];
    for kind in [
        EntryType::Regular,
        EntryType::GNULongName,
        EntryType::GNULongLink,
        EntryType::XHeader,
    ] {
        let mut tar = tar::Builder::new(Vec::new());
        for (name, kind) in [("._a.jar", EntryType::Regular), ("b.jar", kind)] {
            let mut header = tar::Header::new_gnu();
            header.set_entry_type(kind);
            header.set_mode(0o644);
            header.set_size(large.len() as u64);
            tar.append_data(&mut header, name, &large[..]).unwrap();
        }
        let file = user.logs.path().join("acme.tar");
        fs::write(&file, tar.into_inner().unwrap()).unwrap();
        match user.install(&[file.to_str().unwrap()]).await {
            Ok(output) => assert!(kind.is_file(), "{output}"),
            Err(error) => assert!(
                !kind.is_file() && error.contains("a tar header is larger"),
                "{error}"
            ),
        }
    }
}
