//! Identity of a data directory: a random disk id, created with the directory, and the cluster and node id it may vote with. The
//! identity is written and synced before the first vote, so a wiped directory can never vote as the node it used to be. Two files
//! have the same content, so damage to one of them does no harm.

use super::dir::{if_exists, make_dir, replace_file};
use crate::{
    error::Error,
    types::{DiskId, NodeInfo},
};
use parking_lot::Mutex;
use rand::RngCore as _;
use serde::{Deserialize, Serialize};
use std::{
    collections::BTreeMap,
    fs::{self, File},
    io,
    path::{Path, PathBuf},
};

/// Format of the data directories that this version writes.
pub(crate) const FORMAT: u32 = 3;
pub(crate) const FILES: [&str; 2] = ["identity.json", "identity-copy.json"];
/// Start of a file. It is followed by a CRC-32 in hex, `",`, and the rest of the file, which the CRC-32 covers.
const HEAD: &str = "{\n  \"crc32\": \"";

/// Content of the identity files.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Identity {
    /// Number of changes so far.
    revision: u64,
    /// Format of the data directory: [`FORMAT`], or 1 until it is converted.
    pub format: u32,
    /// Id of this data directory.
    pub disk_id: DiskId,
    /// Membership of this disk in a cluster, once it has joined one.
    pub member: Option<Member>,
    /// Planned cluster that this disk has promised to be part of, until that cluster runs.
    pub promise: Option<Promise>,
}

impl Identity {
    /// Identity of a new disk, which belongs to no cluster.
    fn new() -> Self {
        let mut disk_id = DiskId::default();
        rand::rng().fill_bytes(&mut disk_id.0);
        Self { revision: 0, format: FORMAT, disk_id, member: None, promise: None }
    }
}

/// Membership in a cluster.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Member {
    /// Id of the cluster.
    pub cluster_id: String,
    /// Node id that this disk votes with.
    pub node_id: u64,
    /// True if this disk has received the cluster's log. If the log is missing later, it was lost.
    pub log_seen: bool,
}

/// The only list of first voters that this disk has agreed to.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Promise {
    /// Id of the planned cluster.
    pub cluster_id: String,
    /// All its first voters; the one with the lowest id initializes it.
    pub nodes: BTreeMap<u64, NodeInfo>,
}

impl Promise {
    /// Node id of `disk` in the list.
    pub(crate) fn node_of(&self, disk: DiskId) -> Option<u64> {
        self.nodes.iter().find(|(_, info)| info.disk_id == disk).map(|(id, _)| *id)
    }
}

/// The identity files and the lock on their directory.
pub(crate) struct IdentityFile {
    dir: PathBuf,
    _lock: File,
    current: Mutex<Identity>,
    damage: Mutex<Option<String>>,
}

#[derive(Serialize, Deserialize)]
struct Stored {
    format: u32,
    #[serde(default)]
    revision: u64,
    disk_id: String,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    cluster_id: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    node_id: Option<u64>,
    #[serde(default)]
    log_seen: bool,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    promise: Option<StoredPromise>,
}

#[derive(Serialize, Deserialize)]
struct StoredPromise {
    cluster_id: String,
    nodes: Vec<StoredNode>,
}

#[derive(Serialize, Deserialize)]
struct StoredNode {
    node_id: u64,
    address: String,
    disk_id: String,
    name: String,
}

impl IdentityFile {
    /// Locks `dir` and reads its identity. A directory without one gets a new disk id. A damaged identity is not changed: see
    /// [`IdentityFile::damage`]. Fails for every other format than [`FORMAT`].
    pub(crate) fn open(dir: &Path) -> Result<Self, Error> {
        let file = Self::open_or_format_1(dir)?;
        if file.get().format == FORMAT { Ok(file) } else { Err(Error::Unconverted(dir.to_owned())) }
    }

    /// Like [`IdentityFile::open`], but also opens a directory of format 1, without changing it.
    pub(crate) fn open_or_format_1(dir: &Path) -> Result<Self, Error> {
        let failed = |error| Error::Unusable(dir.to_owned(), error);
        make_dir(dir).map_err(failed)?;
        let lock = lock(dir)?;
        let (mut latest, mut damage, mut claimed, mut is_even) = (None::<Identity>, None, None, true);
        let unknown = |format: u64| match format > FORMAT.into() {
            true => Error::Newer(dir.join(FILES[0]).display().to_string()),
            false => Error::UnknownFormat(dir.to_owned(), format),
        };
        for name in FILES {
            let Some(bytes) = if_exists(fs::read(dir.join(name))).map_err(failed)? else {
                is_even = false;
                continue;
            };
            match parse(&bytes) {
                // It has no copy. One that is there was left behind when an operator went back to this format.
                Ok(identity) if identity.format == 1 => {
                    (latest, damage, is_even) = (Some(identity), None, true);
                    break;
                }
                Ok(identity) => {
                    is_even &= latest.as_ref().is_none_or(|latest| *latest == identity);
                    latest = latest.into_iter().chain([identity]).max_by_key(|identity| identity.revision);
                }
                Err(Unread::Format(format)) => return Err(unknown(format)),
                Err(Unread::Damaged(reason)) => {
                    claimed = claimed.or(format_of(&bytes).filter(|format| *format != u64::from(FORMAT)));
                    damage = damage.or(Some(reason));
                }
            }
        }
        // Another format may have another checksum. Only an intact file shows that the number is damaged.
        if let Some(format) = claimed.filter(|_| latest.is_none()) {
            return Err(unknown(format));
        }
        if damage.is_some() && latest.is_some() {
            tracing::warn!("one of {} in {} was damaged: restoring it from the other", FILES.join(", "), dir.display());
            (damage, is_even) = (None, false);
        }
        let current = latest.unwrap_or_else(Identity::new);
        if damage.is_none() && !is_even {
            write(dir, &current).map_err(failed)?;
        }
        Ok(Self { dir: dir.to_owned(), _lock: lock, current: Mutex::new(current), damage: Mutex::new(damage) })
    }

    /// Damage to the identity, if neither file is usable. The node must then start over as a new node, or not start.
    pub(crate) fn damage(&self) -> Option<Error> {
        let damage = self.damage.lock().clone();
        damage.map(|reason| Error::damaged(self.dir.join(FILES[0]), reason))
    }

    /// Moves the log, the state and the identity to the folder `damaged`, whose old content is deleted, and creates a new
    /// identity. Log and state must be closed. Blocks on the disk. Callers must not run concurrently.
    pub(crate) fn start_over(&self) -> io::Result<()> {
        let aside = self.dir.join("damaged");
        if_exists(fs::remove_dir_all(&aside))?;
        self.move_to(&aside)
    }

    /// Like [`IdentityFile::start_over`], with the folder `aside`. Files that it has already are kept.
    pub(crate) fn move_to(&self, aside: &Path) -> io::Result<()> {
        make_dir(aside)?;
        // Move the identity last: until then, the next start finds the damage again.
        for name in ["log", "state"].into_iter().chain(FILES) {
            if !aside.join(name).try_exists()? {
                if_exists(fs::rename(self.dir.join(name), aside.join(name)))?;
            }
        }
        self.renew()
    }

    /// Creates a new identity. The log and the state must be gone.
    pub(crate) fn renew(&self) -> io::Result<()> {
        let identity = Identity::new();
        write(&self.dir, &identity)?;
        *self.current.lock() = identity;
        *self.damage.lock() = None;
        Ok(())
    }

    /// Current identity.
    pub(crate) fn get(&self) -> Identity {
        self.current.lock().clone()
    }

    /// Writes and syncs a new identity. Blocks on the disk. Callers must not run concurrently (see `bootstrap`).
    pub(crate) fn set(&self, member: Option<Member>, promise: Option<Promise>) -> io::Result<()> {
        let Identity { revision, disk_id, .. } = self.get();
        let identity = Identity { revision: revision + 1, format: FORMAT, disk_id, member, promise };
        write(&self.dir, &identity)?;
        *self.current.lock() = identity;
        Ok(())
    }
}

fn lock(dir: &Path) -> Result<File, Error> {
    let path = dir.join("lock");
    let open = File::options().create(true).truncate(false).write(true).open(&path);
    let file = open.map_err(|error| Error::Unusable(path.clone(), error))?;
    match rustix::fs::flock(&file, rustix::fs::FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(rustix::io::Errno::WOULDBLOCK) => Err(Error::Locked(dir.to_owned())),
        Err(error) => Err(Error::Unusable(path, error.into())),
    }
}

fn write(dir: &Path, identity: &Identity) -> io::Result<()> {
    let promise = identity.promise.as_ref().map(|promise| StoredPromise {
        cluster_id: promise.cluster_id.clone(),
        nodes: promise.nodes.iter().map(stored_node).collect(),
    });
    let stored = Stored {
        format: FORMAT,
        revision: identity.revision,
        disk_id: identity.disk_id.to_string(),
        cluster_id: identity.member.as_ref().map(|member| member.cluster_id.clone()),
        node_id: identity.member.as_ref().map(|member| member.node_id),
        log_seen: identity.member.as_ref().is_some_and(|member| member.log_seen),
        promise,
    };
    let json = serde_json::to_string_pretty(&stored).map_err(io::Error::other)?;
    let rest = json.trim_start_matches('{');
    let text = format!("{HEAD}{:08x}\",{rest}\n", crc32fast::hash(format!("{rest}\n").as_bytes()));
    FILES.iter().try_for_each(|name| replace_file(dir, name, text.as_bytes()))
}

/// Reason why an identity file cannot be used.
#[derive(Debug)]
enum Unread {
    /// It has a format that this version does not know.
    Format(u64),
    Damaged(String),
}

/// The format that a file names, whatever its checksum says.
fn format_of(bytes: &[u8]) -> Option<u64> {
    serde_json::from_slice::<serde_json::Value>(bytes).ok()?.get("format")?.as_u64()
}

/// Reads the content of an identity file.
fn parse(bytes: &[u8]) -> Result<Identity, Unread> {
    let damaged = |reason: &str| Err(Unread::Damaged(reason.to_owned()));
    let text = String::from_utf8_lossy(bytes);
    let checked = text.strip_prefix(HEAD).and_then(|text| text.split_once("\","));
    match (checked, format_of(bytes)) {
        (Some((crc32, rest)), _) if crc32 != format!("{:08x}", crc32fast::hash(rest.as_bytes())) => {
            damaged("the checksum does not match")
        }
        (Some(_), Some(format)) if format != u64::from(FORMAT) => Err(Unread::Format(format)),
        (Some(_), _) | (None, Some(1)) => parse_fields(bytes).map_err(Unread::Damaged),
        (None, Some(format)) if format != u64::from(FORMAT) => Err(Unread::Format(format)),
        (None, _) => damaged("the checksum is missing"),
    }
}

fn parse_fields(json: &[u8]) -> Result<Identity, String> {
    let stored: Stored = serde_json::from_slice(json).map_err(|error| error.to_string())?;
    let member = match (stored.cluster_id, stored.node_id) {
        (Some(cluster_id), Some(node_id)) => Some(Member { cluster_id, node_id, log_seen: stored.log_seen }),
        (None, None) => None,
        _ => return Err("cluster_id and node_id must be present together".to_owned()),
    };
    let promise = stored.promise.map(parse_promise).transpose()?;
    let disk_id = parse_disk(&stored.disk_id)?;
    Ok(Identity { revision: stored.revision, format: stored.format, disk_id, member, promise })
}

fn parse_disk(text: &str) -> Result<DiskId, String> {
    let bytes = hex::decode(text).ok();
    bytes.and_then(|bytes| DiskId::from_bytes(&bytes)).ok_or_else(|| format!("invalid disk id {text:?}"))
}

fn parse_promise(stored: StoredPromise) -> Result<Promise, String> {
    let nodes = stored.nodes.into_iter().map(|node| {
        let disk_id = parse_disk(&node.disk_id)?;
        Ok((node.node_id, NodeInfo { address: node.address, disk_id, name: node.name }))
    });
    Ok(Promise { cluster_id: stored.cluster_id, nodes: nodes.collect::<Result<_, String>>()? })
}

fn stored_node((node_id, info): (&u64, &NodeInfo)) -> StoredNode {
    let NodeInfo { address, disk_id, name } = info.clone();
    StoredNode { node_id: *node_id, address, disk_id: disk_id.to_string(), name }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_keeps_its_identity_and_refuses_a_second_process() {
        let dir = tempfile::tempdir().unwrap();
        let file = IdentityFile::open(dir.path()).unwrap();
        assert!(matches!(IdentityFile::open(dir.path()), Err(Error::Locked(_))));
        let disk_id = file.get().disk_id;
        let info = NodeInfo { address: "a:1".into(), disk_id, name: "a".into() };
        let promise = Promise { cluster_id: "c".into(), nodes: [(1, info)].into() };
        file.set(None, Some(promise)).unwrap();
        let before = file.get();
        drop(file);
        let again = IdentityFile::open(dir.path()).unwrap();
        assert_eq!(again.get(), before);
        assert_eq!(again.get().promise.unwrap().node_of(disk_id), Some(1));
    }

    #[test]
    fn damage_to_one_file_is_mended_from_the_other() {
        let dir = tempfile::tempdir().unwrap();
        let member = Member { cluster_id: "c".into(), node_id: 7, log_seen: false };
        IdentityFile::open(dir.path()).unwrap().set(Some(member.clone()), None).unwrap();
        let old = fs::read(dir.path().join(FILES[0])).unwrap();
        let identity = {
            let file = IdentityFile::open(dir.path()).unwrap();
            file.set(Some(Member { log_seen: true, ..member }), None).unwrap();
            file.get()
        };
        let good = fs::read(dir.path().join(FILES[0])).unwrap();
        for name in FILES {
            let path = dir.path().join(name);
            for harm in [Some(good[..good.len() / 2].to_vec()), Some(old.clone()), None] {
                match harm {
                    Some(bytes) => fs::write(&path, bytes).unwrap(),
                    None => fs::remove_file(&path).unwrap(),
                }
                let file = IdentityFile::open(dir.path()).unwrap();
                assert!(file.damage().is_none() && file.get() == identity);
                assert_eq!(fs::read(&path).unwrap(), good);
            }
        }
    }

    #[test]
    fn no_flipped_bit_passes_for_an_identity_and_the_disk_starts_over_as_a_new_one() {
        let dir = tempfile::tempdir().unwrap();
        let [path, copy] = FILES.map(|name| dir.path().join(name));
        let member = Member { cluster_id: "c".into(), node_id: 7, log_seen: true };
        let identity = {
            let file = IdentityFile::open(dir.path()).unwrap();
            file.set(Some(member), None).unwrap();
            file.get()
        };
        let good = fs::read(&path).unwrap();
        for bit in 0..good.len() * 8 {
            let mut bad = good.clone();
            bad[bit / 8] ^= 1 << (bit % 8);
            assert!(parse(&bad).is_err(), "bit {bit}");
        }
        for path in [&path, &copy] {
            fs::write(path, &good[..good.len() / 2]).unwrap();
        }
        fs::create_dir(dir.path().join("log")).unwrap();
        let file = IdentityFile::open(dir.path()).unwrap();
        assert!(file.damage().unwrap().to_string().contains("identity.json"));
        assert_eq!(fs::read(&path).unwrap(), good[..good.len() / 2], "left as it was");
        file.start_over().unwrap();
        assert!(file.damage().is_none() && file.get().member.is_none() && file.get().disk_id != identity.disk_id);
        assert!(!dir.path().join("log").exists() && dir.path().join("damaged/log").exists());
    }

    #[test]
    fn an_unknown_format_is_no_damage_whatever_its_checksum() {
        for head in ["{", "{\n  \"crc32\": \"00000000\",", "{\"sha256\": \"ab\","] {
            for format in [0, 2, 4, 1_u64 << 40] {
                let (dir, text) = (tempfile::tempdir().unwrap(), format!("{head}\n  \"format\": {format}\n}}\n"));
                fs::write(dir.path().join(FILES[0]), &text).unwrap();
                let error = IdentityFile::open_or_format_1(dir.path()).err().unwrap();
                assert!(matches!(error, Error::Newer(_) | Error::UnknownFormat(..)), "{text}: {error}");
                assert_eq!(fs::read_to_string(dir.path().join(FILES[0])).unwrap(), text);
            }
        }
    }

    #[test]
    fn the_directory_of_a_newer_version_is_left_alone() {
        let dir = tempfile::tempdir().unwrap();
        drop(IdentityFile::open(dir.path()).unwrap());
        let rest = "\n  \"format\": 4,\n  \"owner\": 1\n}\n";
        let text = format!("{HEAD}{:08x}\",{rest}", crc32fast::hash(rest.as_bytes()));
        fs::write(dir.path().join(FILES[0]), &text).unwrap();
        assert!(matches!(IdentityFile::open(dir.path()), Err(Error::Newer(_))));
        assert_eq!(fs::read_to_string(dir.path().join(FILES[0])).unwrap(), text);
    }
}
