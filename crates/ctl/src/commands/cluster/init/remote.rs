//! `swarmctl init USER@HOST`: installs swarmd on a host over SSH, creates a cluster on it, and
//! saves a context for it.

use anyhow::{Context as _, Result, anyhow, bail};
use clap::Args;
use swarm_client::config::ConfigError;
use swarm_client::config::context::Context;
use swarm_client::config::store::ContextStore;
use swarm_client::ssh::Destination;
use swarm_provision::{DESTINATION_LABEL, Facts, Host, Packages, Ports};
use swarm_spec::data_path;

use super::InitFlags;
use crate::client::Client;
use crate::client::target::DaemonTarget;
use crate::output;
use crate::provision::login::{Login, LoginFlags};
use crate::provision::progress::{Progress, Status};
use crate::provision::{PackageFlags, cancel_on_interrupt, roll_back};

// Options of `init` for a remote host.
#[derive(Args, Debug)]
pub struct RemoteFlags {
    /// Install swarmd on this host over SSH and create a context for it (format:
    /// [ssh://][USER@]HOST[:PORT])
    #[arg(value_name = "USER@HOST", conflicts_with = "force_new_cluster")]
    pub destination: Option<Destination>,
    /// Name of the new context (default: the hostname)
    #[arg(long, value_name = "NAME", requires = "destination")]
    context_name: Option<String>,
    /// Add a sudo rule that lets the SSH user connect to swarmd without a password, which is
    /// equivalent to root access
    #[arg(long, requires = "destination")]
    grant_access: bool,
    #[command(flatten)]
    package: PackageFlags,
    #[command(flatten)]
    login: LoginFlags,
}

impl RemoteFlags {
    /// Rejects the shared options that have no effect on a local node.
    pub fn reject_unused(&self) -> Result<()> {
        if self.package.package.is_some() || self.login.sudo_password_file.is_some() {
            bail!("--package and --sudo-password-file require the USER@HOST argument");
        }
        if self.package.allow_unsigned {
            bail!("--allow-unsigned requires the USER@HOST argument");
        }
        Ok(())
    }
}

/// A cluster on a host whose changes are not yet committed.
struct Prepared {
    client: Client,
    context: Context,
    facts: Facts,
}

/// Creates the cluster on `destination` and makes its context the current one.
pub async fn run(flags: &InitFlags, destination: &Destination) -> Result<()> {
    flags.build_request()?;
    let packages = flags.remote.package.find()?;
    let store = ContextStore::open()?;

    let mut host = Login::new(&flags.remote.login)
        .await?
        .connect(destination)
        .await
        .with_context(|| destination.to_string())?;

    let cancel = cancel_on_interrupt();
    let progress = Progress::new();
    let status = progress.status(destination);
    let steps = prepare(flags, &mut host, &packages, &store, &status);
    let result = cancel.run_until_cancelled(steps).await;
    let prepared = match result.unwrap_or_else(|| Err(anyhow!("interrupted"))) {
        Ok(prepared) => prepared,
        Err(error) => return Err(roll_back(host, error).await.context(destination.to_string())),
    };

    host.commit().await.with_context(|| destination.to_string())?;
    status.warn_without_systemd(&prepared.facts);
    drop(status);

    match store.add(&prepared.context) {
        Ok(()) | Err(ConfigError::AlreadyExists(_)) => store.set_current(&prepared.context.name)?,
        Err(error) => return Err(error.into()),
    }
    print_summary(&prepared, &flags.remote.package)?;
    if prepared.facts.membership.is_some() && flags.spec.has_changes() {
        output::warning(
            "the cluster options were not applied: set them with 'swarmctl cluster update'",
        );
    }
    flags.print_port_note(&prepared.client).await
}

/// Installs swarmd and creates the cluster, unless the host is already a manager. The caller
/// commits or rolls back the changes to the host.
async fn prepare(
    flags: &InitFlags,
    host: &mut Host,
    packages: &Packages,
    store: &ContextStore,
    status: &Status<'_>,
) -> Result<Prepared> {
    let facts = host.inspect(|event| status.report(event)).await?;
    let context = new_context(&flags.remote, &facts, &host.destination, store)?;

    if host.needs_password && !flags.remote.grant_access {
        bail!(
            "a context cannot enter a sudo password: log in as root, or use --grant-access to let \
             this user connect to swarmd without a password"
        );
    }

    match &facts.membership {
        Some(membership) if membership.is_manager => host.begin().await?,
        Some(_) => {
            bail!("the host is a worker of a cluster: run 'swarmctl cluster leave' on it first")
        }
        None => {
            host.install(&facts, packages, ports(flags)?, |event| status.report(event)).await?;
            host.expect_membership().await?;
        }
    }
    if flags.remote.grant_access && facts.uses_sudo {
        host.grant_access().await?;
    }

    // ssh may prompt again, which would garble a status line.
    status.clear();
    let endpoint = host.destination.to_endpoint().to_string();
    let client = Client::connect(&DaemonTarget::from_host(&endpoint)).await?;

    let node_id = match &facts.membership {
        Some(membership) => membership.node_id.clone(),
        None => {
            status.set("creating the cluster");
            let node_id = flags.create_cluster(&client).await?;

            // The status line must not overwrite the unlock key.
            status.clear();
            flags.spec.apply_autolock(&client).await?;
            node_id
        }
    };

    let update = client.update_node(&node_id, |spec| -> Result<()> {
        let labels = &mut spec.annotations.get_or_insert_default().labels;
        labels.insert(DESTINATION_LABEL.to_owned(), host.destination.to_string());
        Ok(())
    });
    update.await.map_err(|error| client.convert_error(error))?;
    Ok(Prepared { client, context, facts })
}

/// Returns the context for the host. Fails if its name is used by a context for another host.
fn new_context(
    flags: &RemoteFlags,
    facts: &Facts,
    destination: &Destination,
    store: &ContextStore,
) -> Result<Context> {
    let name = flags.context_name.clone().unwrap_or_else(|| facts.hostname.clone());
    let endpoint = destination.to_endpoint().to_string();
    match store.get(&name) {
        Ok(existing) if existing.hosts.contains(&endpoint) => Ok(existing),
        Ok(_) => bail!("context {name} already exists: specify another name with --context-name"),
        Err(ConfigError::NotFound(_)) => {
            Ok(Context { name, description: String::new(), hosts: vec![endpoint], tls_files: None })
        }
        Err(error) => Err(error.into()),
    }
}

fn ports(flags: &InitFlags) -> Result<Ports> {
    let listen_port = flags.listen_addr.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
    Ok(Ports { management: listen_port, data_path: data_path::resolve_port(flags.data_path_port)? })
}

fn print_summary(prepared: &Prepared, package: &PackageFlags) -> Result<()> {
    let hostname = &prepared.facts.hostname;
    output::line(match prepared.facts.membership {
        Some(_) => format!("{hostname} is already a manager; its cluster was not changed."),
        None => format!("Swarm initialized: {hostname} is now a manager."),
    })?;

    output::line(format_args!("Current context is now \"{}\".\n", prepared.context.name))?;
    output::line("To add nodes to this swarm, run the following command:\n")?;
    output::line(format_args!("    {}", node_add_command(package)?))?;
    Ok(())
}

/// Returns the command that installs the same package on more hosts.
fn node_add_command(package: &PackageFlags) -> Result<String> {
    let mut command = "swarmctl node add".to_owned();
    if let Some(path) = &package.package {
        command += &format!(" --package {}", shlex::try_quote(&path.to_string_lossy())?);
    }
    if package.allow_unsigned {
        command += " --allow-unsigned";
    }
    Ok(command + " USER@HOST...")
}
