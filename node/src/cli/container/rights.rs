//! Changes the user of a thread. Linux keeps the user and the capabilities for each thread, and a new program inherits those of the
//! thread that starts it. So a spare thread can try what another user may do.

use rustix::{
    process::{Gid, Uid},
    thread::{
        CapabilitySet, CapabilitySets, capabilities, configure_capability_in_ambient_set, set_capabilities,
        set_keep_capabilities, set_thread_groups, set_thread_res_gid, set_thread_res_uid,
    },
};
use std::io;

/// Id of the user `flotilla` and its group in the image.
pub(super) const USER: u32 = 10_001;

/// Rights with which the registry may run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Rights {
    /// Those of this process.
    Unchanged,
    /// User `flotilla`, which may listen on ports below 1024 if root may.
    User,
    /// The same user, which may also read and write the files of others.
    Overriding,
}

impl Rights {
    /// Gives these rights to the current thread, for good.
    pub(super) fn assume(self) -> io::Result<()> {
        let wanted = match self {
            Self::Unchanged => return Ok(()),
            Self::User => CapabilitySet::NET_BIND_SERVICE,
            Self::Overriding => CapabilitySet::NET_BIND_SERVICE | CapabilitySet::DAC_OVERRIDE,
        };
        let (user, group, kept) = (Uid::from_raw(USER), Gid::from_raw(USER), capabilities(None)?.permitted & wanted);
        set_keep_capabilities(true)?;
        set_thread_groups(&[])?;
        set_thread_res_gid(group, group, group)?;
        set_thread_res_uid(user, user, user)?;
        set_capabilities(None, CapabilitySets { effective: kept, permitted: kept, inheritable: kept })?;
        Ok(kept.iter().try_for_each(|one| configure_capability_in_ambient_set(one, true))?)
    }

    /// Does `work` with these rights. `None` if this process cannot get them.
    pub(super) fn with<T: Send>(self, work: impl FnOnce() -> T + Send) -> Option<T> {
        std::thread::scope(|scope| scope.spawn(|| self.assume().ok().map(|()| work())).join().ok().flatten())
    }
}
