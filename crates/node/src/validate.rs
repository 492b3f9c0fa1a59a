//! `swarmd --validate`: checks a loaded configuration against this host, without side effects.

use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use anyhow::Result;

use crate::config::Config;
use crate::{address, metrics};

/// Checks the files and interfaces that the configuration names, and prints the result.
pub fn run(config: &Config) -> Result<()> {
    let args = &config.args;
    let check = |key: &str, result: Result<(), String>| {
        result.map_err(|reason| config.invalid(key, reason))
    };
    check("state-dir", check_directory(&args.state_dir))?;
    check("run-dir", check_directory(&args.run_dir))?;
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
        check(key, path.as_deref().map_or(Ok(()), check_executable))?;
    }
    let interfaces = address::interface_addrs();
    for (key, text) in args.addresses() {
        check(key, address::parse(text, &interfaces).map(drop).map_err(|e| e.to_string()))?;
    }
    if let Some(file) = &args.metrics_token_file {
        check("metrics-token-file", check_token(file))?;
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
fn check_directory(path: &Path) -> Result<(), String> {
    let is_other = match path.metadata() {
        Ok(metadata) => !metadata.is_dir(),
        Err(error) => error.kind() == ErrorKind::NotADirectory,
    };
    if is_other { Err(format!("{} is not a directory", path.display())) } else { Ok(()) }
}

fn check_executable(path: &Path) -> Result<(), String> {
    match path.metadata() {
        Ok(metadata) if metadata.is_file() && metadata.permissions().mode() & 0o111 != 0 => Ok(()),
        Ok(_) => Err(format!("{} is not an executable file", path.display())),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => Ok(()),
        Err(error) => Err(format!("{}: {error}", path.display())),
    }
}

fn check_token(file: &Path) -> Result<(), String> {
    match std::fs::read_to_string(file) {
        Ok(token) => metrics::check_token(token.trim(), file).map_err(|error| error.to_string()),
        Err(error) if error.kind() == ErrorKind::PermissionDenied => {
            eprintln!("warning: {} was not checked: {error}", file.display());
            Ok(())
        }
        Err(error) => Err(format!("failed to read {}: {error}", file.display())),
    }
}
