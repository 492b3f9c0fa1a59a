//! Builds the command that opens the host firewall for cluster networks. The command must use the tool that created the
//! chain, because rules from other tools do not override it. Performs no I/O.

/// Traffic that the firewall must allow.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Traffic {
    /// Traffic between containers and external networks.
    Containers,
    /// Traffic from other nodes to this UDP port.
    Nodes(u16),
}

/// Returns the command that allows `traffic` through `chain`, which has the form `ip filter FORWARD`.
pub(crate) fn allow_command(chain: &str, traffic: Traffic) -> String {
    let iptables_command = |tool: &str| match traffic {
        Traffic::Containers => {
            format!("{tool} -I FORWARD -i su+ -j ACCEPT; {tool} -I FORWARD -o su+ -j ACCEPT")
        }
        Traffic::Nodes(port) => format!("{tool} -I INPUT -p udp --dport {port} -j ACCEPT"),
    };
    match chain.split(' ').collect::<Vec<_>>()[..] {
        ["ip", "filter", "FORWARD" | "INPUT"] => iptables_command("iptables"),
        ["iptables-legacy", ..] => iptables_command("iptables-legacy"),
        ["inet", "firewalld", _] => {
            let args = match traffic {
                Traffic::Containers => "--zone=trusted --add-interface=su+".to_owned(),
                Traffic::Nodes(port) => format!("--add-port={port}/udp"),
            };
            format!("firewall-cmd --permanent {args}; firewall-cmd --reload")
        }
        _ => match traffic {
            Traffic::Containers => format!(
                "nft insert rule {chain} iifname 'su*' accept; \
                 nft insert rule {chain} oifname 'su*' accept"
            ),
            Traffic::Nodes(port) => format!("nft insert rule {chain} udp dport {port} accept"),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn command_uses_tool_that_created_chain() {
        for (chain, command) in [
            ("ip filter INPUT", "iptables -I INPUT -p udp --dport 4789 -j ACCEPT"),
            (
                "iptables-legacy filter INPUT",
                "iptables-legacy -I INPUT -p udp --dport 4789 -j ACCEPT",
            ),
            (
                "inet firewalld filter_INPUT",
                "firewall-cmd --permanent --add-port=4789/udp; firewall-cmd --reload",
            ),
            ("inet filter input", "nft insert rule inet filter input udp dport 4789 accept"),
        ] {
            assert_eq!(allow_command(chain, Traffic::Nodes(4789)), command);
        }
        let command = allow_command("inet filter forward", Traffic::Containers);
        assert!(
            command.starts_with("nft insert rule inet filter forward iifname 'su*' accept;"),
            "{command}"
        );
    }
}
