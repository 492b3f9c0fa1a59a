//! `RUN`: a command changes the files of the image, in a container of its own.

use std::path::PathBuf;

use swarm_containers::Containers;
use swarm_containers::settings::{NetworkMode, Settings};
use swarm_dockerfile::{Command, Heredoc, Run};
use swarm_engine::image::{ImageConfig, Layer};
use swarm_engine::{ContainerSpec, LogLimits, RemoveVolumes, Rootfs, SecretFile};
use zeroize::Zeroizing;

use crate::cache::told;
use crate::emulation;
use crate::entitlement::Entitlement;
use crate::error::{BuildError, Result};
use crate::events::What;
use crate::key::Key;
use crate::mounts::Mounts;
use crate::stage::Stage;

/// The name that a command finds its machine by. An id would make images differ that are built alike.
const HOSTNAME: &str = "build";
/// The file of a document that names its own interpreter.
const SCRIPT: &str = "/dev/shm/script";

/// A command, and the document that it runs as a program.
struct Program {
    words: Vec<String>,
    script: Option<String>,
}

impl Stage {
    /// Carries an instruction out. Gives whether it was made before.
    pub(crate) async fn run(&mut self, run: Run) -> Result<bool> {
        let settings = self.settings(&run)?;
        let mut key = Key::of("run").with(self.draft.chain());
        let planned = self.plan_mounts(&run.mounts, &mut key).await?;
        let Program { words, script } = self.program(run);
        let set = self.arguments();
        let config = &self.draft.config;
        let key = key
            .with_all(&words)
            .with(script.as_deref().unwrap_or_default())
            .with_all(&config.env)
            .with_all(&set)
            .with(&config.user)
            .with(&config.working_dir)
            .with(format!("{:?}", settings.network));
        let key = self.key(key);
        let command = words.join(" ");
        let made_by = match set.as_slice() {
            [] => format!("RUN {command}"),
            set => format!("RUN |{} {} {command}", set.len(), told(set.join(" "))),
        };
        if self.reuse(&key, &made_by).await? {
            return Ok(true);
        }
        emulation::check(self.draft.platform.as_ref().unwrap_or(&self.work.platform)).await?;
        let mut mounts = self.open_mounts(planned, &self.tree().await?).await?;
        if let Some(text) = script {
            let (target, data) = (PathBuf::from(SCRIPT), Zeroizing::new(text.into_bytes()));
            mounts.files.push(SecretFile { target, uid: 0, gid: 0, mode: 0o555, data });
        }
        let env = self.proxies().chain(set).chain(std::mem::take(&mut mounts.env)).collect();
        let layer = self.carry_out(words, env, settings, mounts).await?;
        self.keep(key, made_by, layer).await?;
        Ok(false)
    }

    /// Variables of `ARG`.
    fn arguments(&self) -> Vec<String> {
        self.draft.arguments.iter().map(|(name, value)| format!("{name}={value}")).collect()
    }

    /// Those that the client has said for all commands. What the file says counts more.
    fn proxies(&self) -> impl Iterator<Item = String> {
        let is_free =
            |name: &str| !self.has_variable(name) && !self.draft.arguments.contains_key(name);
        let all = self.work.global.proxies().filter(move |(name, _)| is_free(name));
        all.map(|(name, value)| format!("{name}={value}"))
    }

    fn has_variable(&self, name: &str) -> bool {
        self.draft.config.env.iter().any(|variable| variable.split('=').next() == Some(name))
    }

    fn settings(&self, run: &Run) -> Result<Settings> {
        let request = &self.work.request;
        let mut settings = request.settings.clone();
        match run.network.as_deref() {
            None | Some("default") => {}
            Some("none") => settings.network = NetworkMode::None,
            Some("host") if request.allows_host_network() => settings.network = NetworkMode::Host,
            Some("host") => return Err(BuildError::NotEntitled(Entitlement::NetworkHost)),
            Some(other) => {
                let text =
                    format!("unsupported network mode \"{other}\": want default, none or host");
                return Err(BuildError::Refused(text));
            }
        }
        if settings.network != NetworkMode::Own {
            settings.endpoints.clear();
        }
        match run.security.as_deref() {
            None | Some("sandbox") => Ok(settings),
            Some(other) => {
                Err(BuildError::Refused(format!("RUN --security={other} is not supported")))
            }
        }
    }

    fn program(&self, run: Run) -> Program {
        let (Command::Shell(line), false) = (&run.command, run.heredocs.is_empty()) else {
            return Program { words: self.draft.words(run.command), script: None };
        };
        let is_alone = |document: &&Heredoc| document.mark == *line;
        match run.heredocs.first().filter(is_alone) {
            Some(Heredoc { content, .. }) if content.starts_with("#!") => {
                Program { words: vec![SCRIPT.to_owned()], script: Some(content.clone()) }
            }
            Some(Heredoc { content, .. }) => {
                let words = self.draft.words(Command::Shell(content.clone()));
                Program { words, script: None }
            }
            // The shell reads them as it does in a script.
            None => {
                let documents =
                    run.heredocs.iter().map(|it| format!("\n{}{}", it.content, it.name));
                let text = format!("{line}{}", documents.collect::<String>());
                Program { words: self.draft.words(Command::Shell(text)), script: None }
            }
        }
    }

    /// Runs a command, and gives the layer of what it has changed.
    async fn carry_out(
        &self,
        words: Vec<String>,
        env: Vec<String>,
        settings: Settings,
        mut mounts: Mounts,
    ) -> Result<Option<Layer>> {
        let (containers, engine) = (&self.work.builder.containers, &self.work.builder.engine);
        let request = &self.work.request;
        let command = words.join(" ");
        let spec = ContainerSpec {
            entrypoint: Some(Vec::new()),
            cmd: words,
            env,
            hostname: Some(HOSTNAME.to_owned()),
            mounts: std::mem::take(&mut mounts.mounts),
            resources: request.resources.clone(),
            ulimits: request.ulimits.clone(),
            shm_size: request.shm_size,
            // People are told everything already.
            log: LogLimits { max_size: 0, ..LogLimits::default() },
            ..ContainerSpec::default()
        };
        let mut layers = self.work.images().unpacked_layers(&self.draft.layers).await?;
        layers.reverse();
        let config = &self.draft.config;
        // Volumes would take away what the command writes there.
        let config = ImageConfig {
            env: config.env.clone(),
            user: config.user.clone(),
            working_dir: config.working_dir.clone(),
            ..ImageConfig::default()
        };
        let rootfs = Rootfs { id: String::new(), layers, config };
        let id = containers.create_step(spec, settings, rootfs).await?.id;
        let container = Running { containers: containers.clone(), id: Some(id.clone()) };
        self.teller.tell(What::Runs(id.clone())).await;
        let attached = engine.attach(&id).await?;
        let (files, env) =
            (std::mem::take(&mut mounts.files), std::mem::take(&mut mounts.secret_env));
        containers.start_with(&id, files, env).await?;
        if let Some((mut output, _)) = attached.started().await {
            while let Some((stream, bytes)) = output.next().await {
                self.teller.tell(What::Output(stream, bytes)).await;
            }
        }
        let status = engine.wait(&id).await?;
        if status.code != 0 {
            container.remove().await?;
            return Err(BuildError::Command { command, code: status.code });
        }
        let (below, newest) = (&self.draft.layers, self.work.epoch);
        let made = std::mem::take(&mut mounts.made);
        let layer = engine.layer(&id, below, &self.work.held, made, newest).await?;
        container.remove().await?;
        Ok(layer)
    }
}

/// A container that is removed also if the build is given up.
struct Running {
    containers: Containers,
    id: Option<String>,
}

impl Running {
    async fn remove(mut self) -> Result<()> {
        let Some(id) = self.id.take() else { return Ok(()) };
        Ok(self.containers.remove(&id, true, RemoveVolumes::Anonymous).await?)
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        let (Some(id), Ok(runtime)) = (self.id.take(), tokio::runtime::Handle::try_current())
        else {
            return;
        };
        let containers = self.containers.clone();
        runtime.spawn(async move {
            if let Err(error) = containers.remove(&id, true, RemoveVolumes::Anonymous).await {
                tracing::warn!(container = id, %error, "could not remove the container of a build");
            }
        });
    }
}
