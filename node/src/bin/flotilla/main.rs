//! The server program. Its code is in `flotilla_node::cli`.

#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// Embedded here and not in the library, so that editing a page does not recompile the whole server.
static MANUAL: include_dir::Dir<'_> = include_dir::include_dir!("$CARGO_MANIFEST_DIR/../docs");

pub(crate) fn main() -> std::process::ExitCode {
    // Cargo compiles a crate that asks git again after each commit, so the library must not ask.
    let commit: &str = git_version::git_version!(args = ["--always", "--abbrev=7", "--exclude=*"], fallback = "");
    flotilla_node::cli::main(commit, &MANUAL)
}
