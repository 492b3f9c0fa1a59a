//! `swarmctl template ls`.

use anyhow::Result;
use clap::Args;
use swarm_rpc::{ListTemplatesRequest, TemplateSummary};

use super::selection::CatalogFlags;
use crate::client::{Client, call};
use crate::output;
use crate::output::listing::{Column, ListFlags, Listing};
use crate::output::record::Record;

const COLUMNS: &[Column] =
    &[("ID", "ID"), ("VERSION", "_Version"), ("DESCRIPTION", "_Description")];
const MAX_VERSION_CHARS: usize = 16;
const MAX_DESCRIPTION_CHARS: usize = 70;

#[derive(Args, Debug)]
pub struct LsFlags {
    #[command(flatten)]
    source: CatalogFlags,
    #[command(flatten)]
    list: ListFlags,
    /// Words that must all occur in the ID, name, description or tags
    #[arg(value_name = "WORD")]
    words: Vec<String>,
}

impl LsFlags {
    /// Lists the matching templates.
    pub async fn run(self, client: &Client) -> Result<()> {
        let source = Some(self.source.to_source());
        let request = ListTemplatesRequest { source, search: self.words.join(" ") };
        let response = call!(client, list_templates, request)?;
        for warning in &response.warnings {
            output::warning(warning);
        }

        let rows = response.templates.iter().map(row).collect();
        Listing { columns: COLUMNS, rows, quiet_field: "ID" }.print(&self.list)
    }
}

fn row(template: &TemplateSummary) -> Record {
    Record::new()
        .set("ID", &template.id)
        .set("Name", &template.name)
        .set("Version", &template.version)
        .set("Description", &template.description)
        .set("Tags", &template.tags)
        .set("Links", &template.links)
        .set("BuiltIn", template.is_built_in)
        .set("_Version", output::ellipsize(&template.version, MAX_VERSION_CHARS))
        .set("_Description", output::ellipsize(&template.description, MAX_DESCRIPTION_CHARS))
}
