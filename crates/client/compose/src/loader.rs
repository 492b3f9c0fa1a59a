//! Reads Compose files and merges them into one tree.
//!
//! Each YAML document is interpolated and normalized, and its relative paths are rebased onto the
//! project directory. It then receives the objects of its `include` entries, its services are
//! merged with those they extend, and it is merged into the preceding documents.

mod extends;
mod include;

use std::collections::{HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use swarm_api::ComposeFile;

use swarm_platform::path::to_posix;

use crate::diagnostic::{ComposeErrors, Diagnostic, Position, Report};
use crate::files::{self, LoadContext, Variables};
use crate::node::{Node, Value};
use crate::normalize::{self, Normalizer};
use crate::stack::Source;
use crate::view::{View, error_at};
use crate::{check, discovery, generated, merge, path, resolve_paths, variables, yaml};

/// Maximum number of YAML documents and included env files. A file counts each time it is included.
const MAX_DOCUMENTS: usize = 1000;
/// Maximum estimated memory use of all documents and of the copies that `extends` creates, in
/// bytes.
const MAX_TOTAL_BYTES: usize = 64 << 20;
/// Maximum length of a chain of `include` or `extends` references.
const MAX_DEPTH: usize = 32;

/// The documents of a file, as written.
pub struct ParsedFile {
    /// Path for [`LoadContext::read_text`], which identifies the file.
    path: PathBuf,
    /// Name in diagnostics.
    name: Arc<str>,
    /// Never empty.
    pub documents: Vec<Node>,
}

/// The files that have been read, and their cost.
#[derive(Default)]
pub struct State {
    /// The top-level files in order, followed by the files they reference.
    pub sources: Vec<ComposeFile>,
    /// See [`LoadContext::included_variables`].
    pub included_variables: HashMap<Position, String>,
    source_names: HashSet<String>,
    document_count: usize,
    total_bytes: usize,
}

/// Settings that apply to all files.
#[derive(Clone, Copy)]
pub struct Settings<'a> {
    pub context: &'a LoadContext,
    /// The project directory as the user specified it.
    pub display_dir: &'a Path,
    /// If false, variables are substituted only in `include` and `extends`.
    pub interpolate: bool,
}

/// The directory and variables that the values of a document refer to.
#[derive(Clone, Copy)]
struct Scope<'a> {
    /// Base of relative paths, relative to the project directory.
    dir: &'a Path,
    env: &'a Variables,
}

struct Loader<'a> {
    settings: Settings<'a>,
    state: &'a mut State,
    report: &'a mut Report,
    /// Path and name of the files that are being loaded, outermost first.
    include_chain: Vec<(PathBuf, Arc<str>)>,
}

/// Parses the top-level files. Reports every file that cannot be read.
pub fn read_top_level(
    sources: &[Source],
    context: &LoadContext,
) -> Result<(Vec<ParsedFile>, State), ComposeErrors> {
    if sources.len() > MAX_DOCUMENTS {
        return Err(Diagnostic::global(document_limit_message()).into());
    }

    let mut state = State::default();
    let mut files = Vec::new();
    let mut errors = Vec::new();
    for source in sources {
        match state.read_source(source, context) {
            Ok(file) => files.push(file),
            // Every remaining file would exceed the limit too.
            Err(error) if state.is_exhausted() => return Err(error.into()),
            Err(error) => errors.push(error),
        }
    }

    if errors.is_empty() { Ok((files, state)) } else { Err(ComposeErrors(errors)) }
}

/// Merges the top-level `files` and everything they reference. Errors that do not prevent merging
/// are recorded in `report`.
pub fn merge_files(
    files: Vec<ParsedFile>,
    settings: Settings<'_>,
    state: &mut State,
    report: &mut Report,
) -> Result<Node, ComposeErrors> {
    let scope = Scope { dir: Path::new(""), env: &settings.context.env };
    Loader { settings, state, report, include_chain: Vec::new() }.load_project(files, scope)
}

impl State {
    fn read_source(
        &mut self,
        source: &Source,
        context: &LoadContext,
    ) -> Result<ParsedFile, Diagnostic> {
        match source {
            Source::Stdin(text) => {
                let name = if self.source_names.contains("<stdin>") {
                    format!("<stdin {}>", self.sources.len() + 1)
                } else {
                    "<stdin>".to_owned()
                };
                let file = ComposeFile { name, text: text.clone(), ..ComposeFile::default() };
                self.parse(context.resolve_path(&file.name), file.name.as_str().into(), file)
            }
            Source::File(given) => {
                let text = context.read_text(given);
                let text = text.map_err(|error| discovery::read_error(given, &error))?;
                let path = files::from_working_dir(&*context.access, given)?;
                let name = to_posix(&path::relative(&context.base_dir, &path)).into_owned();
                let file = ComposeFile { name, text, ..ComposeFile::default() };
                self.parse(path, given.display().to_string().into(), file)
            }
        }
    }

    /// Parses `file` and records it as a source.
    fn parse(
        &mut self,
        path: PathBuf,
        name: Arc<str>,
        file: ComposeFile,
    ) -> Result<ParsedFile, Diagnostic> {
        let documents = yaml::parse_documents(&name, &file.text)?;
        for (index, document) in documents.iter().enumerate() {
            if !matches!(document.value, Value::Map(_)) {
                let message = format!("expected a map, not {}", document.type_description());
                return Err(error_at(document, "", message));
            }

            // The text is stored once per file, so only the first document pays for it.
            let text_bytes = if index == 0 { file.text.len() } else { 0 };
            self.charge(1, text_bytes + document.memory_bytes(), &View::new(document, ""))?;
        }

        if self.source_names.insert(file.name.clone()) {
            self.sources.push(file);
        }
        Ok(ParsedFile { path, name, documents })
    }

    /// Adds to the cost of the load. If that exceeds a limit, fails with the position of `cause`.
    fn charge(
        &mut self,
        documents: usize,
        bytes: usize,
        cause: &View<'_>,
    ) -> Result<(), Diagnostic> {
        self.document_count += documents;
        self.total_bytes += bytes;

        if self.document_count > MAX_DOCUMENTS {
            return Err(cause.error(document_limit_message()));
        }
        if self.total_bytes > MAX_TOTAL_BYTES {
            return Err(cause.error(format!(
                "stack is larger than {} MiB after expanding variables, include and extends",
                MAX_TOTAL_BYTES >> 20
            )));
        }
        Ok(())
    }

    fn is_exhausted(&self) -> bool {
        self.document_count > MAX_DOCUMENTS || self.total_bytes > MAX_TOTAL_BYTES
    }
}

impl Loader<'_> {
    /// Merges the files of the top-level project or of one `include` entry.
    fn load_project(
        &mut self,
        files: Vec<ParsedFile>,
        scope: Scope<'_>,
    ) -> Result<Node, ComposeErrors> {
        let mut merged = None;
        for file in files {
            self.include_chain.push((file.path, file.name));
            for mut document in file.documents {
                self.prepare(&mut document, scope, true)?;
                self.apply_includes(&mut document, scope)?;
                self.apply_extends(&mut document, scope)?;
                merge::merge_document(&mut merged, document).remove_tags();
            }
            self.include_chain.pop();
        }

        Ok(merged.ok_or_else(|| Diagnostic::global("no Compose file specified".into()))?)
    }

    /// Interpolates and normalizes a document, and rebases its paths.
    fn prepare(
        &mut self,
        document: &mut Node,
        scope: Scope<'_>,
        check_keys: bool,
    ) -> Result<(), ComposeErrors> {
        let interpolate = self.settings.interpolate;
        let initial_bytes = document.memory_bytes();

        document.clear_reset_values();
        let is_interpolated = if interpolate {
            variables::interpolate_tree(document, "", scope.env, self.report)
        } else {
            variables::interpolate_references(document, scope.env, self.report)
        };

        if check_keys {
            check::check_names(document, self.report);
        }
        if !is_interpolated {
            // Stop here to avoid follow-on errors from the values that failed to interpolate.
            return Err(ComposeErrors(std::mem::take(&mut self.report.errors)));
        }

        let mut normalizer = Normalizer { report: self.report, keep_variables: !interpolate };
        normalize::normalize(document, &mut normalizer);

        // Rebasing repeats the directory in every path. That is charged in advance, so that a long
        // directory and many paths fail before the memory is allocated.
        let rebased_bytes = resolve_paths::count(document) * scope.dir.as_os_str().len();
        let added_bytes = document.memory_bytes().saturating_sub(initial_bytes) + rebased_bytes;
        self.state.charge(0, added_bytes, &View::new(document, ""))?;

        resolve_paths::rebase(document, scope.dir, interpolate);
        merge::remove_repeated_items(document, "");
        Ok(())
    }

    /// Returns the path that the value `reference` specifies, relative to the project directory.
    fn locate(&self, reference: &View<'_>, dir: &Path) -> Result<PathBuf, Diagnostic> {
        match reference.str()? {
            "" => Err(reference.error("must not be empty")),
            text if resolve_paths::is_remote(text) => Err(reference.error(
                "remote files are not supported: download the file and specify its local path",
            )),
            text => Ok(path::join(dir, text)),
        }
    }

    /// Returns the path for reading the file that `locate` returned.
    fn resolve(&self, file: &Path) -> PathBuf {
        self.settings.context.resolve_path(&file.to_string_lossy())
    }

    fn display_path(&self, file: &Path) -> PathBuf {
        path::join(self.settings.display_dir, &file.to_string_lossy())
    }

    fn read_error(&self, file: &Path, reference: &View<'_>, error: &std::io::Error) -> Diagnostic {
        reference.error(format!("failed to read {}: {error}", self.display_path(file).display()))
    }

    /// Reads and parses the Compose file that `locate` returned for `reference`.
    fn read_referenced(
        &mut self,
        file: &Path,
        reference: &View<'_>,
    ) -> Result<ParsedFile, Diagnostic> {
        let path = self.resolve(file);
        let text = self.settings.context.read_text(&path);
        let text = text.map_err(|error| self.read_error(file, reference, &error))?;

        let source = ComposeFile {
            name: to_posix(file).into_owned(),
            text,
            referenced: true,
            ..ComposeFile::default()
        };
        let name = self.display_path(file).display().to_string();
        let parsed = self.state.parse(path, name.into(), source)?;
        generated::check_referenced(&parsed, &self.settings.context.env)?;
        Ok(parsed)
    }
}

/// Describes the chain of references `names`, whose last element also occurs earlier.
fn cycle_message(key: &str, names: impl Iterator<Item = String>) -> String {
    format!("{key} cycle: {}", names.collect::<Vec<_>>().join(" -> "))
}

fn depth_message(key: &str) -> String {
    format!("{key} is nested deeper than {MAX_DEPTH} levels")
}

fn document_limit_message() -> String {
    format!("too many files: at most {MAX_DOCUMENTS} files and YAML documents can be loaded")
}
