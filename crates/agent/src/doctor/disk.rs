//! Reports a disk that is short of space, or that accepts no writes.

use swarm_api::DiskPressure;
use swarm_api::disk_pressure::Level;
use swarm_api::text::size::format_decimal;
use swarm_api::time::UnixTime;
use swarm_problem::{CHECK_FAILED, Check, Kind, Object, Report, Severity};

use super::Doctor;
use crate::disk_pressure::find_write_fault;
use crate::disk_survey::{self, Consumer};

const DISK_LOW: Kind =
    Kind::new("disk-low", Severity::Warning, "The disk of a node is almost full.");
const DISK_FULL: Kind = Kind::new(
    "disk-full",
    Severity::Error,
    "A node has stopped storing data for lack of disk space.",
);

const DISK_READ_ONLY: Kind = Kind::new(
    "disk-read-only",
    Severity::Error,
    "The filesystem with a node's state is read-only, or has shut down after an error.",
);

pub(super) struct DiskSpace;

impl Check<Doctor> for DiskSpace {
    fn kinds(&self) -> &'static [Kind] {
        &[DISK_LOW, DISK_FULL, DISK_READ_ONLY]
    }

    fn check(&self, node: &Doctor, _now: UnixTime, report: &mut Report) {
        match find_write_fault(&node.state_dir) {
            Ok(None) => {}
            // Such a disk also counts as full, but freeing space would not help.
            Ok(Some(fault)) => {
                let remedy = "find the cause in the kernel log of that node ('dmesg'), repair the \
                              filesystem and reboot the node";
                report.add(&DISK_READ_ONLY, Object::only("disk"), fault.to_string(), remedy);
                return;
            }
            Err(error) => {
                let object = Object::named("check", DISK_READ_ONLY.code);
                let cause =
                    format!("failed to open a file in {}: {error}", node.state_dir.display());
                report.add(&CHECK_FAILED, object, cause, "check the disk and the swarmd log");
            }
        }

        let largest = node.largest_consumer.borrow().clone();
        check_pressure(&node.disk_pressure.borrow(), largest, &node.node_info.hostname(), report);
    }
}

fn check_pressure(disk: &DiskPressure, largest: Option<Consumer>, node: &str, report: &mut Report) {
    let (kind, impact) = match disk.level() {
        Level::None => return,
        Level::Warning => (DISK_LOW, ""),
        Level::Critical => (DISK_FULL, "; new images and container logs are no longer stored"),
        Level::Full => (DISK_FULL, "; no new data is stored"),
    };

    let mut cause = format!("{}{impact}", disk.available);
    let mut remedy = format!("run 'swarmctl system df --node {node}' to see what uses the space");
    if let Some(Consumer { kind, bytes }) = largest {
        let (name, advice) = describe(&kind, node);
        cause += &format!("; the largest consumer is {name}, with {}", format_decimal(bytes));
        remedy = advice;
    }
    report.add(&kind, Object::only("disk"), cause, remedy);
}

/// Returns the name of a consumer, and how to free its space.
fn describe(kind: &disk_survey::Kind, node: &str) -> (String, String) {
    use disk_survey::Kind;

    match kind {
        Kind::Images => (
            "the image store".into(),
            format!(
                "run 'swarmctl system prune --all --node {node}' to remove unused images; those \
                 of services and their revisions remain, and may need a larger disk"
            ),
        ),
        Kind::BuildCache => {
            ("the build cache".into(), format!("run 'swarmctl system prune --node {node}'"))
        }
        Kind::ArchivedLogs => (
            "the log archive".into(),
            "lower log-budget in /etc/swarmd/config.toml on that node, and restart swarmd".into(),
        ),
        Kind::Log(name) => (
            format!("the log of container {name}"),
            "run 'swarmctl service update --log-driver json-file --log-opt max-size=10m SERVICE', \
             or create the container again with that option"
                .into(),
        ),
        Kind::Container(name) => (
            format!("the filesystem of container {name}"),
            format!(
                "delete files in it with 'swarmctl exec', or stop it and run \
                 'swarmctl system prune --node {node}', which deletes all its files"
            ),
        ),
        Kind::ManagedVolume(name) => (
            format!("volume {name}"),
            format!(
                "delete data in it, enlarge the disk, or run 'swarmctl volume move {name} NODE'; \
                 'swarmctl volume rm --purge {name}' deletes it permanently"
            ),
        ),
        Kind::VolumeCopies => (
            "the retained copies and snapshots of volumes".into(),
            "list them with 'swarmctl volume copy ls', and delete one permanently with 'swarmctl volume \
             copy rm', 'swarmctl stack snapshot rm' or, for a removed volume, 'swarmctl volume rm \
             --purge'"
                .into(),
        ),
        Kind::LocalVolume(name) => (
            format!("volume {name}"),
            format!(
                "delete data in it, enlarge the disk, or run \
                 'swarmctl volume rm --node {node} {name}' if its data is no longer needed"
            ),
        ),
        Kind::State => ("the daemon's own state".into(), "enlarge the disk".into()),
        Kind::OtherFiles => (
            "the data outside the state directory".into(),
            "find it with 'du -xh --max-depth=3 / | sort -h' on that node, and delete it".into(),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn disk(level: Level) -> DiskPressure {
        DiskPressure { level: level.into(), available: "1 MB left".into() }
    }

    #[test]
    fn describes_the_impact() {
        let mut report = Report::default();
        for level in [Level::None, Level::Warning, Level::Full] {
            check_pressure(&disk(level), None, "w1", &mut report);
        }
        let causes: Vec<_> = report.problems.into_iter().map(|problem| problem.cause).collect();
        assert_eq!(causes, ["1 MB left", "1 MB left; no new data is stored"]);
    }

    #[test]
    fn names_the_largest_consumer_and_its_command() {
        let mut report = Report::default();
        let cache = Consumer { kind: disk_survey::Kind::BuildCache, bytes: 650_000_000 };
        check_pressure(&disk(Level::Warning), Some(cache), "w1", &mut report);

        let problem = &report.problems[0];
        assert!(problem.cause.contains("is the build cache, with 650"), "{}", problem.cause);
        assert_eq!(problem.remedy, "run 'swarmctl system prune --node w1'");

        // Without --purge, the data of a managed volume stays on the disk for a day.
        let (_, remedy) = describe(&disk_survey::Kind::ManagedVolume("big".into()), "w1");
        assert!(remedy.contains("'swarmctl volume rm --purge big'"), "{remedy}");
    }
}
