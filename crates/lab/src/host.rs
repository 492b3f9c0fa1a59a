//! Network, mount and UTS namespaces of a host. Each namespace is pinned (bind-mounted to a file),
//! so that it and its container mounts survive a daemon restart.
//!
//! A host shares the filesystem of the physical machine but has a private `/run`, hostname and
//! resolver configuration. Hosts are connected only to the lab network and have no internet access.

use std::ffi::OsString;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use nix::mount::{MntFlags, umount2};
use nix::sched::{CpuSet, sched_getaffinity};
use nix::unistd::Pid;

use crate::error::LabError;
use crate::layout::{HOST_RUN_DIR, Layout, NAMESPACES};
use crate::mounts::is_pinned_namespace;
use crate::process::{ProcessFilter, find_matching, kill_matching};
use crate::record::{HostRecord, LabRecord};
use crate::subnet::stable_hash;
use crate::tool::run;

/// Timeout for killing the processes of a partially created host.
const KILL_TIMEOUT: Duration = Duration::from_secs(10);

/// Setup script, run inside the host's namespaces. Unmounts inherited copies of other hosts' pins,
/// which would keep their namespaces alive. `mount -n` avoids writing to the machine's `/run`.
const SETUP_SCRIPT: &str = r#"set -e
mount -n -t tmpfs -o mode=755 lab-run /run
umount -n -l -a -t nsfs 2>/dev/null || true
mkdir -p /run/lock "$3"
mount -n --bind "$2/run" "$3"
for file in hosts hostname machine-id resolv.conf; do
    [ ! -e "/etc/$file" ] || mount -n --bind "$2/etc/$file" "/etc/$file"
done
echo "$1" > /proc/sys/kernel/hostname
"#;

/// Hosts have no name server, so that lookups fail immediately.
const RESOLV_CONF: &str = "# lab hosts have no name server\n";

/// Returns whether the host's namespaces exist and are configured.
pub(crate) fn is_up(layout: &Layout, host: &str) -> bool {
    NAMESPACES.iter().all(|kind| is_pinned_namespace(&layout.namespace_pin(host, kind)))
        && layout.ready_marker(host).exists()
}

/// Writes the per-host configuration files. Called again when hosts are added, to update
/// `/etc/hosts`.
pub(crate) fn write_files(
    layout: &Layout,
    host: &HostRecord,
    record: &LabRecord,
) -> Result<(), LabError> {
    let name = host.name.as_str();
    let etc = layout.etc_dir(name);
    for dir in [&layout.state_dir(name), &layout.run_dir(name), &etc] {
        fs::create_dir_all(dir).map_err(LabError::with_path("create", dir))?;
    }

    let files = [
        ("hosts", hosts_file(record)),
        ("hostname", format!("{name}\n")),
        ("resolv.conf", RESOLV_CONF.to_owned()),
    ];
    for (file, contents) in files {
        let path = etc.join(file);
        fs::write(&path, contents).map_err(LabError::with_path("write", &path))?;
    }

    // The user may have edited these, and a clone has those of its source.
    let machine_id = format!("{:032x}\n", stable_hash(&etc.to_string_lossy()));
    let initial = [(etc.join("machine-id"), machine_id), (layout.config_path(name), String::new())];
    for (path, contents) in initial {
        if !path.exists() {
            fs::write(&path, contents).map_err(LabError::with_path("write", &path))?;
        }
    }
    crate::reboot::write_command(layout, name)
}

/// Generates an `/etc/hosts` file with an entry for every host.
fn hosts_file(record: &LabRecord) -> String {
    let mut text = "127.0.0.1 localhost\n".to_owned();
    for host in &record.hosts {
        text += &format!("{} {}\n", record.lab_address(host), host.name);
    }
    text
}

/// Returns the PIDs of the host's processes, including those of its containers.
pub(crate) fn processes(layout: &Layout, host: &str) -> Vec<i32> {
    let pins = NAMESPACES.map(|kind| layout.namespace_pin(host, kind));
    find_matching(&ProcessFilter::new(&layout.host_cgroup(host), &pins))
}

/// Creates and configures the host's namespaces, after cleaning up any previous incomplete attempt.
pub(crate) fn create(layout: &Layout, host: &str) -> Result<(), LabError> {
    create_namespaces(layout, host)?;

    let mut setup = nsenter_command(layout, host);
    setup
        .args(["sh", "-c", SETUP_SCRIPT, "setup", host])
        .arg(layout.host_dir(host))
        .arg(HOST_RUN_DIR);
    run(&mut setup, "").map(drop)
}

/// Creates and pins the host's namespaces.
///
/// The kernel pins only a mount namespace whose ID is higher than the caller's (`mnt_ns_loop` in
/// <https://github.com/torvalds/linux/blob/v6.18/fs/namespace.c>). In Linux 6.18, each CPU has its
/// own range of IDs. If we run in a container that was created on CPU 1, the call can therefore
/// fail on CPU 0, but it works on CPU 1.
fn create_namespaces(layout: &Layout, host: &str) -> Result<(), LabError> {
    let Err(error) = unshare(layout, host, Command::new("unshare")) else { return Ok(()) };

    let allowed_cpus = sched_getaffinity(Pid::from_raw(0)).unwrap_or_default();
    for cpu in (0..CpuSet::count()).filter(|cpu| allowed_cpus.is_set(*cpu) == Ok(true)) {
        let mut command = Command::new("taskset");
        command.args(["--cpu-list", &cpu.to_string(), "unshare"]);
        if unshare(layout, host, command).is_ok() {
            return Ok(());
        }
    }
    Err(error)
}

/// Runs `command`, which starts the program `unshare`, with the pins of the host's namespaces.
fn unshare(layout: &Layout, host: &str, mut command: Command) -> Result<(), LabError> {
    cleanup(layout, host)?;

    for kind in NAMESPACES {
        let pin = layout.namespace_pin(host, kind);
        File::create(&pin).map_err(LabError::with_path("create", &pin))?;
        command.arg(pin_argument(layout, host, kind));
    }
    run(command.args(["--propagation", "slave", "true"]), "").map(drop)
}

/// Marks the host as fully configured.
pub(crate) fn mark_ready(layout: &Layout, host: &str) -> Result<(), LabError> {
    let marker = layout.ready_marker(host);
    File::create(&marker).map(drop).map_err(LabError::with_path("create", &marker))
}

/// Kills the host's processes and releases its namespaces.
pub(crate) fn cleanup(layout: &Layout, host: &str) -> Result<(), LabError> {
    let marker = layout.ready_marker(host);
    if marker.exists() {
        fs::remove_file(&marker).map_err(LabError::with_path("remove", &marker))?;
    }

    let pins = NAMESPACES.map(|kind| layout.namespace_pin(host, kind));
    kill_matching(&ProcessFilter::new(&layout.host_cgroup(host), &pins), KILL_TIMEOUT);

    for pin in pins.iter().filter(|pin| is_pinned_namespace(pin)) {
        umount2(pin.as_path(), MntFlags::MNT_DETACH)
            .map_err(LabError::with_path("unmount", pin))?;
    }
    Ok(())
}

/// Returns a command that runs in the host's namespaces. The caller appends the executable and its
/// arguments.
pub(crate) fn nsenter_command(layout: &Layout, host: &str) -> Command {
    let mut command = Command::new("nsenter");
    command.args(NAMESPACES.map(|kind| pin_argument(layout, host, kind))).arg("--");
    // Lab hosts share /etc and /var with the machine, whose daemon configuration and state are not
    // theirs. `cluster recover` would otherwise replace the machine's state.
    command.env("SWARMD_CONFIG", layout.config_path(host));
    command.env("SWARMD_STATE_DIR", layout.state_dir(host));
    // Unlike a flag, the variable also works with older daemons. It overrides the configuration file.
    command.env("SWARMD_REBOOT_COMMAND", layout.reboot_command(host));
    command
}

fn pin_argument(layout: &Layout, host: &str, kind: &str) -> OsString {
    let mut argument = OsString::from(format!("--{kind}="));
    argument.push(layout.namespace_pin(host, kind));
    argument
}

/// Runs `f` on a new thread in the network namespace pinned at `pin`.
pub(crate) fn run_in_netns<T: Send>(
    pin: &Path,
    f: impl FnOnce() -> T + Send,
) -> Result<T, LabError> {
    let namespace = File::open(pin).map_err(LabError::with_path("open", pin))?;
    std::thread::scope(|scope| {
        let thread = scope.spawn(move || {
            nix::sched::setns(&namespace, nix::sched::CloneFlags::CLONE_NEWNET)
                .map_err(LabError::with_path("enter", pin))?;
            Ok(f())
        });
        match thread.join() {
            Ok(result) => result,
            Err(panic) => std::panic::resume_unwind(panic),
        }
    })
}
