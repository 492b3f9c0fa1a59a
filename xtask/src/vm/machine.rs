//! Runs the VM in QEMU. The VM reports on its serial console: one `PASS` or `FAIL` line per check, then `DONE`.

use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};

use crate::process;

/// The emulator's binary.
pub const EMULATOR: &str = "qemu-system-x86_64";
/// The Debian package that provides [`EMULATOR`].
pub const EMULATOR_PACKAGE: &str = "qemu-system-x86";
/// Maximum run time of the VM.
const TIMEOUT: Duration = Duration::from_secs(30 * 60);

/// Boots `vmlinuz` and `initramfs` from `directory`, runs the suites and prints their output. Fails if a check fails, no
/// check runs, or the VM exits or times out before it finishes.
pub fn run(directory: &Path, suites: &[&str]) -> Result<()> {
    let mut command = Command::new(EMULATOR);
    command.args(["-cpu", "max"]);
    // The kernel passes unrecognized parameters to init as environment variables.
    command.arg("-append").arg(format!("console=ttyS0 panic=-1 quiet SUITES={}", suites.join(",")));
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
    command.args(["-accel", "tcg,thread=multi", "-smp", "2", "-m", "3072"]);
    command.args(["-nic", "none", "-display", "none", "-monitor", "none", "-serial", "stdio"]);
    command.arg("-no-reboot").arg("-kernel").arg(directory.join("vmlinuz"));
    command.arg("-initrd").arg(directory.join("initramfs"));
}

/// Prints the console output until the VM exits or times out.
fn collect_results(mut machine: Child) -> Result<Results> {
    let console = machine.stdout.take().context("the emulator's output is not piped")?;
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
