//! The node's addresses and the managers that it knows, in a file of the cluster folder.
//!
//! Nobody else knows them, so there is a copy beside the file: whichever of the two is damaged or missing is made anew
//! from the other one.

use std::io;
use std::path::Path;

use serde::{Deserialize, Serialize};

use crate::args::Args;
use crate::state::file;

pub const FILE: &str = "node.json";
pub const BACKUP_FILE: &str = "node.json.copy";

/// Settings that `init` or `join` decided.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// ADDRESS:PORT to bind.
    pub listen_addr: String,
    /// ADDRESS:PORT that other nodes are told.
    pub advertise_addr: String,
    /// Address for the traffic of overlay networks.
    pub data_path_addr: String,
    /// UDP port for the traffic of overlay networks, the same in the whole cluster.
    pub data_path_port: u16,
    /// ADDRESS:PORT of each manager, as the managers told last.
    pub managers: Vec<String>,
    /// The request that the addresses above were made from.
    #[serde(default)]
    pub requested: RequestedAddresses,
    /// The request of the daemon's command line at its last start.
    #[serde(default)]
    pub flags: RequestedAddresses,
}

/// Addresses as a user gives them: IP addresses or names of interfaces, with or without port. Empty ones are to be found.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RequestedAddresses {
    pub listen: String,
    pub advertise: String,
    pub data_path: String,
}

impl RequestedAddresses {
    pub fn from_args(args: &Args) -> Self {
        Self {
            listen: args.listen_addr.clone(),
            advertise: args.advertise_addr.clone().unwrap_or_default(),
            data_path: args.data_path_addr.clone().unwrap_or_default(),
        }
    }

    /// Fills what is empty from `other`.
    pub fn or(self, other: &Self) -> Self {
        let or = |text: String, other: &str| if text.is_empty() { other.to_owned() } else { text };
        Self {
            listen: or(self.listen, &other.listen),
            advertise: or(self.advertise, &other.advertise),
            data_path: or(self.data_path, &other.data_path),
        }
    }
}

impl Settings {
    /// Reads them from `folder`; `None` if there are none.
    pub fn load(dir: &Path) -> io::Result<Option<Self>> {
        let load_error = match Self::load_file(&dir.join(FILE)) {
            Ok(Some(settings)) => return Ok(Some(settings)),
            Ok(None) => None,
            Err(error) => Some(error),
        };
        match (Self::load_file(&dir.join(BACKUP_FILE)), load_error) {
            (Ok(Some(settings)), load_error) => {
                let path = dir.join(FILE);
                let reason =
                    load_error.map_or_else(|| "it is missing".to_owned(), |e| e.to_string());
                tracing::warn!(
                    path = %path.display(), reason,
                    "restored the node's settings from their copy"
                );
                settings.save(dir)?;
                Ok(Some(settings))
            }
            (_, Some(error)) | (Err(error), None) => Err(error),
            (Ok(None), None) => Ok(None),
        }
    }

    fn load_file(path: &Path) -> io::Result<Option<Self>> {
        let Some(bytes) = file::read(path)? else { return Ok(None) };
        let corrupt = |e| io::Error::other(format!("{} is damaged: {e}", path.display()));
        serde_json::from_slice(&bytes).map(Some).map_err(corrupt)
    }

    pub fn save(&self, dir: &Path) -> io::Result<()> {
        let json = serde_json::to_vec_pretty(self)?;
        file::write(dir, FILE, &json)?;
        file::write(dir, BACKUP_FILE, &json)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn restores_truncated_or_missing_settings_from_backup() {
        let dir = tempfile::tempdir().unwrap();
        let settings = Settings {
            listen_addr: "0.0.0.0:2377".into(),
            advertise_addr: "192.0.2.1:2377".into(),
            data_path_addr: "192.0.2.1".into(),
            data_path_port: 4789,
            managers: vec!["192.0.2.1:2377".into()],
            requested: RequestedAddresses::default(),
            flags: RequestedAddresses { advertise: "eth0".into(), ..Default::default() },
        };
        settings.save(dir.path()).unwrap();
        let path = dir.path().join(FILE);
        let original = fs::read(&path).unwrap();
        for content in [Some(&original[..0]), Some(&original[..original.len() / 2]), None] {
            match content {
                Some(content) => fs::write(&path, content).unwrap(),
                None => fs::remove_file(&path).unwrap(),
            }
            assert_eq!(Settings::load(dir.path()).unwrap().as_ref(), Some(&settings));
            assert_eq!(fs::read(&path).unwrap(), original);
        }
        fs::write(&path, "").unwrap();
        fs::write(dir.path().join(BACKUP_FILE), "").unwrap();
        let error = Settings::load(dir.path()).unwrap_err().to_string();
        assert!(error.contains("node.json is damaged"), "{error}");
    }
}
