//! The commands that `flotilla dev` suggests. They must work when pasted into another terminal, whatever its working directory
//! and `PATH` are.

use super::demo::PASSWORD;
use flotilla_client::words::shell_word;
use std::{
    io,
    net::SocketAddr,
    path::{self, Path},
};

pub(super) struct Hints {
    registry: SocketAddr,
    /// A shell command that runs `flotillactl` against this cluster.
    flotillactl: String,
    /// `cargo run` builds only the server.
    is_flotillactl_built: bool,
}

impl Hints {
    /// Expects `flotillactl` next to the `server` binary, where cargo and all packages put it.
    pub(super) fn new(registry: SocketAddr, server: &Path, data: &Path) -> io::Result<Self> {
        let binary = server.with_file_name("flotillactl");
        let data = path::absolute(data)?;
        let flotillactl =
            format!("{} --data {}", shell_word(&binary.to_string_lossy()), shell_word(&data.to_string_lossy()));
        Ok(Self { registry, flotillactl, is_flotillactl_built: binary.exists() })
    }

    pub(super) fn for_empty_cluster(&self) -> String {
        let Self { registry, flotillactl, .. } = self;
        let lines = [
            format!("  docker pull alpine && docker tag alpine {registry}/alpine"),
            format!("  docker push {registry}/alpine"),
            format!("  docker pull {registry}/alpine"),
            format!("  {flotillactl} status"),
            format!("  {flotillactl} tags alpine"),
            format!("web UI: http://{registry}/ui/"),
        ];
        lines.join("\n") + self.build_note()
    }

    /// `member_pids` are the process IDs of the nodes that take part in Raft.
    pub(super) fn for_demo(&self, member_pids: &[u32]) -> String {
        let Self { registry, flotillactl, .. } = self;

        // The paths go in last, because they could contain another placeholder.
        let mut tour = include_str!("tour.txt")
            .replace("REGISTRY", &registry.to_string())
            .replace("PASSWORD", PASSWORD)
            .replace("FLOTILLACTL", flotillactl);

        // With fewer than three members, killing one could cost the quorum.
        if let [_, _, .., pid] = member_pids {
            tour += "4. Kill a node. Pushes continue, and the status reports the failure after a few seconds:\n";
            tour += &format!("     kill -9 {pid}\n");
            tour += &format!("     docker push {registry}/sandbox/hello:v1\n");
            tour += &format!("     {flotillactl} status\n");
        }

        tour + "\nThe sample images contain nothing to run, and their vulnerabilities are made up." + self.build_note()
    }

    fn build_note(&self) -> &'static str {
        if self.is_flotillactl_built {
            return "";
        }
        "\nflotillactl is missing. After `cargo run`, run `cargo build` with the same profile (such as --release). \
         After `cargo install`, also install the package flotilla-client."
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_tour_reports_a_missing_cli_and_keeps_the_quorum() {
        let folder = tempfile::tempdir().unwrap();
        let server = folder.path().join("flotilla");
        let tour =
            |pids: &[u32]| Hints::new(([127, 0, 0, 1], 5000).into(), &server, folder.path()).unwrap().for_demo(pids);

        assert!(tour(&[7]).contains("flotillactl is missing"));
        std::fs::write(folder.path().join("flotillactl"), "").unwrap();
        assert!(!tour(&[7]).contains("flotillactl is missing"));

        assert!(!tour(&[7, 8]).contains("kill -9"));
        assert!(tour(&[7, 8, 9]).contains("kill -9 9\n"));
    }
}
