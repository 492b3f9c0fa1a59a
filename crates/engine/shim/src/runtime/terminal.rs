//! Allocates a command's PTY in the container's devpts instance, so that applications can open it
//! by name.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::{Mode, fchmod};
use nix::sys::statfs::{DEVPTS_SUPER_MAGIC, fstatfs};
use nix::unistd::{Uid, setfsuid};

use crate::runtime::failure;
use crate::runtime::pipe::send_descriptors;
use crate::wire::{Failure, TerminalSize};

/// Mount point of the container's devpts.
const DEVPTS_DIR: &str = "/dev/pts";
/// The multiplexer device, which allocates a PTY when opened.
const PTMX: &str = "ptmx";

/// Allocates a PTY and connects the three standard streams of this process to it. The master is
/// sent to the shim over the socket on stdin.
///
/// `owner` is the UID of the terminal's owner in the current user namespace.
pub fn allocate(size: TerminalSize, owner: u32) -> Result<(), Failure> {
    connect_streams(size, owner)
        .map_err(|e| failure(format!("failed to open terminal in {DEVPTS_DIR}: {}", e.desc())))
}

fn connect_streams(size: TerminalSize, owner: u32) -> nix::Result<()> {
    let (master, terminal) = open_pty_pair(size, owner)?;
    // The payload is ignored: it only carries the descriptor.
    send_descriptors(libc::STDIN_FILENO, b"t", &[master.as_raw_fd()])?;

    for target in libc::STDIN_FILENO..=libc::STDERR_FILENO {
        // SAFETY: the source descriptor is open, and the target descriptor is no longer in use.
        Errno::result(unsafe { libc::dup2(terminal.as_raw_fd(), target) })?;
    }
    Ok(())
}

/// Lets every user of the container open the terminal on stdout for writing, as with a pipe.
pub fn allow_all_writers() -> Result<(), Failure> {
    fchmod(std::io::stdout(), Mode::from_bits_truncate(0o622))
        .map_err(|e| failure(format!("failed to change mode of terminal: {e}")))
}

/// Sets stdin as the session's controlling terminal, so that it delivers signals to the command.
pub fn set_controlling() -> nix::Result<()> {
    // SAFETY: all arguments are integers.
    Errno::result(unsafe { libc::ioctl(libc::STDIN_FILENO, libc::TIOCSCTTY, 0) }).map(drop)
}

/// Resizes a terminal. The kernel notifies its foreground processes.
pub fn resize(terminal: &OwnedFd, size: TerminalSize) {
    let size =
        libc::winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel only reads `size`. Failure on a closed terminal is ignored.
    unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
}

fn open_pty_pair(size: TerminalSize, owner: u32) -> nix::Result<(OwnedFd, OwnedFd)> {
    // A container process may have replaced the directory. Verify that it is a devpts, in which
    // only the kernel creates files.
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let dir = open(DEVPTS_DIR, flags, Mode::empty())?;
    if fstatfs(&dir)?.filesystem_type() != DEVPTS_SUPER_MAGIC {
        return Err(Errno::ENODEV);
    }

    // The terminal is owned by the filesystem UID that opens it.
    setfsuid(Uid::from_raw(owner));
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let resolve = ResolveFlag::RESOLVE_NO_XDEV | ResolveFlag::RESOLVE_NO_SYMLINKS;
    let master = openat2(&dir, PTMX, OpenHow::new().flags(flags).resolve(resolve))?;

    // Unlock the terminal, set its size, and open it through the master instead of by its path.
    let unlocked: libc::c_int = 0;
    let size =
        libc::winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    let fd = master.as_raw_fd();
    // SAFETY: the pointers are valid for reads, and the new descriptor has no other owner.
    let terminal = unsafe {
        Errno::result(libc::ioctl(fd, libc::TIOCSPTLCK, &raw const unlocked))?;
        Errno::result(libc::ioctl(fd, libc::TIOCSWINSZ, &raw const size))?;
        let terminal: RawFd = Errno::result(libc::ioctl(fd, libc::TIOCGPTPEER, flags.bits()))?;
        OwnedFd::from_raw_fd(terminal)
    };
    Ok((master, terminal))
}
