//! Changes made through a firewall's own program: `firewall-cmd`, and `iptables-legacy-restore`,
//! which holds the lock that serializes writers of legacy tables.

use std::io;
use std::process::Stdio;
use std::time::Duration;

use tokio::io::AsyncWriteExt;
use tokio::process::Command;
use tokio::runtime::Handle;
use tokio::time::timeout;

use super::plan::{Edit, Goal};
use super::{DOCKER_ISOLATION_CHAIN, FIREWALLD_ZONE, FORWARD_CHAIN, OUTBOUND_CHAIN, USER_CHAIN};
use crate::error::{Context, Result};
use crate::kernel::netns::NetNs;
use crate::naming::UPLINK_PREFIX;

/// Maximum run time of a program.
const TIMEOUT: Duration = Duration::from_secs(20);

/// Adds the uplinks to the `trusted` zone, which takes effect immediately. A reload discards that
/// setting and activates the zone that [`create_zone`] defines.
pub(super) async fn trust_uplinks(ns: &NetNs) -> Result<()> {
    firewall_cmd(ns, &["--zone=trusted", &format!("--add-interface={UPLINK_PREFIX}+")]).await
}

/// Defines a permanent zone for the uplinks that accepts their traffic.
pub(super) async fn create_zone(ns: &NetNs) -> Result<()> {
    // The zone may exist already. Any other failure also affects the next commands.
    let _ = firewall_cmd(ns, &["--permanent", &format!("--new-zone={FIREWALLD_ZONE}")]).await;
    let zone = format!("--zone={FIREWALLD_ZONE}");
    firewall_cmd(ns, &["--permanent", &zone, "--set-target=ACCEPT"]).await?;
    firewall_cmd(ns, &["--permanent", &zone, &format!("--add-interface={UPLINK_PREFIX}+")]).await
}

/// Undoes [`trust_uplinks`] and [`create_zone`].
pub(super) async fn leave_zones(ns: &NetNs) -> Result<()> {
    // Delete the permanent zone even if the runtime setting cannot be removed.
    let runtime_result = firewall_cmd(ns, &[&format!("--remove-interface={UPLINK_PREFIX}+")]).await;
    firewall_cmd(ns, &["--permanent", &format!("--delete-zone={FIREWALLD_ZONE}")]).await?;
    runtime_result
}

async fn firewall_cmd(ns: &NetNs, args: &[&str]) -> Result<()> {
    let no_input = "";
    run(ns, "firewall-cmd", args, no_input).await
}

pub(super) async fn edit_legacy_table(ns: &NetNs, edit: &Edit) -> Result<()> {
    run(ns, "iptables-legacy-restore", &["--noflush", "--wait"], &restore_script(edit)).await
}

fn restore_script(edit: &Edit) -> String {
    // Declaring the chain creates or flushes it.
    let mut lines = vec![format!("*{}", edit.table), format!(":{FORWARD_CHAIN} - [0:0]")];
    lines.push(format!(":{OUTBOUND_CHAIN} - [0:0]"));
    lines.extend(edit.old_jumps.iter().map(|(chain, _, target)| format!("-D {chain} -j {target}")));

    match &edit.goal {
        Goal::Install { jumps, adds_user_chain, isolates_docker } => {
            if *adds_user_chain {
                lines.push(format!("-N {USER_CHAIN}"));
            }

            let states = "-m conntrack --ctstate RELATED,ESTABLISHED,DNAT";
            lines.extend([
                format!("-A {FORWARD_CHAIN} -i {UPLINK_PREFIX}+ -j {USER_CHAIN}"),
                format!("-A {FORWARD_CHAIN} -o {UPLINK_PREFIX}+ -j {USER_CHAIN}"),
            ]);
            if *isolates_docker {
                let target = DOCKER_ISOLATION_CHAIN;
                lines.push(format!("-A {FORWARD_CHAIN} -i {UPLINK_PREFIX}+ -j {target}"));
            }
            lines.extend([
                format!("-A {FORWARD_CHAIN} -i {UPLINK_PREFIX}+ -o {UPLINK_PREFIX}+ -j ACCEPT"),
                format!(
                    "-A {FORWARD_CHAIN} -i {UPLINK_PREFIX}+ -m conntrack --ctstate NEW -j RETURN"
                ),
                format!("-A {FORWARD_CHAIN} -i {UPLINK_PREFIX}+ -j ACCEPT"),
                format!("-A {FORWARD_CHAIN} -o {UPLINK_PREFIX}+ {states} -j ACCEPT"),
                format!("-A {OUTBOUND_CHAIN} -i {UPLINK_PREFIX}+ -j ACCEPT"),
            ]);

            for jump in jumps {
                lines.push(format!("-I {} {} -j {}", jump.chain, jump.index + 1, jump.target));
            }
        }
        Goal::Remove { deletes_user_chain } => {
            lines.extend([FORWARD_CHAIN, OUTBOUND_CHAIN].map(|chain| format!("-X {chain}")));
            if *deletes_user_chain {
                lines.push(format!("-X {USER_CHAIN}"));
            }
        }
    }

    lines.join("\n") + "\nCOMMIT\n"
}

/// Runs a program in `ns`. `input` must fit in a pipe buffer.
async fn run(ns: &NetNs, program: &str, args: &[&str], input: &str) -> Result<()> {
    let operation = || format!("run {program}");
    let mut command = Command::new(program);
    command.args(args).env_remove("NOTIFY_SOCKET").kill_on_drop(true);
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());

    // The child inherits the namespace of the thread that spawns it, which is not a runtime thread.
    let runtime = Handle::current();
    let spawn = move || {
        let _guard = runtime.enter();
        command.spawn()
    };
    let mut child = ns.run(spawn).await?.context(operation)?;

    if let Some(mut stdin) = child.stdin.take() {
        // If the program exits without reading, its status explains why.
        let _ = stdin.write_all(input.as_bytes()).await;
    }

    let result = match timeout(TIMEOUT, child.wait_with_output()).await {
        Ok(Ok(output)) if output.status.success() => Ok(()),
        Ok(Ok(output)) => {
            let message = String::from_utf8_lossy(&output.stderr);
            Err(io::Error::other(format!("{}: {}", output.status, message.trim())))
        }
        Ok(Err(error)) => Err(error),
        Err(elapsed) => Err(io::Error::from(elapsed)),
    };
    result.context(operation)
}
