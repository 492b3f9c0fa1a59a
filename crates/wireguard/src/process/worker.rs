//! The threads that move packets. Each serves several TAP devices, and the first one also the UDP socket. It takes a few
//! packets of each in turn, so that the acknowledgements of a stream are handled by the thread that sends it, which is awake
//! then.

use std::io;
use std::os::fd::{AsFd, OwnedFd};
use std::sync::Arc;
use std::thread;

use nix::errno::Errno;
use nix::sys::epoll::{Epoll, EpollCreateFlags, EpollEvent, EpollFlags, EpollTimeout};

use super::receive::{Buffers, Receiver};
use super::tap::Sender;
use super::{Process, spawn};

/// More threads than this would wait for each other, because packets to one node are encrypted one after the other.
const MAX_WORKERS: usize = 8;
/// Number of small packets that are taken from one device or the socket in a turn. A large one ends the turn: then the next
/// worker can begin with it early.
const PACKETS_PER_TURN: usize = 8;
/// The nice value of workers (setpriority(2)). The kernel also handles packets before programs. With two busy processors a
/// stream is 8 % faster with this value. With -20 it gains nothing, because the receiving program has to wait.
const NICE: i32 = -10;
/// Events that are received in one call.
const MAX_EVENTS: usize = 32;
/// How often a worker checks whether the process is to end, in milliseconds.
const POLL_TIMEOUT_MS: u16 = 500;
/// The data of events of the UDP socket. Those of TAP devices have the VNI, which is smaller.
const SOCKET_TOKEN: u64 = u64::MAX;

/// What each thread waits for.
pub(super) struct Workers(Vec<Epoll>);

impl Workers {
    /// There is one worker for two processors, as containers need the others.
    pub fn new() -> io::Result<Self> {
        let processors = thread::available_parallelism().map_or(1, usize::from);
        let count = (processors / 2).clamp(1, MAX_WORKERS);
        let epolls = (0..count).map(|_| Epoll::new(EpollCreateFlags::EPOLL_CLOEXEC));
        Ok(Self(epolls.collect::<Result<_, _>>()?))
    }

    /// Starts the threads.
    pub fn start(process: &Arc<Process>) -> io::Result<()> {
        for index in 0..process.workers.0.len() {
            let process = process.clone();
            spawn(&format!("worker {index}"), move || run(&process, index))?;
        }
        Ok(())
    }

    pub fn add_socket(&self, socket: impl AsFd) -> io::Result<()> {
        Ok(self.0[0].add(socket, EpollEvent::new(EpollFlags::EPOLLIN, SOCKET_TOKEN))?)
    }

    pub fn remove_socket(&self, socket: impl AsFd) {
        // This fails if the socket was not added.
        let _ = self.0[0].delete(socket);
    }

    pub fn add_tap(&self, vni: u32, file: &OwnedFd) -> io::Result<()> {
        Ok(self.epoll_for(vni).add(file, EpollEvent::new(EpollFlags::EPOLLIN, u64::from(vni)))?)
    }

    /// Closing the file here would not be enough, as the daemon may have it open too.
    pub fn remove_tap(&self, vni: u32, file: &OwnedFd) {
        // This fails if the device was not added.
        let _ = self.epoll_for(vni).delete(file);
    }

    /// The worker of a network. If there are several workers, the first one serves only the UDP socket.
    fn epoll_for(&self, vni: u32) -> &Epoll {
        let tap_workers = &self.0[self.0.len().min(2) - 1..];
        &tap_workers[vni as usize % tap_workers.len()]
    }
}

/// Serves until the process ends.
fn run(process: &Arc<Process>, index: usize) {
    if let Err(error) = rustix::process::nice(NICE) {
        tracing::debug!(%error, "could not raise the priority of a worker");
    }
    let (mut sender, mut buffers) = (Sender::default(), Buffers::default());
    let mut events = [EpollEvent::empty(); MAX_EVENTS];
    while !process.is_stopped() {
        let ready =
            match process.workers.0[index].wait(&mut events, EpollTimeout::from(POLL_TIMEOUT_MS)) {
                Ok(ready) => ready,
                Err(Errno::EINTR) => 0,
                Err(error) => {
                    tracing::error!(%error, "a worker ends because it could not wait for packets");
                    return;
                }
            };
        for event in &events[..ready] {
            if event.data() == SOCKET_TOKEN {
                let Some(socket) = process.socket() else { continue };
                Receiver::new(process, &socket, &mut buffers).serve(PACKETS_PER_TURN);
                continue;
            }
            let Ok(vni) = u32::try_from(event.data()) else { continue };
            let Some(tap) = process.tap(vni) else { continue };
            if !tap.serve(process, &mut sender, PACKETS_PER_TURN) {
                process.remove_deleted_tap(&tap);
            }
        }
    }
}
