//! Parses a template with `gotmpl`, and applies the rules that Go checks while parsing and `gotmpl`
//! does not.

use std::collections::{BTreeMap, HashMap};

use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Parser, PipeNode, SmolStr};

use super::error::{Cause, Failure};
use super::{blocks, builtins};

/// A parsed template.
#[derive(Debug, Clone)]
pub struct Template {
    pub(super) root: ListNode,
    /// The bodies of `define` and `block`, by name.
    pub(super) definitions: BTreeMap<SmolStr, ListNode>,
}

impl Template {
    /// Parses `source`, which may call `functions` in addition to the built-in ones.
    pub fn parse(source: &str, functions: &[&str]) -> Result<Self, Failure> {
        blocks::check(source).map_err(|error| Failure { offset: 0, cause: error.into() })?;
        let parsed = Parser::new(source, "{{", "}}").and_then(Parser::parse);
        let (root, defines) = parsed.map_err(|error| syntax_failure(source, &error))?;
        Checker::new(functions).list(&root)?;

        let mut definitions = BTreeMap::<SmolStr, ListNode>::new();
        for define in defines {
            Checker::new(functions).list(&define.body)?;
            // As in Go, a name may be defined several times if at most one body is not empty.
            if definitions.get(&define.name).is_none_or(ListNode::is_empty_tree) {
                definitions.insert(define.name, define.body);
            } else if !define.body.is_empty_tree() {
                return Err(invalid(define.pos.offset, "multiple definition of template"));
            }
        }
        Ok(Self { root, definitions })
    }

    /// Returns the literal text, with `x` in place of each substituted value.
    pub(super) fn mask_placeholders(&self) -> String {
        self.root.nodes.iter().map(mask).collect()
    }

    /// Returns the offsets and paths of the fields that every execution evaluates at the start of
    /// an action.
    pub(super) fn unconditional_fields(&self) -> impl Iterator<Item = (usize, &[SmolStr])> {
        self.root.nodes.iter().filter_map(|node| {
            let pipe = match node {
                Node::Action(action) => &action.pipe,
                Node::If(branch) | Node::With(branch) | Node::Range(branch) => &branch.pipe,
                _ => return None,
            };
            match pipe.commands.first()?.args.first()? {
                Expr::Field(pos, path) => Some((pos.offset, path.as_slice())),
                _ => None,
            }
        })
    }
}

fn mask(node: &Node) -> &str {
    match node {
        Node::Text(text) => &text.text,
        Node::Action(action) if !action.pipe.decl.is_empty() => "",
        Node::Action(action) => {
            match action.pipe.commands.last().map(|last| last.args.as_slice()) {
                Some([Expr::String(_, text)]) => text,
                _ => "x",
            }
        }
        _ => "x",
    }
}

fn syntax_failure(source: &str, error: &gotmpl::TemplateError) -> Failure {
    let (gotmpl::TemplateError::Parse { line, col, message, .. }
    | gotmpl::TemplateError::Lex { line, col, message, .. }) = error
    else {
        return Failure { offset: 0, cause: Cause::Syntax(error.to_string()) };
    };

    let previous_lines = source.split_inclusive('\n').take(line.saturating_sub(1));
    let start: usize = previous_lines.map(str::len).sum();
    let previous_chars = source[start..].chars().take(col.saturating_sub(1));
    let offset = start + previous_chars.map(char::len_utf8).sum::<usize>();
    Failure { offset, cause: Cause::Syntax(format!("{line}:{col}: {message}")) }
}

fn invalid(offset: usize, reason: impl Into<String>) -> Failure {
    Failure { offset, cause: Cause::Invalid(reason.into()) }
}

/// Checks the functions, variables and loop actions of one template body.
struct Checker<'a> {
    functions: &'a [&'a str],
    /// The variables in scope, in declaration order.
    declared: Vec<&'a str>,
    /// Number of declarations in scope, by name.
    counts: HashMap<&'a str, usize>,
    is_in_loop: bool,
}

impl<'a> Checker<'a> {
    fn new(functions: &'a [&'a str]) -> Self {
        Self { functions, declared: Vec::new(), counts: [("$", 1)].into(), is_in_loop: false }
    }

    fn list(&mut self, list: &'a ListNode) -> Result<(), Failure> {
        for node in &list.nodes {
            match node {
                Node::Action(action) => self.pipeline(&action.pipe)?,
                Node::If(branch) | Node::With(branch) => self.branch(branch, false)?,
                Node::Range(branch) => self.branch(branch, true)?,
                Node::Template(call) => call.pipe.iter().try_for_each(|p| self.pipeline(p))?,
                Node::Break(pos) | Node::Continue(pos) if !self.is_in_loop => {
                    return Err(invalid(pos.offset, "not allowed outside {{range}}"));
                }
                Node::List(list) => self.list(list)?,
                Node::Text(_) | Node::Define(_) | Node::Break(_) | Node::Continue(_) => {}
            }
        }
        Ok(())
    }

    fn branch(&mut self, branch: &'a BranchNode, is_loop: bool) -> Result<(), Failure> {
        let scope = self.declared.len();
        self.pipeline(&branch.pipe)?;

        let was_in_loop = self.is_in_loop;
        self.is_in_loop |= is_loop;
        self.list(&branch.body)?;
        self.is_in_loop = was_in_loop;
        if let Some(body) = &branch.else_body {
            self.list(body)?;
        }

        for name in self.declared.drain(scope..) {
            self.counts.entry(name).and_modify(|count| *count -= 1);
        }
        Ok(())
    }

    fn pipeline(&mut self, pipe: &'a PipeNode) -> Result<(), Failure> {
        for name in &pipe.decl {
            self.declared.push(name);
            *self.counts.entry(name).or_default() += 1;
        }

        for (stage, command) in pipe.commands.iter().enumerate() {
            let is_constant = matches!(
                command.args.first(),
                Some(
                    Expr::Bool(..)
                        | Expr::Dot(_)
                        | Expr::Nil(_)
                        | Expr::Number(..)
                        | Expr::String(..)
                )
            );

            if stage > 0 && is_constant {
                let reason = format!("non executable command in pipeline stage {}", stage + 1);
                return Err(invalid(command.pos.offset, reason));
            }
            command.args.iter().try_for_each(|operand| self.operand(operand))?;
        }
        Ok(())
    }

    fn operand(&mut self, operand: &'a Expr) -> Result<(), Failure> {
        match operand {
            Expr::Pipe(_, pipe) => self.pipeline(pipe),
            Expr::Chain(_, object, _) => self.operand(object),
            Expr::Identifier(pos, name)
                if !builtins::NAMES.contains(&name.as_str())
                    && !self.functions.contains(&name.as_str()) =>
            {
                Err(Failure { offset: pos.offset, cause: Cause::UnknownFunction(name.to_string()) })
            }
            Expr::Variable(pos, name, _)
                if self.counts.get(name.as_str()).is_none_or(|count| *count == 0) =>
            {
                Err(invalid(pos.offset, format!("undefined variable \"{name}\"")))
            }
            _ => Ok(()),
        }
    }
}
