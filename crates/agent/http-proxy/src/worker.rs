//! Worker threads, each with a single-threaded runtime.
//!
//! A client connection stays on one worker, and so does every task that it starts with
//! `tokio::spawn`, including its upstream connections. State that changes with each request is kept
//! in a [`PerWorker`], so that workers do not contend.

use std::cell::Cell;
use std::io;
use std::num::NonZeroUsize;
use std::sync::LazyLock;

use tokio::runtime::{Builder, Handle};
use tokio_util::sync::{CancellationToken, DropGuard};

/// Upper limit for the number of workers. Each has separate upstream connections.
const MAX_WORKERS: usize = 16;
/// Upper limit for the threads that each worker starts for CPU-bound work, such as password
/// hashing.
const MAX_BLOCKING_THREADS: usize = 2;

thread_local! {
    static INDEX: Cell<usize> = const { Cell::new(0) };
}

/// Returns the number of workers.
pub fn count() -> usize {
    static COUNT: LazyLock<usize> = LazyLock::new(|| {
        std::thread::available_parallelism().map_or(1, NonZeroUsize::get).min(MAX_WORKERS)
    });
    *COUNT
}

/// Returns the index of the current worker, which is less than [`count`]. Returns 0 on other
/// threads.
pub fn index() -> usize {
    INDEX.get()
}

/// One value for each worker, on separate cache lines.
#[derive(Debug)]
pub struct PerWorker<T>(Box<[Aligned<T>]>);

#[derive(Debug)]
#[repr(align(64))]
struct Aligned<T>(T);

impl<T> PerWorker<T> {
    /// Calls `create` once for each worker.
    pub fn new(mut create: impl FnMut() -> T) -> Self {
        Self((0..count()).map(|_| Aligned(create())).collect())
    }

    /// Returns the value of the current worker.
    pub fn local(&self) -> &T {
        &self.0[index()].0
    }

    /// Returns the values of all workers, ordered by index.
    pub fn iter(&self) -> impl Iterator<Item = &T> {
        self.0.iter().map(|value| &value.0)
    }
}

impl<T: Default> Default for PerWorker<T> {
    fn default() -> Self {
        Self::new(T::default)
    }
}

/// The running workers. Dropping this value cancels their tasks.
#[derive(Debug)]
pub struct Workers {
    handles: Vec<Handle>,
    _stop: DropGuard,
}

impl Workers {
    /// Starts [`count`] threads.
    pub fn start() -> io::Result<Self> {
        let stop = CancellationToken::new();
        let guard = stop.clone().drop_guard();
        let handles = (0..count()).map(|index| start_worker(index, stop.clone()));
        Ok(Self { handles: handles.collect::<io::Result<_>>()?, _stop: guard })
    }

    /// Returns the runtimes of the workers, ordered by index. There is at least one.
    pub fn handles(&self) -> &[Handle] {
        &self.handles
    }

    /// Blocks until each worker has run a task.
    pub fn wait_until_responsive(&self) {
        let (done, finished) = std::sync::mpsc::channel::<()>();
        for handle in &self.handles {
            let done = done.clone();
            handle.spawn(async move { drop(done) });
        }

        // Ends with an error when the last sender is dropped.
        drop(done);
        let _ = finished.recv();
    }
}

fn start_worker(index: usize, stop: CancellationToken) -> io::Result<Handle> {
    let mut builder = Builder::new_current_thread();
    builder.enable_io().enable_time().max_blocking_threads(MAX_BLOCKING_THREADS);
    let runtime = builder.build()?;
    let handle = runtime.handle().clone();

    std::thread::Builder::new().name(format!("proxy-{index}")).spawn(move || {
        INDEX.set(index);
        runtime.block_on(stop.cancelled());
    })?;
    Ok(handle)
}

#[cfg(test)]
mod tests {
    use std::sync::mpsc;
    use std::time::Duration;

    use super::*;

    #[test]
    fn one_blocked_worker_delays_the_response() {
        let workers = Workers::start().unwrap();
        let (release, released) = mpsc::channel::<()>();
        workers.handles()[count() - 1].spawn(async move { released.recv() });

        let (respond, responses) = mpsc::channel();
        std::thread::scope(|scope| {
            scope.spawn(|| {
                workers.wait_until_responsive();
                respond.send(()).unwrap();
            });
            let early_response = responses.recv_timeout(Duration::from_millis(200));
            drop(release);

            assert!(early_response.is_err());
            responses.recv_timeout(Duration::from_secs(60)).unwrap();
        });
    }
}
