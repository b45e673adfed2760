//! The commands of Towpath's programs, and the worker lease that they have in tests.

use std::process::Command;

use towpath_testkit::{LONG_LEASE, binary};

/// Control plane arguments that restore the default lease, for tests of its renewal or expiry.
pub(crate) const SHORT_LEASE: &[&str] = &["--lease-ms=3000"];

/// The command of a program in the build folder.
pub(crate) fn program(name: &str) -> Command {
    let mut command = Command::new(binary(name).expect("tests/run builds the binaries"));
    command.envs([LONG_LEASE]);
    command
}
