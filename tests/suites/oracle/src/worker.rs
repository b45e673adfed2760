//! A Towpath worker that has the test connectors in addition to its built-in plugins.

mod connectors;
mod keys;
mod notation;

use std::process::ExitCode;

fn main() -> ExitCode {
    let mut plugins = towpath_worker::plugins();
    plugins.extend(connectors::plugins());
    towpath_worker::run(plugins)
}
