//! The CPU architectures for which packages are built.

use std::fmt;
use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::process::Command;
use std::str::FromStr;

use anyhow::{Context, Error, Result, bail};

/// A supported CPU architecture. It is displayed as `uname -m`, Rust and RPM name it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Architecture {
    X86_64,
    Aarch64,
}

impl Architecture {
    pub const ALL: [Self; 2] = [Self::X86_64, Self::Aarch64];

    /// Returns the architecture of this machine.
    pub fn host() -> Result<Self> {
        std::env::consts::ARCH.parse()
    }

    /// Returns the architecture of an ELF file.
    pub fn of_binary(path: &Path) -> Result<Self> {
        let mut header = [0; 20];
        let read = File::open(path).and_then(|file| file.read_exact_at(&mut header, 0));
        read.with_context(|| format!("failed to read {}", path.display()))?;

        // The last two bytes are `e_machine`.
        match header {
            [0x7f, b'E', b'L', b'F', .., 62, 0] => Ok(Self::X86_64),
            [0x7f, b'E', b'L', b'F', .., 183, 0] => Ok(Self::Aarch64),
            _ => bail!("{} is not a program for x86_64 or aarch64", path.display()),
        }
    }

    pub fn is_host(self) -> bool {
        Self::host().is_ok_and(|host| host == self)
    }

    pub fn debian_name(self) -> &'static str {
        match self {
            Self::X86_64 => "amd64",
            Self::Aarch64 => "arm64",
        }
    }

    /// Returns the name of a program from GCC or binutils that handles this architecture.
    pub fn tool_name(self, tool: &str) -> String {
        if self.is_host() { tool.to_owned() } else { format!("{self}-linux-gnu-{tool}") }
    }

    /// Returns a command that runs the program named by [`Self::tool_name`].
    pub fn tool(self, tool: &str) -> Command {
        Command::new(self.tool_name(tool))
    }
}

impl fmt::Display for Architecture {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::X86_64 => "x86_64",
            Self::Aarch64 => "aarch64",
        })
    }
}

impl FromStr for Architecture {
    type Err = Error;

    fn from_str(name: &str) -> Result<Self> {
        match name {
            "x86_64" | "amd64" => Ok(Self::X86_64),
            "aarch64" | "arm64" => Ok(Self::Aarch64),
            _ => bail!("unsupported architecture {name:?}: expected x86_64 or aarch64"),
        }
    }
}
