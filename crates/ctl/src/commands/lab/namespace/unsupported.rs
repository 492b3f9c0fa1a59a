//! The namespace driver on macOS and Windows, where it has no labs and cannot create any. The module
//! for Linux documents each item.

use anyhow::{Result, bail};
use clap::Args;
use swarm_lab::LabError;

use super::driver::AnyLab;

#[derive(Args, Debug)]
pub struct NamespaceFlags {}

impl NamespaceFlags {
    pub fn check_unset(&self, _managers: u8, _workers: u8) -> Result<()> {
        Ok(())
    }

    pub async fn up(&self, _name: &str, _managers: u8, _workers: u8) -> Result<()> {
        bail!("the namespace driver requires Linux: use --driver docker")
    }
}

pub fn list() -> Result<Vec<String>, LabError> {
    Ok(Vec::new())
}

pub fn open(name: &str) -> Result<Box<dyn AnyLab>, LabError> {
    Err(LabError::NoSuchLab(name.to_owned()))
}

pub fn remove(name: &str) -> Result<(), LabError> {
    Err(LabError::NoSuchLab(name.to_owned()))
}
