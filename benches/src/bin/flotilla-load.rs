//! Load generator for container registries.

fn main() -> std::process::ExitCode {
    flotilla_benches::cli::main("flotilla-load")
}
