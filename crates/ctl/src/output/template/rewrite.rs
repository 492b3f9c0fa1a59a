//! Rewrites the parse tree so that every field access calls one function: `{{.A.B}}` becomes `{{field . "A" "B"}}`.
//! `gotmpl` only does map lookups, which cannot distinguish an omitted empty field from a nonexistent one.

use gotmpl::parse::{CommandNode, Expr, ListNode, Node, PipeNode, Pos, SmolStr};

use super::functions;

/// Name of the field lookup function. Internal names contain a space so that templates cannot call them.
pub const FIELD_FN: &str = "field lookup";

/// Name of the function that converts `printf` arguments.
pub const PRINTF_ARG_FN: &str = "printf argument";

/// Name of the function applied to the output of each action.
pub const OUTPUT_FN: &str = "format output";

/// Name of the function that adapts a `printf` format to its arguments.
pub const PRINTF_FORMAT_FN: &str = "printf format";

/// Name of the function that counts template calls and passes their argument through.
pub const COUNT_CALL_FN: &str = "count call";

/// Rewrites a parse tree. Fails if it calls an undefined function.
pub fn rewrite_tree(list: &mut ListNode) -> Result<(), String> {
    list.nodes.iter_mut().try_for_each(rewrite_node)
}

fn rewrite_node(node: &mut Node) -> Result<(), String> {
    match node {
        Node::List(list) => rewrite_tree(list),
        Node::Action(action) => {
            rewrite_pipeline(&mut action.pipe)?;
            if action.pipe.decl.is_empty() {
                wrap_in_call(&mut action.pipe, OUTPUT_FN);
            }
            Ok(())
        }
        Node::If(branch) | Node::Range(branch) | Node::With(branch) => {
            rewrite_pipeline(&mut branch.pipe)?;
            rewrite_tree(&mut branch.body)?;
            branch.else_body.as_mut().map_or(Ok(()), rewrite_tree)
        }
        Node::Template(call) => {
            if let Some(pipe) = &mut call.pipe {
                rewrite_pipeline(pipe)?;
                wrap_in_call(pipe, COUNT_CALL_FN);
            } else {
                // `gotmpl` would pass the caller's data, but Go passes nil.
                let args = vec![Expr::Identifier(call.pos, SmolStr::new(COUNT_CALL_FN))];
                call.pipe = Some(new_pipeline(call.pos, vec![CommandNode { pos: call.pos, args }]));
            }
            Ok(())
        }
        Node::Define(define) => rewrite_tree(&mut define.body),
        Node::Text(_) | Node::Break(_) | Node::Continue(_) => Ok(()),
    }
}

fn rewrite_pipeline(pipe: &mut PipeNode) -> Result<(), String> {
    inline_printf_input(pipe);
    pipe.commands.iter_mut().try_for_each(rewrite_command)
}

/// Rewrites `x | printf "%v"` to `printf "%v" (x)`, so that all arguments are in one command.
fn inline_printf_input(pipe: &mut PipeNode) {
    let mut commands = Vec::new();
    for mut command in std::mem::take(&mut pipe.commands) {
        if is_printf(&command) && !commands.is_empty() {
            let input = new_pipeline(command.pos, std::mem::take(&mut commands));
            command.args.push(Expr::Pipe(command.pos, input));
        }
        commands.push(command);
    }
    pipe.commands = commands;
}

fn is_printf(command: &CommandNode) -> bool {
    matches!(command.args.first(), Some(Expr::Identifier(_, name)) if name == "printf")
}

/// Passes the result of the pipeline to `function`.
fn wrap_in_call(pipe: &mut PipeNode, function: &str) {
    let inner = new_pipeline(pipe.pos, std::mem::take(&mut pipe.commands));
    let args =
        vec![Expr::Identifier(pipe.pos, SmolStr::new(function)), Expr::Pipe(pipe.pos, inner)];
    pipe.commands = vec![CommandNode { pos: pipe.pos, args }];
}

/// Creates a pipeline without variable declarations.
fn new_pipeline(pos: Pos, commands: Vec<CommandNode>) -> PipeNode {
    PipeNode { pos, decl: Vec::new(), commands, is_assign: false }
}

fn rewrite_command(command: &mut CommandNode) -> Result<(), String> {
    // A field with arguments, such as `.Label "k"`, is a function call.
    if command.args.len() > 1 && command.args.first().is_some_and(is_field) {
        command.args.insert(0, Expr::Identifier(command.pos, SmolStr::new("call")));
    }
    command.args.iter_mut().try_for_each(rewrite_expression)?;
    // The `printf` in `gotmpl` does not support lists or maps and formats some numbers differently from Go.
    if is_printf(command) && command.args.len() > 2 {
        for arg in command.args.iter_mut().skip(2) {
            *arg = call_expr(command.pos, PRINTF_ARG_FN, vec![arg.clone()]);
        }
        command.args[1] = call_expr(command.pos, PRINTF_FORMAT_FN, command.args[1..].to_vec());
    }
    Ok(())
}

fn is_field(expression: &Expr) -> bool {
    match expression {
        Expr::Field(..) | Expr::Chain(..) => true,
        Expr::Variable(_, _, fields) => !fields.is_empty(),
        _ => false,
    }
}

fn rewrite_expression(expression: &mut Expr) -> Result<(), String> {
    let (pos, object, names) = match expression {
        Expr::Pipe(_, pipe) => return rewrite_pipeline(pipe),
        Expr::Identifier(_, name) if !functions::is_defined(name.as_str()) => {
            return Err(format!("function \"{name}\" not defined"));
        }
        Expr::Field(pos, names) => (*pos, Expr::Dot(*pos), std::mem::take(names)),
        Expr::Variable(pos, name, names) if !names.is_empty() => {
            (*pos, Expr::Variable(*pos, name.clone(), Vec::new()), std::mem::take(names))
        }
        Expr::Chain(pos, object, names) => {
            self::rewrite_expression(object)?;
            (*pos, (**object).clone(), std::mem::take(names))
        }
        _ => return Ok(()),
    };
    *expression = field_lookup(pos, object, &names);
    Ok(())
}

fn field_lookup(pos: Pos, object: Expr, names: &[SmolStr]) -> Expr {
    let names = names.iter().map(|name| Expr::String(pos, name.as_str().into()));
    call_expr(pos, FIELD_FN, std::iter::once(object).chain(names).collect())
}

fn call_expr(pos: Pos, function: &str, mut args: Vec<Expr>) -> Expr {
    args.insert(0, Expr::Identifier(pos, SmolStr::new(function)));
    Expr::Pipe(pos, new_pipeline(pos, vec![CommandNode { pos, args }]))
}
