//! Describes traffic that a node's host firewall drops, and builds the command that allows it. The
//! command uses the program that configures the chain, because rules from other programs do not
//! override it.

use crate::generated::{FirewallBlock, Node};

/// Maximum number of entries stored per node, and of ports per entry.
const MAX_ENTRIES: usize = 8;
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
        let firewall = match self.program.as_str() {
            UFW => UFW.to_owned(),
            FIREWALLD => "firewalld".to_owned(),
            program => format!("{program} chain {}", self.chain),
        };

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
            .map(|(port, protocol)| match program.as_str() {
                UFW => format!("ufw allow {port}/{protocol}"),
                FIREWALLD => format!("{program} --permanent --add-port={port}/{protocol}"),
                NFT => format!("nft insert rule {chain} {protocol} dport {port} accept"),
                _ => format!("{program} -I {chain} -p {protocol} --dport {port} -j ACCEPT"),
            })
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

impl Node {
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

        // nftables identifies a chain by its family, table and name.
        let (words, placeholder) =
            if block.program == NFT { (3, UNKNOWN_CHAIN) } else { (1, "CHAIN") };
        let is_valid = block.chain.len() <= MAX_CHAIN_LEN
            && block.chain.split(' ').count() == words
            && block.chain.split(' ').all(is_name);
        if !is_valid {
            block.chain = placeholder.to_owned();
        }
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
