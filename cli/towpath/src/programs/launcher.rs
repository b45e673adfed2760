//! Runs the `towpath` executable under another program name, so that the control plane and the worker are installed
//! only once. A link would do the same, but `cargo install` cannot create links.

use std::io::{self, Write};
use std::os::unix::process::CommandExt;
use std::path::PathBuf;
use std::process::{Command, ExitCode};

/// Replaces this process with the `towpath` in the same folder. Returns only if that fails.
pub(crate) fn launch(name: &str) -> ExitCode {
    let error = match find_towpath() {
        Ok(towpath) => Command::new(towpath)
            .arg0(name)
            .args(std::env::args_os().skip(1))
            .exec(),
        Err(error) => error,
    };
    let _unreported = writeln!(
        io::stderr(),
        "error: cannot start `towpath`: {error}\nhint: `{name}` needs the program `towpath` in the same folder"
    );
    ExitCode::FAILURE
}

/// Returns the path of `towpath`. Fails if that is this launcher, which would execute itself forever.
fn find_towpath() -> io::Result<PathBuf> {
    let launcher = std::env::current_exe()?.canonicalize()?;
    let towpath = launcher.with_file_name("towpath");
    if towpath.canonicalize()? == launcher {
        return Err(io::Error::other(format!(
            "`{}` is only a launcher; replace it with the real `towpath`",
            towpath.display()
        )));
    }
    Ok(towpath)
}
