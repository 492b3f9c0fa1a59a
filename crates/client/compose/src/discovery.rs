//! Determines the top-level files, the project directory and the variables from the options, as
//! Docker Compose does. An override file must be selected, because Compose applies it by default
//! for development, whereas Docker Swarm never does.

use std::path::{Path, PathBuf};

use swarm_platform::path::LIST_SEPARATOR;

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
        let fallback = &options.fallback.variables;
        files::apply_dotenv(file, &text, &options.variables, fallback, &mut env, report)?;
    }

    let disabled = options.variables.get("COMPOSE_DISABLE_ENV_FILE");
    let is_disabled = disabled.is_some_and(|v| ["1", "t", "true"].contains(&&*v.to_lowercase()));
    let reads_default = env_files.is_empty() && !is_disabled;
    if reads_default {
        apply_default_dotenv(options, &start_dir, &mut env, report)?;
    }

    // `.env` had to be read first, because it can set `COMPOSE_FILE`.
    let files = if !options.files.is_empty() {
        options.files.clone()
    } else if let Some(list) = env.get("COMPOSE_FILE")
        && !list.is_empty()
    {
        listed_files(options, list, &env, &start_dir)
    } else {
        find_default_files(options, &start_dir, report)?
    };

    // If the file is in another directory, the `.env` there adds the variables that are unset.
    let project_dir = project_dir(options, &files);
    if reads_default && project_dir != start_dir {
        apply_default_dotenv(options, &project_dir, &mut env, report)?;
    }

    Ok(Inputs { files, project_dir, env })
}

/// Returns the explicit project directory, or else the directory of the first file.
fn project_dir(options: &LoadOptions, files: &[Source]) -> PathBuf {
    if let Some(dir) = &options.project_directory {
        return path::clean(dir);
    }
    match files.first() {
        Some(Source::File(file)) => path::clean(&path::parent(file)),
        _ => path::clean(Path::new("")),
    }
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
    let fallback = &options.fallback.variables;
    match files::read_text(&*options.access, &file) {
        Ok(text) => files::apply_dotenv(&file, &text, &env.clone(), fallback, env, report),
        Err(error) if files::is_absent(&error) => Ok(()),
        Err(error) => Err(read_error(&file, &error)),
    }
}

/// Splits the value of `COMPOSE_FILE`.
fn listed_files(options: &LoadOptions, list: &str, env: &Variables, dir: &Path) -> Vec<Source> {
    let separator = env.get("COMPOSE_PATH_SEPARATOR").filter(|separator| !separator.is_empty());
    // Only the host has a working directory that is distinct from the project.
    let dir = if options.access.is_host() { Path::new("") } else { dir };
    let names = list.split(separator.map_or(LIST_SEPARATOR, String::as_str));
    names.map(|name| Source::File(dir.join(name))).collect()
}

/// Searches `start_dir` and, on the host, its parents.
fn find_default_files(
    options: &LoadOptions,
    start_dir: &Path,
    report: &mut Report,
) -> Result<Vec<Source>, Diagnostic> {
    let levels = if options.access.is_host() {
        files::from_working_dir(&*options.access, start_dir)?.ancestors().count()
    } else {
        1
    };

    let mut dir = start_dir.to_owned();
    for _ in 0..levels {
        if let Some(file) = find_file(options, &dir, &FILE_NAMES, report) {
            let override_file = find_file(options, &dir, &OVERRIDE_NAMES, report);
            if let Some(override_file) = &override_file {
                report.add_ambiguity(unselected_override(options, &file, override_file));
            }
            return Ok(std::iter::once(file).chain(override_file).map(Source::File).collect());
        }
        dir = path::join(&dir, "..");
    }

    let dir = Path::new(".").join(start_dir);
    let names = FILE_NAMES.join(", ");
    let place = if options.access.is_host() {
        format!("{} or its parents: specify one with -c, or", dir.display())
    } else {
        format!("{}:", dir.display())
    };
    Err(Diagnostic::global(format!("no Compose file found in {place} create one of {names}")))
}

fn unselected_override(options: &LoadOptions, file: &Path, override_file: &Path) -> Diagnostic {
    let flag = if options.access.is_host() { "-c" } else { "--path" };
    let [file, override_file] = [file, override_file].map(Path::display);
    Diagnostic::global(format!(
        "{override_file}: Compose applies this file, but Docker Swarm does not: use \"{flag} \
         {file}\" to omit it, \"{flag} {file} {flag} {override_file}\" to apply it, or list the files \
         in COMPOSE_FILE"
    ))
}

/// Returns the first of `names` that exists in `dir`, and warns about the others that do.
fn find_file(
    options: &LoadOptions,
    dir: &Path,
    names: &[&str],
    report: &mut Report,
) -> Option<PathBuf> {
    let mut found = names.iter().map(|name| dir.join(name)).filter(|f| options.access.exists(f));
    let selected = found.next()?;

    for other in found {
        let warning =
            format!("{}: ignored: {} takes precedence", other.display(), selected.display());
        report.warnings.push(warning);
    }
    Some(selected)
}

/// Returns the error for a file that the caller selected.
pub fn read_error(file: &Path, error: &std::io::Error) -> Diagnostic {
    Diagnostic::global(format!("failed to read {}: {error}", file.display()))
}
