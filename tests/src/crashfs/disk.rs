//! A disk in memory that knows which changes were synced. After a power failure it has these, and perhaps some of the others.

use fuser::{Errno, FileType};
use rand::{Rng, rngs::StdRng, seq::IndexedRandom};
use std::{
    collections::{BTreeMap, BTreeSet},
    ffi::{OsStr, OsString},
};

/// Number of the root folder.
pub const ROOT: u64 = 1;
/// Size of a disk in bytes.
pub const SIZE: usize = 1 << 30;
/// A power failure leaves a sector with its old or its new content.
const SECTOR: usize = 512;

/// Folder and name.
pub type Name = (u64, OsString);
/// Names that change together, each with its new file.
type Renaming = Vec<(Name, Option<u64>)>;

/// Trouble with a disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Trouble {
    /// There is none.
    #[default]
    None,
    /// Files cannot grow beyond the space that was reserved for them.
    Full,
    /// Syncing fails. As on Linux, the changes that it should have written are then lost, but the next sync succeeds.
    Broken,
}

/// A change of a file's content.
#[derive(Clone, Debug)]
enum Step {
    Write { at: usize, bytes: Vec<u8> },
    Resize(usize),
}

impl Step {
    /// Smallest length of the file after this step.
    fn end(&self) -> usize {
        match self {
            Self::Write { at, bytes } => at + bytes.len(),
            Self::Resize(length) => *length,
        }
    }

    fn apply(&self, content: &mut Vec<u8>) {
        match self {
            Self::Write { at, bytes } => {
                set_length(content, content.len().max(self.end()));
                content[*at..self.end()].copy_from_slice(bytes);
            }
            Self::Resize(length) => set_length(content, *length),
        }
    }

    /// The sectors that were written when the power failed.
    fn tear(self, random: &mut StdRng) -> Option<Self> {
        let Self::Write { at, mut bytes } = self else { return None };
        let end = at + random.random_range(0..=bytes.len());
        bytes.truncate((end - end % SECTOR).saturating_sub(at));
        (!bytes.is_empty()).then_some(Self::Write { at, bytes })
    }
}

/// Like `Vec::resize`, which is slow in a test program that is not optimised.
fn set_length(content: &mut Vec<u8>, length: usize) {
    match length.checked_sub(content.len()) {
        Some(more) => content.append(&mut vec![0; more]),
        None => content.truncate(length),
    }
}

/// A file, folder or socket.
#[derive(Clone, Debug)]
pub struct File {
    /// Its kind.
    pub kind: FileType,
    /// Its permissions.
    pub mode: u16,
    /// Content as programs see it.
    pub content: Vec<u8>,
    synced: Vec<u8>,
    /// Changes since the last sync.
    steps: Vec<Step>,
    /// Length for which space is reserved.
    reserved: usize,
}

impl File {
    fn new(kind: FileType, mode: u32) -> Self {
        let mode = (mode & 0o7777) as u16;
        Self { kind, mode, content: Vec::new(), synced: Vec::new(), steps: Vec::new(), reserved: 0 }
    }

    /// Allocated space in bytes.
    pub fn allocated(&self) -> usize {
        self.reserved.max(self.content.len())
    }

    /// The bytes in a range, as far as the file has them.
    pub fn read(&self, at: usize, length: usize) -> &[u8] {
        let end = self.content.len().min(at.saturating_add(length));
        &self.content[at.min(end)..end]
    }

    /// Keeps each change since the last sync with the probability `share`.
    fn restart(&mut self, share: f64, random: &mut StdRng) {
        // The length changes in order. Writes within the file survive in any order.
        let mut grows = true;
        for step in std::mem::take(&mut self.steps) {
            let is_whole = random.random_bool(share);
            let step = if is_whole { Some(step) } else { step.tear(random).filter(|_| share > 0.0) };
            if let Some(step) = step
                && (grows || matches!(step, Step::Write { .. }) && step.end() <= self.synced.len())
            {
                step.apply(&mut self.synced);
            }
            grows &= is_whole;
        }
        self.content.clone_from(&self.synced);
        self.reserved = 0;
    }
}

/// A disk with a file system.
pub struct Disk {
    files: BTreeMap<u64, File>,
    names: BTreeMap<Name, u64>,
    synced_names: BTreeMap<Name, u64>,
    /// Changes of names since a folder was last synced.
    renamings: Vec<Renaming>,
    /// Number of the newest file.
    newest: u64,
    /// Trouble at present.
    pub trouble: Trouble,
    /// Number of changes until the power fails. 0: it has failed.
    pub changes_left: Option<u64>,
}

impl Default for Disk {
    fn default() -> Self {
        Self {
            files: [(ROOT, File::new(FileType::Directory, 0o755))].into(),
            names: BTreeMap::new(),
            synced_names: BTreeMap::new(),
            renamings: Vec::new(),
            newest: ROOT,
            trouble: Trouble::None,
            changes_left: None,
        }
    }
}

impl Disk {
    /// A file by its number.
    pub fn file(&self, number: u64) -> Result<&File, Errno> {
        self.files.get(&number).ok_or(Errno::ENOENT)
    }

    /// Number of a file by its name.
    pub fn find(&self, folder: u64, name: &OsStr) -> Result<u64, Errno> {
        self.names.get(&(folder, name.to_owned())).copied().ok_or(Errno::ENOENT)
    }

    /// Names and numbers of the files in a folder.
    pub fn children(&self, folder: u64) -> impl Iterator<Item = (&OsStr, u64)> {
        let names = (folder, OsString::new())..(folder + 1, OsString::new());
        self.names.range(names).map(|((_, name), number)| (name.as_os_str(), *number))
    }

    /// Creates an empty file and returns its number.
    pub fn create(&mut self, folder: u64, name: &OsStr, kind: FileType, mode: u32) -> Result<u64, Errno> {
        if self.find(folder, name).is_ok() {
            return Err(Errno::EEXIST);
        }
        self.count_change()?;
        self.newest += 1;
        self.files.insert(self.newest, File::new(kind, mode));
        self.set_names(vec![((folder, name.to_owned()), Some(self.newest))]);
        Ok(self.newest)
    }

    /// Removes a file or an empty folder. Its content stays in memory until the next power failure.
    pub fn remove(&mut self, folder: u64, name: &OsStr) -> Result<(), Errno> {
        let number = self.find(folder, name)?;
        if self.children(number).next().is_some() {
            return Err(Errno::ENOTEMPTY);
        }
        self.count_change()?;
        self.set_names(vec![((folder, name.to_owned()), None)]);
        Ok(())
    }

    /// Renames a file or folder. An existing file at `to` is only replaced if `replace` is true.
    pub fn rename(&mut self, from: Name, to: Name, replace: bool) -> Result<(), Errno> {
        let number = self.find(from.0, &from.1)?;
        if let Ok(old) = self.find(to.0, &to.1) {
            if !replace {
                return Err(Errno::EEXIST);
            }
            if self.children(old).next().is_some() {
                return Err(Errno::ENOTEMPTY);
            }
        }
        self.count_change()?;
        self.set_names(vec![(from, None), (to, Some(number))]);
        Ok(())
    }

    /// Writes to a file.
    pub fn write(&mut self, number: u64, at: usize, bytes: &[u8]) -> Result<(), Errno> {
        self.change(number, Step::Write { at, bytes: bytes.to_owned() })
    }

    /// Changes the length of a file. As on Linux, this releases the space reserved beyond it, unless the file grows.
    pub fn resize(&mut self, number: u64, length: usize) -> Result<(), Errno> {
        let grows = length > self.file_mut(number)?.content.len();
        self.change(number, Step::Resize(length))?;
        if !grows {
            self.file_mut(number)?.reserved = 0;
        }
        Ok(())
    }

    /// Reserves space for a file of this length.
    pub fn reserve(&mut self, number: u64, length: usize) -> Result<(), Errno> {
        let trouble = self.trouble;
        let file = self.file_mut(number)?;
        if length > file.allocated() && (trouble == Trouble::Full || length > SIZE) {
            return Err(Errno::ENOSPC);
        }
        file.reserved = file.reserved.max(length);
        Ok(())
    }

    /// Sets the permissions of a file.
    pub fn set_mode(&mut self, number: u64, mode: u32) -> Result<(), Errno> {
        self.file_mut(number)?.mode = (mode & 0o7777) as u16;
        Ok(())
    }

    /// Makes the content of a file durable, but not its name.
    pub fn sync(&mut self, number: u64) -> Result<(), Errno> {
        self.count_change()?;
        let trouble = self.trouble;
        let file = self.file_mut(number)?;
        let steps = std::mem::take(&mut file.steps);
        if trouble == Trouble::Broken {
            return Err(Errno::EIO);
        }
        for step in &steps {
            step.apply(&mut file.synced);
        }
        Ok(())
    }

    /// Makes all names durable. File systems keep them in one journal, so it does not matter which folder was synced.
    pub fn sync_names(&mut self) -> Result<(), Errno> {
        self.count_change()?;
        if self.trouble == Trouble::Broken {
            return Err(Errno::EIO);
        }
        for renaming in std::mem::take(&mut self.renamings) {
            apply(&mut self.synced_names, &renaming);
        }
        Ok(())
    }

    /// Returns the power, and ends all trouble. Of the changes that were not synced, the disk has none, about half or most.
    pub fn restart(&mut self, random: &mut StdRng) {
        let share = [0.0, 0.5, 0.95].choose(random).copied().expect("there are three");
        let renamings = std::mem::take(&mut self.renamings);
        let kept = if share > 0.0 { random.random_range(0..=renamings.len()) } else { 0 };
        for renaming in &renamings[..kept] {
            apply(&mut self.synced_names, renaming);
        }
        self.names.clone_from(&self.synced_names);
        let named: BTreeSet<u64> = self.names.values().copied().chain([ROOT]).collect();
        self.files.retain(|number, _| named.contains(number));
        for file in self.files.values_mut() {
            file.restart(share, random);
        }
        (self.trouble, self.changes_left) = (Trouble::None, None);
    }

    fn file_mut(&mut self, number: u64) -> Result<&mut File, Errno> {
        self.files.get_mut(&number).ok_or(Errno::ENOENT)
    }

    fn change(&mut self, number: u64, step: Step) -> Result<(), Errno> {
        self.count_change()?;
        let trouble = self.trouble;
        let file = self.file_mut(number)?;
        let length_max = if trouble == Trouble::Full { file.allocated() } else { SIZE };
        if step.end() > length_max {
            return Err(Errno::ENOSPC);
        }
        step.apply(&mut file.content);
        file.steps.push(step);
        Ok(())
    }

    fn set_names(&mut self, renaming: Renaming) {
        apply(&mut self.names, &renaming);
        self.renamings.push(renaming);
    }

    /// Counts a change. Fails if the power has failed.
    fn count_change(&mut self) -> Result<(), Errno> {
        match &mut self.changes_left {
            None => Ok(()),
            Some(0) => Err(Errno::EIO),
            Some(left) => {
                *left -= 1;
                Ok(())
            }
        }
    }
}

fn apply(names: &mut BTreeMap<Name, u64>, renaming: &[(Name, Option<u64>)]) {
    for (name, number) in renaming {
        match number {
            Some(number) => names.insert(name.clone(), *number),
            None => names.remove(name),
        };
    }
}
