//! The merged document of a stack, which is the input of conversion and rendering.

use std::path::Path;

use swarm_api::ComposeFile;

use crate::diagnostic::{ComposeErrors, Diagnostic, Report};
use crate::files::LoadContext;
use crate::generated::Declarations;
use crate::inputs::Recorder;
use crate::interpolate::interpolate;
use crate::loader::{self, ParsedFile};
use crate::node::Node;
use crate::options::LoadOptions;
use crate::view::{View, error_at};
use crate::{check, discovery, profiles, resolve_paths};

/// The variable that holds the stack name.
pub const NAME_VARIABLE: &str = "COMPOSE_PROJECT_NAME";

/// A document in long syntax, without `include`, `extends` and disabled services.
pub struct Project {
    pub root: Node,
    pub context: LoadContext,
    /// The stack name, or the reason why the project directory does not provide one.
    pub name: Result<String, Diagnostic>,
    pub sources: Vec<ComposeFile>,
    pub profiles: profiles::Selection,
    pub generated: Declarations,
}

/// The use of a project, which decides what takes the place of its variables.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Purpose {
    /// Each variable has its value.
    Deploy,
    /// The generated variables have [markers](Declarations::markers). The other variables are
    /// substituted only if `interpolate` is set.
    Render { interpolate: bool },
}

/// The top-level files before they are merged.
struct TopLevel {
    inputs: discovery::Inputs,
    context: LoadContext,
    files: Vec<ParsedFile>,
    state: loader::State,
}

impl TopLevel {
    fn read(options: &LoadOptions, report: &mut Report) -> Result<Self, ComposeErrors> {
        let inputs = discovery::discover(options, report)?;
        let context = new_context(options, &inputs)?;
        let (files, state) = loader::read_top_level(&inputs.files, &context)?;
        Ok(Self { inputs, context, files, state })
    }

    /// Like [`Self::read`], with the variables of `x-variables`.
    fn read_and_generate(
        options: &LoadOptions,
        purpose: Purpose,
        report: &mut Report,
    ) -> Result<(Self, Declarations), ComposeErrors> {
        let top_level = Self::read(options, report)?;
        let generated = Declarations::parse(&top_level.files, &top_level.inputs.env)?;
        if generated.names().next().is_none() {
            return Ok((top_level, generated));
        }

        let mut options = options.clone();
        match purpose {
            Purpose::Deploy => {
                options.fallback.variables.extend(generated.values(&top_level.context.env));
            }
            Purpose::Render { .. } => options.variables.extend(generated.markers()),
        }

        // The lines of `.env` can refer to the new values, so the load starts again.
        *report = Report::new(options.already_deployed);
        Ok((Self::read(&options, report)?, generated))
    }
}

impl Project {
    /// Reads and merges the files. Fails if that is impossible; other errors are recorded in
    /// `report`.
    pub fn read(
        options: &LoadOptions,
        purpose: Purpose,
        report: &mut Report,
    ) -> Result<Self, ComposeErrors> {
        let interpolate = purpose != Purpose::Render { interpolate: false };
        let explicit_name = explicit_name(options)?;
        let (top_level, generated) = TopLevel::read_and_generate(options, purpose, report)?;
        let TopLevel { inputs, mut context, files, mut state } = top_level;

        // The name is needed before merging, because the files can refer to it as a variable.
        let name = match explicit_name {
            Some(name) => Ok(name),
            None => match declared_name(&files, &context)? {
                Some(name) => Ok(name),
                None => directory_name(&context),
            },
        };
        if let Ok(name) = &name {
            context.env.insert(NAME_VARIABLE.to_owned(), name.clone());
        }

        let settings =
            loader::Settings { context: &context, display_dir: &inputs.project_dir, interpolate };
        let mut root = match loader::merge_files(files, settings, &mut state, report) {
            Ok(root) => root,
            Err(errors) => {
                report.errors.extend(errors.0);
                return Err(std::mem::take(report).into_errors());
            }
        };
        context.included_variables = state.included_variables;

        let profiles = profiles::apply(&mut root, &options.profiles, &context.env, report);
        report.parse_field(&View::new(&root, ""), "name", View::str);
        check::check(&root, report);
        resolve_paths::resolve_bind_devices(&mut root, &context, interpolate, report);
        Ok(Self { root, context, name, sources: state.sources, profiles, generated })
    }
}

/// Returns the name of the stack, without merging its files.
pub fn stack_name(options: &LoadOptions) -> Result<String, ComposeErrors> {
    if let Some(name) = explicit_name(options)? {
        return Ok(name);
    }

    let TopLevel { context, files, .. } = TopLevel::read(options, &mut Report::default())?;
    Ok(declared_name(&files, &context)?.map_or_else(|| directory_name(&context), Ok)?)
}

fn explicit_name(options: &LoadOptions) -> Result<Option<String>, Diagnostic> {
    let name = options.name.as_deref().map(validate_name).transpose();
    name.map_err(|error| Diagnostic::global(error.to_string()))
}

fn new_context(
    options: &LoadOptions,
    inputs: &discovery::Inputs,
) -> Result<LoadContext, Diagnostic> {
    let mut context = LoadContext::new(options.access.clone(), &inputs.project_dir)?;
    context.env.clone_from(&options.fallback.variables);
    context.env.extend(inputs.env.clone());

    let from_dotenv = inputs.env.keys().filter(|name| !options.variables.contains_key(*name));
    context.recorder =
        Recorder::new(&*options.access, options.fallback.clone(), from_dotenv.cloned().collect());
    Ok(context)
}

/// Returns the name from `COMPOSE_PROJECT_NAME`, or else the last top-level `name`.
fn declared_name(
    files: &[ParsedFile],
    context: &LoadContext,
) -> Result<Option<String>, Diagnostic> {
    if let Some(name) = context.env.get(NAME_VARIABLE).filter(|name| !name.is_empty()) {
        let name = validate_name(name)
            .map_err(|error| Diagnostic::global(format!("{NAME_VARIABLE}: {error}")))?;
        return Ok(Some(name));
    }

    let mut nodes = files.iter().flat_map(|file| &file.documents).filter_map(|d| d.get("name"));
    let Some(node) = nodes.rfind(|node| node.scalar().is_some_and(|text| !text.is_empty())) else {
        return Ok(None);
    };
    let template = node.scalar().unwrap_or_default();
    let text =
        interpolate(template, &context.env).map_err(|error| error_at(node, "name", error))?.text;
    if text.is_empty() {
        return Ok(None);
    }

    let name = validate_name(&normalize(&text)).map_err(|error| error_at(node, "name", error))?;
    Ok(Some(name))
}

fn directory_name(context: &LoadContext) -> Result<String, Diagnostic> {
    let name = context.base_dir.file_name().unwrap_or_default().to_string_lossy();
    validate_name(&normalize(&name)).map_err(|_| {
        Diagnostic::global(format!(
            "cannot derive a stack name from the directory {}: specify a name, or set the \
             top-level name key",
            Path::new(".").join(&context.base_dir).display()
        ))
    })
}

/// Applies the rules of Docker Compose, so that volumes and networks have the same names with both
/// tools.
fn normalize(name: &str) -> String {
    let mut name = name.to_lowercase();
    name.retain(|c| c.is_ascii_alphanumeric() || c == '_' || c == '-');
    name.trim_start_matches(['_', '-']).to_owned()
}

#[derive(Debug, thiserror::Error)]
#[error("invalid stack name: {0}")]
struct InvalidStackName(#[from] swarm_api::name::NameError);

fn validate_name(name: &str) -> Result<String, InvalidStackName> {
    swarm_api::name::validate_service(name)?;
    Ok(name.to_owned())
}
