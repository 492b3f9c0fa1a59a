//! Finds the paths in a file that start with `crate` or `super`, in imports and in code.

use super::Token;

/// A path as written in the source, such as `crate::a::B` or `super::c`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Reference {
    pub segments: Vec<String>,
    pub line: usize,
}

/// Returns all references. A `use` tree yields one reference per leaf.
pub fn find(tokens: &[Token]) -> Vec<Reference> {
    let mut references = Vec::new();
    let mut pos = 0;
    while pos < tokens.len() {
        let is_start =
            matches!(tokens[pos].text.as_str(), "crate" | "super") && has_separator(tokens, pos);
        pos = if is_start { parse_path(tokens, pos, &[], &mut references) } else { pos + 1 };
    }
    references
}

/// Returns whether `::` follows the token at `pos`.
fn has_separator(tokens: &[Token], pos: usize) -> bool {
    let is_colon = |pos: usize| tokens.get(pos).is_some_and(|token| token.text == ":");
    is_colon(pos + 1) && is_colon(pos + 2)
}

/// Parses the rest of a path after `prefix`, either segments or a braced list. Returns the position after it.
fn parse_path(
    tokens: &[Token],
    pos: usize,
    prefix: &[String],
    references: &mut Vec<Reference>,
) -> usize {
    let Some(token) = tokens.get(pos) else { return pos };
    if token.text == "{" {
        return parse_list(tokens, pos + 1, prefix, references);
    }
    let mut segments = prefix.to_vec();
    // A glob or generic arguments terminate the path.
    if token.text.starts_with(|c: char| c.is_alphabetic() || c == '_') {
        segments.push(token.text.clone());
        if has_separator(tokens, pos) {
            return parse_path(tokens, pos + 3, &segments, references);
        }
    }
    references.push(Reference { segments, line: token.line });
    pos + 1
}

fn parse_list(
    tokens: &[Token],
    mut pos: usize,
    prefix: &[String],
    references: &mut Vec<Reference>,
) -> usize {
    while let Some(token) = tokens.get(pos) {
        pos = match token.text.as_str() {
            "}" => return pos + 1,
            "," => pos + 1,
            // Skip the alias.
            "as" => pos + 2,
            _ => parse_path(tokens, pos, prefix, references),
        };
    }
    pos
}

#[cfg(test)]
mod tests {
    use crate::tidy::source::Source;

    fn paths(text: &str) -> Vec<String> {
        let source = Source::parse("a.rs", text).unwrap();
        source.references.iter().map(|reference| reference.segments.join("::")).collect()
    }

    #[test]
    fn expands_use_tree_to_leaves() {
        let text = "use crate::{a::{self, B as b}, c::*};\nuse super::super::d;\nuse std::fmt;";
        let leaves = ["crate::a::self", "crate::a::B", "crate::c", "super::super::d"];
        assert_eq!(paths(text), leaves);
    }

    #[test]
    fn finds_paths_in_code_and_ignores_visibility() {
        let text = "pub(crate) fn f(a: super::A<crate::b::B>) { say!(crate::c::D::<u8>::new()) }";
        assert_eq!(paths(text), ["super::A", "crate::b::B", "crate::c::D"]);
    }
}
