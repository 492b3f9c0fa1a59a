//! Describes traffic that a node's host firewall drops, and builds the command that allows it. The
//! command uses the program that configures the chain, because rules from other programs do not
//! override it.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use crate::generated::{ClosedPorts, FirewallBlock, Node, PortSpan, Protocol};

/// Maximum number of entries stored per node, and of ports per entry.
const MAX_ENTRIES: usize = 8;
/// Maximum number of closed ranges per protocol and chain.
const MAX_SPANS: usize = 128;
/// Maximum length of a chain name.
const MAX_CHAIN_LEN: usize = 128;
/// Placeholder for a chain name that cannot be shown safely.
const UNKNOWN_CHAIN: &str = "FAMILY TABLE CHAIN";

const UFW: &str = "ufw";
const FIREWALLD: &str = "firewall-cmd";
const NFT: &str = "nft";
const PROGRAMS: [&str; 5] = [UFW, FIREWALLD, NFT, "iptables", "iptables-legacy"];

impl FirewallBlock {
    /// Returns a short description, such as `firewall blocks 2377/tcp, 4790/udp`.
    pub fn summary(&self) -> String {
        format!("firewall blocks {}", self.traffic())
    }

    /// Returns the cause and its effect.
    pub fn problem(&self) -> String {
        let firewall = firewall_name(&self.program, &self.chain);
        let effect = if self.forwarding {
            "published ports are unreachable or containers have no external connectivity"
        } else if self.http_proxy {
            "clients cannot connect to the HTTP proxy on this node"
        } else {
            "other nodes cannot connect to this node"
        };
        format!("{firewall} blocks {}: {effect}", self.traffic())
    }

    /// Returns the problem and its fix in one line.
    pub fn warning(&self) -> String {
        format!("{}; {}", self.problem(), self.remedy())
    }

    /// Returns the instruction that allows the traffic. It ends with a shell command.
    pub fn remedy(&self) -> String {
        let condition = if self.forwarding && self.program == FIREWALLD {
            "set StrictForwardPorts=no in firewalld.conf if it is enabled, and "
        } else {
            ""
        };
        format!("{condition}run: {}", self.command())
    }

    fn command(&self) -> String {
        let mut commands =
            if self.forwarding { self.forwarding_commands() } else { self.port_commands() };
        if self.program == FIREWALLD {
            commands.push(format!("{FIREWALLD} --reload"));
        }
        commands.join(" && ")
    }

    fn forwarding_commands(&self) -> Vec<String> {
        let Self { program, chain, .. } = self;
        match program.as_str() {
            UFW => ["in", "out"].map(|way| format!("ufw route allow {way} on swarmd+")).into(),
            FIREWALLD => {
                vec![format!("{program} --permanent --zone=trusted --add-interface=swarmd+")]
            }
            NFT => ["iifname", "oifname"]
                .map(|side| format!("nft insert rule {chain} {side} 'swarmd*' accept"))
                .into(),
            _ => ["-i", "-o"]
                .map(|side| format!("{program} -I {chain} {side} swarmd+ -j ACCEPT"))
                .into(),
        }
    }

    fn port_commands(&self) -> Vec<String> {
        let Self { program, chain, .. } = self;
        self.ports()
            .map(|(port, protocol)| open_command(program, chain, &port.to_string(), protocol))
            .collect()
    }

    fn ports(&self) -> impl Iterator<Item = (u32, &'static str)> {
        let tcp = self.tcp_ports.iter().map(|port| (*port, "tcp"));
        tcp.chain(self.udp_ports.iter().map(|port| (*port, "udp")))
    }

    fn traffic(&self) -> String {
        if self.forwarding {
            return "container traffic".to_owned();
        }
        let ports = self.ports().map(|(port, protocol)| format!("{port}/{protocol}"));
        ports.collect::<Vec<_>>().join(", ")
    }
}

impl ClosedPorts {
    /// Converts the ranges that the data plane has found.
    pub fn new(program: &str, chain: String, [tcp, udp]: [&[RangeInclusive<u16>]; 2]) -> Self {
        let spans = |ranges: &[RangeInclusive<u16>]| {
            let spans = ranges.iter().take(MAX_SPANS);
            spans
                .map(|range| PortSpan {
                    first: (*range.start()).into(),
                    last: (*range.end()).into(),
                })
                .collect()
        };
        Self { program: program.to_owned(), chain, tcp: spans(tcp), udp: spans(udp) }
    }

    /// Returns a line that names the closed ones among `ports`, and ends with the command that opens
    /// them. The port 0 stands for one that is assigned later.
    pub fn warning(&self, ports: &[(Protocol, u32)]) -> Option<String> {
        let mut names = Vec::new();
        let mut commands = Vec::new();
        for (protocol, name, spans) in
            [(Protocol::Tcp, "tcp", &self.tcp), (Protocol::Udp, "udp", &self.udp)]
        {
            let is_closed =
                |port: &u32| spans.iter().any(|span| (span.first..=span.last).contains(port));
            let numbers =
                ports.iter().filter(|(other, _)| *other == protocol).map(|(_, port)| *port);
            let closed = Vec::from_iter(numbers.filter(is_closed).collect::<BTreeSet<u32>>());

            for run in closed.chunk_by(|port, next| *port != 0 && port + 1 == *next) {
                let text = match run {
                    [0] => "PORT".to_owned(),
                    [first, .., last] => format!("{first}-{last}"),
                    _ => run[0].to_string(),
                };
                commands.push(open_command(&self.program, &self.chain, &text, name));
                names.push(format!("{text}/{name}"));
            }
        }
        if names.is_empty() {
            return None;
        }

        if self.program == FIREWALLD {
            commands.push(format!("{FIREWALLD} --reload"));
        }
        Some(format!(
            "{} closes {} to the clients that it does not allow; to admit all clients, run: {}",
            firewall_name(&self.program, &self.chain),
            names.join(", "),
            commands.join(" && ")
        ))
    }
}

fn firewall_name(program: &str, chain: &str) -> String {
    match program {
        UFW => UFW.to_owned(),
        FIREWALLD => "firewalld".to_owned(),
        program => format!("{program} chain {chain}"),
    }
}

/// `port` can be a range, such as `10000-20000`.
fn open_command(program: &str, chain: &str, port: &str, protocol: &str) -> String {
    let with_colon = port.replace('-', ":");
    match program {
        UFW => format!("ufw allow {with_colon}/{protocol}"),
        FIREWALLD => format!("{program} --permanent --add-port={port}/{protocol}"),
        NFT => format!("nft insert rule {chain} {protocol} dport {port} accept"),
        _ => format!("{program} -I {chain} -p {protocol} --dport {with_colon} -j ACCEPT"),
    }
}

impl Node {
    /// Returns the ports that the node's firewall closes, as of its last report.
    pub fn closed_ports(&self) -> &[ClosedPorts] {
        self.description.as_ref().map_or(&[], |description| &description.closed_ports)
    }

    /// Returns the traffic that the node's firewall drops. The last report of a node that is not
    /// ready is ignored.
    pub fn firewall_blocks(&self) -> &[FirewallBlock] {
        match &self.description {
            Some(description) if self.is_ready() => &description.firewall_blocks,
            _ => &[],
        }
    }
}

/// Returns the commands that open a TCP port with ufw and with firewalld, for a host whose firewall
/// is unknown.
pub fn open_port_hint(port: u16) -> String {
    let [ufw, firewalld] = [UFW, FIREWALLD].map(|program| {
        FirewallBlock {
            program: program.to_owned(),
            tcp_ports: vec![u32::from(port)],
            ..FirewallBlock::default()
        }
        .command()
    });
    format!("'{ufw}' or '{firewalld}'")
}

/// Limits a node's report and removes anything that a shell would interpret, because administrators
/// run the commands that are built from it.
pub fn sanitize(blocks: &mut Vec<FirewallBlock>) {
    blocks.retain(|block| PROGRAMS.contains(&block.program.as_str()));
    blocks.truncate(MAX_ENTRIES);

    for block in blocks {
        block.tcp_ports.truncate(MAX_ENTRIES);
        block.udp_ports.truncate(MAX_ENTRIES);
        sanitize_chain(&block.program, &mut block.chain);
    }
}

/// Like [`sanitize`], for the closed ports.
pub fn sanitize_closed(entries: &mut Vec<ClosedPorts>) {
    entries.retain(|entry| PROGRAMS.contains(&entry.program.as_str()));
    entries.truncate(MAX_ENTRIES);

    for entry in entries {
        entry.tcp.truncate(MAX_SPANS);
        entry.udp.truncate(MAX_SPANS);
        sanitize_chain(&entry.program, &mut entry.chain);
    }
}

fn sanitize_chain(program: &str, chain: &mut String) {
    // nftables identifies a chain by its family, table and name.
    let (words, placeholder) = if program == NFT { (3, UNKNOWN_CHAIN) } else { (1, "CHAIN") };
    let is_valid = chain.len() <= MAX_CHAIN_LEN
        && chain.split(' ').count() == words
        && chain.split(' ').all(is_name);
    if !is_valid {
        placeholder.clone_into(chain);
    }
}

fn is_name(word: &str) -> bool {
    word.starts_with(|c: char| c.is_ascii_alphabetic())
        && word.chars().all(|c| c.is_ascii_alphanumeric() || "_-.".contains(c))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn block(program: &str, chain: &str) -> FirewallBlock {
        let (program, chain) = (program.to_owned(), chain.to_owned());
        FirewallBlock { program, chain, udp_ports: vec![4790], ..FirewallBlock::default() }
    }

    #[test]
    fn command_uses_program_that_configures_chain() {
        for (program, chain, command) in [
            ("ufw", "INPUT", "ufw allow 4790/udp"),
            ("iptables", "INPUT", "iptables -I INPUT -p udp --dport 4790 -j ACCEPT"),
            ("nft", "inet filter in", "nft insert rule inet filter in udp dport 4790 accept"),
            (
                "firewall-cmd",
                "filter_INPUT",
                "firewall-cmd --permanent --add-port=4790/udp && firewall-cmd --reload",
            ),
        ] {
            assert_eq!(block(program, chain).command(), command);
        }
    }

    #[test]
    fn warning_opens_only_the_closed_ports() {
        let closed = ClosedPorts::new(UFW, "INPUT".into(), [&[0..=79, 81..=u16::MAX], &[]]);
        assert_eq!(closed.warning(&[(Protocol::Tcp, 80), (Protocol::Udp, 53)]), None);

        let warning = closed.warning(&[(Protocol::Tcp, 80), (Protocol::Tcp, 5432)]).unwrap();
        assert!(warning.starts_with("ufw closes 5432/tcp to"), "{warning}");
        assert!(warning.ends_with("run: ufw allow 5432/tcp"), "{warning}");

        let range: Vec<_> = (10_000..=20_000).map(|port| (Protocol::Tcp, port)).collect();
        assert!(closed.warning(&range).unwrap().ends_with("run: ufw allow 10000:20000/tcp"));
    }

    #[test]
    fn report_cannot_inject_commands() {
        let mut blocks = vec![
            block("reboot", "INPUT"),
            block("iptables", "INPUT; reboot"),
            block("iptables", "INPUT -j ACCEPT"),
            block("nft", "inet filter $(reboot)"),
            block("nft", "inet filter input"),
        ];
        sanitize(&mut blocks);
        let chains: Vec<&str> = blocks.iter().map(|block| block.chain.as_str()).collect();
        assert_eq!(chains, ["CHAIN", "CHAIN", UNKNOWN_CHAIN, "inet filter input"]);
    }
}
