//! The launcher `towpath-control-plane`.

mod launcher;

fn main() -> std::process::ExitCode {
    launcher::launch("towpath-control-plane")
}
