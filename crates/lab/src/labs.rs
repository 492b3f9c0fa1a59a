//! Manages the labs on this machine. Each lab has a directory under a common root.

use std::fs;
use std::path::{Path, PathBuf};

use rustix::thread::{CapabilitySet, capabilities};

use crate::daemon;
use crate::error::LabError;
use crate::lab::Lab;
use crate::layout::Layout;
use crate::lock;
use crate::network;
use crate::progress::ProgressCallback;
use crate::record::{LabRecord, RECORD_FILE, lab_names, validate_name};
use crate::removal;
use crate::site::Site;
use crate::subnet;

/// Environment variable that overrides the lab root directory.
pub const ROOT_ENV_VAR: &str = "SWARM_LAB_ROOT";

/// Default lab root directory.
const DEFAULT_ROOT: &str = "/var/lib/swarm-lab";

/// Path locked during subnet allocation, because subnets must be unique across all lab roots.
/// Locking an existing directory avoids leaving a lock file behind.
const SUBNET_LOCK_PATH: &str = "/run";

/// Options for creating a lab.
#[derive(Debug, Clone)]
pub struct LabOptions {
    /// Lab name: 1 to 32 lowercase letters, digits and dashes.
    pub name: String,
    /// Number of managers, named `m1`, `m2`, … (maximum 90).
    pub managers: u8,
    /// Number of workers, named `w1`, `w2`, … (maximum 153).
    pub workers: u8,
    /// Absolute path to the `swarmd` binary.
    pub swarmd: PathBuf,
    /// Absolute path to a release archive. Each host installs it, and runs that instead of
    /// `swarmd`.
    pub archive: Option<PathBuf>,
    /// Additional daemon arguments, appended to the arguments set by the lab.
    pub arguments: Vec<String>,
    /// Absolute path to the `swarmctl` binary, which reboots hosts and delays packets.
    pub swarmctl: PathBuf,
    /// The hosts that are not directly on the lab subnet with only an IPv4 address.
    pub sites: Vec<Site>,
    /// Size of a separate disk for each host. By default, hosts use the machine's disk.
    pub disk_size_mib: Option<u32>,
}

impl LabOptions {
    /// Adds the hosts and sites that `record` does not have yet.
    fn extend(&self, record: &mut LabRecord) -> Result<(), LabError> {
        record.swarmd.clone_from(&self.swarmd);
        if self.archive.is_some() {
            record.archive.clone_from(&self.archive);
        }
        record.swarmctl.clone_from(&self.swarmctl);
        record.arguments.clone_from(&self.arguments);

        let existing_hosts = record.hosts.len();
        if existing_hosts == 0 {
            record.disk_size_mib = self.disk_size_mib;
        } else if self.disk_size_mib.is_some() && self.disk_size_mib != record.disk_size_mib {
            let message = "cannot change the disks of existing hosts: remove the lab first";
            return Err(LabError::Invalid(message.into()));
        }

        record.add_hosts_up_to(self.managers, self.workers)?;
        record.add_sites(&self.sites, existing_hosts)
    }
}

/// Collection of labs under a root directory.
#[derive(Debug, Clone)]
pub struct Labs {
    root: PathBuf,
}

impl Default for Labs {
    /// Uses the directory specified by [`ROOT_ENV_VAR`], or `/var/lib/swarm-lab` if unset.
    fn default() -> Self {
        let root = std::env::var_os(ROOT_ENV_VAR).map_or(DEFAULT_ROOT.into(), PathBuf::from);
        Self { root }
    }
}

impl Labs {
    /// Uses `root` as the lab root directory.
    pub fn with_root(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// Creates a lab, or repairs and extends an existing lab with the same name. On success, every
    /// host is up and running `swarmd`. Safe to call concurrently from multiple processes. After a
    /// failure, retry or clean up with [`Labs::remove`].
    pub fn create(
        &self,
        options: &LabOptions,
        progress: ProgressCallback<'_>,
    ) -> Result<Lab, LabError> {
        validate_name(&options.name)?;
        check_privileges()?;
        crate::tool::check_installed()?;

        fs::create_dir_all(&self.root).map_err(LabError::with_path("create", &self.root))?;
        let layout = self.layout(&options.name)?;
        if layout.dir.starts_with("/run") || layout.dir.starts_with("/var/run") {
            return Err(LabError::Invalid(format!(
                "invalid lab root {}: must not be under /run, which is private to each host",
                self.root.display()
            )));
        }

        let guard = loop {
            // Retry if a concurrent command removes the directory before it is locked.
            fs::create_dir_all(&layout.dir).map_err(LabError::with_path("create", &layout.dir))?;
            if let Some(guard) = lock::lock_lab(&layout, &options.name, progress)? {
                break guard;
            }
        };

        let lab = Lab::new(layout.clone(), self.prepare_record(&layout, options)?);
        lab.create_missing(progress)?;
        drop(guard);
        Ok(lab)
    }

    /// Writes the record for a new lab, or adds hosts to an existing record, before any other
    /// resource is created. The caller must hold the lab lock.
    fn prepare_record(&self, layout: &Layout, options: &LabOptions) -> Result<LabRecord, LabError> {
        if layout.dir.join(RECORD_FILE).exists() {
            Self::extend_record(layout, options)
        } else {
            self.create_record(layout, options)
        }
    }

    /// Applies `options` to the record of an existing lab.
    fn extend_record(layout: &Layout, options: &LabOptions) -> Result<LabRecord, LabError> {
        let mut record = LabRecord::load(&layout.dir)?;
        options.extend(&mut record)?;

        daemon::validate(&record, layout)?;
        record.save(&layout.dir)?;
        Ok(record)
    }

    /// Allocates a subnet for a new lab, writes its record and creates its network.
    fn create_record(&self, layout: &Layout, options: &LabOptions) -> Result<LabRecord, LabError> {
        // Validate the options with a placeholder subnet before allocating a real one.
        let placeholder = std::net::Ipv4Addr::UNSPECIFIED.into();
        let mut record =
            LabRecord::new(&options.name, placeholder, &options.swarmd, &options.arguments);
        let validation =
            options.extend(&mut record).and_then(|()| daemon::validate(&record, layout));
        if let Err(error) = validation {
            // Best-effort cleanup of the empty directory.
            let _ = fs::remove_dir(&layout.dir);
            return Err(error);
        }

        // A lab under another root can see that a subnet is taken only in the machine's routing
        // table, so the lock is held until the network exists.
        let _guard = lock::acquire(Path::new(SUBNET_LOCK_PATH), || ())?;
        let subnet = self.free_subnet(layout)?;

        let mut record = LabRecord::new(&options.name, subnet, &options.swarmd, &options.arguments);
        options.extend(&mut record)?;
        record.save(&layout.dir)?;

        crate::lab::create_network(layout, &record)?;
        Ok(record)
    }

    fn free_subnet(&self, layout: &Layout) -> Result<ipnet::Ipv4Net, LabError> {
        let mut used = network::routes()?;
        // Stopped labs, for example after a reboot, keep their subnets reserved.
        used.extend(self.records()?.into_iter().map(|record| record.subnet));

        subnet::choose(layout.subnet_seed(), &used).ok_or_else(subnet::exhausted)
    }

    /// Opens an existing lab, regardless of its state. Returns [`LabError::NoSuchLab`] if it does
    /// not exist, or [`LabError::Record`] if its record is unreadable.
    pub fn open(&self, name: &str) -> Result<Lab, LabError> {
        validate_name(name)?;

        let layout = self.layout(name).map_err(|_| LabError::NoSuchLab(name.to_owned()))?;
        if !layout.dir.join(RECORD_FILE).exists() {
            return Err(LabError::NoSuchLab(name.to_owned()));
        }

        let record = LabRecord::load(&layout.dir)?;
        Ok(Lab::new(layout, record))
    }

    /// Returns the names of all labs, including incomplete ones.
    pub fn list(&self) -> Result<Vec<String>, LabError> {
        lab_names(&self.root)
    }

    /// Removes a lab and its processes, links, namespaces, mounts, cgroups and files. Works even if
    /// the record is corrupt.
    pub fn remove(&self, name: &str, progress: ProgressCallback<'_>) -> Result<(), LabError> {
        validate_name(name)?;
        if matches!(self.root.join(name).try_exists(), Ok(false)) {
            return Err(LabError::NoSuchLab(name.to_owned()));
        }
        check_privileges()?;

        let layout = self.layout(name).map_err(|_| LabError::NoSuchLab(name.to_owned()))?;
        let Some(_guard) = lock::lock_lab(&layout, name, progress)? else {
            return Err(LabError::NoSuchLab(name.to_owned()));
        };
        removal::remove(&layout, name, progress)?;

        // Remove the root directory if this was the last lab; fails otherwise.
        let _ = fs::remove_dir(&self.root);
        Ok(())
    }

    fn records(&self) -> Result<Vec<LabRecord>, LabError> {
        let names = self.list()?;
        // Labs without a readable record do not reserve a subnet.
        Ok(names.iter().filter_map(|name| LabRecord::load(&self.root.join(name)).ok()).collect())
    }

    fn layout(&self, name: &str) -> Result<Layout, LabError> {
        let root = self.root.canonicalize().map_err(LabError::with_path("find", &self.root))?;
        let is_default = root == Path::new(DEFAULT_ROOT);
        Ok(Layout::new(&root, name, is_default))
    }
}

/// Fails unless this process can create namespaces, links and mounts.
fn check_privileges() -> Result<(), LabError> {
    if !nix::unistd::geteuid().is_root() {
        return Err(LabError::NotRoot);
    }

    // Root in an ordinary container lacks both.
    let required = CapabilitySet::SYS_ADMIN | CapabilitySet::NET_ADMIN;
    if capabilities(None).is_ok_and(|sets| !sets.effective.contains(required)) {
        return Err(LabError::MissingCapabilities);
    }
    Ok(())
}
