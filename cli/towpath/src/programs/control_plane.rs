//! `towpath-control-plane`, for `cargo install`.

mod launcher;

fn main() -> std::process::ExitCode {
    launcher::launch("towpath-control-plane")
}
