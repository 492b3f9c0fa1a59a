//! The state that the workloads of a run share.

use std::path::Path;
use std::thread::sleep;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use support::{Cluster, Outcome};

use crate::options::Options;
use crate::report::{Invariant, Report};
use crate::timeline::{Cause, Kind, Outage, Request};

pub const MANAGERS: [&str; 3] = ["m1", "m2", "m3"];
/// Nodes that have faults but are never restarted, because a restart would hide a leak.
pub const LONG_LIVED_NODES: [&str; 2] = ["m1", "w1"];
/// Time within which an operation must succeed, or a node must recover. It spans several faults.
const DEADLINE: Duration = Duration::from_secs(240);
const COMMAND_TIMEOUT: Duration = Duration::from_secs(180);
const RETRY_INTERVAL: Duration = Duration::from_secs(1);
/// Interval at which a long wait logs its reason.
const NOTICE_INTERVAL: Duration = Duration::from_secs(15);

pub struct Run {
    pub cluster: Cluster,
    pub options: Options,
    pub report: Mutex<Report>,
    started_at: Instant,
    outages: Mutex<Vec<Outage>>,
    requests: Mutex<Vec<Request>>,
}

impl Run {
    pub fn new(cluster: Cluster, options: Options) -> Self {
        Self {
            cluster,
            options,
            report: Mutex::default(),
            started_at: Instant::now(),
            outages: Mutex::default(),
            requests: Mutex::default(),
        }
    }

    /// Restarts the clock, once the workloads are deployed.
    pub fn begin(&mut self) {
        self.log("the workloads are deployed");
        self.started_at = Instant::now();
    }

    pub fn now(&self) -> Duration {
        self.started_at.elapsed()
    }

    /// Waits for `interval` or the end of the run. Returns whether the run continues.
    pub fn pause(&self, interval: Duration) -> bool {
        let until = (self.now() + interval).min(self.options.duration);
        while let Some(remaining) = until.checked_sub(self.now()) {
            sleep(remaining);
        }
        self.now() < self.options.duration
    }

    /// Prints an event with its offset, and the time of day for comparison with the daemons' logs.
    pub fn log(&self, event: &str) {
        let time = prost_types::Timestamp::from(std::time::SystemTime::now()).to_string();
        let line = format!("{:7.1}s {time:.23} {event}", self.now().as_secs_f64());
        println!("{line}");
        self.report.lock().events.push(line);
    }

    /// Logs an event of the fault injector, which a failed run prints again as its timeline.
    pub fn log_fault(&self, event: &str) {
        self.log(event);
        self.report.lock().timeline.push(format!("{:7.1}s {event}", self.now().as_secs_f64()));
    }

    pub fn violate(&self, invariant: Invariant, detail: String) {
        self.log_fault(&format!("VIOLATION: {detail}"));
        self.report.lock().violations.push((invariant, detail));
    }

    pub fn nodes(&self) -> Vec<&str> {
        self.cluster.lab().hosts().iter().map(|host| host.name.as_str()).collect()
    }

    /// Returns the candidates that accept requests of this kind now.
    pub fn available<'a>(&self, candidates: &[&'a str], kind: Kind) -> Vec<&'a str> {
        let now = self.now();
        let mut available = candidates.to_vec();
        for outage in self.outages.lock().iter() {
            if outage.period.contains(&now) && outage.disables_node_for(kind) {
                available.retain(|node| *node != outage.node);
            }
        }
        available
    }

    /// Returns a random available candidate, or any if none is available.
    pub fn pick<'a>(&self, candidates: &[&'a str], kind: Kind) -> &'a str {
        let mut available = self.available(candidates, kind);
        if available.is_empty() {
            available = candidates.to_vec();
        }
        available[rand::random_range(0..available.len())]
    }

    pub fn manager(&self) -> &'static str {
        self.pick(&MANAGERS, Kind::Api)
    }

    /// Runs `swarmctl ARGS` on a node, and returns its output. `args` is interpreted by the shell.
    pub fn ctl(&self, node: &str, args: &str) -> Result<String, String> {
        let line = format!("timeout --foreground {} swarmctl {args}", COMMAND_TIMEOUT.as_secs());
        output(self.cluster.shell(node, &line))
    }

    /// Loads an image and runs it once, so that unpacking its layers does not count as growth
    /// later.
    pub fn load_image(&self, node: &str, archive: &Path, name: &str) {
        self.ctl(node, &format!("image load -q -i {}", archive.display())).unwrap();
        self.ctl(node, &format!("run --rm {name} sh -c :")).unwrap();
    }

    /// Sends a request through `node` and records its result.
    pub fn request<T>(
        &self,
        kind: Kind,
        node: &str,
        send: impl FnOnce() -> Result<T, String>,
    ) -> Result<T, String> {
        let start = self.now();
        let result = send();
        let period = start..self.now();
        let error = result.as_ref().err().cloned();

        if kind != Kind::Sql
            && let Some(error) = &error
        {
            self.log(&format!(
                "{kind:?} through {node} failed after {:.1?}: {error}",
                period.end - start
            ));
        }
        self.requests.lock().push(Request { kind, node: node.to_owned(), period, error });
        result
    }

    /// Repeats an operation through the available managers until it succeeds.
    pub fn operate(&self, kind: Kind, attempt: impl Fn(&str) -> Result<String, String>) {
        self.require(Invariant::Progress, &format!("{kind:?}"), || {
            let manager = self.manager();
            self.request(kind, manager, || attempt(manager))
        });
    }

    /// Like [`Self::operate`], for an operation that an interrupted attempt can block after the outage
    /// has ended. The retries therefore count as one request. Returns `None` after a violation.
    pub fn operate_until_done(
        &self,
        kind: Kind,
        attempt: impl Fn(&str) -> Result<String, String>,
    ) -> Option<()> {
        let manager = self.manager();
        if self.request(kind, manager, || attempt(manager)).is_ok() {
            return Some(());
        }

        let retries = self.request(kind, self.manager(), || {
            self.require(Invariant::Progress, &format!("{kind:?}"), || attempt(self.manager()))
                .ok_or_else(|| "no retry succeeded".to_owned())
        });
        retries.ok().map(drop)
    }

    /// Polls `condition`, and records a violation if it does not succeed in time.
    pub fn require<T>(
        &self,
        invariant: Invariant,
        description: &str,
        condition: impl FnMut() -> Result<T, String>,
    ) -> Option<T> {
        self.require_within(DEADLINE, invariant, description, condition)
    }

    /// Like [`Self::require`], with another deadline.
    pub fn require_within<T>(
        &self,
        deadline: Duration,
        invariant: Invariant,
        description: &str,
        mut condition: impl FnMut() -> Result<T, String>,
    ) -> Option<T> {
        let start = Instant::now();
        let mut next_notice = NOTICE_INTERVAL;
        loop {
            let error = match condition() {
                Ok(value) => return Some(value),
                Err(error) => error,
            };

            let elapsed = start.elapsed();
            if elapsed > deadline {
                self.violate(invariant, format!("{description}: timed out: {error}"));
                return None;
            }
            if elapsed > next_notice {
                self.log(&format!("{description}: still waiting after {elapsed:.0?}: {error}"));
                next_notice = elapsed + NOTICE_INTERVAL;
            }
            sleep(RETRY_INTERVAL);
        }
    }

    /// Records an outage that lasts from the start of `inject` to the end of `recover`.
    pub fn outage(&self, cause: Cause, node: &str, inject: impl FnOnce(), recover: impl FnOnce()) {
        let outage = [self.begin_outage(cause, node)];
        inject();
        self.mark_injected(&outage);
        recover();
        self.end_outages(&outage);
    }

    /// Records an outage that starts now, and returns its index.
    pub fn begin_outage(&self, cause: Cause, node: &str) -> usize {
        self.add_outage(cause, node, self.now()..Duration::MAX)
    }

    pub fn mark_injected(&self, indexes: &[usize]) {
        for index in indexes {
            self.outages.lock()[*index].injected_at = self.now();
        }
    }

    pub fn end_outages(&self, indexes: &[usize]) {
        for index in indexes {
            self.outages.lock()[*index].period.end = self.now();
        }
    }

    /// Records an outage, and returns its index.
    pub fn add_outage(&self, cause: Cause, node: &str, period: std::ops::Range<Duration>) -> usize {
        let mut outages = self.outages.lock();
        outages.push(Outage { cause, node: node.to_owned(), injected_at: period.start, period });
        outages.len() - 1
    }

    /// Adds the outages and requests to the report.
    pub fn judge_requests(&self) {
        self.report.lock().add_requests(&self.requests.lock(), &self.outages.lock());
    }
}

/// Returns the standard output of a successful command, or else all of its output on one line.
pub fn output(outcome: Outcome) -> Result<String, String> {
    if outcome.code == Some(0) {
        return Ok(outcome.stdout.trim_end().to_owned());
    }
    let text = format!("exit code {:?}: {} {}", outcome.code, outcome.stdout, outcome.stderr);
    Err(text.split_whitespace().collect::<Vec<_>>().join(" "))
}
