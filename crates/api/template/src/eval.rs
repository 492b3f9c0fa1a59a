//! Executes a parsed template.
//!
//! `gotmpl`'s executor is not used, because it has no budget and makes copies of secrets that are
//! not zeroized.

use gotmpl::parse::{BranchNode, Expr, ListNode, Node, Number, PipeNode, SmolStr, TemplateNode};

use super::budget::{Budget, Output};
use super::error::{Cause, Failure};
use super::parse::Template;
use super::value::Value;
use super::{builtins, print};

/// Maximum nesting of blocks, template calls and parentheses, which bounds the stack of an
/// execution.
const MAX_DEPTH: usize = 256;

type Result<T, E = Cause> = std::result::Result<T, E>;

/// The fields, methods and functions that an application provides to its templates.
pub trait Environment {
    /// Calls a function. Returns `None` to use the built-in function of that name. The string
    /// arguments have been charged to `budget`; the function charges any further work.
    fn call(&self, name: &str, args: &[Value], budget: &Budget) -> Option<Result<Value>>;

    /// Returns the field `name` of `object`, which is the field `parent` of another object unless
    /// `parent` is empty. By default, a missing map key is an error, as with Go's option
    /// `missingkey=error`.
    fn field(&self, object: &Value, _parent: &str, name: &str) -> Result<Value> {
        lookup_field(object, name)
    }

    /// Evaluates a field that has arguments.
    fn call_method(&self, name: &str, _args: &[Value]) -> Result<Value> {
        Err(Cause::Invalid(format!("{name} is not a method but has arguments")))
    }
}

/// Returns a field of a struct, or an entry of a map.
pub(crate) fn lookup_field(object: &Value, name: &str) -> Result<Value> {
    object.get(name).cloned().ok_or_else(|| match object {
        Value::Map(_) => Cause::failed(format!("map has no entry for key \"{name}\"")),
        _ => Cause::UnknownField(name.to_owned()),
    })
}

impl Template {
    /// Executes the template with `data` as dot.
    pub fn execute(
        &self,
        data: &Value,
        environment: &dyn Environment,
        budget: &Budget,
    ) -> Result<String, Failure> {
        let mut execution = Execution {
            template: self,
            environment,
            budget,
            output: Output::new(budget),
            variables: vec![("$", data.clone())],
            depth: 0,
            offset: 0,
        };
        match execution.list(&self.root, data) {
            Ok(_) => Ok(execution.output.into_string()),
            Err(cause) => Err(Failure { offset: execution.offset, cause }),
        }
    }
}

/// The reason that the execution of a list ended.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Completed,
    Break,
    Continue,
}

struct Execution<'a> {
    template: &'a Template,
    environment: &'a dyn Environment,
    budget: &'a Budget,
    output: Output<'a>,
    /// The variables in scope, innermost last.
    variables: Vec<(&'a str, Value)>,
    depth: usize,
    /// Offset of the current action in the source.
    offset: usize,
}

impl<'a> Execution<'a> {
    fn descend(&mut self) -> Result<()> {
        self.depth += 1;
        if self.depth > MAX_DEPTH {
            return Err(Cause::Invalid(format!("exceeded maximum template depth ({MAX_DEPTH})")));
        }
        Ok(())
    }

    fn list(&mut self, list: &'a ListNode, dot: &Value) -> Result<Flow> {
        self.descend()?;

        let mut flow = Flow::Completed;
        for node in &list.nodes {
            flow = self.node(node, dot)?;
            if flow != Flow::Completed {
                break;
            }
        }

        self.depth -= 1;
        Ok(flow)
    }

    fn node(&mut self, node: &'a Node, dot: &Value) -> Result<Flow> {
        self.budget.charge_step()?;
        match node {
            Node::Text(text) => self.output.push(&text.text)?,
            Node::Action(action) => self.action(&action.pipe, dot)?,
            Node::Template(call) => self.call_template(call, dot)?,
            Node::Define(_) => {}

            // These nodes may end the current iteration of a loop.
            Node::If(branch) => return self.conditional(branch, dot, false),
            Node::With(branch) => return self.conditional(branch, dot, true),
            Node::Range(branch) => return self.range(branch, dot),
            Node::List(list) => return self.list(list, dot),
            Node::Break(_) => return Ok(Flow::Break),
            Node::Continue(_) => return Ok(Flow::Continue),
        }
        Ok(Flow::Completed)
    }

    fn action(&mut self, pipe: &'a PipeNode, dot: &Value) -> Result<()> {
        match self.pipeline(pipe, dot)? {
            _ if !pipe.decl.is_empty() => Ok(()),
            Value::Nil => self.output.push("<no value>"),
            value => print::write_default(&mut self.output, &value),
        }
    }

    fn conditional(&mut self, branch: &'a BranchNode, dot: &Value, sets_dot: bool) -> Result<Flow> {
        let scope = self.variables.len();
        let value = self.pipeline(&branch.pipe, dot)?;

        let flow = match &branch.else_body {
            _ if value.is_true() => self.list(&branch.body, if sets_dot { &value } else { dot }),
            Some(body) => self.list(body, dot),
            None => Ok(Flow::Completed),
        };

        self.variables.truncate(scope);
        flow
    }

    fn range(&mut self, branch: &'a BranchNode, dot: &Value) -> Result<Flow> {
        let pipe = &branch.pipe;
        let scope = self.variables.len();
        let collection = self.pipeline(pipe, dot)?;
        let body_scope = self.variables.len();

        let mut is_empty = true;
        for (key, element) in elements(&collection, pipe.decl.len())? {
            is_empty = false;
            self.budget.charge_step()?;
            self.budget.charge(key.as_str().map_or(0, str::len))?;

            // A single variable receives the element, and two receive the key and the element.
            for (name, value) in pipe.decl.iter().rev().zip([element.clone(), key]) {
                *self.variable(name)? = value;
            }

            let flow = self.list(&branch.body, &element)?;
            self.variables.truncate(body_scope);
            if flow == Flow::Break {
                break;
            }
        }

        let flow = match &branch.else_body {
            Some(body) if is_empty => self.list(body, dot),
            _ => Ok(Flow::Completed),
        };
        self.variables.truncate(scope);
        flow
    }

    fn call_template(&mut self, call: &'a TemplateNode, dot: &Value) -> Result<()> {
        self.offset = call.pos.offset;
        self.budget.charge(call.name.len())?;
        let body = self.template.definitions.get(&call.name);
        let body = body.ok_or_else(|| Cause::Invalid("the template is not defined".into()))?;

        let dot = match &call.pipe {
            Some(pipe) => self.pipeline(pipe, dot)?,
            None => Value::Nil,
        };

        // The called template does not see the caller's variables.
        let outer = std::mem::replace(&mut self.variables, vec![("$", dot.clone())]);
        self.list(body, &dot)?;
        self.variables = outer;
        Ok(())
    }

    /// Evaluates a pipeline and sets its variables.
    fn pipeline(&mut self, pipe: &'a PipeNode, dot: &Value) -> Result<Value> {
        self.offset = pipe.pos.offset;
        self.descend()?;

        let mut value = None;
        for command in &pipe.commands {
            if let Some((first, operands)) = command.args.split_first() {
                if matches!(first, Expr::Nil(_)) {
                    return Err(Cause::Invalid("nil is not a command".into()));
                }
                value = Some(self.evaluate(first, operands, value, dot)?);
            }
        }

        let value = value.unwrap_or(Value::Nil);
        for name in &pipe.decl {
            if pipe.is_assign {
                *self.variable(name)? = value.clone();
            } else {
                self.variables.push((name, value.clone()));
            }
        }
        self.depth -= 1;
        Ok(value)
    }

    /// Evaluates `first` with `operands` as its arguments. `input` from the previous command is the
    /// last argument.
    fn evaluate(
        &mut self,
        first: &'a Expr,
        operands: &'a [Expr],
        input: Option<Value>,
        dot: &Value,
    ) -> Result<Value> {
        self.budget.charge_step()?;
        let (object, path): (Value, &[SmolStr]) = match first {
            Expr::Identifier(_, name) => return self.call(name, operands, input, dot),
            Expr::Field(_, path) => (dot.clone(), path),
            Expr::Variable(_, name, path) => (self.variable(name)?.clone(), path),
            Expr::Chain(_, object, path) => (self.evaluate(object, &[], None, dot)?, path),
            Expr::Pipe(_, pipe) => (self.pipeline(pipe, dot)?, &[]),
            Expr::Dot(_) => (dot.clone(), &[]),
            Expr::Nil(_) => (Value::Nil, &[]),
            Expr::Bool(_, flag) => (Value::Bool(*flag), &[]),
            Expr::Number(_, Number::Int(number)) => (Value::Int(*number), &[]),
            Expr::Number(_, Number::Uint(number)) => (Value::Uint(*number), &[]),
            Expr::Number(_, Number::Float(number)) => (Value::Float(*number), &[]),
            Expr::String(_, text) => {
                self.budget.charge(text.len())?;
                (Value::from(&**text), &[])
            }
        };

        if operands.is_empty() && input.is_none() {
            return self.follow(object, path);
        }

        // A field with arguments is a method. The fields before it must exist.
        let Some((method, path)) = path.split_last() else {
            return Err(Cause::Invalid("can't give argument to non-function".into()));
        };
        self.follow(object, path)?;
        let args = self.arguments(operands, input, dot)?;
        self.environment.call_method(method, &args)
    }

    /// Returns the field of `object` at `path`.
    fn follow(&self, mut object: Value, path: &[SmolStr]) -> Result<Value> {
        let mut parent = "";
        for name in path {
            self.budget.charge(name.len())?;
            object = self.environment.field(&object, parent, name)?;
            parent = name;
        }
        Ok(object)
    }

    fn call(
        &mut self,
        name: &str,
        operands: &'a [Expr],
        input: Option<Value>,
        dot: &Value,
    ) -> Result<Value> {
        if matches!(name, "and" | "or") {
            // `or` stops at the first true operand, and `and` at the first false one.
            let stops_at = name == "or";
            let mut last = None;
            for operand in operands {
                let value = self.evaluate(operand, &[], None, dot)?;
                if value.is_true() == stops_at {
                    return Ok(value);
                }
                last = Some(value);
            }
            return input.or(last).ok_or_else(|| builtins::wrong_arguments(name));
        }

        let args = self.arguments(operands, input, dot)?;
        self.budget.charge(args.iter().filter_map(Value::as_str).map(str::len).sum())?;
        let result = self.environment.call(name, &args, self.budget);
        result.unwrap_or_else(|| builtins::call(name, &args, self.budget))
    }

    fn arguments(
        &mut self,
        operands: &'a [Expr],
        input: Option<Value>,
        dot: &Value,
    ) -> Result<Vec<Value>> {
        let mut args = Vec::with_capacity(operands.len() + 1);
        for operand in operands {
            args.push(self.evaluate(operand, &[], None, dot)?);
        }
        args.extend(input);
        Ok(args)
    }

    fn variable(&mut self, name: &str) -> Result<&mut Value> {
        for (candidate, value) in self.variables.iter_mut().rev() {
            self.budget.charge(name.len())?;
            if *candidate == name {
                return Ok(value);
            }
        }
        Err(Cause::Invalid(format!("undefined variable \"{name}\"")))
    }
}

/// Returns the keys and elements that `range` visits with the specified number of variables.
fn elements(
    collection: &Value,
    variables: usize,
) -> Result<Box<dyn Iterator<Item = (Value, Value)> + '_>> {
    Ok(match collection {
        Value::Nil => Box::new(std::iter::empty()),
        Value::List(items) => Box::new((0_usize..).map(Value::from).zip(items.iter().cloned())),
        Value::Map(entries) => {
            Box::new(entries.iter().map(|(key, value)| (key.as_str().into(), value.clone())))
        }
        Value::Int(count) if variables < 2 => {
            Box::new((0..*count).map(|n| (Value::Nil, Value::Int(n))))
        }
        Value::Uint(count) if variables < 2 => {
            Box::new((0..*count).map(|n| (Value::Nil, Value::Uint(n))))
        }
        other => {
            return Err(Cause::failed(format!("range can't iterate over {}", other.type_name())));
        }
    })
}
