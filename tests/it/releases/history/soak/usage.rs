//! The resources that must level off.

use super::*;

const MIB: u64 = 1 << 20;
/// Each resource, and the growth that counts as noise: in percent of its value, and in its unit besides that.
///
/// The backup is counted in objects. Its snapshots still grow, because the metadata keeps some records for days.
const RESOURCES: [(&str, u64, u64); 7] = [
    ("member memory (MiB)", 10, 0),
    ("member descriptors", 25, 16),
    ("stateless memory (MiB)", 10, 0),
    ("stateless descriptors", 25, 16),
    ("bucket (MiB)", 25, 0),
    ("blobs in the second store (MiB)", 25, 0),
    ("backup objects in the second store", 25, 0),
];

/// The values of [`RESOURCES`] after a round.
pub(super) struct Usage([u64; RESOURCES.len()]);

impl Usage {
    pub(super) async fn of(site: &mut Site) -> Self {
        let member = &mut site.cluster.nodes[SURVIVOR];
        let listed = answer(member, &["storage", "--compare"]).await["comparison"]["listed_bytes"].as_u64().unwrap();
        let stateless = &mut site.stateless.nodes[SURVIVOR];
        let backup = site.second_store.path().join("backup");

        Self([
            member.process().rss() / MIB,
            descriptors(member),
            stateless.process().rss() / MIB,
            descriptors(stateless),
            listed / MIB,
            file_sizes(site.second_store.path(), Some(&backup)).iter().sum::<u64>() / MIB,
            file_sizes(&backup, None).len() as u64,
        ])
    }
}

impl fmt::Display for Usage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = RESOURCES.iter().zip(self.0).map(|((name, ..), value)| format!("{name} {value}"));
        f.write_str(&Vec::from_iter(parts).join(", "))
    }
}

fn descriptors(node: &mut Node) -> u64 {
    fs::read_dir(format!("/proc/{}/fd", node.process().pid())).unwrap().count() as u64
}

/// The sizes of all files, except in the folder `skipped`. Files are deleted meanwhile, and then count as empty.
fn file_sizes(path: &Path, skipped: Option<&Path>) -> Vec<u64> {
    let Ok(entries) = fs::read_dir(path) else { return vec![fs::metadata(path).map_or(0, |file| file.len())] };
    let paths = entries.flatten().map(|entry| entry.path()).filter(|path| Some(path.as_path()) != skipped);
    paths.flat_map(|path| file_sizes(&path, skipped)).collect()
}

/// Compares the last third of the rounds with the middle one. Something that grows steadily from zero is two thirds larger then.
pub(super) fn assert_levels_off(rounds: &[Usage]) {
    let third = rounds.len() / 3;
    let (earlier, last) = rounds.split_at(rounds.len() - third);
    let middle = &earlier[earlier.len() - third..];

    for (index, (name, noise_percent, noise)) in RESOURCES.into_iter().enumerate() {
        let mean = |rounds: &[Usage]| rounds.iter().map(|usage| usage.0[index]).sum::<u64>() / third as u64;
        let limit = mean(middle) * (100 + noise_percent) / 100 + noise;
        assert!(mean(last) <= limit, "{name} has grown from {} to {}", mean(middle), mean(last));
    }
}
