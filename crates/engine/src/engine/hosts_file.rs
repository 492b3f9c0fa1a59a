//! Generates the `/etc/hosts` file of a container.

use std::fs;

use crate::plan::Plan;
use crate::spec::{ContainerSpec, NetworkMode};

const HOST_PATH: &str = "/etc/hosts";
const LOOPBACK_ENTRIES: &str = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
                                fe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\n\
                                ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n";

/// Returns the contents of the file. A container on the host network starts with the host's
/// entries. Performs blocking I/O.
pub(super) fn hosts_file(spec: &ContainerSpec, plan: &Plan) -> String {
    let mut text = if matches!(spec.network, NetworkMode::Host)
        && let Ok(host_entries) = fs::read_to_string(HOST_PATH)
    {
        host_entries
    } else {
        LOOPBACK_ENTRIES.to_owned()
    };

    let own_entry =
        spec.address.map(|ip| (ip, own_names(&plan.hostname, plan.domainname.as_deref())));
    for (address, names) in own_entry.iter().chain(&spec.hosts) {
        if !text.is_empty() && !text.ends_with('\n') {
            text.push('\n');
        }
        text.push_str(&format!("{address}\t{names}\n"));
    }
    text
}

/// Returns the container's full name, which `hostname -f` prints, followed by its short name.
fn own_names(hostname: &str, domain: Option<&str>) -> String {
    let full_name = match domain {
        Some(domain) => format!("{hostname}.{domain}"),
        None => hostname.to_owned(),
    };
    match full_name.split_once('.') {
        Some((short_name, _)) => format!("{full_name} {short_name}"),
        None => full_name,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn qualified_name_is_followed_by_short_name() {
        assert_eq!(own_names("a", None), "a");
        assert_eq!(own_names("a.example.com", None), "a.example.com a");
        assert_eq!(own_names("a", Some("example.com")), "a.example.com a");
    }
}
