//! Finds the local process of the Java runtime that `tests/services` started.

use std::path::{Path, PathBuf};
use std::process::Command;

use towpath_testkit::repository_root;

use crate::Outcome;

/// The process ID and command line of the Java runtime that listens at an address.
pub(crate) struct CommandLine {
    pub(crate) pid: u32,
    arguments: Vec<String>,
    properties: usize,
}

impl CommandLine {
    pub(crate) fn find(url: &str) -> Outcome<Self> {
        let port = url.rsplit(':').next().unwrap_or_default().trim_end_matches('/');
        for entry in std::fs::read_dir("/proc")? {
            let path = entry?.path();
            let pid = path
                .file_name()
                .and_then(|name| name.to_str()?.parse::<u32>().ok());
            let found = pid.and_then(|pid| Self::read(pid, &path, port));
            if let Some(found) = found {
                return Ok(found);
            }
        }
        Err(format!(
            "no process of the Java runtime listens at {url}; see {}",
            repository_root().display()
        )
        .into())
    }

    fn read(pid: u32, process: &Path, port: &str) -> Option<Self> {
        let arguments = std::fs::read(process.join("cmdline")).ok()?;
        let arguments: Vec<String> = arguments
            .split(|byte| *byte == 0)
            .filter_map(|part| std::str::from_utf8(part).ok())
            .filter(|part| !part.is_empty())
            .map(str::to_owned)
            .collect();
        if !arguments.iter().any(|part| part.ends_with("ConnectDistributed")) {
            return None;
        }
        let properties = arguments.iter().rposition(|part| part.ends_with(".properties"))?;
        let text = std::fs::read_to_string(&arguments[properties]).ok()?;
        text.contains(&format!(":{port}")).then_some(Self {
            pid,
            arguments,
            properties,
        })
    }

    pub(crate) fn properties(&self) -> PathBuf {
        self.arguments[self.properties].as_str().into()
    }

    pub(crate) fn plugin_path(&self) -> Outcome<PathBuf> {
        let settings = std::fs::read_to_string(self.properties())?;
        let path = settings
            .lines()
            .find_map(|line| line.strip_prefix("plugin.path="));
        Ok(path.ok_or("the Java runtime has no `plugin.path`")?.into())
    }

    /// Returns a command for a tool from the same JDK.
    pub(crate) fn tool(&self, name: &str) -> Outcome<Command> {
        let java = self.arguments.first().ok_or("the process has no command line")?;
        Ok(Command::new(Path::new(java).with_file_name(name)))
    }

    pub(crate) fn class_path(&self) -> Outcome<&str> {
        let mut arguments = self.arguments.iter().skip_while(|part| *part != "-cp").skip(1);
        let path = arguments.next().ok_or("the Java runtime has no class path")?;
        Ok(path)
    }

    /// Returns the same command line with a different properties file.
    pub(crate) fn with_properties(&self, properties: &Path) -> Command {
        let mut arguments = self.arguments.iter().enumerate();
        let program = arguments.next().map_or("java", |(_, program)| program);
        let mut command = Command::new(program);
        for (index, argument) in arguments {
            if index == self.properties {
                command.arg(properties);
            } else {
                command.arg(argument);
            }
        }
        command
    }
}
