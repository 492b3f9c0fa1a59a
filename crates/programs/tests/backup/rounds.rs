//! Backups of a volume that is in use until the final round.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use swarm_volume::job::{Command, Event};

use super::*;

/// Increments a counter in the mapped file `argv[1]` until standard input is closed. Only the first
/// write after a sync changes the file's timestamps.
const MAPPED_WRITER: &str = "
import mmap, select, sys
with open(sys.argv[1], 'r+b') as file:
    page = mmap.mmap(file.fileno(), 0)
print(flush=True)
count = 0
while not select.select([sys.stdin], [], [], 0.001)[0]:
    count += 1
    page[:8] = count.to_bytes(8, 'big')
";

impl Fixture {
    /// Starts a backup, and waits until it is ready for the final round.
    async fn upload(&self) -> Worker {
        let job = self.backup_job(Rounds::UntilFinalize, false);
        let mut worker = Worker::start(Path::new(PROGRAM), &job).await.unwrap();
        worker.wait_for_event(Event::Converged).await.unwrap();
        worker
    }
}

async fn finalize(mut worker: Worker) -> Snapshot {
    worker.send(Command::Finalize).await;
    worker.wait(|_, _| {}).await.unwrap().remove(0)
}

#[tokio::test]
#[ignore = "needs root"]
async fn live_round_uploads_the_data_but_is_no_backup() {
    let fixture = Fixture::new();
    populate(&fixture.source);
    fixture.prepare().await.unwrap();

    let worker = fixture.upload().await;
    assert!(fixture.stored_bytes() > 600_000);
    assert_eq!(fixture.list().await.unwrap(), []);
    assert_eq!(fixture.restore(None, 0).await.unwrap_err().kind, ErrorKind::NotFound);
    let (_, draft) = fixture.files("snapshots").remove(0);
    let draft_id = draft.file_name().unwrap().to_str();
    assert_eq!(fixture.restore(draft_id, 0).await.unwrap_err().kind, ErrorKind::NotFound);

    fs::write(fixture.source.join("late"), "written before the stop").unwrap();
    let backup = finalize(worker).await;
    assert!(backup.added_bytes > 600_000, "{backup:?}");
    fixture.assert_restores_the_volume().await;

    fixture.run_forget(None, Protected::default()).await.unwrap();
    assert_eq!(fixture.list().await.unwrap(), [backup]);
    assert_eq!(fixture.files("snapshots").len(), 1);
}

#[tokio::test]
#[ignore = "needs root, python3"]
async fn final_round_stores_writes_that_change_no_timestamp() {
    let fixture = Fixture::new();
    let path = fixture.source.join(OsStr::from_bytes(b"$HOME [a]\\\n\xff "));
    fs::write(&path, [0; 4096]).unwrap();
    fixture.prepare().await.unwrap();

    let mut python = std::process::Command::new("python3");
    python.args(["-c", MAPPED_WRITER]).arg(&path).stdin(Stdio::piped()).stdout(Stdio::piped());
    let mut writer = python.spawn().unwrap();
    BufReader::new(writer.stdout.take().unwrap()).read_line(&mut String::new()).unwrap();

    let worker = fixture.upload().await;
    // Waiting closes the standard input.
    assert!(writer.wait().unwrap().success());
    finalize(worker).await;
    fixture.assert_restores_the_volume().await;
}
