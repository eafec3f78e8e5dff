//! Stops the build on unsupported systems. A `compile_error!` would be buried under errors about Linux-only APIs.

fn main() {
    println!("cargo::rerun-if-changed=build.rs");

    let target_os = std::env::var("CARGO_CFG_TARGET_OS").unwrap_or_default();
    if target_os != "linux" {
        println!(
            "cargo::error=the Flotilla server requires Linux, but the target is {target_os}. Run the server in a container \
             (see docs/deploy.md), or build only the CLI with `cargo build -p flotilla-client`"
        );
    }
}
