//! State of an image under construction.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use swarm_dockerfile::{Command, Healthcheck, Instruction};
use swarm_engine::{DEFAULT_PATH, InvalidSignal, parse_signal};
use swarm_image::{
    Empty, History, Image, ImageConfig, InvalidPort, Layer, Platform, TooManyVariables,
};

/// Shell used if the image does not specify one.
const DEFAULT_SHELL: [&str; 2] = ["/bin/sh", "-c"];
/// Maximum total size of the strings in an image configuration, in bytes. Each stage has a copy,
/// and each Dockerfile line can double the size.
const MAX_CONFIG_SIZE: usize = 2 << 20;
/// Maximum number of port ranges per instruction. Each range expands to as many as 65,536 entries.
const MAX_PORT_RANGES: usize = 64;

/// The reason that an instruction cannot change the image configuration.
#[derive(Debug, thiserror::Error)]
pub enum ConfigError {
    #[error(transparent)]
    Env(#[from] TooManyVariables),
    #[error(transparent)]
    Port(#[from] InvalidPort),
    #[error(transparent)]
    Signal(#[from] InvalidSignal),
    #[error("VOLUME specified can not be an empty string")]
    EmptyVolume,
    #[error("EXPOSE has more than {MAX_PORT_RANGES} port ranges")]
    TooManyPortRanges,
    #[error("image configuration exceeds {MAX_CONFIG_SIZE} bytes")]
    TooLarge,
}

/// The image produced by the steps executed so far.
#[derive(Debug, Clone, Default)]
pub struct ImageState {
    pub layers: Vec<Layer>,
    pub config: ImageConfig,
    pub history: Vec<History>,
    /// Creation time of the newest layer, in RFC 3339 format.
    pub created: Option<String>,
    pub author: String,
    /// Platform of the base image, if there is one.
    pub platform: Option<Platform>,
    /// `ARG` variables, excluding any that `ENV` has since overridden.
    pub build_args: BTreeMap<String, String>,
    /// ID of the stored image that equals this state, if there is one.
    pub image_id: Option<String>,
    /// Cache key of the last step, or the ID of the base image before the first step.
    pub last_step: String,
    pub base: BaseInfo,
    /// Whether this stage set `CMD`, rather than inheriting it from the base.
    sets_cmd: bool,
}

/// The part of an image that a stage inherited from its base.
#[derive(Debug, Clone, Default)]
pub struct BaseInfo {
    pub layer_count: usize,
    pub history_len: usize,
    /// Image ID of the base, if it is a stage that was stored.
    pub stage_image: Option<String>,
}

impl ImageState {
    /// Returns the initial state for `FROM scratch`.
    pub fn scratch() -> Self {
        let mut state = Self::default();
        state.config.env.push(DEFAULT_PATH.to_owned());
        state.config.working_dir = "/".to_owned();
        state
    }

    /// Returns the initial state for a base image.
    pub fn from_image(mut image: Image) -> Self {
        if !image.config.env.iter().any(|variable| variable.starts_with("PATH=")) {
            image.config.env.push(DEFAULT_PATH.to_owned());
        }

        let mut history = image.history;
        // Imported images have no history. Pad it so that later layers line up with their history
        // entries.
        let layer_entries = history.iter().filter(|entry| !entry.empty_layer).count();
        let step = History { created: image.created.clone(), ..History::default() };
        let missing = image.layers.len().saturating_sub(layer_entries);
        history.splice(..0, std::iter::repeat_n(step, missing));

        Self {
            base: BaseInfo {
                layer_count: image.layers.len(),
                history_len: history.len(),
                stage_image: None,
            },
            image_id: Some(image.id.clone()),
            last_step: image.id,
            layers: image.layers,
            config: image.config,
            history,
            created: image.created,
            platform: Some(image.platform),
            ..Self::default()
        }
    }

    /// Returns the initial state for a stage based on another stage. `ARG` variables are inherited.
    pub fn from_stage(stage: &Self) -> Self {
        let base = BaseInfo {
            layer_count: stage.layers.len(),
            history_len: stage.history.len(),
            stage_image: stage.image_id.clone(),
        };
        Self { sets_cmd: false, base, ..stage.clone() }
    }

    /// Returns the initial state for a stage based on another build's result. `ARG` variables are
    /// not inherited.
    pub fn from_result(result: &Self) -> Self {
        Self { build_args: BTreeMap::new(), ..Self::from_stage(result) }
    }

    /// Returns whether this is `scratch` without any steps.
    pub fn is_empty(&self) -> bool {
        self.image_id.is_none() && self.history.is_empty()
    }

    /// Returns whether the image's environment has the variable.
    pub fn has_env(&self, name: &str) -> bool {
        self.config.env.iter().any(|variable| variable.split('=').next() == Some(name))
    }

    /// Returns the chain ID of the top layer, or an empty string if there are no layers.
    pub fn chain_id(&self) -> &str {
        self.layers.last().map_or("", |layer| &layer.chain_id)
    }

    /// Looks up a variable for expansion in instructions.
    pub fn variable(&self, name: &str) -> Option<String> {
        if let Some(value) = self.build_args.get(name) {
            return Some(value.clone());
        }
        let mut variables = self.config.env.iter().filter_map(|variable| variable.split_once('='));
        variables.find(|(key, _)| *key == name).map(|(_, value)| value.to_owned())
    }

    /// Converts a command to an argument list, prepending the shell for the shell form.
    pub fn command_args(&self, command: Command) -> Vec<String> {
        match command {
            Command::Exec(args) => args,
            Command::Shell(line) => {
                let mut args = if self.config.shell.is_empty() {
                    DEFAULT_SHELL.map(str::to_owned).to_vec()
                } else {
                    self.config.shell.clone()
                };
                args.push(line);
                args
            }
        }
    }

    /// Resolves a path against the working directory.
    pub fn resolve_path(&self, path: &str) -> PathBuf {
        normalize_path(&Path::new("/").join(&self.config.working_dir).join(path))
    }

    /// Applies an instruction that only changes the configuration.
    pub fn apply(&mut self, instruction: Instruction) -> Result<(), ConfigError> {
        match instruction {
            Instruction::Cmd(command) => {
                self.config.cmd = self.command_args(command);
                self.sets_cmd = true;
            }
            Instruction::Entrypoint(command) => {
                self.config.entrypoint = self.command_args(command);
                // The base image's `CMD` holds arguments for its own entrypoint.
                if !self.sets_cmd {
                    self.config.cmd.clear();
                }
            }
            Instruction::Env(pairs) => {
                for (name, value) in pairs {
                    self.build_args.remove(&name);
                    self.config.set_env_var(format!("{name}={value}"))?;
                }
            }
            Instruction::Expose(ports) => self.expose(&ports)?,
            Instruction::Healthcheck(check) => {
                self.config.healthcheck = Some(self.to_image_healthcheck(check));
            }
            Instruction::Label(pairs) => self.config.labels.extend(pairs),
            Instruction::Maintainer(name) => self.author = name,
            Instruction::Onbuild(text) => self.config.on_build.push(text),
            Instruction::Shell(args) => self.config.shell = args,
            Instruction::StopSignal(name) => {
                parse_signal(&name)?;
                self.config.stop_signal = name;
            }
            Instruction::User(name) => self.config.user = name,
            Instruction::Volume(paths) => {
                if paths.iter().any(|path| path.is_empty()) {
                    return Err(ConfigError::EmptyVolume);
                }
                self.config.volumes.extend(paths.into_iter().map(|path| (path, Empty {})));
            }
            Instruction::Workdir(path) => {
                self.config.working_dir = self.resolve_path(&path).to_string_lossy().into_owned();
            }
            Instruction::Add(_)
            | Instruction::Arg(_)
            | Instruction::Copy(_)
            | Instruction::Run(_) => {}
        }

        if self.config_size() > MAX_CONFIG_SIZE {
            return Err(ConfigError::TooLarge);
        }
        Ok(())
    }

    fn expose(&mut self, ports: &[String]) -> Result<(), ConfigError> {
        if ports.iter().filter(|port| port.contains('-')).count() > MAX_PORT_RANGES {
            return Err(ConfigError::TooManyPortRanges);
        }
        for port in ports {
            self.config.expose(port)?;
        }
        Ok(())
    }

    /// Returns the size in bytes of the configuration and history strings.
    pub fn metadata_size(&self) -> usize {
        let steps = self.history.iter().map(|step| step.created_by.len() + step.comment.len());
        self.config_size() + steps.sum::<usize>()
    }

    /// Returns the size in bytes of the configuration strings.
    fn config_size(&self) -> usize {
        let config = &self.config;
        let lists = [&config.env, &config.cmd, &config.entrypoint, &config.shell, &config.on_build];
        let strings = lists
            .into_iter()
            .flatten()
            .chain(config.volumes.keys())
            .chain(config.exposed_ports.keys())
            .chain([&config.user, &config.working_dir]);
        let strings_size: usize = strings.map(String::len).sum();

        let pairs = config.labels.iter().chain(&self.build_args);
        let pairs_size: usize = pairs.map(|(name, value)| name.len() + value.len()).sum();
        strings_size + pairs_size
    }

    fn to_image_healthcheck(&self, check: Option<Healthcheck>) -> swarm_image::Healthcheck {
        let Some(check) = check else {
            return swarm_image::Healthcheck {
                test: vec!["NONE".to_owned()],
                ..Default::default()
            };
        };
        let test = match check.command {
            Command::Exec(args) => [vec!["CMD".to_owned()], args].concat(),
            Command::Shell(line) => vec!["CMD-SHELL".to_owned(), line],
        };
        let check = swarm_engine::Healthcheck {
            test,
            interval: check.interval,
            timeout: check.timeout,
            start_period: check.start_period,
            start_interval: check.start_interval,
            retries: check.retries,
        };
        swarm_image::Healthcheck::from(&check)
    }
}

/// Returns an absolute path without `.` and `..` components.
pub fn normalize_path(path: &Path) -> PathBuf {
    let mut clean = PathBuf::from("/");
    for part in path.components() {
        match part {
            Component::Normal(name) => clean.push(name),
            Component::ParentDir => drop(clean.pop()),
            _ => {}
        }
    }
    clean
}

#[cfg(test)]
mod tests {
    use swarm_dockerfile::Dockerfile;

    use super::*;

    fn apply_all(text: &str, mut state: ImageState) -> ImageState {
        let file = Dockerfile::parse(&format!("FROM a\n{text}")).unwrap();
        for step in file.stages[0].steps.clone() {
            let lookup = |name: &str| state.variable(name);
            let instruction = step.instruction.expand('\\', &lookup).unwrap();
            state.apply(instruction).unwrap();
        }
        state
    }

    #[test]
    fn instructions_update_image_config() {
        let text = "ENV A=1 B=\"x y\"\nENV A=$A$B\nWORKDIR /a/b\nWORKDIR ../c\nEXPOSE 80 53/udp\n\
                    VOLUME data\nLABEL k='v w'\nUSER u\nSTOPSIGNAL SIGINT\nCMD echo $A\n\
                    SHELL [\"/bin/ash\", \"-ec\"]\nENTRYPOINT exec me\nONBUILD RUN x";
        let config = apply_all(text, ImageState::default()).config;
        assert_eq!(config.env, ["A=1x y", "B=x y"]);
        assert_eq!((config.working_dir.as_str(), config.user.as_str()), ("/a/c", "u"));
        assert!(config.exposed_ports.contains_key("53/udp"));
        assert!(config.volumes.contains_key("data"));
        assert_eq!(config.cmd, ["/bin/sh", "-c", "echo $A"]);
        assert_eq!(config.entrypoint, ["/bin/ash", "-ec", "exec me"]);
        assert_eq!((config.labels["k"].as_str(), config.on_build.len()), ("v w", 1));
    }

    #[test]
    fn last_variable_definition_wins() {
        let mut state = apply_all("ENV A=1", ImageState::scratch());
        assert!(state.variable("PATH").is_some_and(|path| path.ends_with(":/bin")));
        state.build_args.insert("A".into(), "2".into());
        assert_eq!(state.variable("A").as_deref(), Some("2"));
        let state = apply_all("ENV A=3$A", state);
        assert_eq!((state.variable("A").as_deref(), state.build_args.len()), (Some("32"), 0));
    }

    #[test]
    fn rejects_oversized_config() {
        let mut state = ImageState::default();
        let label =
            |index: usize| Instruction::Label(vec![(format!("l{index}"), "x".repeat(1 << 20))]);
        state.apply(label(0)).unwrap();
        let error = state.apply(label(1)).unwrap_err();
        assert!(error.to_string().contains("exceeds 2097152 bytes"), "{error}");
    }

    #[test]
    fn entrypoint_clears_inherited_cmd() {
        let base = apply_all("CMD old", ImageState::default());
        let inherited = apply_all("ENTRYPOINT [\"new\"]", ImageState::from_stage(&base)).config;
        assert!(inherited.cmd.is_empty());
        let overridden =
            apply_all("CMD own\nENTRYPOINT [\"new\"]", ImageState::from_stage(&base)).config;
        assert_eq!(overridden.cmd[2], "own");
    }
}
