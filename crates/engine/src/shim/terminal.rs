//! Opens the terminal of a command, in the container's own file system of terminals, where programs find it by its name.

use std::os::fd::{AsRawFd, FromRawFd, OwnedFd, RawFd};

use nix::errno::Errno;
use nix::fcntl::{OFlag, OpenHow, ResolveFlag, open, openat2};
use nix::sys::stat::Mode;
use nix::sys::statfs::{DEVPTS_SUPER_MAGIC, fstatfs};
use nix::unistd::{Uid, setfsuid};

use crate::shim::failure;
use crate::shim::pipe::send_descriptors;
use crate::wire::{Failure, TerminalSize};

/// Folder of the container's terminals.
const DEVPTS_DIR: &str = "/dev/pts";
/// File that makes a new terminal when it is opened.
const PTMX: &str = "ptmx";

/// Gives this process a new terminal as its three standard streams. Its controlling side goes to the shim, through the socket
/// that standard input has been until now.
///
/// `owner` is its user, as this process's user namespace has him.
pub fn allocate(size: TerminalSize, owner: u32) -> Result<(), Failure> {
    open_pair(size, owner)
        .and_then(|(master, terminal)| {
            send_descriptors(libc::STDIN_FILENO, b"t", &[master.as_raw_fd()])?;
            for target in 0..=2 {
                // SAFETY: the first descriptor is open, and nothing uses the second one any more.
                Errno::result(unsafe { libc::dup2(terminal.as_raw_fd(), target) })?;
            }
            Ok(())
        })
        .map_err(|e| failure(format!("open a terminal in {DEVPTS_DIR}: {}", e.desc())))
}

/// Makes the terminal on standard input that of this process's session, so that it sends signals to the command.
pub fn set_controlling() -> nix::Result<()> {
    // SAFETY: plain numbers.
    Errno::result(unsafe { libc::ioctl(libc::STDIN_FILENO, libc::TIOCSCTTY, 0) }).map(drop)
}

/// Gives a terminal another size. Its programs are told of it.
pub fn resize(terminal: &OwnedFd, size: TerminalSize) {
    let size =
        libc::winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    // SAFETY: the kernel reads the size. A terminal that is closed has none, which is no error here.
    unsafe { libc::ioctl(terminal.as_raw_fd(), libc::TIOCSWINSZ, &raw const size) };
}

fn open_pair(size: TerminalSize, owner: u32) -> nix::Result<(OwnedFd, OwnedFd)> {
    // A process of the container may have put something else there. The kernel alone makes files in the right file system.
    let flags = OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_NOFOLLOW | OFlag::O_CLOEXEC;
    let dir = open(DEVPTS_DIR, flags, Mode::empty())?;
    if fstatfs(&dir)?.filesystem_type() != DEVPTS_SUPER_MAGIC {
        return Err(Errno::ENODEV);
    }
    // The terminal belongs to whoever opens it.
    setfsuid(Uid::from_raw(owner));
    let flags = OFlag::O_RDWR | OFlag::O_NOCTTY | OFlag::O_CLOEXEC;
    let resolve = ResolveFlag::RESOLVE_NO_XDEV | ResolveFlag::RESOLVE_NO_SYMLINKS;
    let master = openat2(&dir, PTMX, OpenHow::new().flags(flags).resolve(resolve))?;
    let unlocked: libc::c_int = 0;
    let size =
        libc::winsize { ws_row: size.rows, ws_col: size.columns, ws_xpixel: 0, ws_ypixel: 0 };
    let fd = master.as_raw_fd();
    // SAFETY: the kernel reads a number, a size, and a plain number. The new descriptor has no other owner.
    let terminal = unsafe {
        Errno::result(libc::ioctl(fd, libc::TIOCSPTLCK, &raw const unlocked))?;
        Errno::result(libc::ioctl(fd, libc::TIOCSWINSZ, &raw const size))?;
        let terminal: RawFd = Errno::result(libc::ioctl(fd, libc::TIOCGPTPEER, flags.bits()))?;
        OwnedFd::from_raw_fd(terminal)
    };
    Ok((master, terminal))
}
