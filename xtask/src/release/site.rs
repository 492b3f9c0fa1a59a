//! The download site: static files that any web server can serve.
//!
//! Each release is an immutable directory, `releases/VERSION`. The apt and dnf repositories are
//! indexes that point into those directories, so they offer every version without copying it. All
//! files outside `releases` are derived, and [`index`] replaces them.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::architecture::Architecture;
use crate::package::keys::Keys;
use crate::package::manifest::{self, Manifest, SCRIPT_FILE};
use crate::package::options::stable_version;
use crate::package::{KEYRING_FILE, KEYRING_PATH};
use crate::setup::tools;
use crate::{process, workspace};

/// Directory of the releases, relative to the site.
pub const RELEASES_DIR: &str = "releases";
const APT_SUITE: &str = "stable";

/// The settings of the publisher. A file that needs a missing setting is omitted.
#[derive(Debug, Default)]
pub struct Settings {
    /// The address at which the site is served, without a trailing slash.
    pub url: Option<String>,
    /// A `mailto:` or `https:` URI for vulnerability reports.
    pub security_contact: Option<String>,
}

impl Settings {
    /// Applies `--site-url` or `--security-contact`.
    pub fn set(&mut self, flag: &str, value: &str) -> Result<()> {
        match flag {
            "--site-url" => self.url = Some(parse_url(value)?),
            _ => self.security_contact = Some(parse_contact(value)?),
        }
        Ok(())
    }
}

/// Rejects special characters, because the URL becomes part of a shell script.
fn parse_url(text: &str) -> Result<String> {
    let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-._~:/%[]".contains(c);
    let has_scheme = text.starts_with("https://") || text.starts_with("http://");
    if !has_scheme || !text.chars().all(is_allowed) {
        bail!("invalid --site-url {text:?}: expected an HTTP(S) URL without a query");
    }
    Ok(text.trim_end_matches('/').to_owned())
}

fn parse_contact(text: &str) -> Result<String> {
    let has_scheme = text.starts_with("mailto:") || text.starts_with("https://");
    if !has_scheme || text.contains(char::is_whitespace) {
        bail!("invalid --security-contact {text:?}: expected a mailto: or https:// URI");
    }
    Ok(text.to_owned())
}

/// Writes and signs the repositories of `site`, an absolute path. Fails without changes if a
/// release was modified, because the new signatures would otherwise vouch for it.
pub fn index(site: &Path, keys: &Keys, settings: &Settings) -> Result<()> {
    let releases = stable_releases(site, keys)?;
    let Some(latest) = releases.last() else {
        println!("release: the site has only pre-releases, which the repositories omit");
        return Ok(());
    };

    write_apt_repository(site, &releases, keys)?;
    write_dnf_repository(site, &releases, keys)?;

    fs::write(site.join(KEYRING_FILE), keys.openpgp_keyring()?)?;
    fs::write(site.join("release-keys.pem"), keys.public_pem())?;
    let script = site.join(RELEASES_DIR).join(&latest.version).join(SCRIPT_FILE);
    fs::copy(script, site.join(SCRIPT_FILE)).context("failed to copy the install script")?;

    match &settings.url {
        Some(url) => write_client_configuration(site, url)?,
        None => {
            println!("release: without --site-url, swarm.sources and swarm.repo are not written")
        }
    }
    match &settings.security_contact {
        Some(contact) => write_security_contact(site, contact)?,
        None => println!("release: without --security-contact, security.txt is not written"),
    }

    let versions: Vec<&str> = releases.iter().map(|release| release.version.as_str()).collect();
    println!("release: {} offers {}", site.display(), versions.join(", "));
    Ok(())
}

/// Returns the verified manifests, oldest first. Pre-releases are left out, because `apt upgrade`
/// would install them.
fn stable_releases(site: &Path, keys: &Keys) -> Result<Vec<Manifest>> {
    let dir = site.join(RELEASES_DIR);
    let mut releases = Vec::new();
    for entry in fs::read_dir(&dir).with_context(|| format!("failed to list {}", dir.display()))? {
        let path = entry?.path();
        let manifest = manifest::read_verified(&path, keys)
            .with_context(|| format!("restore or remove {}", path.display()))?;
        let version = &manifest.version;
        ensure!(path.ends_with(version), "{} contains version {version}", path.display());

        if stable_version(version).is_some() {
            releases.push(manifest);
        }
    }

    releases.sort_by_key(|release| stable_version(&release.version));
    Ok(releases)
}

/// Returns the paths of the packages of a format and architecture, relative to the site.
fn packages(releases: &[Manifest], format: &str, architecture: Architecture) -> Vec<PathBuf> {
    let architecture = Some(architecture.to_string());
    let mut paths = Vec::new();
    for release in releases {
        for file in &release.files {
            if file.format == format && file.architecture == architecture {
                paths.push(Path::new(RELEASES_DIR).join(&release.version).join(&file.name));
            }
        }
    }
    paths
}

fn write_apt_repository(site: &Path, releases: &[Manifest], keys: &Keys) -> Result<()> {
    tools::install(&["apt-ftparchive"])?;
    let suite_dir = site.join("dists").join(APT_SUITE);
    workspace::create_empty_dir(&suite_dir)?;

    for architecture in Architecture::ALL {
        let mut list = String::new();
        for package in packages(releases, "deb", architecture) {
            let mut scan = Command::new("apt-ftparchive");
            list += &process::capture(scan.arg("packages").arg(package).current_dir(site))?;
        }

        let dir = suite_dir.join(format!("main/binary-{}", architecture.debian_name()));
        fs::create_dir_all(&dir)?;
        fs::write(dir.join("Packages"), list)?;
    }

    let architectures = Architecture::ALL.map(Architecture::debian_name).join(" ");
    let mut describe = Command::new("apt-ftparchive");
    for (field, value) in [
        ("Origin", "Swarm"),
        ("Label", "Swarm"),
        ("Suite", APT_SUITE),
        ("Codename", APT_SUITE),
        ("Components", "main"),
        ("Architectures", architectures.as_str()),
    ] {
        describe.arg("-o").arg(format!("APT::FTPArchive::Release::{field}={value}"));
    }
    let text = process::capture(describe.arg("release").arg(&suite_dir))?;

    let release = suite_dir.join("Release");
    fs::write(&release, text)?;
    keys.sign_openpgp("--detach-sign", &release, &suite_dir.join("Release.gpg"))?;
    keys.sign_openpgp("--clearsign", &release, &suite_dir.join("InRelease"))
}

fn write_dnf_repository(site: &Path, releases: &[Manifest], keys: &Keys) -> Result<()> {
    tools::install(&["createrepo_c"])?;
    let metadata_dir = site.join("repodata");
    workspace::create_empty_dir(&metadata_dir)?;

    // Without a list, createrepo_c would also index files that no manifest covers.
    let mut list = String::new();
    for architecture in Architecture::ALL {
        for package in packages(releases, "rpm", architecture) {
            list += &format!("{}\n", package.display());
        }
    }
    let list_file = site.join(".rpm-list");
    fs::write(&list_file, list)?;

    let mut createrepo = Command::new("createrepo_c");
    createrepo.args(["--quiet", "--no-database", "--pkglist"]).arg(&list_file).arg(site);
    let created = process::capture(&mut createrepo);
    fs::remove_file(list_file)?;
    created?;

    let index = metadata_dir.join("repomd.xml");
    keys.sign_openpgp("--detach-sign", &index, &index.with_added_extension("asc"))
}

/// Writes the files that add the repositories to apt and dnf.
fn write_client_configuration(site: &Path, url: &str) -> Result<()> {
    let sources = format!(
        "Types: deb\nURIs: {url}\nSuites: {APT_SUITE}\nComponents: main\nSigned-By: /usr/{KEYRING_PATH}\n"
    );
    fs::write(site.join("swarm.sources"), sources)?;

    // With a URL as `gpgkey`, `dnf --assumeyes` would import any key that the site offers.
    let repo = format!(
        "[swarm]\nname=Swarm\nbaseurl={url}\ngpgcheck=1\nrepo_gpgcheck=1\ngpgkey=file:///usr/{KEYRING_PATH}\n"
    );
    fs::write(site.join("swarm.repo"), repo)?;
    Ok(())
}

/// Writes the file of RFC 9116, which must expire within a year.
fn write_security_contact(site: &Path, contact: &str) -> Result<()> {
    let expiry = process::capture(Command::new("date").args(["-u", "-d", "364 days", "+%FT%TZ"]))?;
    let dir = site.join(".well-known");
    fs::create_dir_all(&dir)?;
    fs::write(dir.join("security.txt"), format!("Contact: {contact}\nExpires: {expiry}"))?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn validates_settings() {
        assert_eq!(parse_url("https://example.com/swarm/").unwrap(), "https://example.com/swarm");
        for url in ["", "example.com", "https://example.com/'a", "https://example.com/$a"] {
            assert!(parse_url(url).is_err(), "{url}");
        }

        assert!(parse_contact("mailto:security@example.com").is_ok());
        for contact in ["", "security@example.com", "mailto:a\nExpires: never"] {
            assert!(parse_contact(contact).is_err(), "{contact}");
        }
    }
}
