//! Command-line options shared by `cargo xtask package` and `cargo xtask release`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};

/// Default gzip level. Level 9 is several times slower for little gain.
const COMPRESSION_LEVEL: u8 = 6;
const SHARED_FLAGS: [&str; 4] = ["--compression", "--format", "--output", "--version"];

/// A package format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    Deb,
    Rpm,
    Tar,
}

impl Format {
    pub const ALL: [Self; 3] = [Self::Deb, Self::Rpm, Self::Tar];

    /// Returns the program that builds this format.
    pub fn tool(self) -> &'static str {
        match self {
            Self::Deb => "dpkg-deb",
            Self::Rpm => "rpmbuild",
            Self::Tar => "tar",
        }
    }

    /// Returns the Debian package that provides [`Self::tool`].
    pub fn tool_package(self) -> &'static str {
        match self {
            Self::Deb => "dpkg",
            Self::Rpm => "rpm",
            Self::Tar => "tar",
        }
    }

    fn parse(name: &str) -> Result<Self> {
        match name {
            "deb" => Ok(Self::Deb),
            "rpm" => Ok(Self::Rpm),
            "tar" => Ok(Self::Tar),
            _ => bail!("unknown format {name:?}: expected deb, rpm or tar"),
        }
    }
}

/// Options that control how packages are built.
#[derive(Debug, PartialEq)]
pub struct Options {
    pub output: Option<PathBuf>,
    pub version: String,
    /// The gzip level from 1 to 9, or 0 for uncompressed deb and rpm packages.
    pub compression: u8,
    /// The formats to build. If none was specified, the command chooses.
    pub formats: Vec<Format>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            output: None,
            version: env!("CARGO_PKG_VERSION").into(),
            compression: COMPRESSION_LEVEL,
            formats: Vec::new(),
        }
    }
}

impl Options {
    /// Parses the shared flags, and passes each of the `extra_flags` with its value to
    /// `handle_extra`.
    pub fn parse(
        args: &[String],
        extra_flags: &[&str],
        mut handle_extra: impl FnMut(&str, &str) -> Result<()>,
    ) -> Result<Self> {
        let flags = [extra_flags, &SHARED_FLAGS[..]].concat();
        let mut options = Self::default();
        let mut args = args.iter().map(String::as_str);
        while let Some(flag) = args.next() {
            if !flags.contains(&flag) {
                bail!("expected one of {}, but got {flag}", flags.join(", "));
            }
            let value = args.next().with_context(|| format!("{flag} requires a value"))?;
            match flag {
                "--output" => options.output = Some(value.into()),
                "--version" => options.version = parse_version(value)?,
                "--format" => options.formats.push(Format::parse(value)?),
                "--compression" => {
                    let level = value.parse().ok().filter(|level: &u8| *level <= 9);
                    options.compression =
                        level.context("--compression must be a level from 0 to 9")?;
                }
                _ => handle_extra(flag, value)?,
            }
        }

        options.formats.sort();
        options.formats.dedup();
        Ok(options)
    }

    /// Creates the output directory and returns its absolute path.
    pub fn create_output(&self, default: &Path) -> Result<PathBuf> {
        let output = self.output.as_deref().unwrap_or(default);
        let created = std::fs::create_dir_all(output).and_then(|()| output.canonicalize());
        created.with_context(|| format!("failed to create {}", output.display()))
    }

    /// Returns the version for dpkg and RPM, which sort a pre-release first only if it follows a
    /// tilde.
    pub fn package_version(&self) -> String {
        self.version.replace('-', "~")
    }
}

fn parse_version(text: &str) -> Result<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || ".+-~".contains(c);
    if !text.starts_with(|c: char| c.is_ascii_digit()) || !text.chars().all(is_allowed) {
        bail!("invalid version {text:?}: expected a digit, then letters, digits or any of .+-~");
    }
    Ok(text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(text: &str) -> Result<Options> {
        let args: Vec<String> = text.split(' ').map(str::to_owned).collect();
        Options::parse(&args, &["--extra"], |_, _| Ok(()))
    }

    #[test]
    fn parses_flags() {
        let options = parse("--extra x --version 2.0-rc.1 --compression 0").unwrap();
        assert_eq!((options.package_version().as_str(), options.compression), ("2.0~rc.1", 0));
        let options = parse("--format tar --format deb --format tar").unwrap();
        assert_eq!(options.formats, [Format::Deb, Format::Tar]);
    }

    #[test]
    fn rejects_invalid_flags() {
        for (args, message) in [
            ("--version", "requires a value"),
            ("--version v1", "invalid version"),
            ("--version 1/2", "invalid version"),
            ("--compression 10", "from 0 to 9"),
            ("--format zip", "expected deb, rpm or tar"),
            ("--fast", "got --fast"),
        ] {
            let error = parse(args).unwrap_err().to_string();
            assert!(error.contains(message), "{args}: {error}");
        }
    }
}
