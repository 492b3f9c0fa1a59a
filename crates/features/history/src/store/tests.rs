//! Tests for retention, the disk limit, damage and replication.

use std::os::unix::fs::FileExt;

use swarm_api::time::UnixTime;
use swarm_raft_store::DataKeys;
use swarm_rpc::{HistoryRange, ListFailuresRequest, ListFailuresResponse, TaskFailure};
use tempfile::TempDir;

use super::*;
use crate::events;
use crate::usage::frame::{Column, Frame, Values};

const START: UnixTime = UnixTime::from_nanos(1_800_000_000_000_000_000);
const OLD_KEY: [u8; 32] = [1; 32];
const NEW_KEY: [u8; 32] = [2; 32];
const SECOND: Duration = Duration::from_secs(1);
const DAY: Duration = Duration::from_secs(24 * 3600);

/// A store on disk with a clock that the test sets.
struct Fixture {
    store: HistoryStore,
    now: Arc<parking_lot::Mutex<UnixTime>>,
    dir: TempDir,
}

impl Fixture {
    fn new(now: UnixTime) -> Self {
        Self::open(TempDir::new().unwrap(), now, &OLD_KEY.into())
    }

    fn open(dir: TempDir, now: UnixTime, keys: &DataKeys) -> Self {
        let now = Arc::new(parking_lot::Mutex::new(now));
        let time = Arc::clone(&now);
        let clock = Clock::new(move || (*time.lock()).into());
        Self {
            store: HistoryStore::on_disk(
                dir.path().join("history"),
                clock,
                Cipher::new(keys).unwrap(),
            ),
            now,
            dir,
        }
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("history").join(FILE_NAME)
    }

    /// Closes the store, passes the path of its file to `change`, and opens it a day later.
    async fn restart(self, change: impl FnOnce(&Path)) -> Self {
        self.store.close().await;
        change(&self.path());
        let now = *self.now.lock() + DAY;
        Self::open(self.dir, now, &OLD_KEY.into())
    }

    /// Records a failure at `time`, which becomes the current time.
    async fn fail(&self, task_id: &str, time: UnixTime, log_bytes: usize) {
        *self.now.lock() = time;
        let failure = TaskFailure {
            timestamp: Some(time.into()),
            task_id: task_id.into(),
            service_name: format!("service-{task_id}"),
            log_lines: vec!["x".repeat(log_bytes)],
            ..TaskFailure::default()
        };
        self.store.write(move |writer| events::insert_failure(writer, &failure)).await.unwrap();
    }

    /// Returns the IDs of the failed tasks, and the time from which they are complete.
    async fn query(&self, request: ListFailuresRequest) -> (Vec<String>, UnixTime) {
        let response = self.store.read(move |reader| events::list_failures(reader, &request)).await;
        let ListFailuresResponse { failures, complete_since } = response.unwrap();
        let ids = failures.into_iter().map(|failure| failure.task_id).collect();
        (ids, complete_since.unwrap().into())
    }

    async fn list(&self) -> (Vec<String>, UnixTime) {
        self.query(ListFailuresRequest::default()).await
    }

    /// Copies all new records of `other`, and returns the number that it has sent.
    async fn copy_from(&self, other: &Self) -> usize {
        let mut count = 0;
        loop {
            let cursor = self.store.read(|reader| Ok(reader.cursor("other"))).await.unwrap();
            let sent = cursor.clone();
            let response = other.store.read(move |reader| reader.fetch(sent.as_ref())).await;
            let response = response.unwrap();
            count += response.records.len();

            let is_last = !response.complete_since.is_empty();
            let write = self.store.write(move |w| w.merge("other", cursor.as_ref(), response));
            write.await.unwrap();
            if is_last {
                break count;
            }
        }
    }
}

fn ids(ids: &[&str]) -> Vec<String> {
    ids.iter().map(|id| (*id).to_owned()).collect()
}

#[tokio::test]
async fn records_survive_a_restart_and_expire_after_seven_days() {
    let fixture = Fixture::new(START);
    fixture.fail("a", START, 1).await;
    let fixture = fixture.restart(|_| {}).await;

    fixture.fail("b", START + DAY * 7 - SECOND, 1).await;
    assert_eq!(fixture.list().await, (ids(&["b", "a"]), START));

    fixture.fail("c", START + DAY * 7 + SECOND, 1).await;
    assert_eq!(fixture.list().await, (ids(&["c", "b"]), START + SECOND));
}

#[tokio::test]
async fn usage_is_kept_for_seven_days_even_if_managers_stop_within_the_hour() {
    let fixture = Fixture::new(START);
    for day in 0..9 {
        let now = START + DAY * day + SECOND;
        *fixture.now.lock() = now;

        let mut values = Values::default();
        values.set(Column::Version, day as f32);
        let mut frame = Frame::default();
        frame.insert("web", values);
        fixture.store.write(move |writer| crate::usage::insert(writer, now, &frame)).await.unwrap();

        // A manager applies the limits when it starts, before its first sample.
        *fixture.now.lock() = now + DAY - SECOND;
        fixture.store.write(|_| Ok(())).await.unwrap();
    }

    let query = fixture.store.read(|reader| crate::usage::query(reader, ids(&["web"]), DAY * 30));
    let series = query.await.unwrap().series.remove(0);
    let days: Vec<u64> = series.samples.iter().map(|sample| sample.version).collect();
    assert_eq!(days, [2, 3, 4, 5, 6, 7, 8]);
}

#[tokio::test]
async fn usage_reaches_the_disk_with_the_next_failure_or_after_five_minutes() {
    let fixture = Fixture::new(START);
    let add_frame = async |id: u64| {
        let now = *fixture.now.lock();
        let write =
            fixture.store.write(move |writer| writer.insert(Stream::TenSeconds, now, id, &[0]));
        assert!(write.await.unwrap());
    };
    // The header of the file changes with every commit that is written.
    let header = || fs::read(fixture.path()).unwrap()[..512].to_vec();

    add_frame(1).await;
    let before = header();
    add_frame(2).await;
    assert_eq!(header(), before);

    fixture.fail("a", START, 1).await;
    let after_failure = header();
    assert_ne!(after_failure, before);

    *fixture.now.lock() = START + SECOND * 300;
    add_frame(3).await;
    assert_ne!(header(), after_failure);
}

#[tokio::test]
async fn disk_limit_drops_the_oldest_records_and_says_so() {
    let fixture = Fixture::new(START);
    fixture.fail("kept", START, 1).await;

    // Each record takes one MiB, and the stream has space for eight.
    for number in 1..=30 {
        let write = fixture.store.write(move |writer| {
            writer.insert(Stream::Events, START + SECOND * number, 0, &vec![0; 1_000_000])
        });
        write.await.unwrap();
    }

    *fixture.now.lock() = START + DAY;
    let since = fixture.store.read(|reader| Ok(reader.complete_since(Stream::Events))).await;
    assert_eq!(since.unwrap(), START + SECOND * 22 + Duration::from_nanos(1));
    assert!(fs::metadata(fixture.path()).unwrap().len() < 20 << 20);
    assert_eq!(fixture.list().await, (ids(&["kept"]), START));
}

#[tokio::test]
async fn filters_and_states_the_limit_of_a_request() {
    let fixture = Fixture::new(START);
    for (number, id) in (0..).zip(["a", "b", "c"]) {
        fixture.fail(id, START + SECOND * number, 1).await;
    }

    let range = Some(HistoryRange { limit: 2, ..Default::default() });
    let limited = fixture.query(ListFailuresRequest { range, ..Default::default() }).await;
    assert_eq!(limited, (ids(&["c", "b"]), START + Duration::from_nanos(1)));

    let by_task = ListFailuresRequest { task_id: "a".into(), ..Default::default() };
    assert_eq!(fixture.query(by_task).await.0, ["a"]);
    let by_service = ListFailuresRequest { service: "service-b".into(), ..Default::default() };
    assert_eq!(fixture.query(by_service).await.0, ["b"]);
}

#[tokio::test]
async fn damaged_file_is_replaced() {
    fn overwrite(path: &Path, offset: u64, length: usize) {
        let file = File::options().write(true).open(path).unwrap();
        file.write_all_at(&vec![0xa5; length], offset).unwrap();
    }

    let damages: [fn(&Path); 5] = [
        |path| overwrite(path, 0, 512),
        |path| overwrite(path, 4096, fs::metadata(path).unwrap().len() as usize - 4096),
        |path| File::options().write(true).open(path).unwrap().set_len(5000).unwrap(),
        |path| {
            let data = fs::read(path).unwrap();
            let key = START.as_nanos().to_le_bytes();
            for offset in (0..data.len() - 8).filter(|offset| data[*offset..].starts_with(&key)) {
                overwrite(path, offset as u64, 1);
            }
        },
        // The previous process has aborted during the verification.
        |path| fs::write(path.with_file_name(MARKER_NAME), "").unwrap(),
    ];

    for (index, damage) in damages.into_iter().enumerate() {
        let fixture = Fixture::new(START);
        fixture.fail("lost", START, 100).await;
        let fixture = fixture.restart(damage).await;

        fixture.fail("new", START + DAY, 1).await;
        assert_eq!(fixture.list().await, (ids(&["new"]), START + DAY), "damage {index}");
    }
}

#[tokio::test]
async fn damage_in_an_open_store_fails_one_operation() {
    let fixture = Fixture::new(START);
    fixture.fail("lost", START, 1).await;

    let result = fixture.store.read::<()>(|_| panic!("invalid page")).await;
    assert!(matches!(result, Err(HistoryError::Damaged(_))), "{result:?}");

    fixture.fail("new", START + DAY, 1).await;
    assert_eq!(fixture.list().await, (ids(&["new"]), START + DAY));
}

#[tokio::test]
async fn managers_converge_and_refill_a_rebuilt_store() {
    let first = Fixture::new(START);
    first.fail("a", START, 700_000).await;
    first.fail("b", START + SECOND, 700_000).await;
    first.fail("c", START + SECOND * 2, 1).await;
    let second = Fixture::new(START + DAY);
    second.fail("d", START + DAY, 1).await;

    let all = (ids(&["d", "c", "b", "a"]), START);
    assert_eq!(second.copy_from(&first).await, 3);
    first.copy_from(&second).await;
    assert_eq!((first.list().await, second.list().await), (all.clone(), all.clone()));

    // A record returns to its source once, and then the exchange ends.
    assert_eq!(second.copy_from(&first).await, 1);
    assert_eq!((first.copy_from(&second).await, second.copy_from(&first).await), (0, 0));

    // The sequence numbers of a rebuilt store start again, below the cursor of the other manager.
    let first = first.restart(|path| fs::write(path, "damaged").unwrap()).await;
    first.fail("e", START + DAY * 2, 1).await;
    first.copy_from(&second).await;
    second.copy_from(&first).await;

    let all = (ids(&["e", "d", "c", "b", "a"]), START);
    assert_eq!((first.list().await, second.list().await), (all.clone(), all));
}

#[tokio::test]
async fn records_are_encrypted_and_follow_a_key_rotation() {
    let fixture = Fixture::new(START);
    fixture.fail("a", START, 100).await;
    fixture.store.close().await;
    assert!(!String::from_utf8_lossy(&fs::read(fixture.path()).unwrap()).contains("xxxxxxxx"));

    let rotating =
        Fixture::open(fixture.dir, START, &DataKeys::from(OLD_KEY).with_new_key(NEW_KEY));
    rotating.store.reseal().await.unwrap();
    rotating.store.close().await;

    let rotated = Fixture::open(rotating.dir, START, &NEW_KEY.into());
    assert_eq!(rotated.list().await.0, ["a"]);
}
