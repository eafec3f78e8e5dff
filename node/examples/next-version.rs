//! The server as a made-up next version, which supports one more feature level. The tests of rolling upgrades run it.

#[path = "../src/bin/flotilla/main.rs"]
mod server;

fn main() -> std::process::ExitCode {
    flotilla_proto::metadata::pretend_next_level();
    server::main()
}
