//! OCI runtime configuration for a container. libcontainer validates it and runs its hooks, which read it from the
//! bundle directory. Mounts and devices are omitted because the shim creates them directly.

use std::fs;
use std::path::Path;

use libcontainer::container::{ContainerStatus, State};
use libcontainer::hooks::run_hooks;
use libcontainer::oci_spec::runtime::{Hook, Linux, Spec};
use libcontainer::utils::parse_env;
use libcontainer::validator::Validator;
use nix::unistd::Pid;
use serde::Deserialize;
use serde_json::{Value, json};

use super::namespaces;
use crate::plan::Plan;
use crate::shim::user::User;
use crate::spec::Sharing;

/// A validated configuration.
pub struct OciConfig {
    spec: Spec,
    state: State,
}

impl OciConfig {
    /// Renders and validates the configuration, and writes it to the directory `bundle` if the container has hooks. Validation
    /// rejects sysctls that would change the host.
    pub fn new(plan: &Plan, user: &User, bundle: &Path, root: &Path) -> Result<Self, String> {
        let rendered = render(plan, user, root);
        if !plan.hooks.is_empty() {
            fs::write(bundle.join("config.json"), rendered.to_string())
                .map_err(|e| format!("failed to write OCI configuration: {e}"))?;
        }
        let spec = parse(&rendered).map_err(|e| format!("invalid OCI configuration: {e}"))?;
        Validator::validate_spec(&spec).map_err(|e| e.to_string())?;
        let state = State::new(&plan.id, ContainerStatus::Creating, None, bundle.to_owned());
        Ok(Self { spec, state })
    }

    /// Runs the `prestart` and `createRuntime` hooks. Called in the host's namespaces.
    pub fn run_runtime_hooks(&self, container_pid: Pid) -> Result<(), String> {
        let Some(hooks) = self.spec.hooks() else { return Ok(()) };
        self.run_stage("prestart", hooks.prestart().as_ref(), container_pid, &[])?;
        self.run_stage("createRuntime", hooks.create_runtime().as_ref(), container_pid, &[])
    }

    /// Runs the `createContainer` hooks. Called in the container's namespaces, before `pivot_root`.
    pub fn run_create_hooks(&self) -> Result<(), String> {
        let Some(hooks) = self.spec.hooks() else { return Ok(()) };
        self.run_stage("createContainer", hooks.create_container().as_ref(), Pid::this(), &[])
    }

    /// Runs the `startContainer` hooks. Called in the container, with its environment as the default.
    pub fn run_start_hooks(&self, env: &[String]) -> Result<(), String> {
        let Some(hooks) = self.spec.hooks() else { return Ok(()) };
        self.run_stage("startContainer", hooks.start_container().as_ref(), Pid::this(), env)
    }

    fn run_stage(
        &self,
        stage: &str,
        hooks: Option<&Vec<Hook>>,
        container_pid: Pid,
        env: &[String],
    ) -> Result<(), String> {
        let mut state = self.state.clone();
        state.pid = Some(container_pid.as_raw());
        run_hooks(hooks, Some(&state), None, None, Some(&parse_env(env)))
            .map_err(|e| format!("failed to run {stage} hook: {e}"))
    }
}

/// Converts the parts of the configuration that are validated or run. Deserializing the process would link a regular
/// expression engine, whose relocated tables occupy private memory in every shim.
fn parse(config: &Value) -> serde_json::Result<Spec> {
    let mut linux = Linux::default();
    linux.set_namespaces(Deserialize::deserialize(&config["linux"]["namespaces"])?);
    linux.set_sysctl(Deserialize::deserialize(&config["linux"]["sysctl"])?);
    let mut spec = Spec::default();
    spec.set_hostname(Deserialize::deserialize(&config["hostname"])?);
    spec.set_domainname(Deserialize::deserialize(&config["domainname"])?);
    spec.set_hooks(Deserialize::deserialize(&config["hooks"])?);
    spec.set_linux(Some(linux));
    Ok(spec)
}

fn render(plan: &Plan, user: &User, root: &Path) -> Value {
    let mut config = json!({
        "ociVersion": "1.0.2",
        "process": {
            "user": { "uid": user.uid, "gid": user.gid, "additionalGids": user.groups },
            "args": plan.args,
            "env": plan.environment(),
            "cwd": plan.workdir,
        },
        "annotations": plan.annotations,
        "root": { "path": root, "readonly": plan.read_only },
        "linux": {
            "namespaces": namespace_list(plan),
            "cgroupsPath": plan.cgroup,
            "sysctl": plan.sysctls,
        },
    });
    if plan.uts != Sharing::Host {
        config["hostname"] = json!(plan.hostname);
    }
    if let Some(domain) = &plan.domainname {
        config["domainname"] = json!(domain);
    }
    for (stage, hook) in &plan.hooks {
        let hooks = config["hooks"][stage].as_array().cloned().unwrap_or_default();
        config["hooks"][stage] = hooks.into_iter().chain([json!(hook)]).collect();
    }
    config
}

fn namespace_list(plan: &Plan) -> Vec<Value> {
    let entry = |(kind, sharing): (&str, Sharing)| match sharing {
        Sharing::Private => Some(json!({ "type": kind })),
        Sharing::Other(path) => Some(json!({ "type": kind, "path": path })),
        Sharing::Host => None,
    };
    let remaining = namespaces::list(plan).map(|(kind, _, sharing)| (kind, sharing));
    [("pid", plan.pid.clone())].into_iter().chain(remaining).filter_map(entry).collect()
}
