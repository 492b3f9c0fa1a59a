//! Parses a template. Names are checked here, so a template that parses can always be filled in.

use super::TemplateError;
use super::syntax::{Expression, FIELDS, Function, Piece, Template};

/// Deepest nesting of conditions and parentheses, which bounds the recursion.
const MAX_DEPTH: usize = 32;
/// Maximum tokens in one placeholder, which limits the arguments of a function.
const MAX_ACTION_TOKENS: usize = 256;
/// Maximum tokens in one template, which limits the size of its syntax tree.
const MAX_TOKENS: usize = 50_000;
/// Characters of a placeholder that a message shows.
const SHOWN: usize = 80;

/// An `{{if}}` whose `{{end}}` has not come yet: its finished branches, and the condition of the present one.
struct Open {
    outer: Vec<Piece>,
    branches: Vec<(Option<Expression>, Vec<Piece>)>,
    condition: Option<Expression>,
}

/// Parses an environment value, a hostname or a mount.
pub fn value(text: &str) -> Result<Template, TemplateError> {
    Parser { is_file: false, ..Parser::default() }.parse(text)
}

/// Parses a config or secret.
pub fn file(text: &str) -> Result<Template, TemplateError> {
    Parser { is_file: true, ..Parser::default() }.parse(text)
}

#[derive(Default)]
struct Parser {
    /// Tokens parsed so far. Each placeholder counts as one more.
    tokens: usize,
    is_file: bool,
    pieces: Vec<Piece>,
    open: Vec<Open>,
}

impl Parser {
    fn parse(mut self, text: &str) -> Result<Template, TemplateError> {
        let mut rest = text;
        while let Some((before, after)) = rest.split_once("{{") {
            let end = end_of(after).ok_or(TemplateError::Unclosed)?;
            let (inside, following) = (&after[..end], &after[end + 2..]);
            let (trims_before, inside) = match inside.strip_prefix('-') {
                Some(rest) if rest.starts_with(char::is_whitespace) => (true, rest),
                _ => (false, inside),
            };
            let (trims_after, inside) = match inside.strip_suffix('-') {
                Some(rest) if rest.ends_with(char::is_whitespace) => (true, rest),
                _ => (false, inside),
            };
            self.text(if trims_before { before.trim_end() } else { before });
            self.action(inside.trim())?;
            rest = if trims_after { following.trim_start() } else { following };
        }
        self.text(rest);
        if self.open.is_empty() {
            Ok(Template { pieces: self.pieces })
        } else {
            Err(TemplateError::Unbalanced("an {{if}} has no {{end}}"))
        }
    }

    fn text(&mut self, text: &str) {
        if !text.is_empty() {
            self.pieces.push(Piece::Text(text.to_owned()));
        }
    }

    fn action(&mut self, inside: &str) -> Result<(), TemplateError> {
        self.count(1)?;
        if inside.starts_with("/*") && inside.ends_with("*/") {
            return Ok(());
        }
        let (word, rest) = inside.split_once(char::is_whitespace).unwrap_or((inside, ""));
        match word {
            "if" => {
                if self.open.len() >= MAX_DEPTH {
                    return Err(TemplateError::Unbalanced("too many {{if}} within each other"));
                }
                let condition = Some(self.expression(rest, inside)?);
                let outer = std::mem::take(&mut self.pieces);
                self.open.push(Open { outer, branches: Vec::new(), condition });
            }
            "else" => {
                let condition = match rest.trim() {
                    "" => None,
                    rest => match rest.strip_prefix("if ") {
                        Some(condition) => Some(self.expression(condition, inside)?),
                        None => return Err(TemplateError::NotBuilt(shown(inside))),
                    },
                };
                let pieces = std::mem::take(&mut self.pieces);
                let open = self.open.last_mut().ok_or(NO_IF)?;
                let finished = std::mem::replace(&mut open.condition, condition);
                open.branches.push((finished, pieces));
            }
            "end" => {
                let mut open = self.open.pop().ok_or(NO_IF)?;
                let pieces = std::mem::replace(&mut self.pieces, open.outer);
                open.branches.push((open.condition, pieces));
                self.pieces.push(Piece::Choice(open.branches));
            }
            "range" | "with" | "define" | "template" | "block" | "break" | "continue" => {
                return Err(TemplateError::NotBuilt(shown(inside)));
            }
            _ if word.starts_with('$') => return Err(TemplateError::NotBuilt(shown(inside))),
            _ => {
                let value = self.expression(inside, inside)?;
                self.pieces.push(Piece::Value(value));
            }
        }
        Ok(())
    }

    fn count(&mut self, tokens: usize) -> Result<(), TemplateError> {
        self.tokens += tokens;
        let (what, max) = if tokens > MAX_ACTION_TOKENS {
            ("a placeholder", MAX_ACTION_TOKENS)
        } else if self.tokens > MAX_TOKENS {
            ("a template", MAX_TOKENS)
        } else {
            return Ok(());
        };
        Err(TemplateError::TooComplex { what, max })
    }

    /// `whole` is the placeholder that a message shows.
    fn expression(&mut self, text: &str, whole: &str) -> Result<Expression, TemplateError> {
        let unknown = || TemplateError::Unknown(shown(whole));
        let tokens = tokens(text).ok_or_else(unknown)?;
        self.count(tokens.len())?;
        let mut reader = Reader { tokens: tokens.into_iter().peekable(), is_file: self.is_file };
        let expression = reader.pipeline(0).ok_or_else(unknown)?;
        match reader.tokens.next() {
            None => Ok(expression),
            Some(_) => Err(unknown()),
        }
    }
}

const NO_IF: TemplateError = TemplateError::Unbalanced("an {{else}} or {{end}} has no {{if}}");

/// Truncates a string for an error message.
pub fn shown(inside: &str) -> String {
    inside.lines().next().unwrap_or_default().chars().take(SHOWN).collect()
}

/// Position of the `}}` that closes a placeholder; quoted texts are skipped.
fn end_of(text: &str) -> Option<usize> {
    let mut at = 0;
    while let Some(index) = text[at..].find(['"', '`', '}']) {
        at += index;
        match text.as_bytes()[at] {
            b'}' if text[at..].starts_with("}}") => return Some(at),
            b'}' => at += 1,
            _ => at += quoted(&text[at..])?.1,
        }
    }
    None
}

/// The quoted text at the beginning of `text`, and the length of its quotation.
fn quoted(text: &str) -> Option<(String, usize)> {
    if let Some(raw) = text.strip_prefix('`') {
        let end = raw.find('`')?;
        return Some((raw[..end].to_owned(), end + 2));
    }
    let mut out = String::new();
    let mut letters = text.char_indices().skip(1);
    while let Some((index, letter)) = letters.next() {
        match letter {
            '"' => return Some((out, index + 1)),
            '\\' => out.push(match letters.next()?.1 {
                'n' => '\n',
                't' => '\t',
                'r' => '\r',
                other => other,
            }),
            other => out.push(other),
        }
    }
    None
}

enum Token {
    Text(String),
    Word(String),
    Open,
    Close,
    Pipe,
}

/// Splits a placeholder into tokens. Stops after the first token that exceeds [`MAX_ACTION_TOKENS`].
fn tokens(text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut rest = text.trim_start();
    while let Some(first) = rest.chars().next().filter(|_| tokens.len() <= MAX_ACTION_TOKENS) {
        let length = match first {
            '"' | '`' => {
                let (text, length) = quoted(rest)?;
                tokens.push(Token::Text(text));
                length
            }
            '(' | ')' | '|' => {
                let mark = [('(', Token::Open), (')', Token::Close), ('|', Token::Pipe)];
                tokens.extend(mark.into_iter().find(|(c, _)| *c == first).map(|(_, token)| token));
                1
            }
            _ => {
                let ends = |c: char| c.is_whitespace() || "()|\"`".contains(c);
                let length = rest.find(ends).unwrap_or(rest.len());
                tokens.push(Token::Word(rest[..length].to_owned()));
                length
            }
        };
        rest = rest[length..].trim_start();
    }
    Some(tokens)
}

struct Reader {
    tokens: std::iter::Peekable<std::vec::IntoIter<Token>>,
    is_file: bool,
}

impl Reader {
    /// `a | b` is `b a`.
    fn pipeline(&mut self, depth: usize) -> Option<Expression> {
        let mut value = self.command(depth, None)?;
        let mut pipes = 0;
        while self.tokens.next_if(|token| matches!(token, Token::Pipe)).is_some() {
            value = self.command(depth, Some(value))?;
            pipes += 1;
            if pipes > MAX_DEPTH {
                return None;
            }
        }
        Some(value)
    }

    /// A value alone, or a function with its arguments; `last` is its last one.
    fn command(&mut self, depth: usize, last: Option<Expression>) -> Option<Expression> {
        let function = match self.tokens.peek()? {
            Token::Word(word) => Function::parse(word, self.is_file),
            _ => None,
        };
        let Some(function) = function else {
            return if last.is_none() { self.operand(depth) } else { None };
        };
        self.tokens.next();
        let mut arguments = Vec::new();
        while !matches!(self.tokens.peek(), None | Some(Token::Close | Token::Pipe)) {
            arguments.push(self.operand(depth)?);
        }
        arguments.extend(last);
        function.takes(arguments.len()).then_some(Expression::Call(function, arguments))
    }

    fn operand(&mut self, depth: usize) -> Option<Expression> {
        match self.tokens.next()? {
            Token::Text(text) => Some(Expression::Text(text)),
            Token::Open if depth < MAX_DEPTH => {
                let inner = self.pipeline(depth + 1)?;
                matches!(self.tokens.next()?, Token::Close).then_some(inner)
            }
            Token::Word(word) => {
                if let Some(label) = word.strip_prefix(".Service.Labels.") {
                    return Some(Expression::Label(label.to_owned()));
                }
                if word.parse::<i64>().is_ok() {
                    return Some(Expression::Text(word));
                }
                FIELDS.into_iter().find(|field| *field == word).map(Expression::Field)
            }
            _ => None,
        }
    }
}
