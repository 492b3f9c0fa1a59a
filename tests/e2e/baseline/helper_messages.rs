//! The JSON messages of the helper processes that outlive the daemon. After an upgrade or a
//! rollback, the two sides of a connection are from different releases.
//!
//! `tests/fixtures/helpers` has samples of the current messages, and the baseline has a copy from
//! the last release. A line consists of the name of a type and its JSON.

use std::path::{Path, PathBuf};

use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::Value;
use swarm_shim::{exit, wire};
use swarm_supervisor::socket_keeper;

use super::extends;

/// Decodes a message, and encodes it again.
type RoundTrip = fn(Value) -> serde_json::Result<Value>;

/// The types of the messages, with the name of their program.
const TYPES: &[(&str, &str, RoundTrip)] = &[
    ("swarmd-dns", "Request", round_trip::<swarm_dns::protocol::Request>),
    ("swarmd-dns", "Response", round_trip::<swarm_dns::protocol::Response>),
    ("swarmd-dns", "WorkerSpec", round_trip::<swarm_dns::protocol::WorkerSpec>),
    ("swarmd-proxy", "Request", round_trip::<swarm_http_proxy::protocol::Request>),
    ("swarmd-proxy", "Response", round_trip::<swarm_http_proxy::protocol::Response>),
    ("swarmd-shim", "ExitStatus", round_trip::<exit::ExitStatus>),
    ("swarmd-shim", "Failure", round_trip::<wire::Failure>),
    ("swarmd-shim", "FileAction", round_trip::<wire::FileAction>),
    ("swarmd-shim", "FileInfo", round_trip::<wire::FileInfo>),
    ("swarmd-shim", "HookFailure", round_trip::<wire::HookFailure>),
    ("swarmd-shim", "HookOutcome", round_trip::<wire::HookOutcome>),
    ("swarmd-shim", "Request", round_trip::<wire::Request>),
    ("swarmd-shim", "ShimState", round_trip::<wire::ShimState>),
    ("swarmd-sockets", "Request", round_trip::<socket_keeper::protocol::Request>),
    ("swarmd-sockets", "Response", round_trip::<socket_keeper::protocol::Response>),
    ("swarmd-wireguard", "Request", round_trip::<swarm_wireguard::protocol::Request>),
    ("swarmd-wireguard", "Status", round_trip::<swarm_wireguard::protocol::Status>),
];

fn round_trip<T: DeserializeOwned + Serialize>(message: Value) -> serde_json::Result<Value> {
    serde_json::to_value(serde_json::from_value::<T>(message)?)
}

fn current_samples() -> PathBuf {
    support::workspace().join("tests/fixtures/helpers")
}

fn read_samples(dir: &Path, program: &str, type_name: &str) -> Vec<Value> {
    // A program can be newer than the baseline.
    let text = std::fs::read_to_string(dir.join(format!("{program}.txt"))).unwrap_or_default();
    let mut samples = Vec::new();
    for (name, json) in text.lines().filter_map(|line| line.split_once(' ')) {
        if name == type_name {
            samples.push(serde_json::from_str(json).unwrap());
        }
    }
    samples
}

/// Returns the variants of an enum, which serde lists in its error, or nothing for a struct.
fn variants(round_trip: RoundTrip) -> Vec<String> {
    let error = round_trip("?".into()).unwrap_err().to_string();
    let Some(list) = error.strip_prefix("unknown variant `?`") else { return Vec::new() };
    list.split('`').skip(1).step_by(2).map(str::to_owned).collect()
}

#[test]
fn samples_have_every_variant_and_field() {
    assert!(variants(round_trip::<wire::Request>).contains(&"Start".to_owned()));

    for &(program, name, round_trip) in TYPES {
        let place = format!("{name} in tests/fixtures/helpers/{program}.txt");
        let samples = read_samples(&current_samples(), program, name);
        assert!(!samples.is_empty(), "add a sample of {place}");

        for variant in variants(round_trip) {
            let is_variant = |sample: &Value| *sample == variant || sample.get(&variant).is_some();
            assert!(samples.iter().any(is_variant), "add {variant} to the samples of {place}");
        }
        for sample in samples {
            let encoded = round_trip(sample.clone()).map_err(|error| error.to_string());
            assert_eq!(encoded, Ok(sample), "update the sample of {place}");
        }
    }
}

/// Covers both directions: this build must decode the old message, and what it sends must have each
/// field that the old side requires.
#[test]
fn messages_of_the_last_release_are_understood() {
    let mut count = 0;
    for &(program, name, round_trip) in TYPES {
        for sample in read_samples(&super::path("helpers"), program, name) {
            let encoded = round_trip(sample.clone())
                .unwrap_or_else(|error| panic!("{program}: cannot decode {sample}: {error}"));
            assert!(extends(&encoded, &sample), "{program}: {sample} has become {encoded}");
            count += 1;
        }
    }
    assert!(count >= TYPES.len(), "the baseline has only {count} samples");
}
