//! Runs NSD, an authoritative DNS server, as a baseline for the resolver benchmark.

use std::fmt::Write as _;
use std::fs;
use std::io;
use std::net::{Ipv4Addr, SocketAddr, UdpSocket};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;

/// Timeout for NSD to load its zone.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// A running NSD process, terminated on drop.
pub struct Nsd {
    process: Child,
    pub address: SocketAddr,
}

impl Nsd {
    /// Starts NSD with a single server process that inherits the CPU affinity of the calling
    /// thread. Returns `None` if NSD is not installed.
    pub fn start(dir: &Path, records: &[(String, Ipv4Addr)]) -> io::Result<Option<Self>> {
        // Pick a free port. The socket is closed immediately; assume that the port is not reused
        // before NSD binds it.
        let address = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?.local_addr()?;
        fs::write(dir.join("zone"), zone_file(records))?;
        let config = dir.join("nsd.conf");
        fs::write(&config, config_file(dir, address))?;
        let mut command = Command::new("nsd");
        command.arg("-d").arg("-c").arg(config).stdout(Stdio::null()).stderr(Stdio::null());
        let path = std::env::var("PATH").unwrap_or_default();
        let process = match command.env("PATH", format!("{path}:/usr/sbin")).spawn() {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            process => process?,
        };
        let server = Self { process, address };
        server.wait_ready()?;
        Ok(Some(server))
    }

    /// Waits until the server responds to queries.
    fn wait_ready(&self) -> io::Result<()> {
        let socket = UdpSocket::bind((Ipv4Addr::LOCALHOST, 0))?;
        socket.connect(self.address)?;
        socket.set_read_timeout(Some(Duration::from_millis(50)))?;
        let start = Instant::now();
        loop {
            // NS query for the root zone.
            let send_result = socket.send(&[0, 1, 0, 0, 0, 1, 0, 0, 0, 0, 0, 0, 0, 0, 2, 0, 1]);
            match send_result.and_then(|_| socket.recv(&mut [0; 512])) {
                Ok(_) => return Ok(()),
                Err(error) if start.elapsed() > STARTUP_TIMEOUT => return Err(error),
                Err(_) => thread::sleep(Duration::from_millis(10)),
            }
        }
    }
}

impl Drop for Nsd {
    fn drop(&mut self) {
        // NSD terminates its child processes only if it receives SIGTERM, so SIGKILL would leave
        // them running.
        let process = Pid::from_raw(self.process.id().cast_signed());
        let _ = kill(process, Signal::SIGTERM).map(|()| self.process.wait());
    }
}

fn zone_file(records: &[(String, Ipv4Addr)]) -> String {
    let mut text = "$ORIGIN .\n$TTL 10\n. SOA a. b. 1 3600 600 86400 60\n. NS a.\n".to_owned();
    for (name, address) in records {
        // Writing to a `String` cannot fail.
        let _ = writeln!(text, "{name} A {address}");
    }
    text
}

fn config_file(dir: &Path, address: SocketAddr) -> String {
    let (ip, port, dir) = (address.ip(), address.port(), dir.display());
    format!(
        "server:\n ip-address: {ip}@{port}\n server-count: 1\n username: \"\"\n database: \"\"\n \
         zonesdir: \"{dir}\"\n pidfile: \"{dir}/pid\"\n zonelistfile: \"{dir}/list\"\n \
         xfrdfile: \"{dir}/xfrd\"\n xfrdir: \"{dir}\"\n rrl-ratelimit: 0\n \
         minimal-responses: yes\nremote-control:\n control-enable: no\n\
         zone:\n name: \".\"\n zonefile: \"zone\"\n"
    )
}
