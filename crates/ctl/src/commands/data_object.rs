//! Input and output shared by secrets and configs, which are both named, labeled data.

use std::time::SystemTime;

use anyhow::{Result, bail};
use clap::Args;
use swarm_api::object::Stored;
use swarm_client::rollout::WaitTarget;
use swarm_docker_types::display::format_ago;
use swarm_docker_types::time::rfc3339;
use swarm_rpc::UpdateDataResponse;
use swarm_spec::filter::{Filter, FilterSet};

use crate::client::Client;
use crate::input::filter::FilterKeys;
use crate::input::{self, labels};
use crate::natural_sort::natural_cmp;
use crate::output;
use crate::output::listing::ListFlags;
use crate::output::record::Record;
use crate::view::progress::{self, TimeoutFlag};

const FILTERS: FilterKeys = FilterKeys(&[("id", &[]), ("label", &[]), ("name", &[])]);

// Options for `secret ls` and `config ls`.
#[derive(Args, Debug)]
pub struct LsFlags {
    /// Only show results that match a filter (repeatable)
    #[arg(short, long, value_name = "KEY=VALUE", value_parser = FILTERS)]
    pub filter: Vec<Filter>,
    #[command(flatten)]
    pub list: ListFlags,
}

/// Validates the name of a new object and reads its data, which must be smaller than `size_limit`.
pub async fn read_data<T: Stored>(
    name: &str,
    file: Option<&str>,
    size_limit: usize,
) -> Result<Vec<u8>> {
    swarm_api::name::validate_secret_or_config(name)?;
    let noun = T::NOUN;
    let Some(file) = file else { bail!("{noun} file is required (\"-\" for stdin)") };

    let data = input::read(file).await?;
    if data.is_empty() || data.len() >= size_limit {
        bail!(
            "{noun} data must be larger than 0 and less than {size_limit} bytes ({name} has {})",
            data.len()
        );
    }
    Ok(data)
}

// Options shared by `secret update` and `config update`.
#[derive(Args, Debug)]
pub struct RolloutFlags {
    /// Return without waiting for the services to converge
    #[arg(short, long)]
    detach: bool,
    #[command(flatten)]
    timeout: TimeoutFlag,
    /// Suppress progress output
    #[arg(short, long)]
    quiet: bool,
}

impl RolloutFlags {
    /// Prints the result of an update, and waits for the updated services.
    pub async fn report<T: Stored>(
        self,
        client: &Client,
        result: UpdateDataResponse,
    ) -> Result<()> {
        let UpdateDataResponse { id, name, created, services } = result;
        if created {
            output::line(format!("Updated {} {name} (id: {id})", T::NOUN))?;
        } else {
            output::line(format!("The data of {} {name} is unchanged", T::NOUN))?;
        }
        for service in &services {
            output::line(format!("Updating service {} (id: {})", service.name, service.id))?;
        }

        if self.detach || services.is_empty() {
            return Ok(());
        }
        let targets = services
            .iter()
            .map(|service| WaitTarget::converge(&service.id, &service.name))
            .collect();
        progress::wait(client, targets, self.timeout.to_wait_options(self.quiet)).await
    }
}

/// Returns the rows of the objects that match the label filters, sorted by name. `extend` adds
/// fields after the name.
pub fn rows<T: Stored>(
    mut objects: Vec<T>,
    filters: &FilterSet,
    extend: fn(Record) -> Record,
) -> Vec<Record> {
    objects.retain(|object| filters.match_labels("label", object.labels()));
    objects.sort_by(|a, b| natural_cmp(a.name(), b.name()));

    let now = SystemTime::now();
    let mut rows = Vec::new();
    for object in &objects {
        let meta = object.meta().copied().unwrap_or_default();
        let row = extend(Record::new().set("ID", object.id().as_str()).set("Name", object.name()))
            .set("CreatedAt", format_ago(meta.created_at.as_ref(), now))
            .set("UpdatedAt", format_ago(meta.updated_at.as_ref(), now))
            .set("Labels", labels::join(object.labels()))
            .set("_Labels", object.labels());
        rows.push(row);
    }
    rows
}

/// Formats the metadata for `inspect --pretty`.
pub fn format_metadata<T: Stored>(object: &T) -> String {
    let meta = object.meta().copied().unwrap_or_default();
    let mut lines =
        vec![format!("ID:\t\t\t{}", object.id()), format!("Name:\t\t\t{}", object.name())];
    lines.push("Labels:".into());
    for (key, value) in object.labels().into_iter().flatten() {
        lines.push(format!(" - {key}={value}"));
    }
    lines.push(format!("Created at:\t\t{}", rfc3339(meta.created_at.as_ref())));
    lines.push(format!("Updated at:\t\t{}", rfc3339(meta.updated_at.as_ref())));
    lines.join("\n") + "\n"
}
