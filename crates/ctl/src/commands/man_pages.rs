//! `swarmctl manual`: generates a man page for each command from its help text, for inclusion in
//! packages.

use std::fs::File;
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use clap::{Args, Command};
use clap_mangen::Man;

/// Additional sections of the top-level page: examples, environment variables and files.
const EXTRA_SECTIONS: &[u8] = include_bytes!("man_pages/more.roff");
/// Manual title in the page header.
const MANUAL_TITLE: &str = "swarmctl manual";
/// Program name and version in the page footer.
const SOURCE: &str = concat!("swarmctl ", env!("CARGO_PKG_VERSION"));

#[derive(Args, Debug)]
pub struct ManualFlags {
    /// Existing directory to write the pages to
    dir: PathBuf,
}

impl ManualFlags {
    /// Writes the man pages for all commands.
    pub fn run(&self, mut command: Command) -> Result<()> {
        command.build();
        write_pages(&command, None, &self.dir)
            .with_context(|| format!("failed to write man pages to {}", self.dir.display()))
    }
}

/// Writes the pages for `command` and its subcommands. `parent` is the page referenced under SEE
/// ALSO.
fn write_pages(command: &Command, parent: Option<&str>, dir: &Path) -> io::Result<()> {
    let page = Man::new(command.clone()).source(SOURCE).manual(MANUAL_TITLE);
    let name = command.get_display_name().unwrap_or_else(|| command.get_name());
    let mut file = File::create(dir.join(page.get_filename()))?;

    page.render_title(&mut file)?;
    page.render_name_section(&mut file)?;
    page.render_synopsis_section(&mut file)?;
    page.render_description_section(&mut file)?;
    page.render_options_section(&mut file)?;
    if command.has_subcommands() {
        page.render_subcommands_section(&mut file)?;
    }

    match parent {
        Some(parent) => writeln!(file, ".SH SEE ALSO\n.BR {} (1)", parent.replace('-', "\\-"))?,
        None => file.write_all(EXTRA_SECTIONS)?,
    }

    for subcommand in command.get_subcommands().filter(|subcommand| !subcommand.is_hide_set()) {
        write_pages(subcommand, Some(name), dir)?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;

    use super::*;
    use crate::Cli;

    #[test]
    fn generates_page_per_command_with_examples() {
        let dir = tempfile::tempdir().unwrap();
        ManualFlags { dir: dir.path().to_owned() }.run(Cli::command()).unwrap();
        let page = |name: &str| std::fs::read_to_string(dir.path().join(name)).unwrap();
        let create = page("swarmctl-service-create.1");
        assert!(create.contains("replicas") && create.contains(".BR swarmctl\\-service (1)"));
        let first = page("swarmctl.1");
        assert!(first.contains("swarmctl\\-stack(1)") && first.contains(".SH EXAMPLES"));
    }
}
