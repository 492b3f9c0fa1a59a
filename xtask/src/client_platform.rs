//! The platforms other than Linux for which `swarmctl` is built.

/// An operating system and an architecture.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ClientPlatform {
    MacOs,
    Windows,
}

impl ClientPlatform {
    pub const ALL: [Self; 2] = [Self::MacOs, Self::Windows];

    /// Returns the Rust target.
    pub fn target(self) -> &'static str {
        match self {
            Self::MacOs => "aarch64-apple-darwin",
            Self::Windows => "x86_64-pc-windows-gnu",
        }
    }

    /// Returns the part of a file name that identifies the platform. No test runs the client for
    /// macOS, which users must know before they download it.
    pub fn name(self) -> &'static str {
        match self {
            Self::MacOs => "macos-aarch64-untested",
            Self::Windows => "windows-x86_64",
        }
    }

    /// Returns the file name of `swarmctl`.
    pub fn binary_name(self) -> &'static str {
        match self {
            Self::MacOs => "swarmctl",
            Self::Windows => "swarmctl.exe",
        }
    }
}
