//! Runs a few seeds of every scenario. `cargo xtask qualify sim` runs many new ones.
#![allow(clippy::unwrap_used, reason = "tests panic on failure")]

use std::process::Command;

fn run_sim(args: &[&str]) -> (bool, String) {
    let output = Command::new(env!("CARGO_BIN_EXE_swarm-sim")).args(args).output().unwrap();
    let text = String::from_utf8_lossy(&output.stdout).into_owned();
    (output.status.success(), text + &String::from_utf8_lossy(&output.stderr))
}

fn run_passing(args: &[&str]) -> String {
    let (passed, text) = run_sim(args);
    assert!(passed, "{text}");
    println!("{text}");
    text
}

#[test]
fn chaos_preserves_invariants() {
    run_passing(&["--scenario", "chaos", "--seeds", "12", "--storm", "5"]);
}

#[test]
fn managers_converge_after_faults() {
    run_passing(&["--scenario", "managers", "--seeds", "6", "--storm", "8"]);
}

#[test]
fn task_that_a_wrong_clock_has_postponed_starts() {
    run_passing(&["--scenario", "managers", "--seed", "664369000"]);
}

#[test]
fn volumes_keep_one_current_copy() {
    let runs = ["1", "2", "3", "4"]
        .map(|seed| run_passing(&["--scenario", "volumes", "--seed", seed, "--storm", "60"]));
    assert!(runs.iter().any(|summary| !summary.contains(" 0 volumes moved")), "{runs:?}");
}

#[test]
fn snapshots_rollbacks_and_clones_lose_no_write_and_leave_no_copy() {
    let runs = ["1", "2"]
        .map(|seed| run_passing(&["--scenario", "snapshots", "--seed", seed, "--storm", "90"]));
    for untested in [" 0 volumes rolled back", " 0 cloned"] {
        assert!(runs.iter().any(|summary| !summary.contains(untested)), "{runs:?}");
    }
}

#[test]
fn every_controller_finishes_its_work_across_leader_changes() {
    run_passing(&["--scenario", "features", "--seeds", "3", "--storm", "35"]);
}

#[test]
fn fleet_of_faulty_agents_converges() {
    run_passing(&["--scenario", "fleet", "--seeds", "4", "--storm", "4"]);
}

#[test]
fn connected_quorum_replaces_old_leader() {
    run_passing(&["--scenario", "old-leader", "--seeds", "3"]);
}

#[test]
fn equal_election_timeouts_do_not_livelock() {
    run_passing(&["--scenario", "equal-timeouts", "--seeds", "3"]);
}

#[test]
fn exited_leader_is_replaced_without_a_timeout() {
    run_passing(&["--scenario", "leader-exit", "--seeds", "4"]);
}

#[test]
fn starved_managers_keep_leader_and_fail_over() {
    run_passing(&["--scenario", "starved", "--seeds", "4"]);
}

#[test]
fn busy_disks_do_not_cause_elections() {
    run_passing(&["--scenario", "busy-disks", "--seeds", "2"]);
}

#[test]
fn managers_that_only_seem_to_work_are_detected() {
    run_passing(&["--scenario", "partial-faults", "--seeds", "1"]);
}

#[test]
fn detects_disks_that_ignore_sync() {
    let (passed, text) = run_sim(&["--scenario", "lying-disks", "--seeds", "4", "--storm", "5"]);
    assert!(!passed && text.contains("VIOLATION"), "{text}");
}

#[test]
fn same_seed_is_deterministic() {
    for (scenario, seed) in [("chaos", "3"), ("chaos", "4"), ("managers", "3"), ("features", "4")] {
        let args = ["--scenario", scenario, "--seed", seed, "--storm", "5"];
        // The output includes the event count and the trace hash.
        assert_eq!(run_passing(&args), run_passing(&args));
    }
}

#[test]
fn different_seeds_produce_different_traces() {
    let trace =
        |seed| run_passing(&["--seed", seed, "--storm", "3"]).rsplit(' ').next().map(str::to_owned);
    assert_ne!(trace("1"), trace("2"));
}

#[test]
fn rejects_invalid_arguments() {
    let (passed, text) = run_sim(&["--scenario", "peace"]);
    assert!(!passed && text.contains("unknown scenario peace"), "{text}");
    let (passed, text) = run_sim(&["--seed", "many"]);
    assert!(!passed && text.contains("--seed many: not a number"), "{text}");
}
