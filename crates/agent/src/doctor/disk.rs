//! Reports a disk that is short of space, or that accepts no writes.

use swarm_api::DiskPressure;
use swarm_api::disk_pressure::Level;
use swarm_api::time::UnixTime;
use swarm_problem::{CHECK_FAILED, Check, Kind, Object, Report, Severity};

use super::Doctor;
use crate::disk_pressure::find_write_fault;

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

        check_pressure(&node.disk_pressure.borrow(), report);
    }
}

fn check_pressure(disk: &DiskPressure, report: &mut Report) {
    let (kind, impact) = match disk.level() {
        Level::None => return,
        Level::Warning => (DISK_LOW, ""),
        Level::Critical => (DISK_FULL, "; new images and container logs are no longer stored"),
        Level::Full => (DISK_FULL, "; no new data is stored"),
    };

    let remedy =
        "free disk space on that node: run 'swarmctl image rm' or delete other files on this disk";
    report.add(&kind, Object::only("disk"), format!("{}{impact}", disk.available), remedy);
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn describes_the_impact() {
        let mut report = Report::default();
        for level in [Level::None, Level::Warning, Level::Full] {
            let disk = DiskPressure { level: level.into(), available: "1 MB left".into() };
            check_pressure(&disk, &mut report);
        }
        let causes: Vec<_> = report.problems.into_iter().map(|problem| problem.cause).collect();
        assert_eq!(causes, ["1 MB left", "1 MB left; no new data is stored"]);
    }
}
