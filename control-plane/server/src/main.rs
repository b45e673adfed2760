//! The `towpath-control-plane` binary.

use std::process::ExitCode;

fn main() -> ExitCode {
    towpath_server::run()
}
