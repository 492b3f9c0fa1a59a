//! Captures packets on all links in a namespace and counts the packets that contain a marker. Used
//! to verify that traffic on an encrypted network is not readable on the wire.

use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use memchr::memmem::Finder;
use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, setsockopt, socket, sockopt,
};
use nix::sys::time::{TimeVal, TimeValLike};

/// Maximum size of a GSO frame in bytes, including an Ethernet header with a VLAN tag (18 bytes).
const MAX_FRAME_SIZE: usize = 65_536 + 18;
/// Socket receive buffer size in bytes, large enough to absorb a burst while a frame is being
/// scanned.
const RECV_BUFFER_SIZE: usize = 32 << 20;
/// Interval at which the capture thread checks the stop flag, in milliseconds.
const POLL_INTERVAL_MS: i64 = 50;
/// Maximum time to read queued frames after the capture is stopped. On a busy link, the queue is
/// never empty.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(1);

/// A running packet capture, stopped on drop.
#[derive(Debug)]
pub struct Capture {
    stop: Arc<AtomicBool>,
    thread: Option<JoinHandle<CaptureStats>>,
}

/// Packet capture counters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct CaptureStats {
    /// Total number of frames.
    pub frames: u64,
    /// Number of frames that contain the marker.
    pub frames_with_marker: u64,
}

impl CaptureStats {
    fn count(&mut self, frame: &[u8], marker: &Finder<'_>) {
        self.frames += 1;
        if marker.find(frame).is_some() {
            self.frames_with_marker += 1;
        }
    }
}

impl Capture {
    /// Starts capturing in the calling thread's namespace.
    pub fn start(marker: &[u8]) -> io::Result<Self> {
        let socket = socket(
            AddressFamily::Packet,
            SockType::Raw,
            SockFlag::SOCK_CLOEXEC,
            SockProtocol::EthAll,
        )?;
        setsockopt(&socket, sockopt::ReceiveTimeout, &TimeVal::milliseconds(POLL_INTERVAL_MS))?;
        setsockopt(&socket, sockopt::RcvBufForce, &RECV_BUFFER_SIZE)?;

        let stop = Arc::new(AtomicBool::new(false));
        let stop_flag = stop.clone();
        let finder = Finder::new(marker).into_owned();
        let thread = thread::Builder::new()
            .name("capture".to_owned())
            .spawn(move || read_frames(&socket, &finder, &stop_flag))?;
        Ok(Self { stop, thread: Some(thread) })
    }

    /// Stops the capture and returns its counters.
    pub fn finish(mut self) -> CaptureStats {
        self.stop.store(true, Ordering::Relaxed);
        // The capture thread cannot panic.
        self.thread.take().and_then(|thread| thread.join().ok()).unwrap_or_default()
    }
}

impl Drop for Capture {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Relaxed);
    }
}

/// Reads frames until `stop` is set and the socket buffer is drained.
fn read_frames(socket: &OwnedFd, marker: &Finder<'_>, stop: &AtomicBool) -> CaptureStats {
    let mut frame = vec![0; MAX_FRAME_SIZE];
    let mut stats = CaptureStats::default();

    while !stop.load(Ordering::Relaxed) {
        // Fails on a timeout, and once for each link that goes down.
        if let Ok(length) = recv(socket.as_raw_fd(), &mut frame, MsgFlags::empty()) {
            stats.count(&frame[..length], marker);
        }
    }

    let stopped_at = Instant::now();
    while stopped_at.elapsed() < DRAIN_TIMEOUT {
        match recv(socket.as_raw_fd(), &mut frame, MsgFlags::MSG_DONTWAIT) {
            Ok(length) => stats.count(&frame[..length], marker),
            Err(Errno::EAGAIN) => break,
            Err(_) => {}
        }
    }

    stats
}
