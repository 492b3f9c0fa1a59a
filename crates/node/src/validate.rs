//! `swarmd --validate`: checks a loaded configuration against this host, without side effects.

use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use anyhow::Result;

use crate::config::Config;
use crate::{address, metrics};

/// Error returned for a path in the configuration that the daemon could not use.
#[derive(Debug, thiserror::Error)]
enum PathError {
    #[error("{} is not a directory", .0.display())]
    NotDirectory(PathBuf),
    #[error("{} is not an executable file", .0.display())]
    NotExecutable(PathBuf),
    #[error("{}: {error}", path.display())]
    Inspect { path: PathBuf, error: io::Error },
    #[error("failed to read {}: {error}", path.display())]
    Read { path: PathBuf, error: io::Error },
    #[error(transparent)]
    Token(anyhow::Error),
}

/// Checks the files and interfaces that the configuration names, and prints the result.
pub fn run(config: &Config) -> Result<()> {
    let args = &config.args;
    config.check("state-dir", check_directory(&args.state_dir))?;
    config.check("run-dir", check_directory(&args.run_dir))?;

    let programs = [
        ("shim-path", &args.shim_path),
        ("wireguard-path", &args.wireguard_path),
        ("dns-path", &args.dns_path),
        ("proxy-path", &args.proxy_path),
        ("sockets-path", &args.sockets_path),
        ("volume-path", &args.volume_path),
        ("stack-path", &args.stack_path),
    ];
    for (key, path) in programs {
        if let Some(path) = path {
            config.check(key, check_executable(path))?;
        }
    }

    let interfaces = address::interface_addrs();
    for (key, text) in args.addresses() {
        config.check(key, address::parse(text, &interfaces))?;
    }
    if let Some(file) = &args.metrics_token_file {
        config.check("metrics-token-file", check_token(file))?;
    }

    for key in &config.overridden {
        eprintln!("warning: a flag or an environment variable overrides the key {key}");
    }
    match &config.file {
        Some(file) => println!("configuration OK: {}", file.display()),
        None => println!("configuration OK: no configuration file"),
    }
    Ok(())
}

/// Accepts a path that is a directory or that the daemon can create.
fn check_directory(path: &Path) -> Result<(), PathError> {
    let is_obstructed = match path.metadata() {
        Ok(metadata) => !metadata.is_dir(),
        Err(error) => error.kind() == ErrorKind::NotADirectory,
    };
    if is_obstructed { Err(PathError::NotDirectory(path.to_owned())) } else { Ok(()) }
}

fn check_executable(path: &Path) -> Result<(), PathError> {
    match path.metadata() {
        Ok(metadata) if metadata.is_file() && metadata.permissions().mode() & 0o111 != 0 => Ok(()),
        Ok(_) => Err(PathError::NotExecutable(path.to_owned())),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        Err(error) => Err(PathError::Inspect { path: path.to_owned(), error }),
    }
}

fn check_token(file: &Path) -> Result<(), PathError> {
    match std::fs::read(file).and_then(|data| Ok(swarm_text::decode(&data)?)) {
        Ok(token) => metrics::check_token(token.trim(), file).map_err(PathError::Token),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            eprintln!("warning: {} was not checked: {error}", file.display());
            Ok(())
        }
        Err(error) => Err(PathError::Read { path: file.to_owned(), error }),
    }
}
