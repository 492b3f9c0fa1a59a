//! Tests for the resolutions of the usage history.

use swarm_controller::clock::Clock;
use swarm_rpc::HistorySample;

use super::frame::{Column, Values};
use super::*;
use crate::store::HistoryStore;

/// A full hour.
const START: UnixTime = UnixTime::from_nanos(1_800_000_000_000_000_000);

fn at(seconds: u64) -> UnixTime {
    START + Duration::from_secs(seconds)
}

fn store_at(seconds: u64) -> HistoryStore {
    let cipher = swarm_raft_store::Cipher::new(&[7_u8; 32].into()).unwrap();
    HistoryStore::in_memory(Clock::new(move || at(seconds).into()), cipher)
}

fn sample(writer: &mut Writer<'_>, seconds: u64, columns: &[(Column, f32)]) {
    let mut values = Values::default();
    for (column, value) in columns {
        values.set(*column, *value);
    }

    let mut frame = Frame::default();
    frame.insert("other", Values::default());
    frame.insert("web", values);
    insert(writer, at(seconds), &frame).unwrap();
}

async fn samples(store: &HistoryStore, window: u64) -> Vec<HistorySample> {
    let window = Duration::from_secs(window);
    let response = store.read(move |reader| query(reader, vec!["web".into()], window)).await;
    response.unwrap().series.remove(0).samples
}

#[tokio::test]
async fn summary_keeps_peaks_totals_and_the_last_version() {
    use Column::{Latency, Requests, Restarts, TaskMemory, Version};

    let store = store_at(70);
    let write = store.write(|writer| {
        sample(writer, 10, &[(Requests, 9.0), (Latency, 1.0), (TaskMemory, 900.0), (Version, 1.0)]);
        sample(writer, 20, &[(Requests, 3.0), (Latency, 5.0), (Restarts, 1.0), (Version, 1.0)]);
        sample(writer, 30, &[(Requests, 0.0), (TaskMemory, 5.0), (Restarts, 2.0), (Version, 2.0)]);
        sample(writer, 70, &[]);
        Ok(())
    });
    write.await.unwrap();

    let expected = HistorySample {
        timestamp: Some(at(60).into()),
        interval_seconds: 60,
        task_memory_bytes: Some(900),
        requests_per_second: Some(4.0),
        latency_seconds: Some(2.0),
        restarts: 3,
        version: 2,
        ..HistorySample::default()
    };
    assert_eq!(samples(&store, 3600).await[0], expected);
}

#[tokio::test]
async fn every_window_counts_each_restart_once() {
    let store = store_at(4280);
    let write = store.write(|writer| {
        for seconds in [3790, 4190, 4210, 4270] {
            sample(writer, seconds, &[(Column::Restarts, 1.0)]);
        }
        Ok(())
    });
    write.await.unwrap();

    for (window, expected) in [
        (600, vec![(10, 1), (10, 1), (10, 1), (10, 1)]),
        (3600, vec![(60, 1), (60, 1), (60, 1), (10, 1)]),
        (7 * 24 * 3600, vec![(600, 2), (60, 1), (10, 1)]),
    ] {
        let samples = samples(&store, window).await;
        let actual: Vec<_> = samples.iter().map(|s| (s.interval_seconds, s.restarts)).collect();
        assert_eq!(actual, expected, "{window}");
    }
}
