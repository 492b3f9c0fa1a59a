//! Tests of the installer's phases, with a host that only records what it is asked to do.

use swarm_rpc::InstallVerdict;

use super::*;

#[derive(Default)]
struct FakeHost {
    /// An operation that fails, such as `install new`, and the number of times that it does.
    failing: (&'static str, u32),
    /// The package with a daemon that exits.
    crashing: &'static str,
    /// Time until the package manager is unlocked.
    locked_for: Duration,
    /// A directory that appears after the first delay, like space on a full disk.
    late_dir: Option<PathBuf>,
    installed: Vec<String>,
    is_synced: bool,
    slept: Duration,
}

impl FakeHost {
    fn attempt(&mut self, operation: &str) -> Result<(), NodeError> {
        if self.failing.0 != operation || self.failing.1 == 0 {
            return Ok(());
        }
        self.failing.1 -= 1;
        Err(NodeError::Command { program: operation.into(), reason: "error".into() })
    }
}

impl Host for FakeHost {
    fn unpack(&mut self, package: &str) -> Result<(), NodeError> {
        self.attempt(&format!("unpack {package}"))
    }

    fn install(&mut self, package: &str) -> Result<(), NodeError> {
        self.installed.push(package.into());
        self.is_synced = false;
        self.attempt(&format!("install {package}"))
    }

    fn is_package_manager_busy(&mut self) -> bool {
        self.slept < self.locked_for
    }

    fn has_daemon_exited(&mut self) -> bool {
        self.installed.last().is_some_and(|package| package == self.crashing)
    }

    fn sync(&mut self) -> Result<(), NodeError> {
        self.is_synced = true;
        Ok(())
    }

    fn sleep(&mut self, duration: Duration) {
        self.slept += duration;
        if let Some(dir) = self.late_dir.take() {
            std::fs::create_dir(dir).unwrap();
        }
    }
}

const ACCEPTED: (&str, &str) = ("a", "");

/// Runs the attempt `a` from a phase and a number of starts, and returns the stored job. `verdict`
/// has an attempt and an error.
fn run_from(start: (InstallPhase, u32), verdict: (&str, &str), host: &mut FakeHost) -> InstallJob {
    let dir = tempfile::tempdir().unwrap();
    let store = Store { dir: dir.path().to_owned() };
    let verdict = InstallVerdict { attempt_id: verdict.0.into(), error: verdict.1.into() };
    store.save_verdict(&verdict).unwrap();

    let job = InstallJob {
        attempt_id: "a".into(),
        phase: start.0.into(),
        starts: start.1,
        package: "new".into(),
        fallback_package: "old".into(),
        ..InstallJob::default()
    };
    run_job(&store, job, host);
    store.job().unwrap().unwrap()
}

fn run(verdict: (&str, &str), host: &mut FakeHost) -> InstallJob {
    run_from((InstallPhase::Installing, 0), verdict, host)
}

fn assert_rolled_back(job: &InstallJob, host: &FakeHost, reason: &str) {
    assert_eq!(job.phase(), InstallPhase::RolledBack);
    assert!(job.error.contains(reason), "{}", job.error);
    assert_eq!(host.installed.last().unwrap(), "old");
    assert!(host.is_synced);
}

#[test]
fn keeps_a_confirmed_release() {
    let mut host = FakeHost::default();
    assert_eq!(run(ACCEPTED, &mut host).phase(), InstallPhase::Installed);
    assert_eq!(host.installed, ["new"]);
    assert!(host.is_synced);
}

#[test]
fn rolls_back_a_rejected_release() {
    let mut host = FakeHost::default();
    assert_rolled_back(&run(("a", "no traffic"), &mut host), &host, "no traffic");
}

#[test]
fn rolls_back_without_a_verdict_for_this_attempt() {
    let mut host = FakeHost::default();
    assert_rolled_back(&run(("earlier", ""), &mut host), &host, "no manager confirmed");
    assert!(host.slept >= VERDICT_TIMEOUT);
}

#[test]
fn rolls_back_a_crash_at_once() {
    let mut host = FakeHost { crashing: "new", ..FakeHost::default() };
    assert_rolled_back(&run(ACCEPTED, &mut host), &host, "exited");
    assert_eq!(host.slept, POLL_INTERVAL + ROLLBACK_DELAY);
}

#[test]
fn rolls_back_a_failed_installation() {
    let mut host = FakeHost { failing: ("install new", 1), ..FakeHost::default() };
    assert_rolled_back(&run(ACCEPTED, &mut host), &host, "install new failed");
}

#[test]
fn leaves_the_daemon_alone_if_a_package_cannot_be_unpacked() {
    for operation in ["unpack old", "unpack new"] {
        let mut host = FakeHost { failing: (operation, 1), ..FakeHost::default() };
        assert_eq!(run(ACCEPTED, &mut host).phase(), InstallPhase::RolledBack);
        assert!(host.installed.is_empty());
    }
}

#[test]
fn retries_the_previous_release_and_then_reports_both_errors() {
    let mut host = FakeHost { failing: ("install old", 2), ..FakeHost::default() };
    assert_rolled_back(&run(("a", "unhealthy"), &mut host), &host, "unhealthy");

    let mut host = FakeHost { crashing: "old", ..FakeHost::default() };
    let job = run(("a", "unhealthy"), &mut host);
    assert_eq!(job.phase(), InstallPhase::RollbackFailed);
    assert!(job.error.contains("unhealthy") && job.error.contains("exited"), "{}", job.error);
}

#[test]
fn installs_again_after_one_reboot_and_rolls_back_after_the_second() {
    for phase in [InstallPhase::Installing, InstallPhase::Verifying] {
        let mut host = FakeHost::default();
        assert_eq!(run_from((phase, 1), ACCEPTED, &mut host).phase(), InstallPhase::Installed);
        assert_eq!(host.installed, ["new"]);

        let mut host = FakeHost::default();
        assert_rolled_back(&run_from((phase, 2), ACCEPTED, &mut host), &host, "interrupted");
        assert_eq!(host.installed, ["old"]);
    }
}

#[test]
fn continues_to_roll_back_after_a_reboot() {
    let mut host = FakeHost::default();
    let job = run_from((InstallPhase::RollingBack, 1), ACCEPTED, &mut host);
    assert_eq!(job.phase(), InstallPhase::RolledBack);
    assert_eq!(host.installed, ["old"]);
}

#[test]
fn waits_for_the_package_manager_without_touching_the_daemon() {
    let mut host = FakeHost { locked_for: LOCK_TIMEOUT / 2, ..FakeHost::default() };
    assert_eq!(run(ACCEPTED, &mut host).phase(), InstallPhase::Installed);

    let mut host = FakeHost { locked_for: LOCK_TIMEOUT * 2, ..FakeHost::default() };
    assert_eq!(run(ACCEPTED, &mut host).phase(), InstallPhase::RolledBack);
    assert!(host.installed.is_empty());
}

#[test]
fn installs_nothing_while_the_job_cannot_be_saved() {
    let temp = tempfile::tempdir().unwrap();
    let store = Store { dir: temp.path().join("late") };
    let mut host = FakeHost { late_dir: Some(store.dir.clone()), ..FakeHost::default() };

    run_job(&store, InstallJob::default(), &mut host);

    assert_eq!(store.job().unwrap().unwrap().phase(), InstallPhase::RolledBack);
    assert!(host.installed.is_empty());
}
