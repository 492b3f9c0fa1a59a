//! Scenario registry and runner. A scenario covers a manager group from bootstrap to the final
//! checks.

use std::panic;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;

use crate::cli::Options;
use crate::operator::Workload;
use crate::rng;
use crate::runtime::SimRuntime;
use crate::world::{Settings, World};

mod busy_disks;
mod chaos;
mod equal_timeouts;
mod features;
mod fleet;
mod leader_exit;
mod managers;
mod old_leader;
mod partial_faults;
mod snapshots;
mod starved;

struct Scenario {
    name: &'static str,
    description: &'static str,
    settings: fn(u64) -> Settings,
    run: fn(Arc<World>, Options) -> BoxFuture<'static, Result<String, String>>,
}

/// All scenarios. The first is the default.
const SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "chaos",
        description: "all fault types under load, followed by recovery",
        settings: chaos::settings,
        run: |world, options| Box::pin(chaos::run(world, options)),
    },
    Scenario {
        name: "old-leader",
        description: "a leader without quorum can reach one member of a quorum \
                      (databendlabs/openraft#2080)",
        settings: |_| Settings::default(),
        run: |world, _| Box::pin(old_leader::run(world)),
    },
    Scenario {
        name: "equal-timeouts",
        description: "elections with nearly identical timeouts (databendlabs/openraft#1838)",
        settings: equal_timeouts::settings,
        run: |world, _| Box::pin(equal_timeouts::run(world)),
    },
    Scenario {
        name: "leader-exit",
        description: "an exited leader is replaced at once, and false reports have no effect",
        settings: leader_exit::settings,
        run: |world, _| Box::pin(leader_exit::run(world)),
    },
    Scenario {
        name: "starved",
        description: "CPU-starved hosts keep their leader and replace a failed one",
        settings: starved::settings,
        run: |world, _| Box::pin(starved::run(world)),
    },
    Scenario {
        name: "busy-disks",
        description: "slow disk writes must not cause a loss of leadership",
        settings: busy_disks::settings,
        run: |world, _| Box::pin(busy_disks::run(world)),
    },
    Scenario {
        name: "partial-faults",
        description: "a closed port, a stalled disk and a reverted disk are survived and diagnosed",
        settings: partial_faults::settings,
        run: |world, _| Box::pin(partial_faults::run(world)),
    },
    Scenario {
        name: "managers",
        description: "full managers with agents and an operator, under the chaos faults",
        settings: managers::settings,
        run: |world, options| Box::pin(managers::run(world, options, Workload::Simple)),
    },
    Scenario {
        name: "volumes",
        description: "stateful services whose volumes move while leaders and agents fail",
        settings: managers::settings,
        run: |world, options| Box::pin(managers::run(world, options, Workload::Stateful)),
    },
    Scenario {
        name: "snapshots",
        description: "a stack is snapshotted, rolled back and cloned while leaders and agents fail",
        settings: managers::settings,
        run: |world, options| Box::pin(snapshots::run(world, options)),
    },
    Scenario {
        name: "features",
        description: "every controller finishes its work despite leader changes",
        settings: features::settings,
        run: |world, options| Box::pin(features::run(world, options)),
    },
    Scenario {
        name: "fleet",
        description: "one manager and hundreds of agents with crashes and late or duplicate \
                      reports",
        settings: fleet::settings,
        run: |world, options| Box::pin(fleet::run(world, options)),
    },
    Scenario {
        name: "lying-disks",
        description: "chaos on disks that ignore fsync; must report a violation",
        settings: |seed| Settings { lying_disks: true, ..chaos::settings(seed) },
        run: |world, options| Box::pin(chaos::run(world, options)),
    },
];

/// Returns the name and description of each scenario.
pub fn list() -> Vec<(&'static str, &'static str)> {
    SCENARIOS.iter().map(|scenario| (scenario.name, scenario.description)).collect()
}

/// Maximum simulated duration of a run.
const RUN_TIMEOUT: Duration = Duration::from_secs(1200);
/// Stack size in bytes, large enough for unoptimized futures.
const STACK_SIZE: usize = 16 << 20;

/// Set by the panic hook, because a panic in a spawned task or a controller would otherwise be
/// missed.
static PANICKED: AtomicBool = AtomicBool::new(false);

/// Runs one seed in this process and returns whether all invariants held. Prints a summary line, or
/// the events that preceded the violation.
pub fn run_one(options: &Options) -> bool {
    let default_hook = panic::take_hook();
    panic::set_hook(Box::new(move |info| {
        PANICKED.store(true, Ordering::SeqCst);
        default_hook(info);
    }));

    let options = options.clone();
    let thread = std::thread::Builder::new().stack_size(STACK_SIZE).name("run".to_owned());
    let run = thread.spawn(move || {
        rng::seed(options.seed);
        simulate(&options)
    });
    run.is_ok_and(|run| run.join().unwrap_or(false))
}

fn simulate(options: &Options) -> bool {
    let Some(scenario) = SCENARIOS.iter().find(|s| s.name == options.scenario) else {
        return false;
    };

    let files_dir = match tempfile::tempdir() {
        Ok(dir) => dir,
        Err(error) => {
            println!("failed to create a temporary directory: {error}");
            return false;
        }
    };
    let runtime = match SimRuntime::new(options.seed) {
        Ok(runtime) => runtime,
        Err(error) => {
            println!("failed to create runtime: {error}");
            return false;
        }
    };

    runtime.block_on(async {
        let settings = (scenario.settings)(options.seed);
        let world = World::new(options.seed, settings, files_dir.path(), options.verbose);
        let run = (scenario.run)(Arc::clone(&world), options.clone());

        let run = world.aborted.run_until_cancelled(run);
        let outcome = match tokio::time::timeout(RUN_TIMEOUT, run).await {
            Ok(outcome) => outcome.unwrap_or_else(|| Ok(String::new())),
            Err(_) => Err(format!("run timed out after {RUN_TIMEOUT:?}")),
        };
        report(options, &world, outcome)
    })
}

fn report(options: &Options, world: &World, outcome: Result<String, String>) -> bool {
    let (events, hash) = world.trace.digest();
    let panicked = PANICKED.load(Ordering::SeqCst).then(|| "a task panicked".to_owned());
    let violation = world.violation().or(outcome.as_ref().err().cloned()).or(panicked);

    let Options { seed, scenario, .. } = options;
    let simulated = world.trace.elapsed_ms() as f64 / 1000.0;
    match violation {
        None => {
            let summary = outcome.unwrap_or_default();
            println!(
                "{scenario} {seed}: {summary}, {simulated:.1} s simulated, {events} events, trace \
                 {hash:016x}"
            );
            true
        }
        Some(reason) => {
            for line in world.trace.tail() {
                println!("{line}");
            }
            println!("{scenario} {seed}: VIOLATION {reason}, trace {hash:016x}");
            false
        }
    }
}
