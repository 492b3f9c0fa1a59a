//! Captures the packets on all links of a namespace and counts those that contain a mark. It shows whether what is sent in an
//! encrypted network can be read on the wire.

use std::io::{self, ErrorKind, Read};
use std::os::fd::OwnedFd;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use memchr::memmem::Finder;
use nix::sys::socket::{
    AddressFamily, SockFlag, SockProtocol, SockType, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};

/// The largest superframe with its Ethernet header, in bytes.
const MAX_FRAME_SIZE: usize = 65_536 + 18;
/// Size of the socket's buffer, which has room for a burst that comes while a frame is searched.
const RECV_BUFFER_SIZE: usize = 32 << 20;
/// How often the thread checks whether it is to end, in milliseconds.
const POLL_MS: i64 = 20;

/// A running capture. It ends when dropped.
#[derive(Debug)]
pub struct Capture {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<CaptureStats>>,
}

/// What was captured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CaptureStats {
    /// The number of all frames.
    pub frames: u64,
    /// The number of frames that contain the mark.
    pub marked: u64,
}

impl Capture {
    /// Begins to capture in the namespace of the calling thread.
    pub fn start(marker: &[u8]) -> io::Result<Self> {
        let (raw, cloexec) = (SockType::Raw, SockFlag::SOCK_CLOEXEC);
        let socket = socket(AddressFamily::Packet, raw, cloexec, SockProtocol::EthAll)?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::milliseconds(POLL_MS))?;
        setsockopt(&socket, sockopt::RcvBufForce, &RECV_BUFFER_SIZE)?;
        let stop = Arc::new(AtomicBool::new(false));
        let (finder, stop_flag) = (Finder::new(marker).into_owned(), stop.clone());
        let run = move || capture(socket, &finder, &stop_flag);
        let thread = thread::Builder::new().name("capture".to_owned()).spawn(run)?;
        Ok(Self { stop, thread: Some(thread) })
    }

    /// Ends the capture and returns what it has captured.
    pub fn finish(mut self) -> CaptureStats {
        self.stop.store(true, Ordering::Relaxed);
        // The thread does nothing that could panic.
        self.thread.take().and_then(|thread| thread.join().ok()).unwrap_or_default()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Runs until it is to end and the socket's buffer is empty.
fn capture(socket: OwnedFd, marker: &Finder<'_>, stop: &AtomicBool) -> CaptureStats {
    let (mut socket, mut frame) = (std::fs::File::from(socket), vec![0; MAX_FRAME_SIZE]);
    let mut stats = CaptureStats::default();
    loop {
        match socket.read(&mut frame) {
            Ok(length) => {
                stats.frames += 1;
                stats.marked += u64::from(marker.find(&frame[..length]).is_some());
            }
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                if stop.load(Ordering::Relaxed) {
                    return stats;
                }
            }
            // A link that goes down causes one error.
            Err(_) => {}
        }
    }
}
