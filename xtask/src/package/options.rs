//! Command-line options shared by `cargo xtask package` and `cargo xtask release`.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail, ensure};

use super::keys::Keys;

/// Default gzip level. Level 9 is several times slower for little gain.
const COMPRESSION_LEVEL: u8 = 6;
/// The maintainer of packages that are not published. dpkg requires an address.
const LOCAL_MAINTAINER: &str = "The swarm authors <swarm@localhost>";
const SHARED_FLAGS: [&str; 7] = [
    "--compression",
    "--format",
    "--keys",
    "--maintainer",
    "--oldest-compatible",
    "--output",
    "--version",
];

/// A package format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Format {
    Deb,
    Rpm,
    Tar,
    /// The container image.
    Image,
}

impl Format {
    pub const ALL: [Self; 4] = [Self::Deb, Self::Rpm, Self::Tar, Self::Image];

    /// Returns the program that builds this format.
    pub fn tool(self) -> &'static str {
        match self {
            Self::Deb => "dpkg-deb",
            Self::Rpm => "rpmbuild",
            Self::Tar => "tar",
            Self::Image => "apt-get",
        }
    }

    /// Returns the Debian package that provides [`Self::tool`].
    pub fn tool_package(self) -> &'static str {
        match self {
            Self::Deb => "dpkg",
            Self::Rpm => "rpm",
            Self::Tar => "tar",
            Self::Image => "apt",
        }
    }

    fn parse(name: &str) -> Result<Self> {
        match name {
            "deb" => Ok(Self::Deb),
            "rpm" => Ok(Self::Rpm),
            "tar" => Ok(Self::Tar),
            "image" => Ok(Self::Image),
            _ => bail!("unknown format {name:?}: expected deb, rpm, tar or image"),
        }
    }
}

/// Options that control how packages are built.
#[derive(Debug)]
pub struct Options {
    pub output: Option<PathBuf>,
    pub version: String,
    /// The compression level from 1 to 9, or 0 for uncompressed deb and rpm packages.
    pub compression: u8,
    /// The formats to build. If none was specified, the command chooses.
    pub formats: Vec<Format>,
    /// Without keys, the packages are unsigned and trust no release.
    pub keys: Option<Keys>,
    /// Overrides the default of [`Self::oldest_compatible_version`].
    pub oldest_compatible: Option<String>,
    /// A name and an email address in angle brackets.
    pub maintainer: String,
    /// The site from which the install script downloads by default.
    pub site_url: Option<String>,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            output: None,
            version: env!("CARGO_PKG_VERSION").into(),
            compression: COMPRESSION_LEVEL,
            formats: Vec::new(),
            keys: None,
            oldest_compatible: None,
            maintainer: LOCAL_MAINTAINER.into(),
            site_url: None,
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
        for_each_flag(args, &flags, |flag, value| {
            match flag {
                "--output" => options.output = Some(value.into()),
                "--version" => options.version = parse_version(value)?,
                "--oldest-compatible" => options.oldest_compatible = Some(value.to_owned()),
                "--format" => options.formats.push(Format::parse(value)?),
                "--keys" => options.keys = Some(Keys::load(Path::new(value))?),
                "--maintainer" => options.maintainer = parse_maintainer(value)?,
                "--compression" => {
                    let level = value.parse().ok().filter(|level: &u8| *level <= 9);
                    options.compression =
                        level.context("--compression must be a level from 0 to 9")?;
                }
                _ => handle_extra(flag, value)?,
            }
            Ok(())
        })?;

        // Invalid versions in a manifest should not be discovered after the build.
        if options.keys.is_some() {
            options.oldest_compatible_version()?;
        } else {
            ensure!(options.oldest_compatible.is_none(), "--oldest-compatible requires --keys");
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

    /// Returns the oldest version that can be upgraded to this one: by default, the first release
    /// of the previous minor version. Fails if a node could not parse either version.
    pub fn oldest_compatible_version(&self) -> Result<String> {
        let version = semantic_version(&self.version)?;
        if let Some(oldest) = &self.oldest_compatible {
            ensure!(
                semantic_version(oldest)? <= version,
                "--oldest-compatible exceeds the version"
            );
            return Ok(oldest.clone());
        }

        let [major, minor, _] = version;
        ensure!(minor > 0, "the first release of a major version requires --oldest-compatible");
        Ok(format!("{major}.{}.0", minor - 1))
    }
}

/// Calls `handle` with each flag and its value. Fails if one is not among the `flags`.
pub fn for_each_flag(
    args: &[String],
    flags: &[&str],
    mut handle: impl FnMut(&str, &str) -> Result<()>,
) -> Result<()> {
    let mut args = args.iter().map(String::as_str);
    while let Some(flag) = args.next() {
        if !flags.contains(&flag) {
            bail!("expected one of {}, but got {flag}", flags.join(", "));
        }
        let value = args.next().with_context(|| format!("{flag} requires a value"))?;
        handle(flag, value)?;
    }
    Ok(())
}

/// Returns the numbers of `MAJOR.MINOR.PATCH`, or `None` for anything else, such as a pre-release.
pub fn stable_version(text: &str) -> Option<[u64; 3]> {
    let numbers: Vec<u64> = text.split('.').map(parse_number).collect::<Option<_>>()?;
    numbers.try_into().ok()
}

/// Parses a number without a sign or leading zeros.
fn parse_number(text: &str) -> Option<u64> {
    text.parse().ok().filter(|number: &u64| number.to_string() == text)
}

/// Returns the numbers of a version that may have a suffix such as `-rc.1`.
fn semantic_version(text: &str) -> Result<[u64; 3]> {
    let is_identifier = |part: &str| {
        let is_word = part.chars().all(|c| c.is_ascii_alphanumeric())
            && part.starts_with(|c: char| c.is_ascii_alphabetic());
        is_word || parse_number(part).is_some()
    };
    let numbers = match text.split_once('-') {
        Some((numbers, suffix)) if suffix.split('.').all(is_identifier) => numbers,
        _ => text,
    };
    stable_version(numbers).with_context(|| {
        format!(
            "invalid version {text:?}: a signed release requires one such as 1.2.3 or 1.2.3-rc.1"
        )
    })
}

fn parse_maintainer(text: &str) -> Result<String> {
    let has_address = text.contains(" <") && text.contains('@') && text.ends_with('>');
    if !has_address || text.contains(char::is_control) {
        bail!("invalid --maintainer {text:?}: expected NAME <EMAIL>");
    }
    Ok(text.to_owned())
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
    fn derives_oldest_compatible_version() {
        let oldest = |version: &str, given: Option<&str>| {
            let oldest_compatible = given.map(str::to_owned);
            let options =
                Options { version: version.into(), oldest_compatible, ..Options::default() };
            options.oldest_compatible_version().ok()
        };

        assert_eq!(oldest("0.10.2", None).unwrap(), "0.9.0");
        assert_eq!(oldest("1.2.0-rc.1", None).unwrap(), "1.1.0");
        assert_eq!(oldest("1.0.0", Some("0.9.1")).unwrap(), "0.9.1");
        assert_eq!(oldest("1.1.0", Some("1.2.0")), None);
        for version in ["1.0.0", "1.2", "1.02.0", "1.2.0-", "1.2.0~rc", "1.2.0-rc.01"] {
            assert_eq!(oldest(version, None), None, "{version}");
        }
    }

    #[test]
    fn rejects_invalid_flags() {
        for (args, message) in [
            ("--version", "requires a value"),
            ("--version v1", "invalid version"),
            ("--version 1/2", "invalid version"),
            ("--compression 10", "from 0 to 9"),
            ("--format zip", "expected deb, rpm, tar or image"),
            ("--maintainer me", "expected NAME <EMAIL>"),
            ("--oldest-compatible 1.0.0", "requires --keys"),
            ("--fast", "got --fast"),
        ] {
            let error = parse(args).unwrap_err().to_string();
            assert!(error.contains(message), "{args}: {error}");
        }
    }
}
