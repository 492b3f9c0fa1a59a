//! Has every look-up of a field go through one function: `{{.A.B}}` becomes `{{field . "A" "B"}}`. The crate looks them up in
//! maps only, where a field that is left out because it is empty cannot be told from one that does not exist.

use gotmpl::parse::{CommandNode, Expr, ListNode, Node, PipeNode, Pos, SmolStr};

use super::functions;

/// The function's name. No template can call it, because names have no spaces.
pub const FIELD_FN: &str = "look up";

/// The name of the function that makes texts of lists and maps.
pub const PRINTF_ARG_FN: &str = "as text";

/// The name of the function that what an action shows goes through.
pub const OUTPUT_FN: &str = "as shown";

/// The name of the function that adapts a format of `printf` to its values.
pub const PRINTF_FORMAT_FN: &str = "as format";

/// The name of the function that counts calls of templates, and passes on what they are called with.
pub const COUNT_CALL_FN: &str = "as called";

/// Rewrites a tree, or says which function it calls that does not exist.
pub fn rewrite_tree(list: &mut ListNode) -> Result<(), String> {
    list.nodes.iter_mut().try_for_each(node)
}

fn node(node: &mut Node) -> Result<(), String> {
    match node {
        Node::List(list) => rewrite_tree(list),
        Node::Action(action) => {
            rewrite_pipeline(&mut action.pipe)?;
            if action.pipe.decl.is_empty() {
                wrap(&mut action.pipe, OUTPUT_FN);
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
                wrap(pipe, COUNT_CALL_FN);
            } else {
                // The crate would give it the caller's object, and Go gives it nothing.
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
    pipe.commands.iter_mut().try_for_each(command)
}

/// Makes `printf "%v" (x)` of `x | printf "%v"`, so that all its values are in one place.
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

/// Has a function get what a pipeline gives.
fn wrap(pipe: &mut PipeNode, function: &str) {
    let inner = new_pipeline(pipe.pos, std::mem::take(&mut pipe.commands));
    let args =
        vec![Expr::Identifier(pipe.pos, SmolStr::new(function)), Expr::Pipe(pipe.pos, inner)];
    pipe.commands = vec![CommandNode { pos: pipe.pos, args }];
}

/// A pipeline that sets no variable.
fn new_pipeline(pos: Pos, commands: Vec<CommandNode>) -> PipeNode {
    PipeNode { pos, decl: Vec::new(), commands, is_assign: false }
}

fn command(command: &mut CommandNode) -> Result<(), String> {
    // `.Label "k"` calls what the field is.
    if command.args.len() > 1 && command.args.first().is_some_and(is_field) {
        command.args.insert(0, Expr::Identifier(command.pos, SmolStr::new("call")));
    }
    command.args.iter_mut().try_for_each(expression)?;
    // The crate's `printf` knows no lists and maps, and writes some numbers in its own way.
    if is_printf(command) && command.args.len() > 2 {
        for arg in command.args.iter_mut().skip(2) {
            *arg = call(command.pos, PRINTF_ARG_FN, vec![arg.clone()]);
        }
        command.args[1] = call(command.pos, PRINTF_FORMAT_FN, command.args[1..].to_vec());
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

fn expression(expression: &mut Expr) -> Result<(), String> {
    let (pos, object, names) = match expression {
        Expr::Pipe(_, pipe) => return rewrite_pipeline(pipe),
        Expr::Identifier(_, name) if !functions::exists(name.as_str()) => {
            return Err(format!("function \"{name}\" not defined"));
        }
        Expr::Field(pos, names) => (*pos, Expr::Dot(*pos), std::mem::take(names)),
        Expr::Variable(pos, name, names) if !names.is_empty() => {
            (*pos, Expr::Variable(*pos, name.clone(), Vec::new()), std::mem::take(names))
        }
        Expr::Chain(pos, object, names) => {
            self::expression(object)?;
            (*pos, (**object).clone(), std::mem::take(names))
        }
        _ => return Ok(()),
    };
    *expression = field_lookup(pos, object, &names);
    Ok(())
}

fn field_lookup(pos: Pos, object: Expr, names: &[SmolStr]) -> Expr {
    let names = names.iter().map(|name| Expr::String(pos, name.as_str().into()));
    call(pos, FIELD_FN, std::iter::once(object).chain(names).collect())
}

fn call(pos: Pos, function: &str, mut args: Vec<Expr>) -> Expr {
    args.insert(0, Expr::Identifier(pos, SmolStr::new(function)));
    Expr::Pipe(pos, new_pipeline(pos, vec![CommandNode { pos, args }]))
}
