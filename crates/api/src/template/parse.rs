//! Template parser. Field and function names are validated here instead of during evaluation.

use super::TemplateError;
use super::syntax::{Expression, FIELDS, Function, Segment, Template};

/// Maximum nesting depth of conditions and parentheses, which bounds the recursion.
const MAX_DEPTH: usize = 32;
/// Maximum tokens in one placeholder, which limits the arguments of a function.
const MAX_ACTION_TOKENS: usize = 256;
/// Maximum tokens in one template, which limits the size of its syntax tree.
const MAX_TOKENS: usize = 50_000;
/// Maximum number of placeholder characters included in an error message.
const MAX_EXCERPT_LEN: usize = 80;

/// An unterminated `{{if}}`, with its completed branches and the condition of the current branch.
struct OpenConditional {
    /// Segments that precede the `{{if}}`, restored at its `{{end}}`.
    outer_segments: Vec<Segment>,
    branches: Vec<(Option<Expression>, Vec<Segment>)>,
    condition: Option<Expression>,
}

/// Parses an environment value, a hostname or a mount.
pub fn parse_value(text: &str) -> Result<Template, TemplateError> {
    Parser { allows_lookups: false, ..Parser::default() }.parse(text)
}

/// Parses a config or secret.
pub fn parse_file(text: &str) -> Result<Template, TemplateError> {
    Parser { allows_lookups: true, ..Parser::default() }.parse(text)
}

#[derive(Default)]
struct Parser {
    /// Number of tokens parsed so far, plus one for each placeholder.
    token_count: usize,
    allows_lookups: bool,
    segments: Vec<Segment>,
    open_conditionals: Vec<OpenConditional>,
}

impl Parser {
    fn parse(mut self, text: &str) -> Result<Template, TemplateError> {
        let mut remaining = text;
        while let Some((before, after)) = remaining.split_once("{{") {
            let end = find_action_end(after).ok_or(TemplateError::Unclosed)?;
            let (action, remainder) = (&after[..end], &after[end + 2..]);
            let (trims_before, action) = match action.strip_prefix('-') {
                Some(rest) if rest.starts_with(char::is_whitespace) => (true, rest),
                _ => (false, action),
            };
            let (trims_after, action) = match action.strip_suffix('-') {
                Some(rest) if rest.ends_with(char::is_whitespace) => (true, rest),
                _ => (false, action),
            };
            self.push_text(if trims_before { before.trim_end() } else { before });
            self.parse_action(action.trim())?;
            remaining = if trims_after { remainder.trim_start() } else { remainder };
        }
        self.push_text(remaining);
        if self.open_conditionals.is_empty() {
            Ok(Template { segments: self.segments })
        } else {
            Err(TemplateError::Unbalanced("an {{if}} has no {{end}}"))
        }
    }

    fn push_text(&mut self, text: &str) {
        if !text.is_empty() {
            self.segments.push(Segment::Text(text.to_owned()));
        }
    }

    fn parse_action(&mut self, action: &str) -> Result<(), TemplateError> {
        self.count_tokens(1)?;
        if action.starts_with("/*") && action.ends_with("*/") {
            return Ok(());
        }
        let (keyword, rest) = action.split_once(char::is_whitespace).unwrap_or((action, ""));
        match keyword {
            "if" => {
                if self.open_conditionals.len() >= MAX_DEPTH {
                    return Err(TemplateError::Unbalanced("{{if}} is nested too deeply"));
                }
                let condition = Some(self.parse_expression(rest, action)?);
                let outer_segments = std::mem::take(&mut self.segments);
                self.open_conditionals.push(OpenConditional {
                    outer_segments,
                    branches: Vec::new(),
                    condition,
                });
            }
            "else" => {
                let condition = match rest.trim() {
                    "" => None,
                    rest => match rest.strip_prefix("if ") {
                        Some(condition) => Some(self.parse_expression(condition, action)?),
                        None => return Err(TemplateError::Unsupported(excerpt(action))),
                    },
                };
                let segments = std::mem::take(&mut self.segments);
                let open = self.open_conditionals.last_mut().ok_or(UNMATCHED_END)?;
                let finished = std::mem::replace(&mut open.condition, condition);
                open.branches.push((finished, segments));
            }
            "end" => {
                let mut open = self.open_conditionals.pop().ok_or(UNMATCHED_END)?;
                let segments = std::mem::replace(&mut self.segments, open.outer_segments);
                open.branches.push((open.condition, segments));
                self.segments.push(Segment::Conditional(open.branches));
            }
            "range" | "with" | "define" | "template" | "block" | "break" | "continue" => {
                return Err(TemplateError::Unsupported(excerpt(action)));
            }
            _ if keyword.starts_with('$') => {
                return Err(TemplateError::Unsupported(excerpt(action)));
            }
            _ => {
                let value = self.parse_expression(action, action)?;
                self.segments.push(Segment::Value(value));
            }
        }
        Ok(())
    }

    fn count_tokens(&mut self, tokens: usize) -> Result<(), TemplateError> {
        self.token_count += tokens;
        let (scope, max) = if tokens > MAX_ACTION_TOKENS {
            ("a placeholder", MAX_ACTION_TOKENS)
        } else if self.token_count > MAX_TOKENS {
            ("a template", MAX_TOKENS)
        } else {
            return Ok(());
        };
        Err(TemplateError::TooComplex { scope, max })
    }

    /// Parses an expression. `action` is the enclosing placeholder, used in error messages.
    fn parse_expression(&mut self, text: &str, action: &str) -> Result<Expression, TemplateError> {
        let unknown = || TemplateError::Unknown(excerpt(action));
        let tokens = tokenize(text).ok_or_else(unknown)?;
        self.count_tokens(tokens.len())?;
        let mut parser = ExpressionParser {
            tokens: tokens.into_iter().peekable(),
            allows_lookups: self.allows_lookups,
        };
        let expression = parser.parse_pipeline(0).ok_or_else(unknown)?;
        match parser.tokens.next() {
            None => Ok(expression),
            Some(_) => Err(unknown()),
        }
    }
}

const UNMATCHED_END: TemplateError =
    TemplateError::Unbalanced("an {{else}} or {{end}} has no {{if}}");

/// Truncates a string for an error message.
pub fn excerpt(action: &str) -> String {
    action.lines().next().unwrap_or_default().chars().take(MAX_EXCERPT_LEN).collect()
}

/// Returns the position of the `}}` that closes a placeholder, skipping string literals.
fn find_action_end(text: &str) -> Option<usize> {
    let mut pos = 0;
    while let Some(index) = text[pos..].find(['"', '`', '}']) {
        pos += index;
        match text.as_bytes()[pos] {
            b'}' if text[pos..].starts_with("}}") => return Some(pos),
            b'}' => pos += 1,
            _ => pos += parse_quoted(&text[pos..])?.1,
        }
    }
    None
}

/// Parses the string literal at the start of `text`. Returns its value and its length in the source.
fn parse_quoted(text: &str) -> Option<(String, usize)> {
    if let Some(raw) = text.strip_prefix('`') {
        let end = raw.find('`')?;
        return Some((raw[..end].to_owned(), end + 2));
    }
    let mut out = String::new();
    let mut chars = text.char_indices().skip(1);
    while let Some((index, ch)) = chars.next() {
        match ch {
            '"' => return Some((out, index + 1)),
            '\\' => out.push(match chars.next()?.1 {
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
    Ident(String),
    OpenParen,
    CloseParen,
    Pipe,
}

/// Splits a placeholder into tokens. Stops after the first token that exceeds [`MAX_ACTION_TOKENS`].
fn tokenize(text: &str) -> Option<Vec<Token>> {
    let mut tokens = Vec::new();
    let mut remaining = text.trim_start();
    while let Some(first) = remaining.chars().next().filter(|_| tokens.len() <= MAX_ACTION_TOKENS) {
        let length = match first {
            '"' | '`' => {
                let (text, length) = parse_quoted(remaining)?;
                tokens.push(Token::Text(text));
                length
            }
            '(' | ')' | '|' => {
                let symbols =
                    [('(', Token::OpenParen), (')', Token::CloseParen), ('|', Token::Pipe)];
                tokens
                    .extend(symbols.into_iter().find(|(c, _)| *c == first).map(|(_, token)| token));
                1
            }
            _ => {
                let is_delimiter = |c: char| c.is_whitespace() || "()|\"`".contains(c);
                let length = remaining.find(is_delimiter).unwrap_or(remaining.len());
                tokens.push(Token::Ident(remaining[..length].to_owned()));
                length
            }
        };
        remaining = remaining[length..].trim_start();
    }
    Some(tokens)
}

struct ExpressionParser {
    tokens: std::iter::Peekable<std::vec::IntoIter<Token>>,
    allows_lookups: bool,
}

impl ExpressionParser {
    /// Parses a pipeline. `a | b` is equivalent to `b a`.
    fn parse_pipeline(&mut self, depth: usize) -> Option<Expression> {
        let mut value = self.parse_command(depth, None)?;
        let mut pipes = 0;
        while self.tokens.next_if(|token| matches!(token, Token::Pipe)).is_some() {
            value = self.parse_command(depth, Some(value))?;
            pipes += 1;
            if pipes > MAX_DEPTH {
                return None;
            }
        }
        Some(value)
    }

    /// Parses an operand or a function call. `piped_argument` becomes the final argument of the call.
    fn parse_command(
        &mut self,
        depth: usize,
        piped_argument: Option<Expression>,
    ) -> Option<Expression> {
        let function = match self.tokens.peek()? {
            Token::Ident(ident) => Function::parse(ident, self.allows_lookups),
            _ => None,
        };
        let Some(function) = function else {
            return if piped_argument.is_none() { self.parse_operand(depth) } else { None };
        };
        self.tokens.next();
        let mut arguments = Vec::new();
        while !matches!(self.tokens.peek(), None | Some(Token::CloseParen | Token::Pipe)) {
            arguments.push(self.parse_operand(depth)?);
        }
        arguments.extend(piped_argument);
        function.accepts_arity(arguments.len()).then_some(Expression::Call(function, arguments))
    }

    fn parse_operand(&mut self, depth: usize) -> Option<Expression> {
        match self.tokens.next()? {
            Token::Text(text) => Some(Expression::Text(text)),
            Token::OpenParen if depth < MAX_DEPTH => {
                let inner = self.parse_pipeline(depth + 1)?;
                matches!(self.tokens.next()?, Token::CloseParen).then_some(inner)
            }
            Token::Ident(ident) => {
                if let Some(label) = ident.strip_prefix(".Service.Labels.") {
                    return Some(Expression::Label(label.to_owned()));
                }
                if ident.parse::<i64>().is_ok() {
                    return Some(Expression::Text(ident));
                }
                FIELDS.into_iter().find(|field| *field == ident).map(Expression::Field)
            }
            _ => None,
        }
    }
}
