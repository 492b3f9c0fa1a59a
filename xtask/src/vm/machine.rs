//! Runs the VM in QEMU. The VM reports on its serial console: one `PASS` or `FAIL` line per check,
//! then `DONE`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::{OnceLock, mpsc};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::process;

/// The emulator's binary.
pub const EMULATOR: &str = "qemu-system-x86_64";
/// The Debian package that provides [`EMULATOR`].
pub const EMULATOR_PACKAGE: &str = "qemu-system-x86";
/// Maximum run time of the VM.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);
/// Time for a kernel to boot with KVM. If it takes longer, emulation is faster.
const KVM_BOOT_TIMEOUT: &str = "10s";
/// If this environment variable is set, machines are always emulated.
const NO_KVM_ENV: &str = "SWARM_VM_NO_KVM";

/// Returns whether KVM can boot `kernel`. The first result is cached.
///
/// Inside another virtual machine, `/dev/kvm` may exist although its guests hang or crash.
pub fn is_kvm_usable(kernel: &Path) -> bool {
    static IS_USABLE: OnceLock<bool> = OnceLock::new();
    *IS_USABLE.get_or_init(|| {
        let is_usable = std::env::var_os(NO_KVM_ENV).is_none() && boots_with_kvm(kernel);
        println!("vm: using {}", if is_usable { "KVM" } else { "emulation" });
        is_usable
    })
}

fn boots_with_kvm(kernel: &Path) -> bool {
    let mut command = Command::new("timeout");
    command.args(["--foreground", "--signal=KILL", KVM_BOOT_TIMEOUT, EMULATOR]);
    command.args(["-accel", "kvm", "-cpu", "max", "-smp", "2", "-m", "512", "-nodefaults"]);
    command.args(["-display", "none", "-serial", "stdio", "-no-reboot"]);
    command.args(["-append", "console=ttyS0 panic=-1 quiet", "-kernel"]).arg(kernel);

    // QEMU also exits successfully after an early crash. Without a disk, a kernel that has
    // initialized completely stops at its last step.
    process::capture(&mut command).is_ok_and(|console| console.contains("Unable to mount root fs"))
}

/// Boots `vmlinuz` and `initramfs` from `directory`, runs the suites and prints their output. Fails
/// if a check fails, no check runs, or the VM exits or times out before it finishes.
pub fn run(directory: &Path, suites: &[&str]) -> Result<()> {
    run_with_parameters(directory, &format!("SUITES={}", suites.join(",")))
}

/// Like [`run`], with any kernel parameters. The kernel passes those that it does not know to init
/// as environment variables.
pub fn run_with_parameters(directory: &Path, parameters: &str) -> Result<()> {
    let mut command = Command::new(EMULATOR);
    let accelerator =
        if is_kvm_usable(&directory.join("vmlinuz")) { "kvm" } else { "tcg,thread=multi" };
    command.args(["-accel", accelerator, "-cpu", "max"]);
    command.arg("-append").arg(format!("console=ttyS0 panic=-1 quiet {parameters}"));
    add_boot_options(&mut command, directory);
    run_emulator(command)
}

/// Like [`run`], with a complete emulator command.
pub fn run_emulator(mut command: Command) -> Result<()> {
    println!("$ {}", process::display(&command));
    command.stdin(Stdio::null()).stdout(Stdio::piped());
    let results = collect_results(command.spawn().context("failed to start the emulator")?)?;
    println!("\nvm: {} checks passed, {} failed", results.passed, results.failed);
    results.check()
}

/// Adds the emulator options that are the same for all architectures.
pub fn add_boot_options(command: &mut Command, directory: &Path) {
    command.args(["-smp", "2", "-m", "3072"]);
    command.args(["-nic", "none", "-display", "none", "-monitor", "none", "-serial", "stdio"]);
    command.arg("-no-reboot").arg("-kernel").arg(directory.join("vmlinuz"));
    command.arg("-initrd").arg(directory.join("initramfs"));
}

/// Prints the console output until the VM exits or times out.
fn collect_results(mut machine: Child) -> Result<Results> {
    let console = machine.stdout.take().context("the emulator's output is not piped")?;
    // A pipe cannot be read with a timeout, so a thread forwards the lines to a channel.
    let (sender, lines) = mpsc::channel();
    let reader = std::thread::spawn(move || {
        for line in BufReader::new(console).split(b'\n').map_while(Result::ok) {
            if sender.send(String::from_utf8_lossy(&line).trim_end().to_owned()).is_err() {
                return;
            }
        }
    });

    let deadline = Instant::now() + TIMEOUT;
    let mut results = Results::default();
    while let Ok(line) = lines.recv_timeout(deadline.saturating_duration_since(Instant::now())) {
        println!("{line}");
        results.record(&line);
    }

    // The VM has either exited already or timed out.
    let _ = machine.kill();
    machine.wait().context("failed to wait for the emulator")?;
    let _ = reader.join();
    Ok(results)
}

#[derive(Debug, Default, PartialEq)]
struct Results {
    passed: usize,
    failed: usize,
    finished: bool,
}

impl Results {
    fn record(&mut self, line: &str) {
        match line.split_once(' ').map_or(line, |(word, _)| word) {
            "PASS" => self.passed += 1,
            "FAIL" => self.failed += 1,
            "DONE" => self.finished = true,
            _ => {}
        }
    }

    fn check(&self) -> Result<()> {
        if !self.finished {
            bail!("the VM crashed or did not finish within {} s", TIMEOUT.as_secs());
        }
        if self.failed > 0 {
            bail!("{} checks failed in the VM", self.failed);
        }
        if self.passed == 0 {
            bail!("the VM ran no checks");
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(lines: &[&str]) -> Results {
        let mut results = Results::default();
        lines.iter().for_each(|line| results.record(line));
        results
    }

    #[test]
    fn other_console_output_is_not_counted() {
        let results = results(&["PASS a", "FAIL b: c", "[ 1.0] PASSED", "PASS d", "DONE"]);
        assert_eq!(results, Results { passed: 2, failed: 1, finished: true });
    }

    #[test]
    fn succeeds_only_if_finished_without_failures() {
        assert!(results(&["PASS a", "DONE"]).check().is_ok());
        for lines in [&["PASS a"][..], &["DONE"], &["PASS a", "FAIL b", "DONE"]] {
            assert!(results(lines).check().is_err(), "{lines:?}");
        }
    }
}
