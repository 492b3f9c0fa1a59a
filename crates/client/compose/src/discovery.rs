//! Determines the top-level files, the project directory and the variables from the options, as Docker Compose does.

use std::path::{Path, PathBuf};

use crate::diagnostic::{Diagnostic, Report};
use crate::files::{self, Variables};
use crate::options::LoadOptions;
use crate::path;
use crate::stack::Source;

/// Default file names, in order of preference.
const FILE_NAMES: [&str; 4] =
    ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];
const OVERRIDE_NAMES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// The inputs of a load with all defaults applied. Paths are relative to the working directory.
pub struct Inputs {
    /// Never empty.
    pub files: Vec<Source>,
    pub project_dir: PathBuf,
    pub env: Variables,
}

/// Applies the defaults to `options`.
pub fn discover(options: &LoadOptions, report: &mut Report) -> Result<Inputs, Diagnostic> {
    let start_dir = project_dir(options, &options.files);
    let mut env = options.variables.clone();
    let env_files = explicit_env_files(options);
    for file in &env_files {
        let text = files::read_text(&*options.access, file).map_err(|e| read_error(file, &e))?;
        files::apply_dotenv(file, &text, &options.variables, &mut env, report)?;
    }
    let disabled = options.variables.get("COMPOSE_DISABLE_ENV_FILE");
    let is_disabled = disabled.is_some_and(|v| ["1", "t", "true"].contains(&&*v.to_lowercase()));
    let reads_default = env_files.is_empty() && !is_disabled;
    if reads_default {
        apply_default_dotenv(options, &start_dir, &mut env, report)?;
    }
    let files = match env.get("COMPOSE_FILE").filter(|list| !list.is_empty()) {
        _ if !options.files.is_empty() => options.files.clone(),
        Some(list) => listed_files(options, list, &env, &start_dir),
        None => find_default_files(options, &start_dir, report)?,
    };
    let project_dir = project_dir(options, &files);
    if reads_default && project_dir != start_dir {
        apply_default_dotenv(options, &project_dir, &mut env, report)?;
    }
    Ok(Inputs { files, project_dir, env })
}

fn project_dir(options: &LoadOptions, files: &[Source]) -> PathBuf {
    path::clean(&match (&options.project_directory, files.first()) {
        (Some(dir), _) => dir.clone(),
        (None, Some(Source::File(file))) => path::parent(file),
        (None, _) => PathBuf::new(),
    })
}

fn explicit_env_files(options: &LoadOptions) -> Vec<PathBuf> {
    match options.variables.get("COMPOSE_ENV_FILES") {
        Some(list) if options.env_files.is_empty() => {
            list.split(',').filter(|name| !name.is_empty()).map(PathBuf::from).collect()
        }
        _ => options.env_files.clone(),
    }
}

/// Adds the variables of `.env` in `dir` that are not set yet.
fn apply_default_dotenv(
    options: &LoadOptions,
    dir: &Path,
    env: &mut Variables,
    report: &mut Report,
) -> Result<(), Diagnostic> {
    let file = dir.join(".env");
    match files::read_text(&*options.access, &file) {
        Ok(text) => files::apply_dotenv(&file, &text, &env.clone(), env, report),
        Err(error) if files::is_absent(&error) => Ok(()),
        Err(error) => Err(read_error(&file, &error)),
    }
}

/// Splits the value of `COMPOSE_FILE`.
fn listed_files(options: &LoadOptions, list: &str, env: &Variables, dir: &Path) -> Vec<Source> {
    let separator = env.get("COMPOSE_PATH_SEPARATOR").filter(|separator| !separator.is_empty());
    // Only the host has a working directory that is distinct from the project.
    let dir = if options.access.is_host() { Path::new("") } else { dir };
    let names = list.split(separator.map_or(":", String::as_str));
    names.map(|name| Source::File(dir.join(name))).collect()
}

/// Searches `start_dir` and, on the host, its parents.
fn find_default_files(
    options: &LoadOptions,
    start_dir: &Path,
    report: &mut Report,
) -> Result<Vec<Source>, Diagnostic> {
    let levels = match options.access.is_host() {
        true => files::from_working_dir(&*options.access, start_dir)?.ancestors().count(),
        false => 1,
    };
    let mut dir = start_dir.to_owned();
    for _ in 0..levels {
        if let Some(file) = find_file(options, &dir, &FILE_NAMES, report) {
            let override_file = find_file(options, &dir, &OVERRIDE_NAMES, report);
            return Ok(std::iter::once(file).chain(override_file).map(Source::File).collect());
        }
        dir = path::join(&dir, "..");
    }
    let (dir, names) = (Path::new(".").join(start_dir), FILE_NAMES.join(", "));
    let place = match options.access.is_host() {
        true => format!("{} or its parents: specify one with -c, or", dir.display()),
        false => format!("{}:", dir.display()),
    };
    Err(Diagnostic::global(format!("no Compose file found in {place} create one of {names}")))
}

fn find_file(
    options: &LoadOptions,
    dir: &Path,
    names: &[&str],
    report: &mut Report,
) -> Option<PathBuf> {
    let mut found = names.iter().map(|name| dir.join(name)).filter(|f| options.access.exists(f));
    let selected = found.next()?;
    for other in found {
        let (other, selected) = (other.display(), selected.display());
        report.warnings.push(format!("{other}: ignored: {selected} takes precedence"));
    }
    Some(selected)
}

/// Returns the error for a file that the caller selected.
pub fn read_error(file: &Path, error: &std::io::Error) -> Diagnostic {
    Diagnostic::global(format!("failed to read {}: {error}", file.display()))
}
