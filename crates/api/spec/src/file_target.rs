//! The locations of secrets and configs in a container.

use swarm_api::{ConfigReference, ContainerSpec, FileTarget, SecretReference};

/// The file that contains a secret or config.
#[derive(Debug, Clone, Copy)]
pub struct File<'a> {
    /// `secret` or `config`.
    pub kind: &'static str,
    /// Name of the secret or config.
    pub name: &'a str,
    /// The requested path, owner and mode.
    pub target: Option<&'a FileTarget>,
    /// The directory for relative paths.
    dir: &'static str,
}

impl<'a> From<&'a SecretReference> for File<'a> {
    fn from(secret: &'a SecretReference) -> Self {
        let target = secret.file.as_ref();
        Self { kind: "secret", name: &secret.secret_name, target, dir: "/run/secrets" }
    }
}

impl<'a> From<&'a ConfigReference> for File<'a> {
    fn from(config: &'a ConfigReference) -> Self {
        Self { kind: "config", name: &config.config_name, target: config.file.as_ref(), dir: "/" }
    }
}

impl File<'_> {
    /// Returns the absolute path in the container. `.` and `..` are resolved lexically, as in
    /// Docker.
    pub fn path(&self) -> String {
        let path = match self.target {
            Some(target) if !target.name.is_empty() => &target.name,
            _ => self.name,
        };
        let dir = if path.starts_with('/') { "" } else { self.dir };

        let mut components = Vec::new();
        for component in dir.split('/').chain(path.split('/')) {
            match component {
                "" | "." => {}
                ".." => {
                    components.pop();
                }
                name => components.push(name),
            }
        }
        format!("/{}", components.join("/"))
    }
}

/// Returns the secrets that a container receives as files, followed by its configs.
pub fn files(container: &ContainerSpec) -> impl Iterator<Item = File<'_>> {
    let secrets = container.secrets.iter().filter(|secret| secret.env.is_none());
    secrets.map(File::from).chain(container.configs.iter().map(File::from))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn path_stays_inside_the_container() {
        for (target, expected) in [
            ("", "/run/secrets/key"),
            ("a/./b/", "/run/secrets/a/b"),
            ("../key", "/run/key"),
            ("../../../../etc/key", "/etc/key"),
            ("/etc//key", "/etc/key"),
        ] {
            let file = Some(FileTarget { name: target.into(), ..FileTarget::default() });
            let secret = SecretReference { secret_name: "key".into(), file, ..Default::default() };
            assert_eq!(File::from(&secret).path(), expected);
        }
    }
}
