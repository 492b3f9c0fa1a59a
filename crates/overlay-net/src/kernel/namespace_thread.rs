//! The threads that enter network namespaces. They are reused, because on a busy host a new thread
//! waits about 4 ms for its first time slice, whereas a sleeping thread usually runs as soon as it
//! is woken.

use std::fs::File;
use std::io;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, ThreadId};
use std::time::Duration;

use nix::sched::{CloneFlags, setns};
use nix::sys::signal::SigSet;
use parking_lot::Mutex;

use crate::kernel::mount;

/// Maximum number of threads that wait for a job.
const MAX_IDLE_THREADS: usize = 4;
/// Time after which an idle thread exits.
const IDLE_TIMEOUT: Duration = Duration::from_secs(10);
/// The namespace in which idle threads wait, so that they do not keep a deleted namespace alive.
const PROCESS_NETNS: &str = "/proc/self/ns/net";

/// The threads of this process.
pub(super) static THREADS: ThreadPool = ThreadPool::new();

type Job = Box<dyn FnOnce() + Send>;

/// Runs jobs that may change the network namespace and the signal mask of their thread.
pub(super) struct ThreadPool {
    /// Threads that wait for a job, most recently used last.
    idle: Mutex<Vec<(ThreadId, Sender<Job>)>>,
}

impl ThreadPool {
    const fn new() -> Self {
        Self { idle: Mutex::new(Vec::new()) }
    }

    /// Starts `job` on an idle or a new thread. Jobs never wait for each other, because some block
    /// for a long time.
    pub fn execute(&'static self, job: impl FnOnce() + Send + 'static) -> io::Result<()> {
        let job: Job = Box::new(job);
        let idle = self.idle.lock().pop();
        if let Some((_, sender)) = idle {
            return sender.send(job).map_err(|_| io::Error::other("idle thread has exited"));
        }

        let builder = thread::Builder::new().name("netns".to_owned());
        builder.spawn(move || self.run(job)).map(drop)
    }

    /// Runs jobs until the thread is no longer needed or cannot be reset.
    fn run(&self, first: Job) {
        let signal_mask = SigSet::thread_get_mask();
        let mut next = Some(first);
        while let Some(job) = next {
            job();
            // A thread that may still be in the job's namespace must not be reused.
            let Ok(mask) = &signal_mask else { return };
            if reset_thread(mask).is_err() {
                return;
            }
            next = self.wait_for_job();
        }
    }

    fn wait_for_job(&self) -> Option<Job> {
        let id = thread::current().id();
        let receiver = self.register(id)?;
        if let Ok(job) = receiver.recv_timeout(IDLE_TIMEOUT) {
            return Some(job);
        }

        // Removing the entry drops the sender, so `recv` fails at once. If a caller took the sender
        // just before, `recv` returns the job that the caller is about to send.
        self.idle.lock().retain(|(other, _)| *other != id);
        receiver.recv().ok()
    }

    /// Adds a thread to the idle threads unless their limit is reached.
    fn register(&self, id: ThreadId) -> Option<Receiver<Job>> {
        let mut idle = self.idle.lock();
        if idle.len() >= MAX_IDLE_THREADS {
            return None;
        }

        let (sender, receiver) = mpsc::channel();
        idle.push((id, sender));
        Some(receiver)
    }
}

/// Undoes the changes that a job has made to the calling thread.
fn reset_thread(signal_mask: &SigSet) -> io::Result<()> {
    setns(File::open(PROCESS_NETNS)?, CloneFlags::CLONE_NEWNET)?;
    signal_mask.thread_set_mask()?;
    mount::release_last();
    Ok(())
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::path::PathBuf;
    use std::sync::{Arc, Barrier};
    use std::time::Instant;

    use nix::sched::unshare;
    use nix::sys::signal::Signal;

    use super::*;

    fn wait_for_idle_threads(pool: &ThreadPool, count: usize) {
        let deadline = Instant::now() + Duration::from_secs(60);
        while pool.idle.lock().len() != count {
            assert!(Instant::now() < deadline, "expected {count} idle threads");
            thread::yield_now();
        }
    }

    /// Returns the state in which a job finds its thread, and then changes that state.
    fn observe_and_change(pool: &'static ThreadPool) -> (ThreadId, PathBuf, bool) {
        let (sender, receiver) = mpsc::channel();
        let job = move || {
            let namespace = fs::read_link("/proc/thread-self/ns/net").unwrap();
            let is_blocked = SigSet::thread_get_mask().unwrap().contains(Signal::SIGTERM);
            unshare(CloneFlags::CLONE_NEWNET).unwrap();
            SigSet::all().thread_block().unwrap();
            sender.send((thread::current().id(), namespace, is_blocked)).unwrap();
        };
        pool.execute(job).unwrap();
        receiver.recv().unwrap()
    }

    #[test]
    #[ignore = "needs root"]
    fn thread_is_reset_and_reused() {
        static POOL: ThreadPool = ThreadPool::new();
        let first = observe_and_change(&POOL);
        wait_for_idle_threads(&POOL, 1);
        assert_eq!(observe_and_change(&POOL), first);
    }

    #[test]
    #[ignore = "needs root"]
    fn jobs_run_concurrently_and_idle_threads_are_bounded() {
        static POOL: ThreadPool = ThreadPool::new();
        let count = 3 * MAX_IDLE_THREADS;
        let barrier = Arc::new(Barrier::new(count + 1));
        for barrier in vec![Arc::clone(&barrier); count] {
            let job = move || {
                barrier.wait();
            };
            POOL.execute(job).unwrap();
        }
        barrier.wait();
        wait_for_idle_threads(&POOL, MAX_IDLE_THREADS);
        assert!(POOL.register(thread::current().id()).is_none());
    }
}
