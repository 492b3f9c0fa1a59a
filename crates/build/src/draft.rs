//! An image that is being made.

use std::collections::BTreeMap;
use std::path::{Component, Path, PathBuf};

use swarm_dockerfile::{Command, Healthcheck, Instruction};
use swarm_engine::image::{self, Empty, History, Image, ImageConfig, Layer, Platform};
use swarm_engine::{DEFAULT_PATH, signal};

/// The shell of images that name none.
const SHELL: [&str; 2] = ["/bin/sh", "-c"];
/// Most bytes of the texts of an image's configuration. Each stage has its own, and each line of a Dockerfile may double it.
const MAX_TEXTS: usize = 2 << 20;

/// The image as the steps so far have made it.
#[derive(Debug, Clone, Default)]
pub struct Draft {
    pub layers: Vec<Layer>,
    pub config: ImageConfig,
    pub history: Vec<History>,
    /// The time in RFC 3339 at which its newest layer was made.
    pub created: Option<String>,
    pub author: String,
    /// What its files are for, if they are of an image.
    pub platform: Option<Platform>,
    /// Variables of `ARG`. Those that `ENV` has set since are not among them.
    pub arguments: BTreeMap<String, String>,
    /// Whether this stage has said what runs, and not only its base.
    has_command: bool,
}

impl Draft {
    /// What is built on nothing.
    pub fn on_scratch() -> Self {
        let mut draft = Self::default();
        draft.config.env.push(DEFAULT_PATH.to_owned());
        draft.config.working_dir = "/".to_owned();
        draft
    }

    /// What is built on an image.
    pub fn on(image: Image) -> Self {
        let mut history = image.history;
        // Images that were imported do not say how. The next layers must be found beside their steps all the same.
        let told = history.iter().filter(|entry| !entry.empty_layer).count();
        let step = History { created: image.created.clone(), ..History::default() };
        let missing = image.layers.len().saturating_sub(told);
        history.splice(..0, std::iter::repeat_n(step, missing));
        Self {
            layers: image.layers,
            config: image.config,
            history,
            created: image.created,
            platform: Some(image.platform),
            ..Self::default()
        }
    }

    /// What is built on another stage, whose variables stay.
    pub fn on_stage(stage: &Self) -> Self {
        Self { has_command: false, ..stage.clone() }
    }

    /// What is built on the result of another build, whose variables do not come with it.
    pub fn on_result(result: &Self) -> Self {
        Self { arguments: BTreeMap::new(), ..Self::on_stage(result) }
    }

    /// The digest of all layers; empty if there is none.
    pub fn chain(&self) -> &str {
        self.layers.last().map_or("", |layer| &layer.chain_id)
    }

    /// The value of a variable for instructions.
    pub fn variable(&self, name: &str) -> Option<String> {
        let of_image = || {
            let mut all = self.config.env.iter().filter_map(|variable| variable.split_once('='));
            all.find(|(known, _)| *known == name).map(|(_, value)| value.to_owned())
        };
        self.arguments.get(name).cloned().or_else(of_image)
    }

    /// A program with its arguments.
    pub fn words(&self, command: Command) -> Vec<String> {
        match command {
            Command::Exec(words) => words,
            Command::Shell(line) => {
                let mut words = match self.config.shell.is_empty() {
                    true => SHELL.map(str::to_owned).to_vec(),
                    false => self.config.shell.clone(),
                };
                words.push(line);
                words
            }
        }
    }

    /// A path as the working directory makes it whole.
    pub fn path(&self, path: &str) -> PathBuf {
        clean(&Path::new("/").join(&self.config.working_dir).join(path))
    }

    /// Carries out an instruction that changes no file.
    pub fn change(&mut self, instruction: Instruction) -> Result<(), String> {
        match instruction {
            Instruction::Cmd(command) => {
                (self.config.cmd, self.has_command) = (self.words(command), true);
            }
            Instruction::Entrypoint(command) => {
                self.config.entrypoint = self.words(command);
                if !self.has_command {
                    self.config.cmd.clear();
                }
            }
            Instruction::Env(pairs) => {
                for (name, value) in pairs {
                    self.arguments.remove(&name);
                    self.config.set_variable(format!("{name}={value}"))?;
                }
            }
            Instruction::Expose(ports) => {
                ports.iter().try_for_each(|port| self.config.expose(port))?;
            }
            Instruction::Healthcheck(check) => {
                self.config.healthcheck = Some(self.healthcheck(check));
            }
            Instruction::Label(pairs) => self.config.labels.extend(pairs),
            Instruction::Maintainer(name) => self.author = name,
            Instruction::Onbuild(text) => self.config.on_build.push(text),
            Instruction::Shell(words) => self.config.shell = words,
            Instruction::StopSignal(name) => {
                signal(&name)?;
                self.config.stop_signal = name;
            }
            Instruction::User(name) => self.config.user = name,
            Instruction::Volume(paths) => {
                let whole = |path: &String| self.path(path).to_string_lossy().into_owned();
                let paths: Vec<String> = paths.iter().map(whole).collect();
                self.config.volumes.extend(paths.into_iter().map(|path| (path, Empty {})));
            }
            Instruction::Workdir(path) => {
                self.config.working_dir = self.path(&path).to_string_lossy().into_owned();
            }
            Instruction::Add(_)
            | Instruction::Arg(_)
            | Instruction::Copy(_)
            | Instruction::Run(_) => {}
        }
        self.check_texts()
    }

    /// Bytes of all texts, those of its history too.
    pub fn length(&self) -> usize {
        let steps = self.history.iter().map(|step| step.created_by.len() + step.comment.len());
        self.texts() + steps.sum::<usize>()
    }

    /// Bytes of its configuration's texts.
    fn texts(&self) -> usize {
        let config = &self.config;
        let lists = [&config.env, &config.cmd, &config.entrypoint, &config.shell, &config.on_build];
        let others = config.volumes.keys().chain([&config.user, &config.working_dir]);
        let texts = lists.into_iter().flatten().chain(others).map(String::len);
        let pairs = config.labels.iter().chain(&self.arguments);
        texts.chain(pairs.map(|(name, value)| name.len() + value.len())).sum()
    }

    fn check_texts(&self) -> Result<(), String> {
        match self.texts() {
            0..=MAX_TEXTS => Ok(()),
            _ => Err(format!("the image's configuration is longer than {MAX_TEXTS} bytes")),
        }
    }

    fn healthcheck(&self, check: Option<Healthcheck>) -> image::Healthcheck {
        let Some(check) = check else {
            return image::Healthcheck { test: vec!["NONE".to_owned()], ..Default::default() };
        };
        let test = match check.command {
            Command::Exec(words) => [vec!["CMD".to_owned()], words].concat(),
            Command::Shell(line) => vec!["CMD-SHELL".to_owned(), line],
        };
        (&swarm_engine::Healthcheck {
            test,
            interval: check.interval,
            timeout: check.timeout,
            start_period: check.start_period,
            start_interval: check.start_interval,
            retries: check.retries,
        })
            .into()
    }
}

/// A whole path without `.` and `..`.
pub fn clean(path: &Path) -> PathBuf {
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

    fn made(text: &str, mut draft: Draft) -> Draft {
        let file = Dockerfile::parse(&format!("FROM a\n{text}")).unwrap();
        for step in file.stages[0].steps.clone() {
            let lookup = |name: &str| draft.variable(name);
            let instruction = step.instruction.expand('\\', &lookup).unwrap();
            draft.change(instruction).unwrap();
        }
        draft
    }

    #[test]
    fn instructions_change_what_containers_run() {
        let text = "ENV A=1 B=\"x y\"\nENV A=$A$B\nWORKDIR /a/b\nWORKDIR ../c\nEXPOSE 80 53/udp\n\
                    VOLUME data\nLABEL k='v w'\nUSER u\nSTOPSIGNAL SIGINT\nCMD echo $A\n\
                    SHELL [\"/bin/ash\", \"-ec\"]\nENTRYPOINT exec me\nONBUILD RUN x";
        let config = made(text, Draft::default()).config;
        assert_eq!(config.env, ["A=1x y", "B=x y"]);
        assert_eq!((config.working_dir.as_str(), config.user.as_str()), ("/a/c", "u"));
        assert!(config.exposed_ports.contains_key("53/udp"));
        assert!(config.volumes.contains_key("/a/c/data"));
        assert_eq!(config.cmd, ["/bin/sh", "-c", "echo $A"]);
        assert_eq!(config.entrypoint, ["/bin/ash", "-ec", "exec me"]);
        assert_eq!((config.labels["k"].as_str(), config.on_build.len()), ("v w", 1));
    }

    #[test]
    fn the_last_one_that_sets_a_variable_counts() {
        let mut draft = made("ENV A=1", Draft::on_scratch());
        assert!(draft.variable("PATH").is_some_and(|path| path.ends_with(":/bin")));
        draft.arguments.insert("A".into(), "2".into());
        assert_eq!(draft.variable("A").as_deref(), Some("2"));
        let draft = made("ENV A=3$A", draft);
        assert_eq!((draft.variable("A").as_deref(), draft.arguments.len()), (Some("32"), 0));
    }

    #[test]
    fn a_few_lines_do_not_fill_the_memory() {
        let mut draft = Draft::default();
        let label = |at: usize| Instruction::Label(vec![(format!("l{at}"), "x".repeat(1 << 20))]);
        draft.change(label(0)).unwrap();
        let error = draft.change(label(1)).unwrap_err();
        assert!(error.contains("longer than 2097152 bytes"), "{error}");
    }

    #[test]
    fn an_entrypoint_discards_the_command_of_the_base() {
        let base = made("CMD old", Draft::default());
        let of_base = made("ENTRYPOINT [\"new\"]", Draft::on_stage(&base)).config;
        assert!(of_base.cmd.is_empty());
        let own = made("CMD own\nENTRYPOINT [\"new\"]", Draft::on_stage(&base)).config;
        assert_eq!(own.cmd[2], "own");
    }
}
