//! Flat token list of a file, without comments or whitespace.

use proc_macro2::{Delimiter, Group, Span, TokenStream, TokenTree};

/// An identifier, literal or single punctuation character.
#[derive(Debug)]
pub struct Token {
    pub text: String,
    pub line: usize,
}

/// Flattens a token stream. Delimiters are included as tokens.
pub fn flatten(stream: TokenStream) -> Vec<Token> {
    let mut tokens = Vec::new();
    collect(stream, &mut tokens);
    tokens
}

fn collect(stream: TokenStream, tokens: &mut Vec<Token>) {
    for tree in stream {
        match tree {
            TokenTree::Group(group) => collect_group(&group, tokens),
            TokenTree::Ident(ident) => push(tokens, ident.to_string(), ident.span()),
            TokenTree::Punct(punct) => push(tokens, punct.as_char().to_string(), punct.span()),
            TokenTree::Literal(literal) => push(tokens, literal.to_string(), literal.span()),
        }
    }
}

fn collect_group(group: &Group, tokens: &mut Vec<Token>) {
    let (open, close) = match group.delimiter() {
        Delimiter::Parenthesis => ("(", ")"),
        Delimiter::Brace => ("{", "}"),
        Delimiter::Bracket => ("[", "]"),
        Delimiter::None => ("", ""),
    };
    push(tokens, open.into(), group.span_open());
    collect(group.stream(), tokens);
    push(tokens, close.into(), group.span_close());
}

fn push(tokens: &mut Vec<Token>, text: String, span: Span) {
    tokens.push(Token { text, line: span.start().line });
}
