//! Conversion of read-only bind mounts of a repository's files to configs.
//!
//! No node has a checkout of a followed repository, so `./nginx.conf:/etc/nginx/nginx.conf:ro`
//! cannot be a bind mount. A config puts the same data at the same path, on any node.

use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use swarm_api::{Annotations, ConfigReference, ConfigSpec, FileTarget, defaults, id, limits};

use super::Converter;
use crate::diagnostic::{Diagnostic, Position};
use crate::stack::{NAMESPACE_LABEL, StackConfig};
use crate::view::View;

/// Permission bits that Git records for an executable file.
const EXECUTABLE_BITS: u32 = 0o111;
/// Maximum number of characters of a file name in the name of its config.
const MAX_NAME_CHARS: usize = 16;

/// A config that holds a file of the repository, and the position of its first mount.
pub type RepositoryFile = (StackConfig, Position);

impl<'a> Converter<'a> {
    /// Returns whether an item of `volumes` mounts a path of a repository read-only.
    pub fn is_repository_mount(&self, item: &View<'a>) -> bool {
        let access = &self.context.access;
        let text = |key: &str| item.get(key).and_then(|view| view.string().ok());

        !access.is_host()
            && !access.is_partial()
            && text("type").as_deref() == Some("bind")
            && text("source").is_some_and(|source| !source.starts_with(['/', '~']))
            && item.get("read_only").is_some_and(|view| view.boolean() == Ok(true))
    }

    /// Returns the references that replace the service's mounts of repository files.
    pub fn repository_file_references(&mut self, service: &View<'a>) -> Vec<ConfigReference> {
        let mut references = Vec::new();
        let Some(volumes) = service.get("volumes") else { return references };

        // The conversion of the mounts reports a value that is not a list.
        for item in volumes.items().unwrap_or_default() {
            if self.is_repository_mount(&item) {
                let reference = self.repository_file_reference(&item);
                references.extend(self.report.ok_or_record(reference));
            }
        }
        references
    }

    fn repository_file_reference(
        &mut self,
        item: &View<'a>,
    ) -> Result<ConfigReference, Diagnostic> {
        let path = self.context.resolve_path(item.required("source")?.str()?);
        let target = super::mount::parse_target(&item.required("target")?)?;
        let unusable = |reason: String| {
            item.error(format!("failed to mount {} of the repository: {reason}", path.display()))
        };

        let data = self.context.read_bytes(&path, limits::CONFIG_SIZE_LIMIT - 1);
        let data = data.map_err(|error| unusable(error.to_string()))?;
        if data.is_empty() {
            return Err(unusable("the file is empty".to_owned()));
        }
        let metadata = self.context.access.host_path(&path).and_then(std::fs::metadata);
        let executable = metadata.map_or(0, |file| file.permissions().mode() & EXECUTABLE_BITS);

        let key = config_key(&path);
        let name = super::scoped_name(self.stack, &key, None);
        if !self.repository_files.iter().any(|(config, _)| config.key == key) {
            let labels = [(NAMESPACE_LABEL.to_owned(), self.stack.to_owned())].into();
            let annotations = Some(Annotations { name: name.clone(), labels });
            let spec = ConfigSpec { annotations, data, ..ConfigSpec::default() };
            let config = StackConfig { key, name: name.clone(), external: false, spec };
            self.repository_files.push((config, item.node.position.clone()));
        }

        let mode = defaults::FILE_MODE | executable;
        let file = FileTarget { name: target, uid: "0".into(), gid: "0".into(), mode };
        Ok(ConfigReference { config_id: String::new(), config_name: name, file: Some(file) })
    }
}

/// Returns a key that is recognizable, and distinct for files of the same name.
fn config_key(path: &Path) -> String {
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    let name: String =
        file_name.chars().filter(char::is_ascii_alphanumeric).take(MAX_NAME_CHARS).collect();
    let hash = id::stable_hash(&path.to_string_lossy());
    format!("{name}-{:08x}", hash & u64::from(u32::MAX))
}
