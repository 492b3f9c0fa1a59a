//! Go-style templates in environment values, hostnames, mounts, and templated configs and secrets: `{{.Task.Slot}}`,
//! `{{index .Service.Labels "k"}}`, `{{if eq .Node.Hostname "a"}}…{{end}}`. Managers validate templates when a service
//! is created, and the agent expands them for each task.
//!
//! Services may use a subset of Go's `text/template`: lookups, string literals, conditions and comparisons. A
//! placeholder intended for another application is escaped as a string literal: `{{"{{ .Extension }}"}}`.
//!
//! Templates are untrusted input that the daemon evaluates. The parser limits their size, and all templates of a task
//! share the budget of one [`Expander`].

pub mod blocks;
mod eval;
mod parse;
mod syntax;

use std::cell::Cell;
use std::collections::BTreeMap;

use self::eval::Evaluation;
use self::syntax::Template;

/// Template driver name of templated configs and secrets.
pub const DRIVER: &str = "golang";
/// Maximum total number of bytes that a task's placeholders may read, compare and print.
const TASK_BUDGET: usize = 4 << 20;
/// Part of the task budget that the hostname may use, in bytes. Kept small because the managers also expand the hostname
/// of every task.
const HOSTNAME_BUDGET: usize = 64 << 10;

/// Values available to template placeholders.
#[derive(Debug, Clone, Default)]
pub struct Context {
    /// `.Service.ID`
    pub service_id: String,
    /// `.Service.Name`
    pub service_name: String,
    /// `.Service.Labels`
    pub service_labels: BTreeMap<String, String>,
    /// `.Task.ID`
    pub task_id: String,
    /// `.Task.Name`
    pub task_name: String,
    /// `.Task.Slot`: the slot number, or the node ID for a global service.
    pub task_slot: String,
    /// `.Node.ID`
    pub node_id: String,
    /// `.Node.Hostname`
    pub node_hostname: String,
    /// `.Node.Platform.OS`
    pub os: String,
    /// `.Node.Platform.Architecture`
    pub architecture: String,
}

/// Data source of a lookup function. Lookups are available only in configs and secrets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Hash)]
pub enum LookupSource {
    /// `{{env "NAME"}}`: an environment variable of the container.
    Env,
    /// `{{secret "target"}}`: the data of the service's secret with this target.
    Secret,
    /// `{{config "target"}}`: the data of the service's config with this target.
    Config,
}

/// Error returned when a template cannot be parsed or expanded.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TemplateError {
    /// A `{{` has no matching `}}`.
    #[error("placeholder {{{{ is not closed: write {{{{\"{{{{\"}}}} for a literal {{{{")]
    Unclosed,
    /// The placeholder is unknown.
    #[error(
        "unknown placeholder {{{{{0}}}}}: expected .Service.ID, .Service.Name, .Service.Labels, \
         .Node.ID, .Node.Hostname, .Node.Platform.OS, .Node.Platform.Architecture, .Task.ID, \
         .Task.Name or .Task.Slot; to keep it as literal text, write {hint}",
        hint = escaped(.0)
    )]
    Unknown(String),
    /// The template uses a Go template action that is not supported.
    #[error(
        "{{{{{0}}}}} is not supported: expected if, else or end; to keep it as literal text, \
         write {hint}",
        hint = escaped(.0)
    )]
    Unsupported(String),
    /// `{{if}}` and `{{end}}` are unbalanced.
    #[error("line {0}")]
    Unbalanced(#[from] blocks::BlockError),
    /// The service does not reference the secret or config.
    #[error("the service has no {0}")]
    NotFound(String),
    /// The data is not valid UTF-8.
    #[error("data is not valid UTF-8")]
    InvalidUtf8,
    /// The templates exceed their budget, in bytes.
    #[error("the templates of the task exceed their limit of {0} bytes of substituted values")]
    OverBudget(usize),
    /// The template exceeds a limit of the parser.
    #[error("the template is too complex: {scope} can have at most {max} bytes")]
    TooComplex {
        /// The construct that exceeds the limit.
        scope: &'static str,
        /// Maximum size in bytes, excluding string literals.
        max: usize,
    },
}

/// Returns the escaped form of a placeholder, which expands to the placeholder itself.
fn escaped(action: &str) -> String {
    let quote = if action.contains('"') { '`' } else { '"' };
    format!("{{{{{quote}{{{{{action}}}}}{quote}}}}}")
}

/// Returns the data for `env`, `secret` or `config` in a templated file.
pub type Lookup<'f, 'v> = &'f dyn Fn(LookupSource, &str) -> Option<&'v [u8]>;

/// Expands the templates of one task within a shared budget.
pub struct Expander<'a> {
    context: &'a Context,
    budget_bytes: usize,
    spent_bytes: Cell<usize>,
}

impl<'a> Expander<'a> {
    /// Creates an expander with the full budget of a task.
    pub fn new(context: &'a Context) -> Self {
        Self { context, budget_bytes: TASK_BUDGET, spent_bytes: Cell::new(0) }
    }

    /// Expands a value such as a mount source.
    pub fn expand_value(&self, template: &str) -> Result<String, TemplateError> {
        self.render(&parse::parse_value(template)?, &|_, _| None)
    }

    /// Expands the value of `NAME=VALUE`. The name is not a template.
    pub fn expand_env(&self, entry: &str) -> Result<String, TemplateError> {
        match entry.split_once('=') {
            Some((name, value)) => Ok(format!("{name}={}", self.expand_value(value)?)),
            None => Ok(entry.to_owned()),
        }
    }

    /// Expands a hostname. The caller validates the result.
    pub fn expand_hostname(&self, template: &str) -> Result<String, TemplateError> {
        let hostname_expander = Self { budget_bytes: HOSTNAME_BUDGET, ..Self::new(self.context) };
        let hostname = hostname_expander.expand_value(template)?;
        self.charge(hostname_expander.spent_bytes.get()).map(|()| hostname)
    }

    /// Expands the data of a config or secret.
    pub fn expand_file(
        &self,
        template: &str,
        lookup: Lookup<'_, '_>,
    ) -> Result<String, TemplateError> {
        self.render(&parse::parse_file(template)?, lookup)
    }

    fn render(&self, template: &Template, lookup: Lookup<'_, '_>) -> Result<String, TemplateError> {
        let mut out = String::new();
        Evaluation { expander: self, lookup }.render(&template.segments, &mut out)?;
        Ok(out)
    }

    /// Adds `bytes` to the amount spent. Fails if the budget is exceeded.
    fn charge(&self, bytes: usize) -> Result<(), TemplateError> {
        self.spent_bytes.set(self.spent_bytes.get().saturating_add(bytes));
        match self.spent_bytes.get() <= self.budget_bytes {
            true => Ok(()),
            false => Err(TemplateError::OverBudget(self.budget_bytes)),
        }
    }
}

/// Validates the syntax of a value template.
pub fn check_value(template: &str) -> Result<(), TemplateError> {
    parse::parse_value(template).map(drop)
}

/// Replaces each placeholder with `x`, so that a name can be validated before expansion.
pub fn mask_placeholders(template: &str) -> Result<String, TemplateError> {
    parse::parse_value(template).map(|template| template.mask_placeholders())
}

/// Validates the data of a templated config or secret. Does not check that the referenced secrets exist.
pub fn check_data(data: &[u8]) -> Result<(), TemplateError> {
    let text = std::str::from_utf8(data).map_err(|_| TemplateError::InvalidUtf8)?;
    parse::parse_file(text).map(drop)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn context() -> Context {
        Context {
            service_name: "web".into(),
            service_labels: [("tier".to_owned(), "front".to_owned())].into(),
            task_slot: "10".into(),
            node_hostname: "edge".into(),
            ..Context::default()
        }
    }

    fn expand(template: &str, context: &Context) -> Result<String, TemplateError> {
        Expander::new(context).expand_value(template)
    }

    fn with_large_label() -> Context {
        Context { service_labels: [("a".to_owned(), "x".repeat(200_000))].into(), ..context() }
    }

    #[test]
    fn expands_supported_syntax() {
        for (template, expected) in [
            ("{{.Service.Name}}-{{ .Task.Slot }}@{{.Node.Hostname}}", "web-10@edge"),
            ("{{index .Service.Labels \"tier\"}}{{.Service.Labels.tier}}", "frontfront"),
            ("{{index .Service.Labels `none`}}{{.Service.Labels.none}}", "<no value>"),
            ("{{.Service.Labels}}", "map[tier:front]"),
            ("db.{{\"{{ .Extension }}\"}}", "db.{{ .Extension }}"),
            ("{{`{{\"}}`}}", "{{\"}}"),
            ("{{\"a\\\"\\n\"}}", "a\"\n"),
            ("a {{- /* why */ -}} b", "ab"),
            ("a {{- .Task.Slot -}} b", "a10b"),
            ("{{if eq .Task.Slot \"10\"}}ten{{else}}other{{end}}", "ten"),
            ("{{if .Node.ID}}a{{else if .Service.Name}}b{{else}}c{{end}}", "b"),
            ("{{if and .Service.Name (not .Node.ID)}}x{{end}}", "x"),
            ("{{if or .Node.ID (ne .Task.Slot \"1\" )}}x{{end}}", "x"),
            ("{{if .Service.Labels.none}}x{{end}}.", "."),
            ("{{or .Node.ID \"none\"}}", "none"),
            ("{{\"\\x41\\u00e9\"}}", "Aé"),
            ("{{.Task.Slot | eq \"10\"}}", "true"),
            ("no } {placeholders}} {", "no } {placeholders}} {"),
        ] {
            assert_eq!(expand(template, &context()).as_deref(), Ok(expected), "{template}");
        }
    }

    #[test]
    fn expands_only_env_value() {
        let entry = Expander::new(&context()).expand_env("{{.NotExpanded}}=x{{.Task.Slot}}");
        assert_eq!(entry.unwrap(), "{{.NotExpanded}}=x10");
    }

    #[test]
    fn errors_suggest_escaped_form() {
        for (template, expected) in [
            ("{{ .Extension }}", "write {{\"{{.Extension}}\"}}"),
            ("{{env \"X\"}}", "write {{`{{env \"X\"}}`}}"),
            ("{{if .Node.ID}}{{.Nope}}{{end}}", "unknown placeholder {{.Nope}}"),
            ("{{range .Items}}x{{end}}", "{{range .Items}} is not supported"),
            ("{{$x := 1}}", "is not supported"),
            ("{{}}", "unknown placeholder {{}}"),
            ("é{{.Task.ID}}\né {{(.Task.Slot}}", "unknown placeholder {{(.Task.Slot}}"),
            ("{{.Task.ID", "is not closed: write {{\"{{\"}}"),
            ("{{\"a}}", "is not closed"),
            ("{{if .Task.ID}}x", "line 1: missing {{end}} for {{if}}"),
            ("x{{end}}", "line 1: unexpected {{end}}"),
        ] {
            let error = check_value(template).unwrap_err().to_string();
            assert!(error.contains(expected), "{template}: {error}");
        }
        let deep = format!("{}{}{}", "{{if not ", "(".repeat(100_000), "}}");
        assert!(check_value(&deep).is_err());
        assert!(check_value(&"{{if .Task.ID}}".repeat(100_000)).is_err());
    }

    #[test]
    fn deepest_accepted_template_fits_on_the_stack() {
        let call = format!("{}.Node.ID{}", "not (".repeat(31), ")".repeat(31));
        let (chain, ends) = ("{{else if .Node.ID}}".repeat(128), "{{end}}".repeat(61));
        let nested = "{{if .Task.Slot}}".repeat(60);
        let template =
            format!("{nested}{{{{if .Node.ID}}}}{chain}{{{{else}}}}{{{{{call}}}}}{ends}");
        assert_eq!(expand(&template, &context()).as_deref(), Ok("true"));
    }

    #[test]
    fn file_templates_support_lookups() {
        let lookup = |source, name: &str| {
            let exists =
                [(LookupSource::Env, "X"), (LookupSource::Secret, "key")].contains(&(source, name));
            exists.then_some(&b"there"[..])
        };
        let expand_file = |template: &str| Expander::new(&context()).expand_file(template, &lookup);
        assert_eq!(expand_file("x={{env \"X\"}}{{env \"NOPE\"}}").as_deref(), Ok("x=there"));
        assert_eq!(expand_file("{{secret \"key\"}} {{.Task.Slot}}").as_deref(), Ok("there 10"));
        let missing = expand_file("{{config \"key\"}}").unwrap_err().to_string();
        assert_eq!(missing, "the service has no config with the target \"key\"");
        assert!(check_data(b"{{config \"key\"}}{{.Nope}}").is_err());
    }

    #[test]
    fn lookups_without_output_are_charged() {
        let long = vec![b'x'; 1 << 20];
        let lookup = |_, _: &str| Some(long.as_slice());
        for action in ["{{env \"X\"}}", "{{if secret \"s\"}}{{end}}"] {
            let error =
                Expander::new(&context()).expand_file(&action.repeat(5), &lookup).unwrap_err();
            assert_eq!(error, TemplateError::OverBudget(TASK_BUDGET), "{action}");
        }
    }

    #[test]
    fn arguments_and_placeholders_are_limited() {
        let or = |count| format!("{{{{if or{}}}}}x{{{{end}}}}", " .Service.Labels".repeat(count));
        assert_eq!(expand(&or(200), &with_large_label()).as_deref(), Ok("x"));
        for template in [or(4000), or(200).repeat(300), "{{1}}".repeat(100_000)] {
            assert!(matches!(check_value(&template), Err(TemplateError::TooComplex { .. })));
        }
    }

    #[test]
    fn quote_in_comment_or_character_literal_does_not_hide_actions() {
        let oversized = format!("{{{{or{}}}}}", " 1".repeat(4000));
        for quote in ["{{\n/* \" */}}", "{{-\t/* ` */}}", "{{/*/ \" */}}", "{{'''}}"] {
            assert_eq!(check_value(quote), Ok(()), "{quote}");
            let result = check_value(&format!("{quote}{oversized}{quote}"));
            assert!(matches!(result, Err(TemplateError::TooComplex { .. })), "{quote}");
            let result = check_value(&format!("{quote}{{{{end}}}}{quote}"));
            assert!(matches!(result, Err(TemplateError::Unbalanced(_))), "{quote}");
        }
    }

    #[test]
    fn task_templates_share_one_budget() {
        let context = with_large_label();
        for entry in [
            "A={{.Service.Labels.a}}",
            "A={{.Service.Labels}}",
            "A={{if eq .Service.Labels .Service.Labels}}{{end}}",
            "A={{index .Service.Labels .Service.Labels.a}}",
        ] {
            let expander = Expander::new(&context);
            let expanded = (0..100).take_while(|_| expander.expand_env(entry).is_ok()).count();
            assert!((1..=TASK_BUDGET / 200_000).contains(&expanded), "{entry}: {expanded}");
        }
        let error = Expander::new(&context).expand_hostname("{{.Service.Labels.a}}").unwrap_err();
        assert_eq!(error, TemplateError::OverBudget(HOSTNAME_BUDGET));
    }

    #[test]
    fn masks_each_placeholder() {
        assert_eq!(mask_placeholders("data-{{.Task.Slot}}").as_deref(), Ok("data-x"));
    }
}
