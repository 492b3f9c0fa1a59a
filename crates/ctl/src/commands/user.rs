//! `swarmctl user`: manages the people who sign in to the web UI with a password.

use std::time::SystemTime;

use anyhow::{Context, Result};
use clap::{Args, Subcommand};
use swarm_api::{ApiClient, ClientKind, ClientRole};
use swarm_docker_types::display::format_ago;
use swarm_rpc::{InviteUserRequest, RemoveApiClientRequest, ResetUserRequest};

use crate::client::{Client, call};
use crate::commands::api_client::Role;
use crate::commands::cluster::get_cluster;
use crate::natural_sort::natural_cmp;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::{batch, output};

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("ROLE", "Role"),
    ("STACKS", "Stacks"),
    ("STATUS", "Status"),
    ("CREATED", "CreatedAt"),
];

/// Subcommands of `user`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum UserCommand {
    /// Create a user, and print the link at which the user chooses a password
    Invite(InviteFlags),
    /// List users
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Remove the password of a user, end the user's sessions, and print a new link
    Reset {
        /// User name
        #[arg(value_name = "USER")]
        name: String,
    },
    /// Remove users and end their sessions
    #[command(alias = "remove")]
    Rm {
        /// Users to remove
        #[arg(value_name = "USER", required = true)]
        names: Vec<String>,
    },
}

#[derive(Args, Debug)]
pub struct InviteFlags {
    /// Role of the user
    #[arg(long, value_enum)]
    role: Role,
    /// Stack that an operator manages (repeatable; required for operators)
    #[arg(long, value_name = "STACK")]
    stack: Vec<String>,
    /// Add a permission to the policy of each stack, such as builds or port=8080 (repeatable)
    #[arg(long, value_name = "PERMISSION", value_delimiter = ',')]
    allow: Vec<String>,
    /// User name
    #[arg(value_name = "USER")]
    name: String,
}

impl UserCommand {
    /// Runs the subcommand.
    pub async fn run(self, client: &Client) -> Result<()> {
        match self {
            Self::Invite(InviteFlags { role, stack, allow, name }) => {
                let role = ClientRole::from(role).into();
                let request = InviteUserRequest { name: name.clone(), role, stacks: stack, allow };
                print_invitation(&name, &call!(client, invite_user, request)?.link)
            }
            Self::Ls(flags) => list(client, &flags).await,
            Self::Reset { name } => {
                let request = ResetUserRequest { name: name.clone() };
                print_invitation(&name, &call!(client, reset_user, request)?.link)
            }
            Self::Rm { names } => remove(client, ClientKind::User, "user", &names).await,
        }
    }
}

/// Prints an invitation link. Only the link goes to standard output.
pub fn print_invitation(name: &str, link: &str) -> Result<()> {
    output::diagnostic(format_args!(
        "The user {name} can choose a password at this link. It works once, for three days."
    ));
    Ok(output::line(link)?)
}

async fn list(client: &Client, flags: &ListFlags) -> Result<()> {
    let mut users = get_cluster(client).await?.api_clients;
    users.retain(|client| client.kind() == ClientKind::User);
    users.sort_by(|a, b| natural_cmp(&a.name, &b.name));

    let now = SystemTime::now();
    let rows = users.iter().map(|user| row(user, now)).collect();
    Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(flags)
}

fn row(user: &ApiClient, now: SystemTime) -> Record {
    Record::new()
        .set("Name", &user.name)
        .set("Role", user.role().as_str())
        .set("Stacks", user.stacks.join(","))
        .set("Status", if user.has_password() { "active" } else { "invited" })
        .set("CreatedAt", format_ago(user.created_at.as_ref(), now))
}

/// Removes users or identity providers by name. `noun` names the kind in errors.
pub async fn remove(client: &Client, kind: ClientKind, noun: &str, names: &[String]) -> Result<()> {
    let entries = get_cluster(client).await?.api_clients;
    batch::apply(names, async |name| {
        let entry = entries.iter().find(|entry| entry.kind() == kind && entry.name == name);
        let entry = entry.with_context(|| format!("{noun} {name} not found"))?;
        let request = RemoveApiClientRequest { client: entry.id.clone() };
        call!(client, remove_api_client, request)
    })
    .await
}
