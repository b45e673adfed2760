//! The launcher `towpath-worker`.

mod launcher;

fn main() -> std::process::ExitCode {
    launcher::launch("towpath-worker")
}
