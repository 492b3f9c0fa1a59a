//! The leader crashes repeatedly, and the election timeout range is so narrow that the survivors
//! often campaign simultaneously. Split votes must not repeat indefinitely.

use std::sync::Arc;
use std::time::Duration;

use crate::client::Client;
use crate::history::Recorder;
use crate::membership;
use crate::scenario::chaos;
use crate::world::{Settings, World};

/// Number of leader crashes.
const CRASH_COUNT: usize = 8;
/// Maximum time until the survivors acknowledge a write. Allows for about a dozen consecutive split
/// votes.
const WRITE_TIMEOUT: Duration = Duration::from_secs(30);

pub fn settings(_seed: u64) -> Settings {
    let election_timeout = (Duration::from_millis(1000), Duration::from_millis(1050));
    Settings { host_count: 3, election_timeout, ..Settings::default() }
}

pub async fn run(world: Arc<World>) -> Result<String, String> {
    membership::bootstrap(&world, 3).await?;
    let recorder = Arc::new(Recorder::default());
    let mut client = Client::new(&world, &recorder, 1);

    // Latency is high enough that candidates do not receive each other's vote requests in time.
    world.conditions().latency_ms = (30, 40);

    let mut slowest = Duration::ZERO;
    let mut split_votes = 0;
    for _ in 0..CRASH_COUNT {
        client.wait_for_write(WRITE_TIMEOUT).await?;

        let (leader, instance) = world.leader().ok_or("no leader")?;
        let term_before = instance.replica.status().map_or(0, |status| status.current_term);
        world.crash(leader);
        slowest = slowest.max(client.wait_for_write(WRITE_TIMEOUT).await?);

        let (_, instance) = world.leader().ok_or("no leader")?;
        let term_after = instance.replica.status().map_or(0, |status| status.current_term);
        // A successful election uses one term. Additional terms were split votes.
        split_votes += term_after.saturating_sub(term_before + 1);
        world.start(leader).await;
    }

    chaos::heal(&world, &recorder).await?;
    chaos::wait_converged(&world).await?;
    Ok(format!("{CRASH_COUNT} elections, {split_votes} split votes, longest failover {slowest:?}"))
}
