//! Persists this node's tasks, so that a restarted daemon can resume them while no manager is
//! reachable. Each task is stored in its own file, without secrets.
//!
//! A background thread writes the files so that tasks never block on disk I/O. Only the latest
//! record of each task is queued.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::thread;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use prost::Message;
use swarm_api::id::{Id, IdBuf};
use swarm_api::{Task, TaskStatus};
use swarm_disk::{checksum, is_full as is_disk_full};

/// Delay before retrying a write that failed because the disk is full.
const DISK_FULL_RETRY_DELAY: Duration = Duration::from_secs(5);

/// On-disk store of task records. Clones share the store. Dropping the last clone waits for pending
/// writes.
#[derive(Clone)]
pub struct TaskStore {
    writer: Arc<Writer>,
}

struct Writer {
    shared: Arc<Shared>,
    /// The writer thread. `None` only after `drop` has taken the handle to join it.
    thread: Option<thread::JoinHandle<()>>,
}

struct Shared {
    dir: PathBuf,
    queue: Mutex<Queue>,
    changed: Condvar,
}

#[derive(Default)]
struct Queue {
    changes: Changes,
    /// Whether the thread is writing changes that it has taken out of `changes`.
    writing: bool,
    /// Whether the store was dropped, so that the thread must exit after the last change.
    closed: bool,
}

/// Latest pending change, by task ID.
type Changes = BTreeMap<IdBuf<Task>, RecordChange>;

enum RecordChange {
    Write(Vec<u8>),
    Delete,
}

/// Result of an attempt to apply a change.
#[derive(PartialEq, Eq)]
enum Attempt {
    /// The change was applied, or failed in a way that a retry would not fix.
    Done,
    DiskFull,
}

impl TaskStore {
    /// Opens the store in `dir`, creating the directory if necessary.
    pub fn open(dir: &Path) -> io::Result<Self> {
        fs::create_dir_all(dir)?;
        let shared = Arc::new(Shared {
            dir: dir.to_owned(),
            queue: Mutex::default(),
            changed: Condvar::new(),
        });

        let worker = shared.clone();
        let thread =
            thread::Builder::new().name("task-store".into()).spawn(move || worker.run_writer())?;
        Ok(Self { writer: Arc::new(Writer { shared, thread: Some(thread) }) })
    }

    /// Queues a write of the task with its latest status.
    pub fn save(&self, task: &Task, status: &TaskStatus) {
        let entry = Task { status: Some(status.clone()), ..task.clone() };
        self.enqueue(
            task.id(),
            RecordChange::Write(checksum::prepend_field(&entry.encode_to_vec())),
        );
    }

    /// Queues the deletion of a task's record.
    pub fn remove(&self, task_id: &Id<Task>) {
        self.enqueue(task_id, RecordChange::Delete);
    }

    /// Reads all tasks with their last recorded status. A corrupt record is logged and renamed, and
    /// the managers then treat its task as lost. Performs blocking I/O.
    pub fn load_tasks(&self) -> io::Result<Vec<Task>> {
        self.flush();

        let mut tasks = Vec::new();
        for entry in fs::read_dir(&self.writer.shared.dir)? {
            let entry = entry?;
            let path = entry.path();
            // Skip special files, which could block on read.
            if path.extension().is_none_or(|extension| extension != "task")
                || !entry.file_type()?.is_file()
            {
                continue;
            }

            match read_record(&path) {
                Ok(task) => tasks.push(task),
                Err(error) => {
                    tracing::warn!(
                        path = %path.display(), %error,
                        "failed to read task record"
                    );
                    // The record may still be intact after other I/O errors.
                    if error.kind() == io::ErrorKind::InvalidData {
                        swarm_disk::rename(&path, &path.with_extension("corrupt"))?;
                    }
                }
            }
        }
        Ok(tasks)
    }

    /// Waits until all queued changes are written.
    fn flush(&self) {
        let shared = &self.writer.shared;
        let mut queue = shared.queue.lock();
        while queue.writing || !queue.changes.is_empty() {
            shared.changed.wait(&mut queue);
        }
    }

    fn enqueue(&self, task_id: &Id<Task>, change: RecordChange) {
        self.writer.shared.queue.lock().changes.insert(task_id.to_owned(), change);
        self.writer.shared.changed.notify_all();
    }
}

impl Shared {
    /// Writes changes until the queue is closed and empty.
    fn run_writer(&self) {
        let mut queue = self.queue.lock();
        loop {
            if !queue.changes.is_empty() {
                let changes = std::mem::take(&mut queue.changes);
                queue.writing = true;
                let remaining = MutexGuard::unlocked(&mut queue, || self.write_changes(changes));
                queue.writing = false;

                if !remaining.is_empty() && !queue.closed {
                    self.wait_for_space(&mut queue, remaining);
                }
                self.changed.notify_all();
            } else if queue.closed {
                return;
            } else {
                self.changed.wait(&mut queue);
            }
        }
    }

    /// Requeues the changes that failed for lack of disk space and waits before the next attempt. A
    /// deletion interrupts the wait, because it frees space.
    fn wait_for_space(&self, queue: &mut MutexGuard<'_, Queue>, remaining: Changes) {
        for (task_id, change) in remaining {
            // Do not overwrite a newer change to the same record.
            queue.changes.entry(task_id).or_insert(change);
        }

        let should_wait = |queue: &mut Queue| {
            let has_deletion =
                queue.changes.values().any(|change| matches!(change, RecordChange::Delete));
            !queue.closed && !has_deletion
        };
        self.changed.wait_while_for(queue, should_wait, DISK_FULL_RETRY_DELAY);
    }

    /// Writes the changes and returns any that failed for lack of disk space.
    fn write_changes(&self, changes: Changes) -> Changes {
        let mut disk_full = None;
        let remaining =
            write_each(changes, |task_id, change| match self.write_one(task_id, change) {
                Err(error) if is_disk_full(&error) => {
                    disk_full = Some(error);
                    Attempt::DiskFull
                }
                Err(error) => {
                    // The task keeps running, but the next daemon will have no record of it.
                    tracing::warn!(task = %task_id, %error, "failed to write task record");
                    Attempt::Done
                }
                Ok(()) => Attempt::Done,
            });

        if let Some(error) = disk_full {
            tracing::warn!(
                dir = %self.dir.display(), tasks = remaining.len(), %error,
                "failed to write task records; waiting for disk space"
            );
        }
        remaining
    }

    fn write_one(&self, task_id: &Id<Task>, change: &RecordChange) -> io::Result<()> {
        let path = self.dir.join(format!("{task_id}.task"));
        match change {
            RecordChange::Write(bytes) => swarm_disk::write_atomic(&path, 0o600, bytes).map(drop),
            RecordChange::Delete => match fs::remove_file(&path) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
                other => other,
            },
        }
    }
}

/// Calls `write` for each change and returns those that must be retried. Deletions are applied
/// first, because they free space.
fn write_each(
    changes: Changes,
    mut write: impl FnMut(&Id<Task>, &RecordChange) -> Attempt,
) -> Changes {
    let (deletions, writes): (Changes, Changes) =
        changes.into_iter().partition(|(_, change)| matches!(change, RecordChange::Delete));

    let mut remaining = Changes::new();
    for (task_id, change) in deletions.into_iter().chain(writes) {
        if write(&task_id, &change) == Attempt::DiskFull {
            remaining.insert(task_id, change);
        }
    }
    remaining
}

/// Reads a task record. The file name must match the task ID.
fn read_record(path: &Path) -> io::Result<Task> {
    let invalid = |reason| io::Error::new(io::ErrorKind::InvalidData, reason);

    let stored = fs::read(path)?;
    let content = checksum::strip_field(&stored).ok_or_else(|| invalid("record is damaged"))?;
    let task = Task::decode(content)?;

    if path.file_stem().is_none_or(|name| name != task.id.as_str()) {
        return Err(invalid("record belongs to another task"));
    }
    Ok(task)
}

impl Drop for Writer {
    fn drop(&mut self) {
        self.shared.queue.lock().closed = true;
        self.shared.changed.notify_all();
        if let Some(thread) = self.thread.take() {
            // The thread does not panic and logs its own I/O errors.
            let _ = thread.join();
        }
    }
}

#[cfg(test)]
mod tests {
    use swarm_api::TaskState;
    use swarm_disk::PowerLossRecorder;

    use super::*;

    #[test]
    fn persists_latest_status_until_removed() {
        let dir = tempfile::tempdir().unwrap();
        let store = TaskStore::open(dir.path()).unwrap();
        let task = Task { id: "t1".into(), ..Task::default() };
        let status = |state: TaskState| TaskStatus { state: state.into(), ..TaskStatus::default() };
        store.save(&task, &status(TaskState::Ready));
        store.save(&task, &status(TaskState::Running));
        drop(store);
        let store = TaskStore::open(dir.path()).unwrap();
        let loaded = store.load_tasks().unwrap();
        assert_eq!(loaded.len(), 1);
        assert_eq!(loaded[0].state(), TaskState::Running);
        store.remove(Id::new("t1"));
        assert!(store.load_tasks().unwrap().is_empty());
    }

    fn task_with_id(id: &str) -> Task {
        Task { id: id.into(), service_id: "s".repeat(40), ..Task::default() }
    }

    fn ids(store: &TaskStore) -> Vec<String> {
        store.load_tasks().unwrap().into_iter().map(|task| task.id).collect()
    }

    #[test]
    fn corrupt_records_do_not_affect_valid_records() {
        let dir = tempfile::tempdir().unwrap();
        let store = TaskStore::open(dir.path()).unwrap();
        for id in ["t1", "t2", "t3", "t4"] {
            store.save(&task_with_id(id), &TaskStatus::default());
        }
        assert_eq!(ids(&store).len(), 4);
        let path = |id: &str| dir.path().join(id);
        let contents = fs::read(path("t2.task")).unwrap();
        fs::write(path("t2.task"), &contents[..contents.len() / 2]).unwrap();
        fs::write(path("t3.task"), "").unwrap();
        fs::remove_file(path("t4.task")).unwrap();
        assert_eq!(ids(&store), ["t1"]);
        assert!(path("t2.corrupt").exists() && path("t3.corrupt").exists());
    }

    #[test]
    fn record_with_a_changed_byte_is_not_loaded() {
        let dir = tempfile::tempdir().unwrap();
        let store = TaskStore::open(dir.path()).unwrap();
        store.save(&task_with_id("t1"), &TaskStatus::default());
        assert_eq!(ids(&store), ["t1"]);

        // The record still decodes, but names another service.
        let path = dir.path().join("t1.task");
        let mut contents = fs::read(&path).unwrap();
        let position = contents.iter().position(|byte| *byte == b's').unwrap();
        contents[position] = b'r';
        fs::write(&path, contents).unwrap();

        assert!(ids(&store).is_empty());
    }

    #[test]
    fn power_loss_does_not_corrupt_records() {
        let (dir, copies) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
        let store = TaskStore::open(dir.path()).unwrap();
        store.save(&task_with_id("t1"), &TaskStatus::default());
        assert_eq!(ids(&store), ["t1"]);
        let recorder = PowerLossRecorder::start(dir.path(), copies.path());
        for id in ["t1", "t2"] {
            store.save(
                &task_with_id(id),
                &TaskStatus { err: "x".repeat(50), ..TaskStatus::default() },
            );
        }
        assert_eq!(ids(&store).len(), 2);
        let copies = recorder.finish().unwrap();
        assert!(copies.len() >= 8, "{copies:?}");
        for copy in copies {
            let loaded = ids(&TaskStore::open(&copy).unwrap());
            assert!(loaded.contains(&"t1".to_owned()), "{copy:?}");
            let names = fs::read_dir(&copy).unwrap().map(|entry| entry.unwrap().path());
            let corrupt = names.filter(|path| path.extension().is_some_and(|e| e == "corrupt"));
            assert_eq!(corrupt.count(), 0, "{copy:?}");
        }
    }

    #[test]
    fn failed_write_does_not_block_deletion() {
        let record = |id: &str| (IdBuf::new(id), RecordChange::Write(vec![1]));
        let changes = [record("t1"), (IdBuf::new("t2"), RecordChange::Delete), record("t3")];
        let mut attempted = Vec::new();
        let remaining = write_each(changes.into(), |id, _| {
            attempted.push(id.to_string());
            if id == Id::new("t1") { Attempt::DiskFull } else { Attempt::Done }
        });
        assert_eq!(attempted, ["t2", "t1", "t3"]);
        assert_eq!(remaining.into_keys().collect::<Vec<_>>(), [Id::new("t1")]);
    }
}
