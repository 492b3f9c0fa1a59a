//! Concurrent compare-and-swap operations through the Docker API of all managers. The register is a
//! label of a config, whose version makes an update conditional. The history must be linearizable.

use std::io::{self, Read, Write};
use std::os::unix::net::UnixStream;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde_json::{Value as Json, json};

use crate::history::{Op, Recorder, Value};
use crate::report::Invariant;
use crate::run::{MANAGERS, Run};

pub const CLIENTS: usize = 3;
const INTERVAL: Duration = Duration::from_millis(500);
const TIMEOUT: Duration = Duration::from_secs(15);
/// Time after which the clients use the next register. The cost of the check grows steeply with the
/// length of a history.
const REGISTER_LIFETIME: Duration = Duration::from_secs(60);

#[derive(Default)]
pub struct Registers {
    recorder: Recorder,
    /// Source of values, each of which is written at most once.
    last_value: AtomicU64,
}

fn register_at(time: Duration) -> usize {
    usize::try_from(time.as_secs() / REGISTER_LIFETIME.as_secs()).unwrap()
}

impl Registers {
    pub fn deploy(run: &Run) -> Self {
        for register in 0..=register_at(run.options.duration) {
            run.ctl("m1", &format!("config create register-{register} /proc/version")).unwrap();
        }
        Self::default()
    }

    /// Reads and swaps until the run ends. Faulty managers are used too: they may fail, but must not
    /// return an outdated value.
    pub fn operate(&self, run: &Run) {
        while run.pause(INTERVAL.mul_f64(rand::random_range(0.0..2.0))) {
            let register = register_at(run.now().min(run.options.duration));
            if let Some(config) = self.read(run, register) {
                self.swap(run, register, &config);
            }
        }
    }

    fn read(&self, run: &Run, register: usize) -> Option<Json> {
        let pending = self.recorder.begin(register, None);
        let Ok((200, body)) = send(run, &format!("GET /configs/register-{register}"), "") else {
            self.recorder.discard(pending);
            return None;
        };

        let config: Json = serde_json::from_str(&body).expect("the config should be JSON");
        self.recorder.end(pending, Op::Read(value_of(&config)));
        Some(config)
    }

    fn swap(&self, run: &Run, register: usize, config: &Json) {
        let from = value_of(config);
        let value = self.last_value.fetch_add(1, Ordering::Relaxed) + 1;

        let mut spec = config["Spec"].clone();
        spec["Labels"] = json!({"value": value.to_string()});
        let version = &config["Version"]["Index"];
        let request = format!("POST /configs/register-{register}/update?version={version}");

        let pending = self.recorder.begin(register, None);
        let outcome = match send(run, &request, &spec.to_string()) {
            Ok((200, _)) => Op::Swapped(from, Some(value)),
            // Docker's API has no status code for a conflict of versions.
            Ok((_, body)) if body.contains("update out of sequence") => Op::Rejected(from),
            _ => Op::Unknown(from, Some(value)),
        };
        self.recorder.end(pending, outcome);
    }

    pub fn verify(&self, run: &Run) {
        if let Err(error) = self.recorder.check() {
            run.violate(Invariant::Linearizability, error);
        }

        // A history without a successful swap is trivially linearizable.
        let read_first = || self.read(run, 0).ok_or_else(|| "no response".to_owned());
        let first = run.require(Invariant::Linearizability, "read a register", read_first);
        if first.is_some_and(|config| value_of(&config).is_none()) {
            run.violate(Invariant::Linearizability, "no swap succeeded".into());
        }

        let (known, unknown) = self.recorder.counts();
        let figure = format!("Register operations: {known} completed, {unknown} failed or unknown");
        run.report.lock().figures.push(figure);
    }
}

fn value_of(config: &Json) -> Value {
    config["Spec"]["Labels"]["value"].as_str()?.parse().ok()
}

/// Sends `METHOD PATH` to a random manager. Returns the status code and the body.
fn send(run: &Run, request: &str, body: &str) -> io::Result<(u16, String)> {
    let manager = MANAGERS[rand::random_range(0..MANAGERS.len())];
    let mut stream = UnixStream::connect(run.cluster.lab().docker_socket_path(manager).unwrap())?;
    stream.set_read_timeout(Some(TIMEOUT))?;

    let headers = format!("Content-Type: application/json\r\nContent-Length: {}", body.len());
    stream.write_all(format!("{request} HTTP/1.0\r\n{headers}\r\n\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;

    let status = response.split(' ').nth(1).and_then(|code| code.parse().ok());
    match (status, response.split_once("\r\n\r\n")) {
        (Some(status), Some((_, body))) => Ok((status, body.to_owned())),
        _ => Err(io::Error::other("incomplete response")),
    }
}
