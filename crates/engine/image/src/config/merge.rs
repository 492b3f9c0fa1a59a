//! Merges overrides with an image's defaults, following Docker's rules.

use super::ImageConfig;
use super::limits::MAX_VARIABLES;

impl ImageConfig {
    /// Fills unset fields from `base`. Setting an entrypoint discards the base command.
    pub fn with_defaults(mut self, base: Self) -> Self {
        let or_base = |value: String, base: String| if value.is_empty() { base } else { value };
        if self.entrypoint.is_empty() {
            self.cmd = if self.cmd.is_empty() { base.cmd } else { self.cmd };
            self.entrypoint = base.entrypoint;
        }
        self.inherit_env(base.env);
        let labels = std::mem::replace(&mut self.labels, base.labels);
        self.labels.extend(labels);
        self.exposed_ports.extend(base.exposed_ports);
        self.volumes.extend(base.volumes);
        self.user = or_base(self.user, base.user);
        self.working_dir = or_base(self.working_dir, base.working_dir);
        self.stop_signal = or_base(self.stop_signal, base.stop_signal);
        self.healthcheck = self.healthcheck.or(base.healthcheck);
        if self.shell.is_empty() {
            self.shell = base.shell;
        }
        self
    }

    /// Sets an environment variable from `NAME=value`, or removes it if only a name is specified. Fails if the result
    /// exceeds the variable limit.
    pub fn set_env_var(&mut self, variable: String) -> Result<(), String> {
        self.apply_env_entry(variable);
        match self.env.len() {
            0..=MAX_VARIABLES => Ok(()),
            _ => Err(format!("too many environment variables (maximum {MAX_VARIABLES})")),
        }
    }

    /// Appends the variables of `base` that this configuration neither sets nor removes.
    fn inherit_env(&mut self, mut base: Vec<String>) {
        for variable in std::mem::take(&mut self.env) {
            base.retain(|inherited| inherited.split('=').next() != variable.split('=').next());
            self.apply_env_entry(variable);
        }
        self.env.extend(base);
    }

    fn apply_env_entry(&mut self, variable: String) {
        let name = variable.split('=').next();
        let index = self.env.iter().position(|existing| existing.split('=').next() == name);
        match (index, variable.contains('=')) {
            (Some(index), true) => self.env[index] = variable,
            (Some(index), false) => drop(self.env.remove(index)),
            (None, true) => self.env.push(variable),
            (None, false) => {}
        }
    }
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
