//! All disk writes are slow because of competing I/O. Managers must keep committing, and slow disks
//! must not trigger an election.

use std::sync::Arc;
use std::time::Duration;

use tokio_util::sync::CancellationToken;

use super::starved;
use crate::client::Client;
use crate::disk_latency::DiskLatency;
use crate::history::Recorder;
use crate::membership;
use crate::scenario::chaos;
use crate::world::{Settings, World};

const RUN_DURATION: Duration = Duration::from_secs(60);
const CLIENT_COUNT: usize = 4;

pub fn settings(_seed: u64) -> Settings {
    Settings { host_count: 3, disk_latency: DiskLatency::Busy, ..Settings::default() }
}

pub async fn run(world: Arc<World>) -> Result<String, String> {
    membership::bootstrap(&world, 3).await?;

    let recorder = Arc::new(Recorder::default());
    let stop = CancellationToken::new();
    let mut clients = Vec::new();
    for number in 1..=CLIENT_COUNT {
        clients.push(tokio::spawn(Client::new(&world, &recorder, number).run(stop.clone())));
    }

    let leader_losses = starved::count_leader_losses(&world, RUN_DURATION).await;
    stop.cancel();
    for client in clients {
        client.await.map_err(|e| format!("client task failed: {e}"))?;
    }

    if leader_losses > 0 {
        return Err(format!(
            "stable leader: leadership lost {leader_losses} times while the disks were busy"
        ));
    }

    chaos::wait_converged(&world).await?;
    recorder.check()?;
    let (completed, unknown) = recorder.counts();
    Ok(format!("{completed} operations completed, {unknown} unknown"))
}
