//! Generates the `/etc/hosts` file of a container.

use crate::plan::Plan;
use crate::spec::ContainerSpec;

/// Returns the contents of the file.
pub(super) fn hosts_file(spec: &ContainerSpec, plan: &Plan) -> String {
    let mut text = "127.0.0.1\tlocalhost\n::1\tlocalhost ip6-localhost ip6-loopback\n\
                    fe00::0\tip6-localnet\nff00::0\tip6-mcastprefix\n\
                    ff02::1\tip6-allnodes\nff02::2\tip6-allrouters\n"
        .to_owned();
    let hostname = &plan.hostname;
    match (spec.address, &plan.domainname) {
        (None, _) => {}
        (Some(address), None) => text.push_str(&format!("{address}\t{hostname}\n")),
        // `hostname -f` prints the first name.
        (Some(address), Some(domain)) => {
            text.push_str(&format!("{address}\t{hostname}.{domain} {hostname}\n"));
        }
    }
    for (ip, name) in &spec.hosts {
        text.push_str(&format!("{ip}\t{name}\n"));
    }
    text
}
