//! A Windows machine, simulated by Wine, on which `swarmctl.exe` is installed.

use std::fs;
use std::io::Read;
use std::net::TcpListener;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use support::{Outcome, find_tool, workspace};
use tempfile::TempDir;

/// Environment variable with the path of `swarmctl.exe`.
const CLIENT_ENV: &str = "SWARM_WINDOWS_CLIENT";

/// A Wine prefix and its server, which is stopped on drop.
pub struct Windows {
    prefix: TempDir,
}

impl Windows {
    /// Creates the machine in the network namespace of the calling thread.
    pub fn start() -> Self {
        let client = std::env::var_os(CLIENT_ENV).unwrap_or_else(|| {
            panic!("set {CLIENT_ENV} to the swarmctl.exe of 'cargo xtask release clients'")
        });
        let windows = Self { prefix: TempDir::new().expect("failed to create temp directory") };

        // These leave processes behind, which would keep a pipe for their output open.
        for args in [["wineserver64", "--persistent"], ["wine64", "wineboot"]] {
            let mut command = windows.wine(&args);
            let status =
                command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).status();
            assert!(status.expect("failed to start Wine").success(), "{args:?} failed");
        }

        fs::copy(client, windows.drive().join("windows/swarmctl.exe")).expect("failed to copy");
        windows
    }

    fn wine(&self, args: &[&str]) -> Command {
        let mut command = Command::new(find_tool("wine/run"));
        command.args(args).env_clear().env("PATH", "/usr/sbin:/usr/bin").env("USER", "user");
        command.env("HOME", self.prefix.path()).env("WINEPREFIX", self.prefix.path());
        command.env("LANG", "C.UTF-8").env("WINEDEBUG", "-all");
        // Wine would offer to download the first two, and wait in the debugger after a crash.
        command.env("WINEDLLOVERRIDES", "mscoree,mshtml,winedbg.exe,winemenubuilder.exe=");
        command
    }

    /// Returns the directory that is `C:\`.
    pub fn drive(&self) -> PathBuf {
        self.prefix.path().join("drive_c")
    }

    /// Returns a path in the user's profile, which is the working directory of the commands.
    pub fn path(&self, name: &str) -> PathBuf {
        self.drive().join("users/user").join(name)
    }

    /// Writes a text file in the user's profile, with the line endings of Windows.
    pub fn write(&self, name: &str, text: &str) {
        let path = self.path(name);
        fs::create_dir_all(path.parent().expect("path should have a parent"))
            .and_then(|()| fs::write(&path, text.replace('\n', "\r\n")))
            .expect("failed to write file");
    }

    /// Builds a `swarmctl` command. `line` is split at spaces.
    pub fn command(&self, line: &str) -> Command {
        let mut command = self.wine(&["wine64", r"C:\windows\swarmctl.exe"]);
        command.args(line.split(' ')).current_dir(self.path(""));
        command
    }

    /// Runs `swarmctl`.
    pub fn ctl(&self, line: &str) -> Outcome {
        Outcome::run(&mut self.command(line))
    }

    /// Installs an `ssh.exe` that runs the Linux program `ssh`. Wine does not include OpenSSH, and
    /// cannot connect the pipes of a Windows process to a Linux process.
    pub fn install_ssh(&self, ssh: &Path) {
        let listener = TcpListener::bind("127.0.0.1:0").expect("failed to listen");
        let address = listener.local_addr().expect("listener should have an address");

        let mut rustc = Command::new("rustc");
        rustc.args(["--edition=2024", "--target=x86_64-pc-windows-gnu", "-o"]);
        rustc.arg(self.drive().join("windows/ssh.exe"));
        rustc.arg(workspace().join("tests/fixtures/ssh_relay.rs"));
        Outcome::run(rustc.env("RELAY_ADDRESS", address.to_string())).ok();

        let ssh = ssh.to_owned();
        std::thread::spawn(move || {
            for stream in listener.incoming().flatten() {
                relay(&ssh, stream);
            }
        });
    }
}

/// Serves a connection of `ssh_relay.rs`.
fn relay(ssh: &Path, mut stream: std::net::TcpStream) {
    let mut length = [0; 4];
    stream.read_exact(&mut length).expect("failed to read the arguments");
    let mut args = vec![0; u32::from_be_bytes(length) as usize];
    stream.read_exact(&mut args).expect("failed to read the arguments");
    let args = String::from_utf8(args).expect("arguments should be UTF-8");

    let input = OwnedFd::from(stream.try_clone().expect("failed to duplicate socket"));
    let mut command = Command::new(ssh);
    command.args(args.split('\0')).stdin(input).stdout(OwnedFd::from(stream));
    let mut child = command.spawn().expect("failed to start ssh");
    std::thread::spawn(move || child.wait());
}

impl Drop for Windows {
    fn drop(&mut self) {
        for flag in ["--kill", "--wait"] {
            let _ = self.wine(&["wineserver64", flag]).status();
        }
    }
}
