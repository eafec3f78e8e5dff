//! The server program. Its code is in `flotilla_node::program`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

pub(crate) fn main() -> std::process::ExitCode {
    // Cargo compiles a crate that asks git again after each commit, so the library must not ask.
    let commit: &str = git_version::git_version!(args = ["--always", "--abbrev=7", "--exclude=*"], fallback = "");
    flotilla_node::program::main(commit)
}
