//! The differences between Linux, macOS and Windows. This is public only for `flotillactl`, and is no part of the stable API.

use std::{env, path::PathBuf};

#[cfg(unix)]
pub use unix::*;
#[cfg(windows)]
pub use windows::*;

/// The home directory, as docker and kubectl find it.
pub fn home() -> Option<PathBuf> {
    env::var_os(HOME_VARIABLE).filter(|home| !home.is_empty()).map(PathBuf::from)
}

/// The folder with docker's certificates for a registry.
pub fn docker_certificates(host: &str) -> Option<PathBuf> {
    let has_docker_desktop = cfg!(any(windows, target_os = "macos"));
    let docker = if has_docker_desktop { home()?.join(".docker") } else { PathBuf::from("/etc/docker") };

    // On Windows, the name of a folder cannot have a colon.
    let name = if cfg!(windows) { host.replace(':', "") } else { host.to_owned() };
    Some(docker.join("certs.d").join(name))
}

#[cfg(unix)]
mod unix {
    use std::{
        fs::{self, OpenOptions, Permissions},
        io,
        os::unix::fs::{MetadataExt as _, OpenOptionsExt as _, PermissionsExt as _},
        path::{Path, PathBuf},
    };
    use tokio::signal::unix::{SignalKind, signal};

    pub(crate) use std::os::unix::fs::FileExt;
    pub(crate) use tokio::net::UnixStream as SocketStream;

    /// Whether a node can be reached through its socket.
    pub const HAS_SOCKETS: bool = true;
    /// The variable that names the folder for temporary files.
    pub const TEMP_VARIABLE: &str = "TMPDIR";
    pub(crate) const HOME_VARIABLE: &str = "HOME";

    pub(crate) async fn connect_socket(path: &Path) -> io::Result<SocketStream> {
        SocketStream::connect(path).await
    }

    /// Succeeds if a process listens on the socket.
    pub fn probe_socket(path: &Path) -> io::Result<()> {
        std::os::unix::net::UnixStream::connect(path).map(drop)
    }

    /// The user of a process, given its folder in `/proc`. `None` on macOS, which has no `/proc`.
    pub fn process_owner(process: &Path) -> Option<u32> {
        fs::metadata(process).ok().map(|metadata| metadata.uid())
    }

    /// Options for a new file that only its user can read.
    pub fn private_file() -> OpenOptions {
        let mut options = OpenOptions::new();
        options.mode(0o600);
        options
    }

    /// Gives a file exactly this mode.
    pub fn set_mode(path: &Path, mode: u32) -> io::Result<()> {
        fs::set_permissions(path, Permissions::from_mode(mode))
    }

    /// A builder of temporary files and folders with this mode, less the umask.
    pub fn temporary_with_mode(mode: u32) -> tempfile::Builder<'static, 'static> {
        let mut builder = tempfile::Builder::new();
        builder.permissions(Permissions::from_mode(mode));
        builder
    }

    pub(crate) fn helper_program(name: &str) -> PathBuf {
        name.into()
    }

    /// Handles SIGTERM and SIGINT from now on. The future ends with the first of them.
    pub fn stop_signal() -> io::Result<impl Future<Output = ()>> {
        let mut terminate = signal(SignalKind::terminate())?;
        let mut interrupt = signal(SignalKind::interrupt())?;

        Ok(async move {
            tokio::select! {
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        })
    }

    /// Runs the program on this thread: the main stack is large enough.
    pub fn with_large_stack<T: Send + 'static>(program: fn() -> T) -> io::Result<T> {
        Ok(program())
    }
}

#[cfg(windows)]
mod windows {
    use std::{
        env,
        fs::{File, OpenOptions},
        io::{self, ErrorKind},
        os::windows::fs::FileExt as _,
        panic,
        path::{Path, PathBuf},
        thread,
    };
    use tokio::signal::windows::{ctrl_break, ctrl_c, ctrl_close};

    /// Any stream would do, because [`connect_socket`] never returns one.
    pub(crate) type SocketStream = tokio::net::TcpStream;

    /// Whether a node can be reached through its socket.
    pub const HAS_SOCKETS: bool = false;
    /// The variable that names the folder for temporary files.
    pub const TEMP_VARIABLE: &str = "TMP";
    pub(crate) const HOME_VARIABLE: &str = "USERPROFILE";
    /// The usual main stack of Linux, where the program is tested.
    const STACK_BYTES: usize = 8 << 20;

    /// Positional reads and writes. Unlike those of Unix, they move the cursor of the file.
    pub(crate) trait FileExt {
        fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()>;
        fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    }

    impl FileExt for File {
        fn read_exact_at(&self, buffer: &mut [u8], offset: u64) -> io::Result<()> {
            let mut done = 0;
            while done < buffer.len() {
                match self.seek_read(&mut buffer[done..], offset + done as u64)? {
                    0 => return Err(ErrorKind::UnexpectedEof.into()),
                    length => done += length,
                }
            }
            Ok(())
        }

        fn write_all_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
            let mut done = 0;
            while done < bytes.len() {
                match self.seek_write(&bytes[done..], offset + done as u64)? {
                    0 => return Err(ErrorKind::WriteZero.into()),
                    length => done += length,
                }
            }
            Ok(())
        }
    }

    fn no_sockets() -> io::Error {
        io::Error::new(ErrorKind::Unsupported, "Unix sockets are not supported on Windows")
    }

    pub(crate) async fn connect_socket(_: &Path) -> io::Result<SocketStream> {
        Err(no_sockets())
    }

    /// Always fails.
    pub fn probe_socket(_: &Path) -> io::Result<()> {
        Err(no_sockets())
    }

    /// Always `None`: there is no `/proc`.
    pub fn process_owner(_: &Path) -> Option<u32> {
        None
    }

    /// There are no modes: a new file is only as private as its folder.
    pub fn private_file() -> OpenOptions {
        OpenOptions::new()
    }

    /// Does nothing.
    pub fn set_mode(_: &Path, _: u32) -> io::Result<()> {
        Ok(())
    }

    /// Ignores the mode. By default, each user has a private folder for temporary files.
    pub fn temporary_with_mode(_: u32) -> tempfile::Builder<'static, 'static> {
        tempfile::Builder::new()
    }

    /// Finds a credential helper. Some are batch files, and `Command` by itself tries only `.exe`.
    pub(crate) fn helper_program(name: &str) -> PathBuf {
        let path = env::var_os("PATH").unwrap_or_default();

        // An empty or relative entry would give the password to a program in the current folder.
        env::split_paths(&path)
            .filter(|folder| folder.is_absolute())
            .flat_map(|folder| ["exe", "bat", "cmd"].map(|ending| folder.join(format!("{name}.{ending}"))))
            .find(|program| program.is_file())
            .unwrap_or_else(|| name.into())
    }

    /// Handles Ctrl-C, Ctrl-Break and the closing of the console from now on. The future ends with the first of them.
    pub fn stop_signal() -> io::Result<impl Future<Output = ()>> {
        let mut interrupt = ctrl_c()?;
        let mut terminate = ctrl_break()?;
        let mut close = ctrl_close()?;

        Ok(async move {
            tokio::select! {
                _ = interrupt.recv() => {}
                _ = terminate.recv() => {}
                _ = close.recv() => {}
            }
        })
    }

    /// Runs the program on a new thread, because the main stack has only 1 MiB.
    pub fn with_large_stack<T: Send + 'static>(program: fn() -> T) -> io::Result<T> {
        let thread = thread::Builder::new().stack_size(STACK_BYTES).spawn(program)?;
        Ok(thread.join().unwrap_or_else(|cause| panic::resume_unwind(cause)))
    }
}
