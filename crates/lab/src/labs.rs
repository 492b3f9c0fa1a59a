//! All labs of this machine. Each has a folder under a common root.

use std::fs;
use std::path::{Path, PathBuf};

use crate::daemon;
use crate::error::LabError;
use crate::lab::Lab;
use crate::layout::Layout;
use crate::lock;
use crate::network;
use crate::progress::Progress;
use crate::record::{RECORD_FILE, Record, validate_name};
use crate::removal;
use crate::subnet;

/// The environment variable that names another folder for labs.
pub const ROOT_ENV_VAR: &str = "SWARM_LAB_ROOT";

/// Where labs are kept otherwise.
const DEFAULT_ROOT: &str = "/var/lib/swarm-lab";

/// Locked while a lab chooses its addresses, which must be unique on the machine, whatever the root. This folder always exists,
/// so the lock leaves no file behind.
const ADDRESS_LOCK: &str = "/run";

/// The properties of a lab.
#[derive(Debug, Clone)]
pub struct LabOptions {
    /// 1 to 32 lower-case letters, digits and dashes.
    pub name: String,
    /// Hosts `m1`, `m2`, … (at most 90).
    pub managers: u8,
    /// Hosts `w1`, `w2`, … (at most 153).
    pub workers: u8,
    /// Absolute path of the daemon every host runs.
    pub swarmd: PathBuf,
    /// Arguments of the daemon after those the lab gives.
    pub arguments: Vec<String>,
}

/// The folder of all labs.
#[derive(Debug, Clone)]
pub struct Labs {
    root: PathBuf,
}

impl Default for Labs {
    /// The folder named by [`ROOT_VARIABLE`], or `/var/lib/swarm-lab`.
    fn default() -> Self {
        let root = std::env::var_os(ROOT_ENV_VAR).map_or(DEFAULT_ROOT.into(), PathBuf::from);
        Self { root }
    }
}

impl Labs {
    /// Labs in a folder of the caller's.
    pub fn with_root(root: &Path) -> Self {
        Self { root: root.to_owned() }
    }

    /// Makes a lab, or completes and extends the one with this name. Afterwards every host is up and runs `swarmd`. Several
    /// processes may call this at once. After a failure it can be repeated, or [`Labs::remove`] removes what was made.
    pub fn create(&self, options: &LabOptions, progress: Progress<'_>) -> Result<Lab, LabError> {
        validate_name(&options.name)?;
        if !nix::unistd::geteuid().is_root() {
            return Err(LabError::NotRoot);
        }
        fs::create_dir_all(&self.root).map_err(LabError::on_path("create", &self.root))?;
        let layout = self.layout(&options.name)?;
        if layout.dir.starts_with("/run") || layout.dir.starts_with("/var/run") {
            return Err(LabError::Invalid(format!(
                "labs cannot be kept in {}: every host has a /run of its own",
                self.root.display()
            )));
        }
        let guard = loop {
            // Another command may remove the folder between these two.
            fs::create_dir_all(&layout.dir).map_err(LabError::on_path("create", &layout.dir))?;
            if let Some(guard) = lock::lock_lab(&layout, &options.name, progress)? {
                break guard;
            }
        };
        let lab = Lab::new(layout.clone(), self.prepare_record(&layout, options)?);
        lab.create_missing(progress)?;
        drop(guard);
        Ok(lab)
    }

    /// Writes the record of a new lab, or adds missing hosts to an existing one, before anything else is made. The lab must be
    /// locked.
    fn prepare_record(&self, layout: &Layout, options: &LabOptions) -> Result<Record, LabError> {
        let exists = layout.dir.join(RECORD_FILE).exists();
        let mut record = if exists {
            Record::load(&layout.dir)?
        } else {
            let any = std::net::Ipv4Addr::UNSPECIFIED.into();
            Record::new(&options.name, any, &options.swarmd, &options.arguments)
        };
        record.swarmd.clone_from(&options.swarmd);
        record.arguments.clone_from(&options.arguments);
        if exists {
            record.grow(options.managers, options.workers)?;
            daemon::validate(&record, layout)?;
            record.save(&layout.dir)?;
            return Ok(record);
        }
        let result = record.grow(options.managers, options.workers);
        if let Err(error) = result.and_then(|()| daemon::validate(&record, layout)) {
            // The folder is still empty. If this fails, it does no harm.
            let _ = fs::remove_dir(&layout.dir);
            return Err(error);
        }
        record.hosts.clear();
        let _guard = lock::acquire(Path::new(ADDRESS_LOCK), || ())?;
        record.subnet = self.free_subnet(layout)?;
        record.grow(options.managers, options.workers)?;
        record.save(&layout.dir)?;
        // The lock is held until the machine's routes show the subnet.
        crate::lab::create_network(layout, &record)?;
        Ok(record)
    }

    fn free_subnet(&self, layout: &Layout) -> Result<ipnet::Ipv4Net, LabError> {
        let mut used = network::routes()?;
        // Labs that are down, for example after a restart of the machine, keep their addresses.
        used.extend(self.records()?.into_iter().map(|record| record.subnet));
        subnet::choose(layout.seed(), &used).ok_or_else(|| {
            LabError::Invalid("every subnet of 198.18.0.0/15 is in use: take a lab down".into())
        })
    }

    /// Opens an existing lab, in any state.
    pub fn open(&self, name: &str) -> Result<Lab, LabError> {
        validate_name(name)?;
        let not_found = || LabError::NoSuchLab(name.to_owned());
        let layout = self.layout(name).map_err(|_| not_found())?;
        if !layout.dir.join(RECORD_FILE).exists() {
            return Err(not_found());
        }
        let record = Record::load(&layout.dir)?;
        Ok(Lab::new(layout, record))
    }

    /// Names of all labs, including incomplete ones.
    pub fn list(&self) -> Result<Vec<String>, LabError> {
        let entries = match fs::read_dir(&self.root) {
            Ok(entries) => entries,
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(LabError::on_path("read", &self.root)(error)),
        };
        let dirs = entries.flatten().filter(|e| e.file_type().is_ok_and(|kind| kind.is_dir()));
        let mut names: Vec<String> = dirs
            .filter_map(|entry| entry.file_name().into_string().ok())
            .filter(|name| validate_name(name).is_ok())
            .collect();
        names.sort();
        Ok(names)
    }

    /// Removes a lab with its processes, links, namespaces, mounts, cgroups and files. Its record may be damaged.
    pub fn remove(&self, name: &str, progress: Progress<'_>) -> Result<(), LabError> {
        validate_name(name)?;
        if !nix::unistd::geteuid().is_root() {
            return Err(LabError::NotRoot);
        }
        let not_found = || LabError::NoSuchLab(name.to_owned());
        let layout = self.layout(name).map_err(|_| not_found())?;
        let _guard = lock::lock_lab(&layout, name, progress)?.ok_or_else(not_found)?;
        removal::remove(&layout, name, progress)?;
        // This removes the root after the last lab, and fails if there are others.
        let _ = fs::remove_dir(&self.root);
        Ok(())
    }

    fn records(&self) -> Result<Vec<Record>, LabError> {
        let names = self.list()?;
        // A lab without a readable record has no addresses.
        Ok(names.iter().filter_map(|name| Record::load(&self.root.join(name)).ok()).collect())
    }

    fn layout(&self, name: &str) -> Result<Layout, LabError> {
        let root = self.root.canonicalize().map_err(LabError::on_path("find", &self.root))?;
        let is_default = root == Path::new(DEFAULT_ROOT);
        Ok(Layout::new(&root, name, is_default))
    }
}
