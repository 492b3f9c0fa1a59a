//! Five voters are partially partitioned. The leader can reach only one follower, called the
//! bridge. The bridge can also reach two other voters, with which it forms a quorum, and the fifth
//! voter is isolated. The leader cannot commit and must not prevent that quorum from electing a new
//! leader.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::sleep;

use crate::client::Client;
use crate::history::Recorder;
use crate::membership;
use crate::scenario::chaos;
use crate::world::World;

/// Maximum time for the connected quorum to acknowledge a write. In this time, the old leader must
/// detect that it has lost quorum, the bridge must stop honoring the old leader's lease, and one or
/// two elections must complete.
const WRITE_TIMEOUT: Duration = Duration::from_secs(12);

pub async fn run(world: Arc<World>) -> Result<String, String> {
    membership::bootstrap(&world, 5).await?;
    let recorder = Arc::new(Recorder::default());
    let mut client = Client::new(&world, &recorder, 1);
    client.wait_for_write(WRITE_TIMEOUT).await?;

    let (old_leader, _) = world.leader().ok_or("no leader")?;
    let followers: Vec<usize> = (0..5).filter(|host| *host != old_leader).collect();
    let [bridge, a, b, isolated] = followers[..] else { return Err("expected five hosts".into()) };
    {
        let mut conditions = world.conditions();
        conditions.partition(&[old_leader], &[a, b, isolated]);
        conditions.partition(&[isolated], &[a, b, bridge]);
    }
    world.trace.record("old leader can reach only the bridge");

    let first_write_time = client.wait_for_write(WRITE_TIMEOUT).await?;
    let (leader, _) = world.leader().ok_or("no leader")?;
    if leader == old_leader {
        return Err("a leader without a quorum acknowledged a write".into());
    }

    // Progress must continue while the partition lasts.
    sleep(Duration::from_secs(5)).await;
    let second_write_time = client.wait_for_write(WRITE_TIMEOUT).await?;

    chaos::heal(&world, &recorder).await?;
    chaos::wait_converged(&world).await?;
    Ok(format!("progress after {first_write_time:?}, and again after {second_write_time:?}"))
}
