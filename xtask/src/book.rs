//! `cargo xtask book`: builds the documentation with mdBook, and checks its links and anchors.
//!
//! Pages are written with links that work in a repository browser. mdBook renders only the pages
//! below one directory, so the book is built from a copy of `docs` that also has the pages which
//! `docs/SUMMARY.md` lists from outside it, such as `../SECURITY.md`. Links between the two groups
//! are adjusted in the copy. A page can therefore link to any file in `docs` and to any listed
//! page, but not to source code. Links to other sites are not checked.

use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};

use crate::setup::tools;
use crate::{process, workspace};

const DOCS_DIR: &str = "docs";
const STAGING_DIR: &str = "target/book-source";
const OUTPUT_DIR: &str = "target/book";

/// Pages that are not in the book. Their links are checked in the repository only.
const OTHER_PAGES: [&str; 2] = ["README.md", "deploy/demo/README.md"];

/// Builds the book. Fails if a page is not in the table of contents, or if a link is broken.
pub fn run() -> Result<()> {
    tools::install(&["lychee", "mdbook"])?;

    let root = std::path::absolute(workspace::root())?;
    let summary = fs::read_to_string(root.join(DOCS_DIR).join("SUMMARY.md"))?;
    let mut files = list_files(&root, Path::new(DOCS_DIR))?;
    check_summary(&summary, &files)?;
    files.extend(outside_pages(&summary));

    let mut pages = files.clone();
    pages.retain(|file| has_extension(file, "md"));
    pages.extend(OTHER_PAGES.map(PathBuf::from));
    check_links(&root, &pages).context("the documentation has broken links")?;

    stage(&root, &files)?;
    let mut mdbook = tools::command("mdbook");
    mdbook.args(["build", STAGING_DIR, "--dest-dir"]).arg(root.join(OUTPUT_DIR));
    process::capture(mdbook.current_dir(&root))?;

    // The page for status 404 has absolute links, which depend on the server.
    let mut rendered = list_files(&root, Path::new(OUTPUT_DIR))?;
    rendered.retain(|file| has_extension(file, "html") && !file.ends_with("404.html"));
    check_links(&root, &rendered).context("the book has links to files that it does not have")?;

    println!("book: {OUTPUT_DIR}/index.html");
    Ok(())
}

/// Returns the files below a directory. All paths are relative to `root`.
fn list_files(root: &Path, dir: &Path) -> Result<Vec<PathBuf>> {
    let mut files = Vec::new();
    for entry in fs::read_dir(root.join(dir)).with_context(|| dir.display().to_string())? {
        let entry = entry?;
        let path = dir.join(entry.file_name());
        if entry.file_type()?.is_dir() {
            files.extend(list_files(root, &path)?);
        } else {
            files.push(path);
        }
    }
    Ok(files)
}

fn has_extension(file: &Path, extension: &str) -> bool {
    file.extension().is_some_and(|actual| actual == extension)
}

/// Fails if the table of contents omits a page, because mdBook would silently skip it.
fn check_summary(summary: &str, files: &[PathBuf]) -> Result<()> {
    for file in files {
        let page = file.strip_prefix(DOCS_DIR)?;
        if has_extension(page, "md") && page != "SUMMARY.md" {
            let is_listed = summary.contains(&format!("]({})", page.display()));
            ensure!(is_listed, "{} is not listed in docs/SUMMARY.md", file.display());
        }
    }
    Ok(())
}

/// Returns the pages outside `docs` that the table of contents lists.
fn outside_pages(summary: &str) -> Vec<PathBuf> {
    let mut pages = Vec::new();
    for line in summary.lines() {
        if let Some((_, target)) = line.split_once("](../") {
            pages.push(PathBuf::from(target.trim_end_matches(')')));
        }
    }
    pages
}

/// Copies the files to the staging directory, in which `docs` and the repository's root coincide.
fn stage(root: &Path, files: &[PathBuf]) -> Result<()> {
    let staging_dir = root.join(STAGING_DIR);
    match fs::remove_dir_all(&staging_dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => {}
        result => result.context("failed to remove the previous copy of the pages")?,
    }

    for file in files {
        let copy = staging_dir.join(file.strip_prefix(DOCS_DIR).unwrap_or(file));
        ensure!(!copy.exists(), "{} has the same path in the book as another file", file.display());
        fs::create_dir_all(copy.parent().context("a page has no directory")?)?;

        if has_extension(file, "md") {
            let text = fs::read_to_string(root.join(file))?;
            fs::write(&copy, adjust_links(file, &text))?;
        } else {
            fs::copy(root.join(file), &copy)?;
        }
    }
    Ok(())
}

/// Rewrites the links of a page that leave or enter `docs`.
fn adjust_links(page: &Path, text: &str) -> String {
    let depth = page.components().count() - 1;
    let to_root = format!("]({}", "../".repeat(depth));

    if page.starts_with(DOCS_DIR) {
        text.replace(&to_root, &format!("]({}", "../".repeat(depth - 1)))
    } else {
        text.replace(&format!("{to_root}{DOCS_DIR}/"), &to_root)
    }
}

/// Checks the links of Markdown or HTML files to local files, including their anchors.
fn check_links(root: &Path, files: &[PathBuf]) -> Result<()> {
    let mut lychee = tools::command("lychee");
    lychee.args(["--offline", "--include-fragments", "--no-progress"]).args(files);
    let output = lychee.current_dir(root).output().context("failed to run lychee")?;

    let report = [output.stdout, output.stderr].concat();
    ensure!(output.status.success(), "{}", String::from_utf8_lossy(&report).trim());
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn adjusts_only_links_that_leave_docs() {
        let text = "[a](../../SECURITY.md#x) [b](../glossary.md) [c](logs.md)";

        let adjusted = adjust_links(Path::new("docs/how-to/security.md"), text);

        assert_eq!(adjusted, "[a](../SECURITY.md#x) [b](../glossary.md) [c](logs.md)");
    }

    #[test]
    fn adjusts_only_links_that_enter_docs() {
        let text = "[a](docs/how-to/logs.md) [b](SECURITY.md)";

        let adjusted = adjust_links(Path::new("CHANGELOG.md"), text);

        assert_eq!(adjusted, "[a](how-to/logs.md) [b](SECURITY.md)");
    }

    #[test]
    fn rejects_page_that_is_not_listed() {
        let files = ["docs/SUMMARY.md", "docs/a.md", "docs/map.png"].map(PathBuf::from);

        assert!(check_summary("- [A](a.md)", &files).is_ok());
        assert!(check_summary("- [A](how-to/a.md)", &files).is_err());
    }
}
