//! The archive of a support bundle. Workers are not trusted, so their names are validated before
//! they become paths.

use std::io::Write;
use std::time::UNIX_EPOCH;

use anyhow::{Context, Result, ensure};
use flate2::Compression;
use flate2::write::GzEncoder;
use swarm_docker_types::support::{Member, Report};
use tar::{Builder, EntryType, Header};

/// Maximum number of files from one node, and maximum length of a name.
const MAX_FILES: usize = 100;
const MAX_NAME_LEN: usize = 64;
/// Mode of the files in the archive, which describe the hosts and their networks.
const FILE_MODE: u32 = 0o600;

/// A compressed tar archive with one top-level directory, containing only regular files.
pub struct Archive<W: Write> {
    builder: Builder<GzEncoder<W>>,
    root: String,
}

impl<W: Write> Archive<W> {
    /// Starts an archive whose files are in the directory `root`.
    pub fn new(writer: W, root: String) -> Self {
        Self { builder: Builder::new(GzEncoder::new(writer, Compression::default())), root }
    }

    /// Adds the files of a report that has passed [`validate`].
    pub fn add_report(&mut self, directory: &str, report: &Report) -> Result<()> {
        for (name, text) in &report.files {
            self.add(&format!("{directory}/{name}"), text)?;
        }
        Ok(())
    }

    /// Adds a file.
    pub fn add(&mut self, path: &str, text: &str) -> Result<()> {
        let mut header = Header::new_gnu();
        header.set_entry_type(EntryType::Regular);
        header.set_size(text.len() as u64);
        header.set_mode(FILE_MODE);
        header.set_uid(0);
        header.set_gid(0);
        header.set_mtime(UNIX_EPOCH.elapsed().unwrap_or_default().as_secs());

        let path = format!("{}/{path}", self.root);
        self.builder
            .append_data(&mut header, path, text.as_bytes())
            .context("failed to write the archive")
    }

    /// Writes the end of the archive.
    pub fn finish(self) -> Result<()> {
        let writer = self.builder.into_inner().and_then(GzEncoder::finish);
        writer.and_then(|mut writer| writer.flush()).context("failed to write the archive")
    }
}

fn is_name_char(c: char) -> bool {
    c.is_ascii_alphanumeric() || matches!(c, '.' | '-' | '_')
}

fn is_plain_file_name(name: &str) -> bool {
    name.len() <= MAX_NAME_LEN
        && name.starts_with(|c: char| c.is_ascii_alphanumeric())
        && name.chars().all(is_name_char)
}

/// Truncates `text` and replaces the characters that are unsafe in a path.
fn to_file_name(text: &str) -> String {
    let text = text.trim_start_matches(['.', '-']);
    text.chars().take(MAX_NAME_LEN).map(|c| if is_name_char(c) { c } else { '_' }).collect()
}

/// Rejects a report with too many files, or with a name that is not a plain file name.
pub fn validate(report: &Report) -> Result<()> {
    ensure!(report.files.len() <= MAX_FILES, "the node sent more than {MAX_FILES} files");
    ensure!(
        report.files.keys().all(|name| is_plain_file_name(name)),
        "the node sent an invalid file name"
    );
    Ok(())
}

/// Returns the directory for a node's files. It includes the ID, because hostnames are not unique.
pub fn node_directory(member: &Member) -> String {
    let id = if member.id.is_empty() { "local" } else { &member.id };
    format!("nodes/{}_{}", to_file_name(&member.hostname), to_file_name(id))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_cannot_choose_paths_in_the_archive() {
        let report = |name: &str| Report {
            files: [(name.to_owned(), String::new())].into(),
            ..Report::default()
        };
        validate(&report("swarmd.log")).unwrap();
        for name in ["", "..", "../x", "/etc/x", "a/b", "a\\b", ".bashrc", "-rf", "a\nb"] {
            assert!(validate(&report(name)).is_err(), "{name:?}");
        }
        let member = Member { id: "n1".into(), hostname: "../a/b".into() };
        assert_eq!(node_directory(&member), "nodes/_a_b_n1");
    }
}
