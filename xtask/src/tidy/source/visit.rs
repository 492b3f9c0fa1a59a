//! Syntax tree visitor that collects the elements that the rules inspect.

use syn::spanned::Spanned;
use syn::visit::{self, Visit};
use syn::{Attribute, Expr, Lit, Meta, MetaList};

use super::{ErrorText, LineRange, Module, Outline, Sleep, tokens};

/// Collects the outline of a file.
pub fn outline(file: &syn::File) -> Outline {
    let whole_file = LineRange { first: 1, last: usize::MAX - 1 };
    let mut visitor = Visitor {
        outline: Outline::default(),
        enclosing: vec![whole_file],
        modules: Vec::new(),
        loop_depth: 0,
    };
    let outline = &mut visitor.outline;
    outline.has_module_doc = file.attrs.first().is_some_and(|a| a.path().is_ident("doc"));
    outline.forbids_unsafe = file.attrs.iter().any(|attribute| {
        attribute.path().is_ident("forbid") && attribute_args(attribute).contains("unsafe_code")
    });
    visitor.visit_file(file);
    visitor.outline
}

struct Visitor {
    outline: Outline,
    /// Line ranges of the enclosing items and statements. Attributes apply to the last.
    enclosing: Vec<LineRange>,
    /// Enclosing inline modules.
    modules: Vec<String>,
    /// Number of enclosing loops.
    loop_depth: usize,
}

impl Visitor {
    fn with_scope(&mut self, node: &impl Spanned, visit_children: impl FnOnce(&mut Self)) {
        let span = node.span();
        self.enclosing.push(LineRange { first: span.start().line, last: span.end().line });
        visit_children(self);
        self.enclosing.pop();
    }

    fn with_loop(&mut self, visit_children: impl FnOnce(&mut Self)) {
        self.loop_depth += 1;
        visit_children(self);
        self.loop_depth -= 1;
    }
}

impl<'ast> Visit<'ast> for Visitor {
    fn visit_item(&mut self, item: &'ast syn::Item) {
        self.with_scope(item, |visitor| visit::visit_item(visitor, item));
    }

    fn visit_impl_item(&mut self, item: &'ast syn::ImplItem) {
        self.with_scope(item, |visitor| visit::visit_impl_item(visitor, item));
    }

    fn visit_trait_item(&mut self, item: &'ast syn::TraitItem) {
        self.with_scope(item, |visitor| visit::visit_trait_item(visitor, item));
    }

    fn visit_stmt(&mut self, statement: &'ast syn::Stmt) {
        self.with_scope(statement, |visitor| visit::visit_stmt(visitor, statement));
    }

    fn visit_arm(&mut self, arm: &'ast syn::Arm) {
        self.with_scope(arm, |visitor| visit::visit_arm(visitor, arm));
    }

    fn visit_field(&mut self, field: &'ast syn::Field) {
        self.with_scope(field, |visitor| visit::visit_field(visitor, field));
    }

    fn visit_item_mod(&mut self, module: &'ast syn::ItemMod) {
        self.outline.modules.push(Module {
            name: module.ident.to_string(),
            line: module.ident.span().start().line,
            is_external: module.content.is_none(),
            parents: self.modules.clone(),
        });
        self.modules.push(module.ident.to_string());
        visit::visit_item_mod(self, module);
        self.modules.pop();
    }

    fn visit_item_fn(&mut self, function: &'ast syn::ItemFn) {
        if function.attrs.iter().any(is_test) {
            ReturnVisitor(&mut self.outline.test_returns).visit_block(&function.block);
        }
        visit::visit_item_fn(self, function);
    }

    fn visit_expr_unsafe(&mut self, block: &'ast syn::ExprUnsafe) {
        self.outline.unsafe_blocks.push(block.unsafe_token.span.start().line);
        visit::visit_expr_unsafe(self, block);
    }

    fn visit_expr_loop(&mut self, node: &'ast syn::ExprLoop) {
        self.with_loop(|visitor| visit::visit_expr_loop(visitor, node));
    }

    fn visit_expr_while(&mut self, node: &'ast syn::ExprWhile) {
        self.with_loop(|visitor| visit::visit_expr_while(visitor, node));
    }

    fn visit_expr_for_loop(&mut self, node: &'ast syn::ExprForLoop) {
        self.with_loop(|visitor| visit::visit_expr_for_loop(visitor, node));
    }

    fn visit_expr_call(&mut self, call: &'ast syn::ExprCall) {
        if let Expr::Path(function) = &*call.func
            && let Some(name) = function.path.segments.last()
            && name.ident == "sleep"
        {
            let line = name.ident.span().start().line;
            self.outline.sleeps.push(Sleep { line, in_loop: self.loop_depth > 0 });
        }
        visit::visit_expr_call(self, call);
    }

    fn visit_attribute(&mut self, attribute: &'ast Attribute) {
        let Some(&lines) = self.enclosing.last() else { return };
        let name = attribute.path().segments.last().map(|s| s.ident.to_string());
        match name.as_deref() {
            Some("test") => {
                self.outline.test_ranges.push(lines);
                if attribute_args(attribute).contains("start_paused=true") {
                    self.outline.paused_ranges.push(lines);
                }
            }
            Some("cfg") if is_cfg_test(attribute) => self.outline.test_ranges.push(lines),
            Some("error") => self.outline.errors.extend(error_text(attribute)),
            _ => (),
        }
    }
}

/// Collects the lines of the `return` expressions that leave a function body.
struct ReturnVisitor<'a>(&'a mut Vec<usize>);

impl<'ast> Visit<'ast> for ReturnVisitor<'_> {
    fn visit_expr_return(&mut self, node: &'ast syn::ExprReturn) {
        self.0.push(node.return_token.span.start().line);
    }

    fn visit_expr_closure(&mut self, _: &'ast syn::ExprClosure) {}

    fn visit_expr_async(&mut self, _: &'ast syn::ExprAsync) {}

    fn visit_item(&mut self, _: &'ast syn::Item) {}
}

/// Matches `test` and `tokio::test`.
fn is_test(attribute: &Attribute) -> bool {
    attribute.path().segments.last().is_some_and(|segment| segment.ident == "test")
}

/// Returns an attribute's arguments as text without whitespace.
fn attribute_args(attribute: &Attribute) -> String {
    match &attribute.meta {
        Meta::List(MetaList { tokens, .. }) => {
            tokens::flatten(tokens.clone()).into_iter().map(|token| token.text).collect()
        }
        _ => String::new(),
    }
}

/// Matches `cfg(test)` and `cfg(all(test, …))`, but not `cfg(not(test))`.
fn is_cfg_test(attribute: &Attribute) -> bool {
    let list = attribute_args(attribute);
    list == "test" || list.starts_with("all(") && list.contains("test") && !list.contains("not(")
}

fn error_text(attribute: &Attribute) -> Option<ErrorText> {
    let Meta::List(list) = &attribute.meta else { return None };
    let line = list.tokens.span().start().line;
    let first = list.tokens.clone().into_iter().next()?;
    let expression: Expr = syn::parse2(first.into()).ok()?;
    let Expr::Lit(literal) = expression else { return None };
    let Lit::Str(text) = literal.lit else { return None };
    Some(ErrorText { text: text.value(), line })
}
