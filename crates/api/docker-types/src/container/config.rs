//! Host-independent container configuration.

use std::collections::BTreeMap;

use crate::Empty;
use crate::wire::objects;

objects! {
    /// Top-level fields of a create request, and `Config` of an inspect response.
    pub struct ContainerConfig {
        hostname: String,
        domainname: String,
        user: String,
        attach_stdin: bool,
        attach_stdout: bool,
        attach_stderr: bool,
        /// Set of ports, such as `80/tcp`.
        exposed_ports: BTreeMap<String, Empty> [omitempty],
        tty: bool,
        open_stdin: bool,
        stdin_once: bool,
        env: Vec<String>,
        cmd: Option<Vec<String>>,
        healthcheck: Option<Healthcheck> [omitempty],
        /// Only used by Windows containers.
        args_escaped: bool [omitempty],
        image: String,
        volumes: Option<BTreeMap<String, Empty>>,
        working_dir: String,
        /// In a request, `None` selects the image's entrypoint and `[""]` clears it.
        entrypoint: Option<Vec<String>>,
        network_disabled: bool [omitempty],
        /// Static MAC address on the primary network.
        mac_address: String [omitempty],
        on_build: Option<Vec<String>>,
        labels: BTreeMap<String, String>,
        stop_signal: String [omitempty],
        /// Seconds between the stop signal and `SIGKILL`.
        stop_timeout: Option<i64> [omitempty],
        shell: Vec<String> [omitempty],
    }

    /// Health check of a container or image. Durations are in nanoseconds, and zero values are
    /// inherited.
    pub struct Healthcheck {
        test: Vec<String> [omitempty],
        interval: i64 [omitempty],
        timeout: i64 [omitempty],
        start_period: i64 [omitempty],
        start_interval: i64 [omitempty],
        retries: i64 [omitempty],
    }
}
