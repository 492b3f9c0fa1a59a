//! `swarmctl user`: manages the people who sign in.

use std::time::SystemTime;

use anyhow::{Context, Result};
use clap::{Args, Subcommand, ValueEnum};
use swarm_api::ingress::site::VISITOR;
use swarm_api::{ClientKind, ClientRole};
use swarm_client::people;
use swarm_docker_types::display::format_ago;
use swarm_rpc::{InviteUserRequest, PersonStatus, RequireSecondFactorRequest, ResetUserRequest};

use crate::client::{Client, call};
use crate::commands::api_client::revoke;
use crate::commands::cluster::get_cluster;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;
use crate::{batch, output};

const COLUMNS: &[Column] = &[
    ("NAME", "Name"),
    ("ROLE", "Role"),
    ("STACKS", "Stacks"),
    ("STATUS", "Status"),
    ("CREATED", "CreatedAt"),
    ("SIGN-IN", "Method"),
];

/// Subcommands of `user`.
#[derive(Subcommand, Debug)]
#[command(defer = true)]
pub enum UserCommand {
    /// Create a user, and print the link at which the user chooses a password
    Invite(InviteFlags),
    /// List users, and the people who have signed in through the identity provider
    #[command(alias = "list")]
    Ls(ListFlags),
    /// Require a second factor from everyone who signs in with a password
    RequireSecondFactor {
        /// Whether it is required. Users without one are signed out, and must set one up
        #[arg(value_enum, value_name = "STATE")]
        state: Requirement,
    },
    /// Remove the password and second factor of a user, end the user's sessions, and print a new
    /// link
    Reset {
        /// User name
        #[arg(value_name = "USER")]
        name: String,
    },
    /// Remove users, and end all sessions of users or of people from the identity provider
    #[command(alias = "remove")]
    Rm {
        /// Users to remove
        #[arg(value_name = "USER", required = true)]
        names: Vec<String>,
    },
}

/// Argument of `user require-second-factor`.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
pub enum Requirement {
    On,
    Off,
}

/// Role of a user.
#[derive(ValueEnum, Clone, Copy, Debug, PartialEq)]
enum Role {
    /// Full access to all nodes
    Admin,
    /// Deploy and scale services and access their containers (see --stack)
    Operator,
    /// Read-only access
    Viewer,
    /// No access to the cluster, only to the routes that name the user in sign_in
    Visitor,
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
                let visitor = role == Role::Visitor;
                let role = match role {
                    Role::Admin => ClientRole::Admin,
                    Role::Operator => ClientRole::Operator,
                    Role::Viewer | Role::Visitor => ClientRole::Viewer,
                };
                let role = role.into();
                let request =
                    InviteUserRequest { name: name.clone(), role, stacks: stack, allow, visitor };
                let response = call!(client, invite_user, request)?;
                response.notes.iter().for_each(output::diagnostic);
                print_invitation(&name, &response.link)
            }
            Self::Ls(flags) => list(client, &flags).await,
            Self::RequireSecondFactor { state } => {
                require_second_factor(client, state == Requirement::On).await
            }
            Self::Reset { name } => {
                let request = ResetUserRequest { name: name.clone() };
                print_invitation(&name, &call!(client, reset_user, request)?.link)
            }
            Self::Rm { names } => remove_people(client, &names).await,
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

async fn require_second_factor(client: &Client, required: bool) -> Result<()> {
    let response = call!(client, require_second_factor, RequireSecondFactorRequest { required })?;

    if required {
        output::diagnostic("Signing in with a password now needs a second factor.");
    } else {
        output::diagnostic("A second factor is now optional. Users who have one keep it.");
    }
    if !response.signed_out.is_empty() {
        output::diagnostic(format_args!(
            "These users were signed out, and set one up when they sign in: {}",
            response.signed_out.join(", ")
        ));
    }
    Ok(())
}

async fn list(client: &Client, flags: &ListFlags) -> Result<()> {
    let people = people::list(client).await?.people;

    let now = SystemTime::now();
    let rows = people.iter().map(|person| row(person, now)).collect();
    Listing { columns: COLUMNS, rows, quiet_field: "Name" }.print(flags)
}

fn row(person: &PersonStatus, now: SystemTime) -> Record {
    let client = person.with_role();
    Record::new()
        .set("Name", &person.name)
        .set("Role", client.map_or(VISITOR, |client| client.role().as_str()))
        .set("Stacks", client.map(|client| client.stacks.join(",")).unwrap_or_default())
        .set("Status", person.status())
        .set("CreatedAt", format_ago(person.created_at.as_ref(), now))
        .set("Method", person.method())
}

/// Removes people by name. Unlike `client rm`, this never removes a certificate or a provider.
async fn remove_people(client: &Client, names: &[String]) -> Result<()> {
    let people = people::list(client).await?.people;
    batch::apply(names, async |name| {
        let person = people.iter().find(|person| person.name == name);
        revoke(client, &person.with_context(|| format!("user {name} not found"))?.name).await
    })
    .await
}

/// Removes the clients of a kind by name. `noun` names the kind in errors.
pub async fn remove(client: &Client, kind: ClientKind, noun: &str, names: &[String]) -> Result<()> {
    let entries = get_cluster(client).await?.api_clients;
    batch::apply(names, async |name| {
        let entry = entries.iter().find(|entry| entry.kind() == kind && entry.name == name);
        let entry = entry.with_context(|| format!("{noun} {name} not found"))?;
        revoke(client, &entry.id).await
    })
    .await
}
