//! Canary releases: defaults and validation of the configuration, the traffic split, and
//! descriptions. See `docs/design/http-ingress.md`.

use std::ops::RangeInclusive;
use std::time::Duration;

use crate::generated::{
    CanaryConfig, CanaryStatus, CanaryTimeoutAction, CanaryTraffic, CanaryVerdict, Service,
    TrafficSplit,
};
use crate::text::{duration, sanitize};
use crate::time::{to_proto, to_std, to_std_or};

const DEFAULT_STEPS: [u32; 3] = [10, 25, 50];
const DEFAULT_INTERVAL: Duration = Duration::from_secs(60);
const DEFAULT_MIN_REQUESTS: u64 = 100;
const DEFAULT_ERROR_INCREASE: f32 = 1.0;
const DEFAULT_LATENCY_INCREASE: f32 = 25.0;
const DEFAULT_LATENCY_FLOOR: Duration = Duration::from_millis(20);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(15 * 60);

const MAX_STEPS: usize = 20;
/// Allowed share of a step. The stable version must receive requests too, or there is nothing to
/// compare.
const STEP_RANGE: RangeInclusive<u32> = 1..=99;
const WAIT_RANGE: RangeInclusive<Duration> =
    Duration::from_secs(1)..=Duration::from_secs(7 * 24 * 3600);
const MAX_LATENCY_FLOOR: Duration = Duration::from_secs(60);
/// Maximum length of the text that an error quotes, in bytes.
const MAX_QUOTED_BYTES: usize = 100;

/// Error returned for an invalid canary configuration.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum CanaryError {
    #[error("invalid canary {setting} {value}: expected {expected}")]
    Setting { setting: &'static str, value: String, expected: &'static str },
    #[error("a canary release requires a replicated service, not a {0} service")]
    Mode(&'static str),
    #[error("a canary release runs two versions at once, which is not possible with {0}")]
    Exclusive(String),
}

fn invalid(setting: &'static str, mut value: String, expected: &'static str) -> CanaryError {
    sanitize::truncate_middle(&mut value, MAX_QUOTED_BYTES);
    CanaryError::Setting { setting, value, expected }
}

impl CanaryConfig {
    /// Sets all unset fields to their default values.
    pub fn fill_defaults(&mut self) {
        if self.steps.is_empty() {
            self.steps = DEFAULT_STEPS.into();
        }
        self.interval.get_or_insert(to_proto(DEFAULT_INTERVAL));
        self.min_requests.get_or_insert(DEFAULT_MIN_REQUESTS);
        self.max_error_increase.get_or_insert(DEFAULT_ERROR_INCREASE);
        self.max_latency_increase.get_or_insert(DEFAULT_LATENCY_INCREASE);
        self.latency_floor.get_or_insert(to_proto(DEFAULT_LATENCY_FLOOR));
        self.timeout.get_or_insert(to_proto(DEFAULT_TIMEOUT));
    }

    /// Returns the configuration with all default values.
    pub fn standard() -> Self {
        let mut config = Self::default();
        config.fill_defaults();
        config
    }

    /// Returns the share of a step in percent. The last step stands in for an index beyond the end.
    pub fn step_percent(&self, step: u32) -> u32 {
        self.steps.get(step as usize).or(self.steps.last()).copied().unwrap_or(DEFAULT_STEPS[0])
    }

    /// Returns the number of canary tasks at which each has no more load than a stable task, up to
    /// the replica count. A task with more load would be slower even if its version is as good.
    pub fn step_tasks(&self, step: u32, replicas: u64) -> u64 {
        let percent = u64::from(self.step_percent(step).min(*STEP_RANGE.end()));
        replicas.saturating_mul(percent).div_ceil(100 - percent).min(replicas)
    }

    /// Returns the minimum duration of a step.
    pub fn step_interval(&self) -> Duration {
        to_std_or(self.interval.as_ref(), DEFAULT_INTERVAL)
    }

    /// Returns the time after the interval for which a step waits for enough requests.
    pub fn step_timeout(&self) -> Duration {
        to_std_or(self.timeout.as_ref(), DEFAULT_TIMEOUT)
    }

    /// Returns the latency increase that is always tolerated.
    pub fn tolerated_latency(&self) -> Duration {
        to_std_or(self.latency_floor.as_ref(), DEFAULT_LATENCY_FLOOR)
    }

    /// Checks that the fields that are set are in range.
    pub fn validate(&self) -> Result<(), CanaryError> {
        let steps = &self.steps;
        if steps.len() > MAX_STEPS
            || !steps.iter().all(|step| STEP_RANGE.contains(step))
            || !steps.is_sorted_by(|a, b| a < b)
        {
            let expected = "up to 20 increasing percentages from 1 to 99; the promotion follows \
                            the last step";
            return Err(invalid("steps", format!("{steps:?}"), expected));
        }

        for (setting, wait) in
            [("interval", self.step_interval()), ("timeout", self.step_timeout())]
        {
            if !WAIT_RANGE.contains(&wait) {
                return Err(invalid(setting, duration::format(wait), "1s to 168h"));
            }
        }

        if self.min_requests == Some(0) {
            return Err(invalid("minimum of requests", "0".into(), "at least 1"));
        }
        // No number of requests can prove an increase of exactly zero.
        if let Some(points) = self.max_error_increase.filter(|p| !(0.001..=100.0).contains(p)) {
            return Err(invalid("error increase", format!("{points}%"), "0.001% to 100%"));
        }
        if let Some(percent) = self.max_latency_increase.filter(|p| !(0.0..=10_000.0).contains(p)) {
            return Err(invalid("latency increase", format!("{percent}%"), "0% to 10000%"));
        }

        if self.tolerated_latency() > MAX_LATENCY_FLOOR {
            let floor = duration::format(self.tolerated_latency());
            return Err(invalid("latency floor", floor, "0s to 1m"));
        }
        match CanaryTimeoutAction::try_from(self.timeout_action) {
            Ok(_) => Ok(()),
            Err(_) => Err(invalid("timeout action", self.timeout_action.to_string(), ACTIONS)),
        }
    }

    /// Describes the settings, as pairs of a label and a value.
    pub fn describe(&self) -> [(&'static str, String); 6] {
        let steps: Vec<String> = self.steps.iter().map(|step| format!("{step}%")).collect();
        let floor = duration::format(self.tolerated_latency());
        let timeout = duration::format(self.step_timeout());
        [
            ("Steps", steps.join(", ")),
            ("Interval", duration::format(self.step_interval())),
            ("Min requests", self.min_requests().to_string()),
            ("Max error increase", format!("{}%", self.max_error_increase())),
            ("Max latency increase", format!("{}% or {floor}", self.max_latency_increase())),
            ("Timeout", format!("{timeout}, then {}", self.timeout_action().name())),
        ]
    }
}

const ACTIONS: &str = "pause or rollback";

impl CanaryTimeoutAction {
    /// Returns the name in Compose files and flags.
    pub fn name(self) -> &'static str {
        match self {
            Self::Pause => "pause",
            Self::Rollback => "rollback",
        }
    }

    /// Parses a [name](Self::name).
    pub fn parse(text: &str) -> Result<Self, CanaryError> {
        let action = [Self::Pause, Self::Rollback].into_iter().find(|action| action.name() == text);
        action.ok_or_else(|| invalid("timeout action", format!("{text:?}"), ACTIONS))
    }
}

/// Parses a percentage such as `0.5%`. The sign is required, because a bare `0.05` could also be
/// meant as a ratio.
pub fn parse_percent(text: &str) -> Result<f32, CanaryError> {
    match text.strip_suffix('%').map(str::parse::<f32>) {
        Some(Ok(number)) if number.is_finite() => Ok(number),
        _ => Err(invalid("percentage", format!("{text:?}"), "a number and a % sign, such as 5%")),
    }
}

/// Parses the share of a step, such as `10` or `10%`.
pub fn parse_step(text: &str) -> Result<u32, CanaryError> {
    let number = text.strip_suffix('%').unwrap_or(text).parse();
    number.map_err(|_| invalid("step", format!("{text:?}"), "a whole percentage, such as 10"))
}

impl Service {
    /// Returns the canary configuration of the spec.
    pub fn canary_config(&self) -> Option<&CanaryConfig> {
        self.spec.as_ref()?.canary.as_ref()
    }
}

/// Returns the share of the version under test, or `None` if the service has no canary release in
/// progress. A version that was superseded or rolled back receives no requests, even before its
/// tasks are shut down.
pub fn traffic_split(service: &Service) -> Option<TrafficSplit> {
    let state = service.canary.as_ref()?;
    let percent = if state.spec_version == service.spec_version { state.percent } else { 0 };
    Some(TrafficSplit { spec_version: state.spec_version, percent })
}

impl CanaryVerdict {
    /// Returns the verdict for display.
    pub fn name(self) -> &'static str {
        match self {
            Self::InsufficientTraffic => "insufficient traffic",
            Self::Pass => "pass",
            Self::Fail => "fail",
        }
    }
}

impl CanaryTraffic {
    /// Formats the error rate, such as `0.25%`, or `-` if there are no requests.
    pub fn describe_errors(&self) -> String {
        match self.requests {
            0 => "-".into(),
            requests => format!("{:.2}%", 100.0 * self.errors as f64 / requests as f64),
        }
    }

    /// Formats the 95th percentile of the latency, such as `16ms`, or `-` if there are no requests.
    pub fn describe_latency(&self) -> String {
        match self.latency.as_ref().map(|latency| to_std(latency).as_secs_f64()) {
            None => "-".into(),
            Some(seconds @ 1.0..) => format!("{seconds:.1}s"),
            Some(seconds @ 0.01..) => format!("{:.0}ms", seconds * 1000.0),
            Some(seconds) => format!("{:.1}ms", seconds * 1000.0),
        }
    }

    /// Describes the traffic, such as `1200 requests, 0.25% errors, p95 16ms`.
    pub fn describe(&self) -> String {
        let errors = self.describe_errors();
        let latency = self.describe_latency();
        match self.requests {
            0 => "no requests".into(),
            requests => format!("{requests} requests, {errors} errors, p95 {latency}"),
        }
    }
}

impl CanaryStatus {
    /// Describes the step, such as `step 1/3, 10% of requests`.
    pub fn describe_step(&self) -> String {
        format!("step {}/{}, {}% of requests", self.step, self.step_count, self.percent)
    }
}
