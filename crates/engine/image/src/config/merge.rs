//! Merges overrides with an image's defaults, following Docker's rules.
//!
//! In Docker: <https://github.com/moby/moby/blob/v28.5.2/daemon/commit.go>.

use super::ImageConfig;
use super::limits::MAX_VARIABLES;

/// The environment of an image has more variables than the limit allows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("too many environment variables (maximum {MAX_VARIABLES})")]
pub struct TooManyVariables;

impl ImageConfig {
    /// Fills unset fields from `base`. Setting an entrypoint discards the base command.
    pub fn with_defaults(mut self, base: Self) -> Self {
        if self.entrypoint.is_empty() {
            self.entrypoint = base.entrypoint;
            if self.cmd.is_empty() {
                self.cmd = base.cmd;
            }
        }

        self.inherit_env(base.env);
        for (key, value) in base.labels {
            self.labels.entry(key).or_insert(value);
        }
        self.exposed_ports.extend(base.exposed_ports);
        self.volumes.extend(base.volumes);

        if self.user.is_empty() {
            self.user = base.user;
        }
        if self.working_dir.is_empty() {
            self.working_dir = base.working_dir;
        }
        if self.stop_signal.is_empty() {
            self.stop_signal = base.stop_signal;
        }
        self.healthcheck = self.healthcheck.or(base.healthcheck);
        if self.shell.is_empty() {
            self.shell = base.shell;
        }

        self
    }

    /// Sets an environment variable from `NAME=value`, or removes it if only a name is specified.
    /// Fails if the result exceeds the variable limit.
    pub fn set_env_var(&mut self, variable: String) -> Result<(), TooManyVariables> {
        self.apply_env_entry(variable);
        if self.env.len() > MAX_VARIABLES { Err(TooManyVariables) } else { Ok(()) }
    }

    /// Appends the variables of `base` that this configuration neither sets nor removes.
    fn inherit_env(&mut self, mut base: Vec<String>) {
        for variable in std::mem::take(&mut self.env) {
            base.retain(|inherited| variable_name(inherited) != variable_name(&variable));
            self.apply_env_entry(variable);
        }
        self.env.extend(base);
    }

    fn apply_env_entry(&mut self, variable: String) {
        let name = variable_name(&variable);
        let index = self.env.iter().position(|existing| variable_name(existing) == name);
        let has_value = variable.contains('=');

        match index {
            Some(index) if has_value => self.env[index] = variable,
            Some(index) => drop(self.env.remove(index)),
            None if has_value => self.env.push(variable),
            None => {}
        }
    }
}

/// Returns the name in `NAME=value` or `NAME`.
fn variable_name(variable: &str) -> &str {
    variable.split_once('=').map_or(variable, |(name, _)| name)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inherits_unset_fields_and_entrypoint_resets_cmd() {
        let split = |text: &str| text.split(' ').map(str::to_owned).collect::<Vec<_>>();
        let base = ImageConfig {
            entrypoint: split("/entry"),
            cmd: split("serve"),
            env: split("A=1 B=2 C=3"),
            user: "web".into(),
            ..ImageConfig::default()
        };
        let overrides =
            ImageConfig { cmd: split("check"), env: split("B=9 C"), ..Default::default() };
        let merged = overrides.with_defaults(base.clone());
        assert_eq!((merged.entrypoint, merged.cmd), (split("/entry"), split("check")));
        assert_eq!((merged.env, merged.user.as_str()), (split("B=9 A=1"), "web"));
        let overrides = ImageConfig { entrypoint: split("sh"), ..ImageConfig::default() };
        assert!(overrides.with_defaults(base).cmd.is_empty());
    }
}
