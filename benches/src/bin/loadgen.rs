//! `flotilla-load`, under the name that releases gave it.

fn main() -> std::process::ExitCode {
    flotilla_benches::cli::main("loadgen")
}
