//! The daemon under systemd: readiness, restarts, reloads, the watchdog and the cgroup driver.

use anyhow::{Result, ensure};

use super::cluster::Cluster;
use super::probes::{self, Probe};
use super::report::{Report, eventually};
use super::server::Server;
use crate::process;

/// Exercises the cgroup driver with a container in a custom slice.
const CGROUP_CHECKS: &str = include_str!("../../../../tests/vm/hosts/cgroups.sh");
/// Checks the slices of stacks with a memory quota.
const QUOTA_CHECKS: &str = include_str!("../../../../tests/vm/hosts/quota.sh");
/// Shortens the watchdog interval of the installed unit until the next boot.
const SHORTEN_WATCHDOG: &str = r"
    mkdir -p /run/systemd/system/swarmd.service.d
    printf '[Service]\nWatchdogSec=40s\n' >/run/systemd/system/swarmd.service.d/watchdog.conf
    systemctl daemon-reload
    systemctl restart swarmd";

/// Runs the checks on the manager. A worker that is unresponsive for a long time would have its
/// tasks replaced.
pub fn check(cluster: &Cluster, report: &Report) {
    let server = cluster.manager();
    report.check("containers run in delegated systemd scopes", || check_scope(server));

    let check_harmless = |name: &str, action: &dyn Fn() -> Result<()>| {
        report.check(&format!("{name}, and containers and limits are unchanged"), || {
            let before = probes::statuses(cluster, server)?;
            action()?;
            cluster.wait_until_ready()?;
            probes::ensure_unchanged(cluster, server, &before)
        });
    };

    let run = |script| server.run(script).map(drop);
    report.check("update, pause, cp and OOM kills work in scopes", || run(CGROUP_CHECKS));
    report.check("a slice limits the total memory of a stack", || run(QUOTA_CHECKS));
    check_harmless("systemd reloads", &|| run("systemctl daemon-reload; systemctl daemon-reexec"));
    check_harmless("ufw reloads", &|| run("ufw reload"));
    check_harmless("systemctl reload applies a label", &|| reload(cluster, server));
    check_harmless("systemctl restart waits for readiness", &|| restart(server));
    check_harmless("the watchdog restarts a frozen daemon", &|| freeze(server));
}

fn property(server: &Server, name: &str) -> Result<String> {
    server.run(&format!("systemctl show --value --property {name} swarmd"))
}

fn check_scope(server: &Server) -> Result<()> {
    let properties = server.run(&format!(
        "pid=$(swarmctl inspect --format '{{{{.State.Pid}}}}' {})
        unit=$(ps -ww -o unit= $pid)
        echo $unit; systemctl show --value --property Delegate $unit",
        Probe::Bridge.name(server)
    ))?;
    let is_expected = properties.ends_with(".scope\nyes");
    ensure!(is_expected, "the unit and its Delegate property are {properties:?}");
    Ok(())
}

fn reload(cluster: &Cluster, server: &Server) -> Result<()> {
    let pid = property(server, "MainPID")?;
    server.run(
        r#"mkdir -p /etc/swarmd
        echo 'label = ["zone=reloaded"]' >>/etc/swarmd/config.toml
        systemctl reload swarmd"#,
    )?;

    eventually(|| {
        let node = process::capture(cluster.swarmctl("node inspect").arg(&server.name))?;
        ensure!(node.contains("reloaded"), "the label is missing: {node}");
        Ok(())
    })?;

    let invalid = r#"cp /etc/swarmd/config.toml /tmp/config.toml
        echo 'no-such-key = 1' >>/etc/swarmd/config.toml
        systemctl reload swarmd || echo refused
        cp /tmp/config.toml /etc/swarmd/config.toml"#;
    ensure!(server.run(invalid)?.contains("refused"), "an invalid file was reloaded");
    ensure!(property(server, "MainPID")? == pid, "the daemon restarted");
    Ok(())
}

fn restart(server: &Server) -> Result<()> {
    let service_type = property(server, "Type")?;
    ensure!(service_type.starts_with("notify"), "the service type is {service_type}");
    server.run("systemctl restart swarmd; swarmctl ps").map(drop)
}

fn freeze(server: &Server) -> Result<()> {
    let interval = property(server, "WatchdogUSec")?;
    ensure!(!["0", "infinity"].contains(&interval.as_str()), "the watchdog is disabled");

    server.run(SHORTEN_WATCHDOG)?;
    server.run("systemctl kill --kill-whom=main --signal=STOP swarmd")?;
    eventually(|| {
        let restarts = property(server, "NRestarts")?;
        ensure!(restarts == "1", "the daemon restarted {restarts} times");
        server.run("systemctl is-active swarmd").map(drop)
    })
}
