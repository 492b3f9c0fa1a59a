//! `swarmctl migrate plan`.

mod compose_files;
mod source;

use std::path::PathBuf;

use anyhow::{Result, anyhow, bail};
use clap::Args;
use swarm_rpc::{GetMigrationPlanRequest, MigrationChoices, MigrationPlan};

use self::source::Source;
use super::choices::ChoiceFlags;
use super::report::{self, has_blocker};
use crate::client::target::DaemonTarget;
use crate::client::{Client, call};
use crate::error::join_errors;
use crate::output;
use crate::output::format::OutputFormat;

#[derive(Args, Debug)]
pub struct PlanFlags {
    /// Stacks to show (default: all that have not moved)
    #[arg(value_name = "STACK")]
    stacks: Vec<String>,
    /// Read from this Docker manager, without a cluster: unix:///PATH or ssh://[USER@]HOST[:PORT].
    /// Disk space and placement are then not checked
    #[arg(long, value_name = "ADDRESS")]
    from: Option<Source>,
    #[command(flatten)]
    choices: ChoiceFlags,
    /// Write compose.STACK.yaml for each stack to this directory. The files can contain credentials
    #[arg(long, value_name = "DIR")]
    write_compose: Option<PathBuf>,
    /// Print the plan as one JSON or YAML document
    #[arg(short, long, value_name = "FORMAT")]
    output: Option<OutputFormat>,
}

impl PlanFlags {
    /// Prints the plan. Fails if one of the printed stacks is blocked.
    pub async fn run(self, target: &DaemonTarget) -> Result<()> {
        let choices = self.choices.to_choices()?;
        let mut plan = match &self.from {
            Some(source) => source.plan(choices).await?,
            None => plan_on_cluster(target, choices).await?,
        };
        select_stacks(&mut plan, &self.stacks)?;

        match self.output {
            Some(format) => {
                output::write_bytes(format.render(&report::to_document(&plan))?.as_bytes())?;
            }
            None => output::multiline(&report::format_plan(&plan))?,
        }
        if self.from.is_some() {
            output::diagnostic(
                "\nDisk space and placement were not checked. To check them, create the cluster \
                 and run this command without --from.",
            );
        }

        if let Some(dir) = &self.write_compose {
            for path in compose_files::write(dir, &plan.stacks)? {
                output::diagnostic(format_args!("Wrote {}", path.display()));
            }
        }
        ensure_not_blocked(&plan)
    }
}

async fn plan_on_cluster(
    target: &DaemonTarget,
    choices: MigrationChoices,
) -> Result<MigrationPlan> {
    let client = Client::connect(target).await.map_err(|error| {
        anyhow!("{error:#}\n    To plan without a cluster, use --from unix:///run/docker.sock")
    })?;

    let request = GetMigrationPlanRequest { choices: Some(choices) };
    let response = call!(client.with_migration_timeout(), get_migration_plan, request)?;
    response.plan.ok_or_else(|| anyhow!("the manager did not return a plan"))
}

/// Removes the stacks that are not in `names`, unless that is empty.
fn select_stacks(plan: &mut MigrationPlan, names: &[String]) -> Result<()> {
    for name in names {
        if !plan.stacks.iter().any(|stack| stack.name == *name) {
            bail!("stack {name} is not on Docker, or has moved: omit the name to list all stacks");
        }
    }

    plan.stacks.retain(|stack| names.is_empty() || names.contains(&stack.name));
    Ok(())
}

fn ensure_not_blocked(plan: &MigrationPlan) -> Result<()> {
    if has_blocker(&plan.findings) {
        bail!("no stack can move: see the blockers of all stacks above");
    }

    let blocked = plan.stacks.iter().filter(|stack| has_blocker(&stack.findings));
    join_errors(blocked.map(|stack| anyhow!("{}", report::describe_blocked(stack))).collect())
}

#[cfg(test)]
mod tests {
    use swarm_rpc::migration_finding::Kind;
    use swarm_rpc::{MigrationFinding, StackPlan};

    use super::*;

    #[test]
    fn fails_only_for_blockers_of_selected_stacks_or_of_all() {
        let findings =
            |kind: Kind| vec![MigrationFinding { kind: kind.into(), ..Default::default() }];
        let stack = |name: &str, kind| StackPlan {
            name: name.into(),
            findings: findings(kind),
            ..Default::default()
        };
        let check = |names: &[String], kind| {
            let stacks = vec![stack("db", Kind::Blocker), stack("web", Kind::Difference)];
            let mut plan = MigrationPlan { stacks, findings: findings(kind), ..Default::default() };
            select_stacks(&mut plan, names).and_then(|()| ensure_not_blocked(&plan))
        };

        assert!(check(&["web".into()], Kind::Difference).is_ok());
        assert!(check(&["web".into()], Kind::Blocker).is_err());
        assert!(check(&[], Kind::Difference).is_err());
        assert!(check(&["typo".into()], Kind::Difference).is_err());
    }
}
