//! The command-line client.

use std::process::ExitCode;

fn main() -> ExitCode {
    towpath_types::release::set_commit(option_env!("TOWPATH_COMMIT"));
    towpath_kcctl::run()
}
