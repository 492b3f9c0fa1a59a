//! The catalog of faults, which `swarmctl lab fault`, the end-to-end tests and the soak test share.
//! This module defines their text form, `KIND HOST,HOST [ARGUMENT]`, and performs no I/O.
//!
//! - `inject`: applies and heals faults, and lists the active ones.
//! - `link`, `delay`: faults of the network.
//! - `disk`, `clock`: faults of a host's disk and clock.

pub(crate) mod clock;
pub(crate) mod delay;
pub(crate) mod disk;
mod inject;
mod link;

use std::fmt;
use std::ops::RangeInclusive;
use std::str::FromStr;

use crate::error::LabError;

/// Largest clock offset in seconds: 20 years.
const MAX_CLOCK_OFFSET: i64 = 20 * 365 * 24 * 3600;

/// A fault and the hosts that have it.
#[derive(Debug, Clone, PartialEq)]
pub struct Fault {
    /// The kind of failure.
    pub kind: FaultKind,
    /// The affected hosts. A network fault applies between these and all other hosts.
    pub hosts: Vec<String>,
}

/// A kind of fault. [`Fault::CATALOG`] describes each.
#[derive(Debug, Clone, PartialEq)]
pub enum FaultKind {
    Kill,
    PowerOff,
    Pause,
    Hang { process: String },
    Disconnect,
    Partition,
    OneWay,
    BlockPort { protocol: Protocol, port: Option<u16> },
    BlockNew { port: u16 },
    Loss { percent: f64 },
    Delay { milliseconds: u16 },
    SlowDisk { iops: u32 },
    FullDisk,
    RevertDisk,
    Clone,
    Clock { offset_secs: i64 },
    LoseQuorum,
}

/// A transport protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Protocol {
    Tcp,
    Udp,
}

impl Protocol {
    fn name(self) -> &'static str {
        match self {
            Self::Tcp => "tcp",
            Self::Udp => "udp",
        }
    }
}

impl Fault {
    /// The syntax and the description of each kind.
    pub const CATALOG: [(&'static str, &'static str); 17] = [
        ("kill HOSTS", "Kill swarmd, leaving containers running"),
        ("power-off HOSTS", "Cut the power"),
        ("pause HOSTS", "Freeze all processes and the network, as in a paused VM"),
        ("hang HOSTS PROCESS", "Freeze swarmd or a helper, such as swarmd-wireguard"),
        ("disconnect HOSTS", "Take the network link down"),
        ("partition HOSTS", "Drop all packets to and from the other hosts"),
        ("one-way HOSTS", "Drop all packets from the other hosts"),
        ("block-port HOSTS PROTOCOL[/PORT]", "Drop inbound packets, such as tcp/2377 or udp"),
        ("block-new HOSTS PORT", "Drop new inbound TCP connections, like a stateful firewall"),
        ("loss HOSTS PERCENT", "Drop some packets to and from the other hosts"),
        ("delay HOSTS MILLISECONDS", "Delay packets to and from the other hosts, each way"),
        ("slow-disk HOSTS IOPS", "Limit the disk writes of the running swarmd"),
        ("full-disk HOSTS", "Use up the free disk space"),
        ("revert-disk HOSTS", "Reboot from the disk saved by 'lab snapshot'"),
        ("clone HOST", "Boot a copy of the disk as the additional host \"clone\""),
        ("clock HOSTS SECONDS", "Offset the clock of swarmd; the first use restarts swarmd"),
        ("lose-quorum", "Kill a majority of the managers"),
    ];

    /// Creates a fault of one host.
    pub fn new(kind: FaultKind, host: &str) -> Self {
        Self { kind, hosts: vec![host.to_owned()] }
    }
}

impl FaultKind {
    /// Returns the name, which is the first word of a fault.
    pub fn name(&self) -> &'static str {
        match self {
            Self::Kill => "kill",
            Self::PowerOff => "power-off",
            Self::Pause => "pause",
            Self::Hang { .. } => "hang",
            Self::Disconnect => "disconnect",
            Self::Partition => "partition",
            Self::OneWay => "one-way",
            Self::BlockPort { .. } => "block-port",
            Self::BlockNew { .. } => "block-new",
            Self::Loss { .. } => "loss",
            Self::Delay { .. } => "delay",
            Self::SlowDisk { .. } => "slow-disk",
            Self::FullDisk => "full-disk",
            Self::RevertDisk => "revert-disk",
            Self::Clone => "clone",
            Self::Clock { .. } => "clock",
            Self::LoseQuorum => "lose-quorum",
        }
    }

    /// Returns the argument, which follows the hosts.
    pub fn argument(&self) -> Option<String> {
        match self {
            Self::Hang { process } => Some(process.clone()),
            Self::BlockPort { protocol, port: None } => Some(protocol.name().to_owned()),
            Self::BlockPort { protocol, port: Some(port) } => {
                Some(format!("{}/{port}", protocol.name()))
            }
            Self::BlockNew { port } => Some(port.to_string()),
            Self::Loss { percent } => Some(percent.to_string()),
            Self::Delay { milliseconds } => Some(milliseconds.to_string()),
            Self::SlowDisk { iops } => Some(iops.to_string()),
            Self::Clock { offset_secs } => Some(offset_secs.to_string()),
            _ => None,
        }
    }

    /// Returns `None` if no kind has this name and this number of arguments.
    fn parse(name: &str, arguments: &[&str]) -> Result<Option<Self>, LabError> {
        let kind = match (name, arguments) {
            ("kill", []) => Self::Kill,
            ("power-off", []) => Self::PowerOff,
            ("pause", []) => Self::Pause,
            ("hang", [process]) => Self::Hang { process: (*process).to_owned() },
            ("disconnect", []) => Self::Disconnect,
            ("partition", []) => Self::Partition,
            ("one-way", []) => Self::OneWay,
            ("block-port", [port]) => parse_port(port)?,
            ("block-new", [text]) => Self::BlockNew { port: number(text, "port", 1..=u16::MAX)? },
            ("loss", [text]) => Self::Loss { percent: number(text, "percentage", 0.01..=100.0)? },
            ("delay", [text]) => Self::Delay { milliseconds: number(text, "delay", 1..=10_000)? },
            ("slow-disk", [text]) => Self::SlowDisk { iops: number(text, "rate", 2..=100_000)? },
            ("full-disk", []) => Self::FullDisk,
            ("revert-disk", []) => Self::RevertDisk,
            ("clone", []) => Self::Clone,
            ("clock", [text]) => {
                let range = -MAX_CLOCK_OFFSET..=MAX_CLOCK_OFFSET;
                Self::Clock { offset_secs: number(text, "offset", range)? }
            }
            _ => return Ok(None),
        };
        Ok(Some(kind))
    }
}

fn parse_port(text: &str) -> Result<FaultKind, LabError> {
    let (protocol, port) = match text.split_once('/') {
        Some((protocol, port)) => (protocol, Some(number(port, "port", 1..=u16::MAX)?)),
        None => (text, None),
    };

    match [Protocol::Tcp, Protocol::Udp].into_iter().find(|known| known.name() == protocol) {
        Some(protocol) => Ok(FaultKind::BlockPort { protocol, port }),
        None => {
            Err(LabError::Invalid(format!("invalid protocol {protocol:?}: expected tcp or udp")))
        }
    }
}

fn number<T>(text: &str, name: &str, range: RangeInclusive<T>) -> Result<T, LabError>
where
    T: FromStr + PartialOrd + fmt::Display,
{
    text.parse::<T>().ok().filter(|value| range.contains(value)).ok_or_else(|| {
        LabError::Invalid(format!(
            "invalid {name} {text:?}: expected a number from {} to {}",
            range.start(),
            range.end()
        ))
    })
}

impl FromStr for Fault {
    type Err = LabError;

    fn from_str(text: &str) -> Result<Self, LabError> {
        let words: Vec<&str> = text.split_whitespace().collect();
        if words == ["lose-quorum"] {
            return Ok(Self { kind: FaultKind::LoseQuorum, hosts: Vec::new() });
        }
        if let [name, hosts, arguments @ ..] = words.as_slice()
            && let Some(kind) = FaultKind::parse(name, arguments)?
        {
            return Ok(Self { kind, hosts: hosts.split(',').map(str::to_owned).collect() });
        }

        let mut names = Vec::new();
        for (syntax, _) in Self::CATALOG {
            let name = syntax.split(' ').next().unwrap_or_default();
            if words.first() == Some(&name) {
                return Err(LabError::Invalid(format!(
                    "invalid fault {text:?}: expected {syntax}"
                )));
            }
            names.push(name);
        }

        let names = names.join(", ");
        Err(LabError::Invalid(format!("unknown fault {text:?}: expected one of {names}")))
    }
}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.kind.name())?;
        if !self.hosts.is_empty() {
            write!(f, " {}", self.hosts.join(","))?;
        }
        if let Some(argument) = self.kind.argument() {
            write!(f, " {argument}")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fault_of_the_catalog_round_trips() {
        let examples = [
            ("HOSTS", "m1,w2"),
            ("HOST", "w1"),
            ("PROCESS", "swarmd"),
            ("PROTOCOL[/PORT]", "tcp/2377"),
            ("PORT", "2377"),
            ("PERCENT", "0.5"),
            ("MILLISECONDS", "40"),
            ("IOPS", "5"),
            ("SECONDS", "-3600"),
        ];
        for (syntax, _) in Fault::CATALOG {
            let mut text = syntax.to_owned();
            for (placeholder, example) in examples {
                text = text.replace(placeholder, example);
            }
            assert_eq!(text.parse::<Fault>().unwrap().to_string(), text);
        }
    }

    #[test]
    fn errors_name_what_is_expected() {
        for (text, expected) in [
            ("melt w1", "expected one of kill, "),
            ("loss w1", "expected loss HOSTS PERCENT"),
            ("loss w1 NaN", "from 0.01 to 100"),
            ("block-port w1 icmp", "expected tcp or udp"),
            ("lose-quorum m1", "expected lose-quorum"),
        ] {
            let error = text.parse::<Fault>().unwrap_err().to_string();
            assert!(error.contains(expected), "{error}");
        }
    }
}
