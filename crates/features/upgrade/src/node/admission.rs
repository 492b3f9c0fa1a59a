//! The versions that a node installs. It applies these rules itself, so that a manager cannot bring
//! back an old release with a known vulnerability.

use swarm_api::cluster::version::MinorVersion;
use swarm_release::{Manifest, Version};

use super::NodeError;

/// Checks that `release` is a direct successor of the `running` version.
pub(super) fn check_upgrade(release: &Manifest, running: &Version) -> Result<(), NodeError> {
    let is_within_skew = match (minor(&release.version), minor(running)) {
        (Some(new), Some(old)) => new.is_within_skew(old),
        _ => false,
    };
    let is_compatible = is_within_skew && release.oldest_compatible_version <= *running;

    let (release, running) = (release.version.clone(), running.clone());
    if release <= running {
        Err(NodeError::NotNewer { release, running })
    } else if is_compatible {
        Ok(())
    } else {
        Err(NodeError::Skipped { release, running })
    }
}

/// Checks that `version` is the `predecessor`, from which this node was last upgraded.
pub(super) fn check_rollback(
    version: &Version,
    running: &Version,
    predecessor: Option<&Version>,
) -> Result<(), NodeError> {
    if predecessor == Some(version) && version < running {
        return Ok(());
    }
    Err(NodeError::NotPredecessor(version.clone()))
}

fn minor(version: &Version) -> Option<MinorVersion> {
    version.to_string().parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn version(text: &str) -> Version {
        text.parse().unwrap()
    }

    #[test]
    fn upgrade_must_be_newer_and_compatible() {
        let check = |release: &str, oldest: &str| {
            let manifest = Manifest {
                version: version(release),
                oldest_compatible_version: version(oldest),
                files: Vec::new(),
            };
            check_upgrade(&manifest, &version("0.2.1"))
        };

        assert!(check("0.2.2", "0.1.0").is_ok());
        assert!(check("0.3.0", "0.2.1").is_ok());
        assert!(matches!(check("0.2.1", "0.1.0"), Err(NodeError::NotNewer { .. })));
        assert!(matches!(check("0.2.0", "0.1.0"), Err(NodeError::NotNewer { .. })));
        assert!(matches!(check("0.4.0", "0.1.0"), Err(NodeError::Skipped { .. })));
        assert!(matches!(check("0.3.0", "0.2.2"), Err(NodeError::Skipped { .. })));
    }

    #[test]
    fn rollback_leads_only_to_the_predecessor() {
        let is_allowed = |target: &str, predecessor: Option<&str>| {
            let predecessor = predecessor.map(version);
            check_rollback(&version(target), &version("0.2.1"), predecessor.as_ref()).is_ok()
        };

        assert!(is_allowed("0.1.5", Some("0.1.5")));
        assert!(!is_allowed("0.1.4", Some("0.1.5")));
        assert!(!is_allowed("0.1.5", None));
        assert!(!is_allowed("0.2.1", Some("0.2.1")));
    }
}
