//! Checks for Java, a JDK and Maven, and runs Maven.

use std::fs::{self, File};
use std::path::Path;
use std::process::Stdio;
use std::time::Duration;

use tokio::process::Command;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use towpath_plugin_host::installation::{jdk_program, program_exists};

use super::error::{InstallError, OnPath as _};

const MIN_JAVA_VERSION: u32 = 17;
const VERSION_TIMEOUT: Duration = Duration::from_secs(60);
const MAVEN_TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// How many lines of Maven's output an error shows.
const SHOWN_LINES: usize = 10;

pub(super) const JAVA: Tool = Tool {
    program: "java",
    description: "Java 17 or newer",
    package: "default-jre-headless",
};
pub(super) const JDK: Tool = Tool {
    program: "javac",
    description: "a JDK 17 or newer",
    package: "default-jdk-headless",
};
pub(super) const MAVEN: Tool = Tool {
    program: "mvn",
    description: "Maven",
    package: "maven",
};

#[derive(PartialEq, Eq)]
pub(super) struct Tool {
    program: &'static str,
    description: &'static str,
    /// The Debian package.
    package: &'static str,
}

impl Tool {
    /// Describes the tool and what is wrong with it. Returns `None` if it is usable.
    async fn shortfall(&self) -> Option<String> {
        let description = self.description;
        if *self == MAVEN {
            let exists = program_exists(Path::new(self.program));
            return (!exists).then(|| format!("{description} (`{}` was not found)", self.program));
        }
        let program = jdk_program(self.program);
        let problem = match java_version(&program).await {
            Some(version) if version >= MIN_JAVA_VERSION => return None,
            Some(version) => format!("is version {version}"),
            // Java 8 has no `--version`.
            None if program_exists(&program) => "is older, or does not run".to_owned(),
            None => "was not found".to_owned(),
        };
        Some(format!("{description} (`{}` {problem})", program.display()))
    }
}

/// Fails with one message for all the tools that are missing. `alternative` is appended to its hint.
pub(super) async fn require(
    tools: &[Tool],
    purpose: &'static str,
    alternative: &'static str,
) -> Result<(), InstallError> {
    let mut missing = Vec::new();
    let mut packages = Vec::new();
    for tool in tools {
        if let Some(shortfall) = tool.shortfall().await {
            missing.push(shortfall);
            packages.push(tool.package);
        }
    }
    if missing.is_empty() {
        return Ok(());
    }

    Err(InstallError::MissingTools {
        purpose,
        missing: missing.join(" and "),
        packages: packages.join(" "),
        alternative,
    })
}

/// Runs Maven on the pom in `folder`. Maven has exited when this returns, so the folder can be removed.
pub(super) async fn run_maven(
    task: &'static str,
    folder: &Path,
    arguments: &[&str],
    stop: &CancellationToken,
) -> Result<(), InstallError> {
    let program = Path::new(MAVEN.program);
    let log_path = folder.join("maven.log");
    let log = File::create(&log_path).on_path("create", &log_path)?;
    let mut maven = Command::new(program)
        .args(["--quiet", "--batch-mode", "--strict-checksums"])
        .args(arguments)
        .current_dir(folder)
        .stdin(Stdio::null())
        .stdout(log.try_clone().on_path("create", &log_path)?)
        .stderr(log)
        .spawn()
        .on_path("run", program)?;

    let error = match stop
        .run_until_cancelled(timeout(MAVEN_TIMEOUT, maven.wait()))
        .await
    {
        Some(Ok(status)) => {
            if status.on_path("run", program)?.success() {
                return Ok(());
            }
            let log = fs::read(&log_path).on_path("read", &log_path)?;
            let output = failure_lines(&String::from_utf8_lossy(&log));
            return Err(InstallError::Maven { task, output });
        }
        Some(Err(_elapsed)) => InstallError::Maven {
            task,
            output: format!(
                "it did not finish within {} minutes",
                MAVEN_TIMEOUT.as_secs() / 60
            ),
        },
        None => InstallError::Interrupted,
    };
    maven.kill().await.on_path("stop", program)?;
    Err(error)
}

/// Returns the start of Maven's output, without the general advice that follows an empty `[ERROR]` line.
fn failure_lines(log: &str) -> String {
    let lines = log.lines().take_while(|line| line.trim() != "[ERROR]");
    lines.take(SHOWN_LINES).collect::<Vec<_>>().join("\n")
}

/// Returns the major version from output such as `openjdk 17.0.15 2025-04-15` or `javac 21-ea`.
async fn java_version(program: &Path) -> Option<u32> {
    let output = Command::new(program).arg("--version").kill_on_drop(true).output();
    let output = timeout(VERSION_TIMEOUT, output).await.ok()?.ok()?;
    let text = String::from_utf8_lossy(&output.stdout);
    let version = text.split_whitespace().nth(1)?;
    version
        .split(|char: char| !char.is_ascii_digit())
        .next()?
        .parse()
        .ok()
}
