//! Conversion of read-only bind mounts of a repository's files to configs.
//!
//! No node has a checkout of a followed repository, so `./nginx.conf:/etc/nginx/nginx.conf:ro`
//! cannot be a bind mount. A config puts the same data at the same path, on any node. A directory
//! becomes one config for each file, in a tmpfs that hides the image's files as a bind mount would.

use std::path::{Path, PathBuf};
use std::{fs, io};

use swarm_api::container::mount::Type;
use swarm_api::service::defaults;
use swarm_api::{
    Annotations, ConfigReference, ConfigSpec, ContainerSpec, FileTarget, Mount, id, limits,
};

use super::Converter;
use crate::diagnostic::{Diagnostic, Position};
use crate::stack::{NAMESPACE_LABEL, StackConfig};
use crate::view::View;

/// Permission bits that Git records for an executable file.
const EXECUTABLE_BITS: u32 = 0o111;
/// Maximum number of characters of a file name in the name of its config.
const MAX_NAME_CHARS: usize = 16;
/// Maximum number of files and directories beneath a mounted directory. Each file is an object in
/// the store and a mount in each task. The limit also ends a loop of symbolic links.
const MAX_ENTRIES: usize = 1000;
/// Size of the tmpfs of a directory, which holds only the mount points of its files.
const DIRECTORY_SIZE_BYTES: i64 = 64 << 10;
const DIRECTORY_MODE: u32 = 0o755;
const CONFIDENTIAL_FILE_ERROR: &str = "it holds a secret or variables, and a config can be read \
    through the API: move it out of the mounted directory, or mount it with 'secrets'";
/// Template that expands to an empty file, because the data of a config cannot be empty.
const EMPTY_TEMPLATE: &str = r#"{{""}}"#;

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

    /// Returns the tmpfs for a repository mount, if its source is a directory. Errors are left to
    /// [`Self::repository_file_references`].
    pub fn repository_directory_mount(&self, item: &View<'a>) -> Option<Mount> {
        let (source, target) = self.source_and_target(item).ok()?;

        // A read-only tmpfs could not hold the mount points. The files themselves are read-only.
        self.is_directory(&source).then(|| Mount {
            r#type: Type::Tmpfs.into(),
            target,
            tmpfs_size_bytes: DIRECTORY_SIZE_BYTES,
            tmpfs_mode: DIRECTORY_MODE,
            ..Mount::default()
        })
    }

    /// Returns the references that replace the service's mounts of repository files. `container`
    /// has the service's other mounts, configs and secrets.
    pub fn repository_file_references(
        &mut self,
        service: &View<'a>,
        container: &ContainerSpec,
    ) -> Vec<ConfigReference> {
        // The conversion of the mounts reports a value that is not a list.
        let mut items =
            service.get("volumes").and_then(|list| list.items().ok()).unwrap_or_default();
        items.retain(|item| self.is_repository_mount(item));

        let mut targets = mount_targets(container);
        for item in &items {
            if let Ok((_, target)) = self.source_and_target(item) {
                targets.push(target.into());
            }
        }

        let mut references = Vec::new();
        for item in &items {
            let files = self.convert_repository_mount(item, &targets);
            references.extend(self.report.ok_or_record(files).unwrap_or_default());
        }
        references
    }

    /// Converts one mount. `targets` are those of all mounts of the container.
    fn convert_repository_mount(
        &mut self,
        item: &View<'a>,
        targets: &[PathBuf],
    ) -> Result<Vec<ConfigReference>, Diagnostic> {
        let (source, target) = self.source_and_target(item)?;
        let unusable = |path: &Path, error: io::Error| {
            item.error(format!("failed to mount {} of the repository: {error}", path.display()))
        };

        // A deeper mount, such as a volume on `/app/data`, hides that part of the directory.
        let root = Path::new(&target);
        let nested: Vec<&PathBuf> =
            targets.iter().filter(|other| other.starts_with(root) && *other != root).collect();
        let mut files =
            self.list_files(&source, target).map_err(|error| unusable(&source, error))?;
        files
            .retain(|(_, target)| !nested.iter().any(|other| Path::new(target).starts_with(other)));

        let confidential = self.confidential_files();
        let mut references = Vec::new();
        for (path, target) in files {
            let is_dotenv = path.file_name().is_some_and(|name| name == ".env");
            let host_path = self.context.access.host_path(&path);
            if is_dotenv || host_path.is_ok_and(|host_path| confidential.contains(&host_path)) {
                return Err(unusable(&path, io::Error::other(CONFIDENTIAL_FILE_ERROR)));
            }

            let reference = self.add_repository_file(&path, target, &item.node.position);
            references.push(reference.map_err(|error| unusable(&path, error))?);
        }
        Ok(references)
    }

    /// Returns the resolved paths of the stack's secret files and env files.
    fn confidential_files(&self) -> Vec<PathBuf> {
        let section =
            |key: &str| self.root.get(key).and_then(|map| map.entries().ok()).unwrap_or_default();

        let mut names = Vec::new();
        for (_, secret) in section("secrets") {
            names.extend(secret.get("file"));
        }
        for (_, service) in section("services") {
            let env_files = service.get("env_file").and_then(|list| list.items().ok());
            names.extend(env_files.iter().flatten().filter_map(|item| item.get("path")));
        }

        let mut paths = Vec::new();
        for name in names.iter().filter_map(|name| name.str().ok()) {
            paths.extend(self.context.access.host_path(&self.context.resolve_path(name)).ok());
        }
        paths
    }

    fn source_and_target(&self, item: &View<'a>) -> Result<(PathBuf, String), Diagnostic> {
        let source = self.context.resolve_path(item.required("source")?.str()?);
        Ok((source, super::mount::parse_target(&item.required("target")?)?))
    }

    fn is_directory(&self, path: &Path) -> bool {
        self.context.access.host_path(path).is_ok_and(|host_path| host_path.is_dir())
    }

    /// Returns the path and the target of each file at or beneath `source`, sorted by path.
    fn list_files(&self, source: &Path, target: String) -> io::Result<Vec<(PathBuf, String)>> {
        let mut files = Vec::new();
        let mut pending = vec![(source.to_owned(), target)];
        let mut entry_count = 0;

        while let Some((path, target)) = pending.pop() {
            // Each entry is resolved again, so that a symbolic link cannot leave the checkout.
            if !self.is_directory(&path) {
                files.push((path, target));
                continue;
            }

            for entry in fs::read_dir(self.context.access.host_path(&path)?)? {
                let Ok(name) = entry?.file_name().into_string() else {
                    return Err(io::Error::other("a file name is not valid UTF-8"));
                };
                if name == ".git" {
                    continue;
                }

                entry_count += 1;
                if entry_count > MAX_ENTRIES {
                    return Err(io::Error::other(format!(
                        "it has more than {MAX_ENTRIES} entries: copy it into an image with 'build'"
                    )));
                }
                let entry_target = format!("{}/{name}", target.trim_end_matches('/'));
                pending.push((path.join(name), entry_target));
            }
        }

        files.sort();
        Ok(files)
    }

    /// Declares the config that holds a file, and returns a reference that mounts it at `target`.
    fn add_repository_file(
        &mut self,
        path: &Path,
        target: String,
        position: &Position,
    ) -> io::Result<ConfigReference> {
        let data = self.context.read_bytes(path, limits::CONFIG_SIZE_LIMIT - 1)?;
        let metadata = self.context.access.host_path(path).and_then(fs::metadata);
        let executable =
            metadata.map_or(0, |file| swarm_platform::fs::mode(&file) & EXECUTABLE_BITS);

        let key = config_key(path);
        let name = super::scoped_name(self.stack, &key, None);
        if !self.repository_files.iter().any(|(config, _)| config.key == key) {
            let labels = [(NAMESPACE_LABEL.to_owned(), self.stack.to_owned())].into();
            let annotations = Some(Annotations { name: name.clone(), labels });
            let mut spec = ConfigSpec { annotations, data, ..ConfigSpec::default() };
            if spec.data.is_empty() {
                spec.data = EMPTY_TEMPLATE.into();
                spec.template_driver = swarm_template::DRIVER.into();
            }

            let config = StackConfig { key, name: name.clone(), external: false, spec };
            self.repository_files.push((config, position.clone()));
        }

        let mode = defaults::FILE_MODE | executable;
        let file = FileTarget { name: target, uid: "0".into(), gid: "0".into(), mode };
        Ok(ConfigReference { config_id: String::new(), config_name: name, file: Some(file) })
    }
}

/// Returns the absolute targets of a container's mounts, configs and secrets.
fn mount_targets(container: &ContainerSpec) -> Vec<PathBuf> {
    let mut targets: Vec<PathBuf> =
        container.mounts.iter().map(|mount| PathBuf::from(&mount.target)).collect();
    for file in container.configs.iter().filter_map(|config| config.file.as_ref()) {
        targets.push(Path::new("/").join(&file.name));
    }
    for file in container.secrets.iter().filter_map(|secret| secret.file.as_ref()) {
        targets.push(Path::new("/run/secrets").join(&file.name));
    }
    targets
}

/// Returns a key that is recognizable, and distinct for files of the same name.
fn config_key(path: &Path) -> String {
    let file_name = path.file_name().unwrap_or_default().to_string_lossy();
    let name: String =
        file_name.chars().filter(char::is_ascii_alphanumeric).take(MAX_NAME_CHARS).collect();
    let hash = id::stable_hash(&path.to_string_lossy());
    format!("{name}-{:08x}", hash & u64::from(u32::MAX))
}
