//! Parses the mounts of a service.

use swarm_api::Mount;
use swarm_api::mount::Type;

use crate::error::{Error, Result};
use crate::fields::Fields;

/// Parses a `Mount` object. Fails if the mount type or an option is invalid or not supported.
pub fn parse(mut spec: Fields) -> Result<Mount> {
    let kind = spec.string("Type")?;
    let r#type = match kind.as_str() {
        "bind" => Type::Bind,
        "" | "volume" => Type::Volume,
        "tmpfs" => Type::Tmpfs,
        "image" | "cluster" | "npipe" => {
            return Err(Error::unsupported(&format!("a mount of type {kind}")));
        }
        _ => return Err(Error::invalid(format!("invalid MountType: \"{kind}\""))),
    };
    let mut mount = Mount {
        r#type: r#type.into(),
        source: spec.string("Source")?,
        target: spec.string("Target")?,
        read_only: spec.flag("ReadOnly")?,
        ..Mount::default()
    };
    // Consistency applies only to VM-based hosts. Docker on Linux ignores it too.
    let consistencies = ["", "default", "consistent", "cached", "delegated"].map(|name| (name, ()));
    spec.one_of("Consistency", &consistencies)?;
    parse_bind_options(&mut spec.object("BindOptions")?, &mut mount)?;
    parse_volume_options(&mut spec.object("VolumeOptions")?, &mut mount)?;
    parse_tmpfs_options(&mut spec.object("TmpfsOptions")?, &mut mount)?;
    spec.reject_if_set("ImageOptions")?;
    spec.reject_if_set("ClusterOptions")?;
    Ok(mount)
}

fn parse_bind_options(options: &mut Fields, mount: &mut Mount) -> Result<()> {
    mount.bind_propagation = options.string("Propagation")?;
    mount.bind_nonrecursive = options.flag("NonRecursive")?;
    options.reject_if_set("CreateMountpoint")?;
    options.reject_if_set("ReadOnlyNonRecursive")?;
    options.reject_if_set("ReadOnlyForceRecursive")
}

fn parse_volume_options(options: &mut Fields, mount: &mut Mount) -> Result<()> {
    mount.volume_nocopy = options.flag("NoCopy")?;
    mount.volume_labels = options.string_map("Labels")?;
    options.reject_if_set("Subpath")?;
    let mut driver = options.object("DriverConfig")?;
    mount.volume_driver = driver.string("Name")?;
    mount.volume_driver_opts = driver.string_map("Options")?;
    Ok(())
}

fn parse_tmpfs_options(options: &mut Fields, mount: &mut Mount) -> Result<()> {
    mount.tmpfs_size_bytes = options.number("SizeBytes")?.unwrap_or(0);
    mount.tmpfs_mode = options.number("Mode")?.unwrap_or(0);
    // Each option is a key-value pair or a single flag.
    mount.tmpfs_options =
        options.string_lists("Options")?.iter().map(|parts| parts.join("=")).collect();
    Ok(())
}
