//! Seeded simulations of whole releases, which evaluate the requests as often as the leader does.

use swarm_api::ingress::latency;
use swarm_dispatcher::traffic::{TrafficCounts, VersionCounts};

use super::*;
use crate::canary::analysis::compare;
use CanaryVerdict::{Fail, InsufficientTraffic, Pass};

/// SplitMix64, so that the simulations do not depend on the version of a library.
struct Random(u64);

impl Random {
    fn uniform(&mut self) -> f64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        ((mixed ^ (mixed >> 31)) >> 11) as f64 / (1u64 << 53) as f64
    }
}

/// Behavior of a version. Latencies are distributed exponentially, except for a share that takes
/// two seconds.
#[derive(Clone, Copy)]
struct Version {
    errors: f64,
    mean_ms: f64,
    outliers: f64,
}

const GOOD: Version = Version { errors: 0.001, mean_ms: 40.0, outliers: 0.0 };

impl Version {
    fn serve(self, random: &mut Random, sample: &mut TrafficCounts) {
        let millis = match random.uniform() < self.outliers {
            true => 2000.0,
            false => -self.mean_ms * (1.0 - random.uniform()).ln(),
        };
        sample.requests += 1;
        sample.errors += u64::from(random.uniform() < self.errors);
        sample.latency_buckets[latency::fine::bucket(Duration::from_secs_f64(millis / 1000.0))] +=
            1;
    }
}

/// Runs a release with the default settings and returns the verdict of its last step.
fn release(seed: u64, per_second: u32, stable: Version, canary: Version) -> CanaryVerdict {
    release_with(seed, per_second, |_, _| [stable, canary])
}

/// Like [`release`], with the stable and the new version chosen for each report period, by its
/// number in the step.
fn release_with(
    seed: u64,
    per_second: u32,
    versions: impl Fn(&mut Random, u32) -> [Version; 2],
) -> CanaryVerdict {
    const REPORT_SECS: u32 = 5;
    let (config, mut random) = (CanaryConfig::standard(), Random(seed));
    let mut run_step = |percent: &u32| {
        let mut nodes = [VersionCounts::default(); 3];
        let mut progress =
            Progress { elapsed: Duration::ZERO, has_full_share: true, is_repeated: false };
        let verdict = (1..).find_map(|round: u32| {
            let [stable, canary] = versions(&mut random, round);
            for request in 0..(per_second * REPORT_SECS) as usize {
                let node = &mut nodes[request % 3];
                match random.uniform() * 100.0 < f64::from(*percent) {
                    true => canary.serve(&mut random, &mut node.canary),
                    false => stable.serve(&mut random, &mut node.stable),
                }
            }
            progress.elapsed += Duration::from_secs(REPORT_SECS.into());
            let decision = decide(&config, &compare(&config, &nodes), progress);
            if decision.repeat {
                nodes = Default::default();
                (progress.elapsed, progress.is_repeated) = (Duration::ZERO, true);
            }
            decision.verdict
        });
        verdict.unwrap()
    };
    config.steps.iter().map(&mut run_step).find(|verdict| *verdict != Pass).unwrap_or(Pass)
}

fn assert_always(expected: CanaryVerdict, per_second: u32, stable: Version, canary: Version) {
    for seed in 0..20 {
        assert_eq!(release(seed, per_second, stable, canary), expected, "seed {seed}");
    }
}

#[test]
fn promotes_twenty_good_versions_in_a_row() {
    assert_always(Pass, 50, GOOD, GOOD);
}

#[test]
fn rolls_back_five_percent_errors() {
    assert_always(Fail, 50, GOOD, Version { errors: 0.05, ..GOOD });
    let noisy = Version { errors: 0.02, ..GOOD };
    assert_always(Fail, 50, noisy, Version { errors: 0.07, ..GOOD });
}

#[test]
fn does_not_promote_an_increase_just_above_the_tolerance() {
    let canary = Version { errors: GOOD.errors + 0.011, ..GOOD };
    assert!((0..20).all(|seed| release(seed, 20, GOOD, canary) != Pass));
}

#[test]
fn rolls_back_higher_latency() {
    assert_always(Fail, 50, GOOD, Version { mean_ms: 200.0, ..GOOD });
    assert_always(Fail, 50, GOOD, Version { outliers: 0.15, ..GOOD });
}

#[test]
fn tolerates_latency_below_the_floor_and_existing_outliers() {
    assert_always(Pass, 50, Version { mean_ms: 0.5, ..GOOD }, Version { mean_ms: 3.0, ..GOOD });
    let bimodal = Version { outliers: 0.05, ..GOOD };
    assert!((0..5).all(|seed| release(seed, 200, bimodal, bimodal) == Pass));
}

#[test]
fn tolerates_load_spikes_that_slow_down_both_versions() {
    let under_load = |random: &mut Random, _| {
        let mean_ms = if random.uniform() < 0.2 { 400.0 } else { 5.0 };
        [Version { mean_ms, ..GOOD }; 2]
    };
    for seed in 0..20 {
        assert_eq!(release_with(seed, 50, under_load), Pass, "seed {seed}");
    }
}

#[test]
fn tolerates_a_slow_start_of_the_canary_tasks() {
    let warming_up = |_: &mut Random, round: u32| {
        [GOOD, Version { outliers: if round <= 3 { 1.0 } else { 0.0 }, ..GOOD }]
    };
    assert!((0..5).all(|seed| release_with(seed, 100, warming_up) == Pass));
}

#[test]
fn repeated_evaluations_do_not_roll_back_an_increase_at_the_tolerance() {
    let stable = Version { errors: 0.02, ..GOOD };
    let canary = Version { errors: 0.03, ..GOOD };
    assert_always(InsufficientTraffic, 20, stable, canary);
}

#[test]
fn promotes_the_fix_of_a_version_that_fails_fast() {
    assert_always(Pass, 50, Version { errors: 1.0, mean_ms: 0.5, ..GOOD }, GOOD);
}

#[test]
fn little_traffic_is_never_a_pass() {
    let flawless = Version { errors: 0.0, ..GOOD };
    assert_always(InsufficientTraffic, 0, flawless, flawless);
    assert_always(InsufficientTraffic, 2, flawless, flawless);
}

fn sample(requests: u64, errors: u64) -> TrafficCounts {
    let mut sample = TrafficCounts { requests, errors, ..TrafficCounts::default() };
    sample.latency_buckets[3] = requests;
    sample
}

#[test]
fn node_cannot_hide_regression_that_others_observe() {
    let huge = 1 << 40;
    let verdict = |honest: TrafficCounts, hostile: &VersionCounts| {
        let honest = VersionCounts { stable: sample(9000, 0), canary: honest };
        compare(&CanaryConfig::standard(), &[honest, *hostile]).errors
    };
    let dilutes = VersionCounts { stable: sample(huge, 0), canary: sample(huge, 0) };
    let blames_stable = VersionCounts { stable: sample(huge, huge), canary: sample(0, 0) };
    for hostile in [&dilutes, &blames_stable] {
        assert_eq!(verdict(sample(1000, 50), hostile), Fail);
        assert_eq!(verdict(sample(100, 3), hostile), InsufficientTraffic);
    }
    assert_eq!(verdict(sample(50, 25), &dilutes), Fail, "below the minimum of requests");
}

#[test]
fn pass_requires_interval_and_full_share() {
    let config = CanaryConfig::standard();
    let samples = VersionCounts { stable: sample(9000, 0), canary: sample(1000, 0) };
    let comparison = compare(&config, &[samples]);
    let verdict = |seconds, has_full_share| {
        let progress =
            Progress { elapsed: Duration::from_secs(seconds), has_full_share, is_repeated: false };
        decide(&config, &comparison, progress).verdict
    };
    assert_eq!(
        [verdict(59, true), verdict(60, true), verdict(60, false)],
        [None, Some(Pass), None]
    );
    assert_eq!(verdict(960, false), Some(InsufficientTraffic));
}

#[test]
fn latency_tolerance_holds_at_every_latency() {
    let constant = |millis: f64| {
        let mut counts = TrafficCounts { requests: 5000, ..TrafficCounts::default() };
        counts.latency_buckets[latency::fine::bucket(Duration::from_secs_f64(millis / 1000.0))] =
            5000;
        counts
    };
    for millis in (100..400).map(f64::from) {
        for (factor, expected) in [(1.25, Pass), (1.5, Fail)] {
            let counts =
                VersionCounts { stable: constant(millis), canary: constant(millis * factor) };
            let verdict = compare(&CanaryConfig::standard(), &[counts]).latency;
            assert_eq!(verdict, expected, "{factor} times {millis} ms");
        }
    }
}
