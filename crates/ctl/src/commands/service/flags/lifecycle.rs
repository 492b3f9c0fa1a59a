//! Lifecycle options: hooks and dependencies. Each option replaces the whole list, because the
//! order of hooks matters.

use anyhow::{Context, Result, bail};
use clap::Args;
use swarm_api::text::duration;
use swarm_api::{Dependency, DependencyCondition, Hook, ServiceSpec, name, time};

use super::{container_mut, task_mut};

/// Keys that start the long format of a hook.
const HOOK_KEYS: [&str; 6] = ["command", "user", "privileged", "workdir", "env", "timeout"];

// Lifecycle options for `service create` and `service update`.
#[derive(Args, Debug, Default, PartialEq)]
pub struct LifecycleFlags {
    /// Shell command that must succeed after the container starts (format: COMMAND or
    /// user=...,privileged,workdir=...,env=KEY=VALUE,timeout=...,command=COMMAND; repeatable; ""
    /// removes all)
    #[arg(long, value_name = "HOOK")]
    post_start: Vec<String>,
    /// Shell command to run before the stop signal, within the grace period (format: see
    /// --post-start)
    #[arg(long, value_name = "HOOK")]
    pre_stop: Vec<String>,
    /// Service to wait for (format: NAME[,condition=started|healthy|completed][,restart];
    /// repeatable; "" removes all). With "restart", an update of that service restarts this one
    #[arg(long, value_name = "DEPENDENCY")]
    depends_on: Vec<String>,
}

impl LifecycleFlags {
    /// Updates `spec` with the specified options.
    pub fn apply(&self, spec: &mut ServiceSpec) -> Result<()> {
        replace(&mut spec.depends_on, "--depends-on", &self.depends_on, parse_dependency)?;
        let container = container_mut(task_mut(spec));
        replace(&mut container.post_start, "--post-start", &self.post_start, parse_hook)?;
        replace(&mut container.pre_stop, "--pre-stop", &self.pre_stop, parse_hook)
    }
}

/// Replaces `list` with the parsed `values`, unless the option was not used. Skips empty values.
fn replace<T>(
    list: &mut Vec<T>,
    flag: &str,
    values: &[String],
    parse: fn(&str) -> Result<T>,
) -> Result<()> {
    if values.is_empty() {
        return Ok(());
    }

    *list = values
        .iter()
        .filter(|value| !value.is_empty())
        .map(|value| parse(value).with_context(|| format!("{flag} {value:?}")))
        .collect::<Result<_>>()?;
    Ok(())
}

/// Parses a command, or options followed by `command=`, which extends to the end and may therefore
/// contain commas.
fn parse_hook(text: &str) -> Result<Hook> {
    let first_key = text.split_once(['=', ',']).map(|(key, _)| key);
    let (options, command) = match text.strip_prefix("command=") {
        Some(command) => ("", command),
        None if first_key.is_some_and(|key| HOOK_KEYS.contains(&key)) => {
            text.split_once(",command=").context("the options must be followed by command=")?
        }
        None => ("", text),
    };
    if command.trim().is_empty() {
        bail!("command must not be empty");
    }

    let command = ["/bin/sh", "-c", command].map(str::to_owned).to_vec();
    let mut hook = Hook { command, ..Hook::default() };
    for field in options.split(',').filter(|field| !field.is_empty()) {
        match field.split_once('=').unwrap_or((field, "")) {
            ("user", user) => user.clone_into(&mut hook.user),
            ("workdir", dir) => dir.clone_into(&mut hook.dir),
            ("env", entry) => hook.env.push(entry.to_owned()),
            ("timeout", value) => hook.timeout = Some(time::to_proto(duration::parse(value)?)),
            ("privileged", "" | "true") => hook.privileged = true,
            ("privileged", "false") => hook.privileged = false,
            _ => bail!("invalid field {field:?}: expected one of {}", HOOK_KEYS.join(", ")),
        }
    }

    hook.validate()?;
    Ok(hook)
}

/// Parses a dependency. As in Compose files, a name alone only orders startup.
fn parse_dependency(text: &str) -> Result<Dependency> {
    let mut fields = text.split(',');
    let service = fields.next().unwrap_or_default().to_owned();
    name::validate_service(&service)?;

    let mut condition = None;
    let mut restart = false;
    for field in fields {
        match field {
            "condition=started" => condition = Some(DependencyCondition::ServiceStarted),
            "condition=healthy" => condition = Some(DependencyCondition::ServiceHealthy),
            "condition=completed" => condition = Some(DependencyCondition::ServiceCompleted),
            "restart" | "restart=true" => restart = true,
            "restart=false" => restart = false,
            _ => bail!(
                "invalid field {field:?}: expected condition=started|healthy|completed or restart"
            ),
        }
    }

    let ordering_only = condition.is_none() && !restart;
    Ok(Dependency {
        service,
        condition: condition.unwrap_or_default().into(),
        ordering_only,
        restart,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hook_command_may_contain_commas_and_assignments() {
        assert_eq!(parse_hook("A=1 echo a,b").unwrap().command[2], "A=1 echo a,b");
        let hook = parse_hook("user=7,privileged,env=A=1,command=echo a,user=b").unwrap();
        assert_eq!((hook.user.as_str(), hook.privileged), ("7", true));
        assert_eq!((hook.env[0].as_str(), hook.command[2].as_str()), ("A=1", "echo a,user=b"));
        for invalid in ["user=7", "user=7,x=1,command=a", "workdir=a,command=a", "command="] {
            assert!(parse_hook(invalid).is_err(), "{invalid}");
        }
    }

    #[test]
    fn restart_implies_a_condition() {
        assert!(parse_dependency("db").unwrap().ordering_only);
        let dependency = parse_dependency("db,restart").unwrap();
        assert!(dependency.restart && !dependency.ordering_only);
        assert!(parse_dependency("db,condition=ready").is_err());
    }
}
