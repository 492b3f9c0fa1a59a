//! `swarmctl migrate`, with a real Docker Swarm on the hosts of the cluster.

mod crashes;
mod database;
mod hosts;
mod installation;
mod ports;
mod rejections;
mod round_trip;

#[track_caller]
fn assert_contains(text: &str, expected: &str) {
    assert!(text.contains(expected), "expected {expected:?}: {text}");
}
