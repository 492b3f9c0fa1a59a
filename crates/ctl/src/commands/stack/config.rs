//! `swarmctl stack config`.

use anyhow::Result;
use clap::{Args, ValueEnum};

use super::project::ProjectFlags;
use super::report_warnings;
use crate::output;

#[derive(Args, Debug)]
pub struct ConfigFlags {
    #[command(flatten)]
    project: ProjectFlags,
    /// Output format
    #[arg(long, value_enum, default_value = "yaml", group = "output")]
    format: DocumentFormat,
    /// Print the names of all profiles, one per line
    #[arg(long, group = "output")]
    profiles: bool,
    /// Print the names of the enabled services, one per line
    #[arg(long, group = "output")]
    services: bool,
    /// Merge the files without substituting variables
    #[arg(long)]
    skip_interpolation: bool,
    /// Treat warnings as errors
    #[arg(long)]
    strict: bool,
    /// Stack name (default: $COMPOSE_PROJECT_NAME, the top-level name, or the directory name)
    #[arg(value_name = "STACK")]
    stack: Option<String>,
}

#[derive(ValueEnum, Debug, Clone, Copy)]
enum DocumentFormat {
    Yaml,
    Json,
}

impl ConfigFlags {
    /// Prints the merged Compose file. Does not require a daemon.
    pub async fn run(self) -> Result<()> {
        let options = self.project.load_options(self.stack).await?;
        let rendered = swarm_compose::render(&options, !self.skip_interpolation)?;
        report_warnings(&rendered.warnings, self.strict)?;

        let text = match self.format {
            _ if self.profiles => one_per_line(&rendered.profiles),
            _ if self.services => one_per_line(&rendered.services),
            DocumentFormat::Yaml => rendered.text,
            DocumentFormat::Json => format!("{:#}\n", rendered.json),
        };
        Ok(output::write_bytes(text.as_bytes())?)
    }
}

fn one_per_line(names: &[String]) -> String {
    names.iter().flat_map(|name| [name.as_str(), "\n"]).collect()
}
