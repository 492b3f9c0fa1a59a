//! The publisher's keys. They are in one file, so that a CI system can store them as one secret:
//!
//! - An ECDSA P-256 private key, which signs the manifest.
//! - Its public key and that of a spare key, which the packages and the install script trust.
//! - An OpenPGP key, which signs the RPM packages and the indexes of the repositories.

use std::fs::{self, DirBuilder, OpenOptions};
use std::hash::{BuildHasher, RandomState};
use std::io::Write;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail, ensure};

use crate::process;
use crate::setup::tools;

/// The start of every PEM-encoded P-256 public key: the identifiers of the algorithm and the curve.
const P256_PREFIX: &str = "-----BEGIN PUBLIC KEY-----\nMFkwEwYHKoZIzj0CAQYIKoZIzj0DAQcDQgAE";
/// RHEL 9 and Debian 13 both accept RSA, if it is not combined with SHA-1.
const OPENPGP_ALGORITHM: &str = "rsa3072";
const OPENPGP_DIGEST: &str = "SHA256";
const OPENPGP_USER: &str = "Swarm package signing key";
/// Name of the ECDSA private key in the [`PrivateDir`].
const PRIVATE_KEY_FILE: &str = "private.pem";

/// Keys that are ready for use by `openssl`, `gpg` and `rpmsign`.
#[derive(Debug)]
pub struct Keys {
    dir: PrivateDir,
    /// The trusted public keys in PEM format.
    public_keys: Vec<String>,
    /// Fingerprint of the OpenPGP key that signs.
    fingerprint: String,
}

/// Writes new keys to `keys.pem` in `dir`, and the private half of the spare key to
/// `spare-key.pem`. Fails if either file exists.
pub fn generate(dir: &Path) -> Result<()> {
    tools::install(&["gpg", "openssl"])?;
    let scratch = PrivateDir::create()?;
    let (current, current_public) = scratch.generate_ecdsa_key()?;
    let (spare, spare_public) = scratch.generate_ecdsa_key()?;

    // An expired key would stop the updates of hosts that missed the release which extended it.
    let mut gpg = scratch.gpg();
    gpg.args(["--passphrase", "", "--cert-digest-algo", OPENPGP_DIGEST, "--quick-generate-key"]);
    process::capture(gpg.args([OPENPGP_USER, OPENPGP_ALGORITHM, "sign", "never"]))?;
    let openpgp = process::capture(scratch.gpg().args(["--armor", "--export-secret-keys"]))?;

    let mut builder = DirBuilder::new();
    let created = builder.recursive(true).mode(0o700).create(dir);
    created.with_context(|| format!("failed to create {}", dir.display()))?;
    write_secret(
        &dir.join("keys.pem"),
        &[current, current_public, spare_public, openpgp].concat(),
    )?;
    write_secret(&dir.join("spare-key.pem"), &spare)
}

impl Keys {
    /// Reads a key file. Fails unless it has all three parts, because installed packages could
    /// otherwise not verify the next release.
    pub fn load(path: &Path) -> Result<Self> {
        let text = fs::read_to_string(path)
            .with_context(|| format!("failed to read the keys in {}", path.display()))?;
        tools::install(&["gpg", "openssl"])?;
        Self::parse(&text).with_context(|| format!("invalid keys in {}", path.display()))
    }

    fn parse(text: &str) -> Result<Self> {
        let dir = PrivateDir::create()?;

        let [private_key] = &blocks(text, "PRIVATE KEY")[..] else {
            bail!("expected one PRIVATE KEY: create the file with cargo xtask release keys DIR");
        };
        fs::write(dir.0.join(PRIVATE_KEY_FILE), private_key)?;
        let public_keys = blocks(text, "PUBLIC KEY");
        check_public_keys(&public_keys, &dir.public_key()?)?;

        // The public keys are those of earlier releases, or a successor that hosts should learn.
        let [openpgp_key] = &blocks(text, "PGP PRIVATE KEY BLOCK")[..] else {
            bail!("expected one PGP PRIVATE KEY BLOCK");
        };
        let openpgp_file = dir.0.join("openpgp.asc");
        let other_keys = blocks(text, "PGP PUBLIC KEY BLOCK").concat();
        fs::write(&openpgp_file, format!("{openpgp_key}{other_keys}"))?;
        process::capture(dir.gpg().arg("--import").arg(&openpgp_file))?;

        let listing = process::capture(dir.gpg().args(["--with-colons", "--list-secret-keys"]))?;
        let record = listing.lines().find_map(|line| line.strip_prefix("fpr:"));
        let fingerprint = record.context("gpg found no private key")?.replace(':', "");
        Ok(Self { dir, public_keys, fingerprint })
    }

    /// Returns the content of `release-keys.pem`.
    pub fn public_pem(&self) -> String {
        self.public_keys.concat()
    }

    /// Returns the armored OpenPGP public keys.
    pub fn openpgp_keyring(&self) -> Result<String> {
        process::capture(self.dir.gpg().args(["--armor", "--export"]))
    }

    /// Writes the ECDSA signature of `file` to `FILE.sig`.
    pub fn sign(&self, file: &Path) -> Result<()> {
        let mut openssl = Command::new("openssl");
        openssl.args(["dgst", "-sha256", "-sign"]).arg(self.dir.0.join(PRIVATE_KEY_FILE));
        process::capture(openssl.arg("-out").arg(signature_path(file)).arg(file)).map(drop)
    }

    /// Fails unless `FILE.sig` is a signature of `file` by one of the trusted keys.
    pub fn verify(&self, file: &Path) -> Result<()> {
        let key_file = self.dir.0.join("public.pem");
        for key in &self.public_keys {
            fs::write(&key_file, key)?;
            let mut openssl = Command::new("openssl");
            openssl.args(["dgst", "-sha256", "-verify"]).arg(&key_file);
            if process::succeeds(openssl.arg("-signature").arg(signature_path(file)).arg(file)) {
                return Ok(());
            }
        }
        bail!("{} is not signed by a trusted key", file.display())
    }

    /// Writes an armored OpenPGP signature of `file` to `output`. `mode` is gpg's `--clearsign` or
    /// `--detach-sign`.
    pub fn sign_openpgp(&self, mode: &str, file: &Path, output: &Path) -> Result<()> {
        let mut gpg = self.dir.gpg();
        gpg.args(["--local-user", &self.fingerprint, "--digest-algo", OPENPGP_DIGEST, "--armor"]);
        process::capture(gpg.arg("--output").arg(output).arg(mode).arg(file)).map(drop)
    }

    /// Adds an OpenPGP signature to the header of an RPM package.
    pub fn sign_rpm(&self, package: &Path) -> Result<()> {
        let mut rpmsign = Command::new("rpmsign");
        for definition in [
            // Debian's default is /usr/bin/gpg2, which does not exist.
            "__gpg /usr/bin/gpg".to_owned(),
            format!("_gpg_path {}", self.dir.0.display()),
            format!("_gpg_name {}", self.fingerprint),
            format!("_gpg_digest_algo {OPENPGP_DIGEST}"),
        ] {
            rpmsign.arg("--define").arg(definition);
        }
        process::capture(rpmsign.arg("--addsign").arg(package)).map(drop)
    }
}

/// A temporary directory that only this user can read. It is also the home directory of `gpg`, so
/// the user's own keyring is never used.
#[derive(Debug)]
struct PrivateDir(PathBuf);

impl PrivateDir {
    fn create() -> Result<Self> {
        let name = format!("xtask-keys-{:x}", RandomState::new().hash_one(()));
        let path = std::env::temp_dir().join(name);
        let created = DirBuilder::new().mode(0o700).create(&path);
        created.with_context(|| format!("failed to create {}", path.display()))?;
        Ok(Self(path))
    }

    fn gpg(&self) -> Command {
        let mut gpg = Command::new("gpg");
        gpg.arg("--homedir").arg(&self.0).args(["--batch", "--quiet"]);
        gpg
    }

    /// Replaces [`PRIVATE_KEY_FILE`], and returns the new private and public key.
    fn generate_ecdsa_key(&self) -> Result<(String, String)> {
        let args = ["genpkey", "-algorithm", "EC", "-pkeyopt", "ec_paramgen_curve:P-256"];
        let private_key = process::capture(Command::new("openssl").args(args))?;
        fs::write(self.0.join(PRIVATE_KEY_FILE), &private_key)?;
        Ok((private_key, self.public_key()?))
    }

    /// Returns the public half of [`PRIVATE_KEY_FILE`].
    fn public_key(&self) -> Result<String> {
        let mut openssl = Command::new("openssl");
        process::capture(
            openssl.args(["pkey", "-pubout", "-in"]).arg(self.0.join(PRIVATE_KEY_FILE)),
        )
    }
}

impl Drop for PrivateDir {
    fn drop(&mut self) {
        // gpg starts an agent, which holds the private key in memory.
        let mut gpgconf = Command::new("gpgconf");
        process::succeeds(gpgconf.arg("--homedir").arg(&self.0).args(["--kill", "gpg-agent"]));
        let _ = fs::remove_dir_all(&self.0);
    }
}

fn signature_path(file: &Path) -> PathBuf {
    file.with_added_extension("sig")
}

fn write_secret(path: &Path, text: &str) -> Result<()> {
    let file = OpenOptions::new().write(true).create_new(true).mode(0o600).open(path);
    let written = file.and_then(|mut file| file.write_all(text.as_bytes()));
    written.with_context(|| format!("failed to create {}", path.display()))?;
    println!("wrote {}", path.display());
    Ok(())
}

/// Returns the PEM or OpenPGP blocks with a label, including their first and last lines.
fn blocks(text: &str, label: &str) -> Vec<String> {
    let begin = format!("-----BEGIN {label}-----");
    let end = format!("-----END {label}-----");

    let mut blocks = Vec::new();
    for rest in text.replace('\r', "").split(&begin).skip(1) {
        if let Some((body, _)) = rest.split_once(&end) {
            blocks.push(format!("{begin}{body}{end}\n"));
        }
    }
    blocks
}

fn check_public_keys(keys: &[String], current: &str) -> Result<()> {
    ensure!(keys.iter().all(|key| key.starts_with(P256_PREFIX)), "expected only P-256 keys");
    ensure!(keys.iter().any(|key| key == current), "no PUBLIC KEY belongs to the PRIVATE KEY");
    ensure!(keys.iter().any(|key| key != current), "expected the PUBLIC KEY of a spare key");
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn selects_blocks_by_label() {
        let block = |label: &str| format!("-----BEGIN {label}-----\na\n-----END {label}-----\n");
        let text = [block("PRIVATE KEY"), block("PUBLIC KEY"), block("PGP PUBLIC KEY BLOCK")];

        assert_eq!(
            blocks(&text.concat().replace('\n', "\r\n"), "PUBLIC KEY"),
            [block("PUBLIC KEY")]
        );
    }

    #[test]
    fn requires_current_and_spare_key() {
        let check = |names: &[&str]| {
            let keys: Vec<String> =
                names.iter().map(|name| format!("{P256_PREFIX}{name}")).collect();
            check_public_keys(&keys, &format!("{P256_PREFIX}current")).is_ok()
        };

        assert!(check(&["spare", "current"]));
        assert!(!check(&["current", "current"]));
        assert!(!check(&["spare", "other"]));
    }
}
