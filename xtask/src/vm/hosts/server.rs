//! An emulated Debian server. It is controlled over SSH as root, independently of the product's own
//! connections.

use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use parking_lot::Mutex;

use super::disk::Image;
use super::network::{Background, Network};
use super::report::{TIMEOUT, eventually};
use crate::vm::machine::{EMULATOR, is_kvm_usable};
use crate::{process, workspace};

/// Kernel parameters. Those from `mitigations` on only allow for the slowness of emulation.
///
/// Without `tsc=reliable`, a machine with two emulated CPUs falls back to the HPET. Each reading of
/// the clock is then a system call and an access to an emulated device. `apparmor.service` compiles the
/// profiles of unrelated programs for minutes, and the daemon loads its profile without it.
const KERNEL_PARAMETERS: &str = "console=ttyS0 quiet panic=-1 net.ifnames=0 \
    mitigations=off cryptomgr.notests no_timer_check tsc=reliable \
    systemd.default_timeout_start_sec=600 systemd.mask=apparmor.service";

/// A machine and its disk, which is deleted on drop.
pub struct Server {
    network: Arc<Network>,
    kernel: PathBuf,
    initramfs: PathBuf,
    cpus: u8,
    emulated_cpu: &'static str,
    parameters: &'static str,
    emulator: Mutex<Option<Background>>,
    /// 1 or 2, which determines the name and the addresses.
    pub number: u8,
    pub name: String,
    pub address: String,
}

impl Server {
    /// Creates a machine that is powered off.
    pub fn create(network: &Arc<Network>, image: &Image, number: u8) -> Result<Self> {
        let server = Self {
            network: Arc::clone(network),
            kernel: image.kernel(),
            initramfs: image.initramfs(),
            cpus: 1,
            emulated_cpu: "qemu64",
            parameters: "",
            emulator: Mutex::default(),
            number,
            name: format!("vm{number}"),
            address: format!("192.0.2.1{number}"),
        };

        let mut copy = Command::new("cp");
        process::capture(copy.arg("--sparse=always").arg(image.disk()).arg(server.file("disk")))?;
        Ok(server)
    }

    /// Sets the number of CPUs, which is one by default.
    pub fn with_cpus(mut self, cpus: u8) -> Self {
        self.cpus = cpus;
        self
    }

    /// Emulates a CPU with instructions for AES, which doubles the speed of SSH and TLS. Libraries then
    /// also use its vector instructions, which halves the speed of checksums and of the overlay's cipher.
    pub fn with_aes(mut self) -> Self {
        self.emulated_cpu = "Westmere";
        self
    }

    /// Adds kernel parameters.
    pub fn with_parameters(mut self, parameters: &'static str) -> Self {
        self.parameters = parameters;
        self
    }

    /// Starts the emulator.
    pub fn power_on(&self) -> Result<()> {
        let Self { name, number, parameters, .. } = self;
        let mut command = self.network.command(EMULATOR);
        if is_kvm_usable(&self.kernel) {
            command.args(["-accel", "kvm", "-cpu", "max"]);
        } else {
            command.args(["-accel", "tcg", "-cpu", self.emulated_cpu]);
        }

        command.args(["-smp", &self.cpus.to_string()]);
        command.args(["-m", "2048", "-nodefaults", "-display", "none"]);
        command.args(["-no-reboot", "-serial", "stdio", "-device", "virtio-rng-pci"]);
        command.arg("-kernel").arg(&self.kernel).arg("-initrd").arg(&self.initramfs);
        command
            .arg("-append")
            .arg(format!("{KERNEL_PARAMETERS} {parameters} systemd.hostname={name}"));

        // This machine's page cache survives the emulator, so it can serve as the disk without
        // being flushed.
        let disk = format!("file={},format=raw,cache=unsafe", self.file("disk").display());
        command.args(["-drive", &format!("{disk},if=none,id=disk")]);
        command.args(["-device", "virtio-blk-pci,drive=disk"]);

        command.args(["-netdev", &format!("tap,id=lan,ifname={name},script=no,downscript=no")]);
        let mac = format!("52:54:00:00:00:0{number}");
        command.args(["-device", &format!("virtio-net-pci,netdev=lan,mac={mac},romfile=")]);

        let console = File::options().create(true).append(true).open(self.file("console"))?;
        command.stdout(console.try_clone()?).stderr(console);
        let emulator = command.spawn().context("failed to start the emulator")?;
        *self.emulator.lock() = Some(Background(emulator));
        Ok(())
    }

    /// Waits until systemd has finished booting. Fails if a unit has failed.
    pub fn wait_for_boot(&self) -> Result<()> {
        let is_running = eventually(|| {
            // An emulator that has exited will never accept a login, so stop waiting.
            if self.is_off() {
                return Ok(false);
            }
            self.run("true")?;
            Ok(true)
        })?;
        ensure!(is_running, "the emulator exited: see {}", self.file("console").display());
        self.run("systemctl is-system-running --wait || { systemctl --failed >&2; false; }")?;
        Ok(())
    }

    /// Runs `systemctl reboot` and waits until the machine resets, which makes the emulator exit.
    pub fn shut_down(&self) -> Result<()> {
        // The shutdown may close the connection before the exit status arrives.
        let request = self.run("systemctl reboot");
        eventually(|| {
            ensure!(self.is_off(), "still running after systemctl reboot returned {request:?}");
            Ok(())
        })?;
        self.close_connection();
        Ok(())
    }

    /// Kills the emulator, which discards everything that the machine has not written to its disk.
    pub fn cut_power(&self) {
        *self.emulator.lock() = None;
        self.close_connection();
    }

    /// Runs a shell script that stops at the first error, and returns its trimmed output.
    pub fn run(&self, script: &str) -> Result<String> {
        let Output { status, stdout, stderr } =
            self.ssh().arg(format!("set -e; {script}")).output()?;
        let errors = String::from_utf8_lossy(&stderr);
        ensure!(status.success(), "{}: {script} failed ({status}): {}", self.name, errors.trim());
        Ok(String::from_utf8_lossy(&stdout).trim().to_owned())
    }

    /// Copies a file to `/srv` on the machine.
    pub fn upload(&self, file: &Path) -> Result<()> {
        let name = file.file_name().context("the path has no file name")?.to_string_lossy();
        let input = File::open(file).with_context(|| format!("failed to open {name}"))?;
        let status = self.ssh().arg(format!("cat >/srv/{name}")).stdin(input).status()?;
        ensure!(status.success(), "failed to copy {name} to {}", self.name);
        Ok(())
    }

    /// Copies the file of the same name from `/srv` on the machine.
    pub fn download(&self, file: &Path) -> Result<()> {
        let name = file.file_name().context("the path has no file name")?.to_string_lossy();
        let output = File::create(file).with_context(|| format!("failed to create {name}"))?;
        let status = self.ssh().arg(format!("cat /srv/{name}")).stdout(output).status()?;
        ensure!(status.success(), "failed to copy {name} from {}", self.name);
        Ok(())
    }

    /// Runs a script of the repository that builds an image archive, and loads the archive.
    pub fn load_image(&self, script: &str) -> Result<()> {
        let archive = self.network.directory.join("image.tar");
        process::capture(Command::new("sh").arg(workspace::root().join(script)).arg(&archive))?;

        self.upload(&archive)?;
        self.run("swarmctl image load -i /srv/image.tar; rm /srv/image.tar").map(drop)
    }

    /// Saves the journal of all boots, if the machine is reachable.
    pub fn save_journal(&self) {
        if let Ok(journal) = self.run("journalctl --no-pager") {
            let _ = fs::write(self.file("journal"), journal);
        }
    }

    fn is_off(&self) -> bool {
        let mut emulator = self.emulator.lock();
        emulator.as_mut().is_none_or(|emulator| !matches!(emulator.0.try_wait(), Ok(None)))
    }

    fn close_connection(&self) {
        process::succeeds(self.ssh().args(["-O", "exit"]));
    }

    /// Returns an `ssh` command. The commands share one connection, because a login takes seconds
    /// under emulation.
    fn ssh(&self) -> Command {
        let mut command = self.network.command_with_timeout(TIMEOUT.as_secs(), "ssh");
        // The path of the socket is relative, because its length is limited.
        command.current_dir(&self.network.directory).args(["-S", &format!("{}.ssh", self.name)]);
        command.args(["-oControlMaster=auto", "-oControlPersist=5m", "-oServerAliveInterval=30"]);
        command.arg(format!("root@{}", self.name));
        command
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.network.directory.join(&self.name).with_extension(extension)
    }
}

impl Drop for Server {
    fn drop(&mut self) {
        self.cut_power();
        let _ = fs::remove_file(self.file("disk"));
    }
}
