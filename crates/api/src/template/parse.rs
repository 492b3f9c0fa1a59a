//! Parses a template with `gotmpl` and converts its tree to the subset that services may use. Field and function names are
//! validated here instead of during evaluation.

use gotmpl::parse::{BranchNode, CommandNode, Expr, ListNode, Node, Number, Parser, PipeNode};

use super::syntax::{Expression, FIELDS, Function, Segment, Template};
use super::{TemplateError, blocks};

/// Maximum nesting depth of an expression, which bounds the recursion of the evaluation.
const MAX_DEPTH: usize = 32;
/// Maximum size of one placeholder in bytes, excluding string literals. Limits the arguments of a function.
const MAX_ACTION_BYTES: usize = 4 << 10;
/// Maximum size of all placeholders in bytes, excluding string literals. Limits the size of the syntax tree.
const MAX_TOTAL_BYTES: usize = 256 << 10;
/// Maximum number of placeholder characters included in an error message.
const MAX_EXCERPT_LEN: usize = 80;
const UNSUPPORTED_KEYWORDS: [&str; 7] =
    ["range", "with", "define", "template", "block", "break", "continue"];

/// Parses an environment value, a hostname or a mount.
pub fn parse_value(source: &str) -> Result<Template, TemplateError> {
    Converter { source, allows_lookups: false }.parse()
}

/// Parses a config or secret.
pub fn parse_file(source: &str) -> Result<Template, TemplateError> {
    Converter { source, allows_lookups: true }.parse()
}

/// Truncates a string for an error message.
pub fn excerpt(action: &str) -> String {
    action.lines().next().unwrap_or_default().chars().take(MAX_EXCERPT_LEN).collect()
}

/// Rejects unsupported and oversized actions before the parser allocates memory for them.
fn check_actions(source: &str) -> Result<(), TemplateError> {
    let mut total_bytes = 0;
    for action in blocks::actions(source) {
        total_bytes += action.code_len + "{{}}".len();
        if !action.is_closed {
            return Err(TemplateError::Unclosed);
        } else if UNSUPPORTED_KEYWORDS.contains(&action.keyword()) || action.text.starts_with('$') {
            return Err(TemplateError::Unsupported(excerpt(action.text)));
        } else if action.code_len > MAX_ACTION_BYTES {
            return Err(TemplateError::TooComplex {
                scope: "a placeholder",
                max: MAX_ACTION_BYTES,
            });
        } else if total_bytes > MAX_TOTAL_BYTES {
            return Err(TemplateError::TooComplex {
                scope: "all placeholders",
                max: MAX_TOTAL_BYTES,
            });
        }
    }
    Ok(blocks::check(source)?)
}

struct Converter<'a> {
    source: &'a str,
    allows_lookups: bool,
}

impl Converter<'_> {
    fn parse(&self) -> Result<Template, TemplateError> {
        check_actions(self.source)?;
        match Parser::new(self.source, "{{", "}}").and_then(Parser::parse) {
            Ok((tree, _)) => Ok(Template { segments: self.segments(&tree)? }),
            Err(
                gotmpl::TemplateError::Parse { line, col, .. }
                | gotmpl::TemplateError::Lex { line, col, .. },
            ) => Err(self.unknown_at(self.offset(line, col))),
            Err(_) => Err(self.unknown_at(0)),
        }
    }

    /// Converts a position with a 1-based line and column to a byte offset.
    fn offset(&self, line: usize, column: usize) -> usize {
        let previous_lines = self.source.split_inclusive('\n').take(line.saturating_sub(1));
        let start: usize = previous_lines.map(str::len).sum();
        let previous_chars = self.source[start..].chars().take(column.saturating_sub(1));
        start + previous_chars.map(char::len_utf8).sum::<usize>()
    }

    /// Returns the error for the placeholder that contains `offset`.
    fn unknown_at(&self, offset: usize) -> TemplateError {
        let action = blocks::actions(self.source).take_while(|a| a.offset <= offset).last();
        TemplateError::Unknown(excerpt(action.map_or("", |action| action.text)))
    }

    fn segments(&self, list: &ListNode) -> Result<Vec<Segment>, TemplateError> {
        let convert = |node: &Node| match node {
            Node::Text(text) => Ok(Segment::Text(text.text.to_string())),
            Node::Action(action) => self.placeholder(&action.pipe).map(Segment::Value),
            Node::If(branch) => self.conditional(branch),
            Node::With(branch) => Err(self.unknown_at(branch.pos.offset)),
            _ => Err(self.unknown_at(list.pos.offset)),
        };
        list.nodes.iter().map(convert).collect()
    }

    fn conditional(&self, branch: &BranchNode) -> Result<Segment, TemplateError> {
        let otherwise = branch.else_body.as_ref().map(|body| self.segments(body)).transpose()?;
        Ok(Segment::Conditional {
            condition: self.placeholder(&branch.pipe)?,
            then: self.segments(&branch.body)?,
            otherwise: otherwise.unwrap_or_default(),
        })
    }

    fn placeholder(&self, pipe: &PipeNode) -> Result<Expression, TemplateError> {
        self.pipeline(pipe, 0).ok_or_else(|| self.unknown_at(pipe.pos.offset))
    }

    /// Converts a pipeline. `a | b` is equivalent to `b a`.
    fn pipeline(&self, pipe: &PipeNode, depth: usize) -> Option<Expression> {
        let depth = depth + pipe.commands.len();
        if depth > MAX_DEPTH || !pipe.decl.is_empty() {
            return None;
        }
        let mut commands = pipe.commands.iter();
        commands.try_fold(None, |input, command| self.command(command, input, depth).map(Some))?
    }

    /// Converts an operand or a function call. `input` becomes the final argument of the call.
    fn command(
        &self,
        command: &CommandNode,
        input: Option<Expression>,
        depth: usize,
    ) -> Option<Expression> {
        match command.args.as_slice() {
            [Expr::Identifier(_, name), operands @ ..] => {
                let function = Function::parse(name, self.allows_lookups)?;
                let operands = operands.iter().map(|operand| self.operand(operand, depth));
                let arguments: Vec<_> = operands.chain(input.map(Some)).collect::<Option<_>>()?;
                let is_valid = function.accepts_arity(arguments.len());
                is_valid.then_some(Expression::Call(function, arguments))
            }
            [operand] if input.is_none() => self.operand(operand, depth),
            _ => None,
        }
    }

    fn operand(&self, operand: &Expr, depth: usize) -> Option<Expression> {
        match operand {
            Expr::String(_, text) => Some(Expression::Text(text.to_string())),
            Expr::Number(_, Number::Int(number)) => Some(Expression::Text(number.to_string())),
            Expr::Pipe(_, pipe) => self.pipeline(pipe, depth),
            Expr::Field(_, names) => {
                let path: String = names.iter().flat_map(|name| [".", name.as_str()]).collect();
                match path.strip_prefix(".Service.Labels.") {
                    Some(label) => Some(Expression::Label(label.to_owned())),
                    None => FIELDS.into_iter().find(|field| *field == path).map(Expression::Field),
                }
            }
            _ => None,
        }
    }
}
