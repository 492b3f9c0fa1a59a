//! Parser for Traefik rules, which expands a rule to a list of alternatives.

use super::term::Term;

/// Maximum number of alternatives of a rule or of any part of it.
const MAX_TERMS: usize = swarm_api::ingress::route::MAX_ROUTES_PER_SERVICE;
/// Maximum nesting of parentheses and negations.
const MAX_DEPTH: usize = 16;
const MAX_RULE_BYTES: usize = 8 << 10;

/// A rule that is malformed or exceeds a limit.
#[derive(Debug, thiserror::Error)]
enum RuleError {
    #[error("the rule exceeds {MAX_RULE_BYTES} bytes")]
    TooLong,
    #[error("the rule is nested more than {MAX_DEPTH} levels deep")]
    TooDeep,
    #[error("the rule has more than {MAX_TERMS} alternatives")]
    TooManyAlternatives,
    #[error("expected {expected} at the end of the rule")]
    UnexpectedEnd { expected: String },
    #[error("expected {expected} at {found:?}")]
    Unexpected { expected: String, found: String },
}

/// Returns terms that together include every request that matches `rule`.
pub fn expand(rule: &str) -> Vec<Term> {
    parse(rule).unwrap_or_else(|error| vec![Term::unknown(error.to_string())])
}

fn parse(rule: &str) -> Result<Vec<Term>, RuleError> {
    if rule.len() > MAX_RULE_BYTES {
        return Err(RuleError::TooLong);
    }

    let mut parser = Parser { rest: rule };
    let terms = parser.disjunction(0)?;
    if !parser.rest.trim().is_empty() {
        return Err(parser.error("&& or ||"));
    }
    Ok(terms)
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn disjunction(&mut self, depth: usize) -> Result<Vec<Term>, RuleError> {
        let mut terms = self.conjunction(depth)?;
        while self.accept("||") {
            terms.extend(self.conjunction(depth)?);
            check_count(terms.len())?;
        }
        Ok(terms)
    }

    fn conjunction(&mut self, depth: usize) -> Result<Vec<Term>, RuleError> {
        let mut terms = self.operand(depth)?;
        while self.accept("&&") {
            let right = self.operand(depth)?;
            check_count(terms.len() * right.len())?;

            // (a || b) && (c || d) expands to a && c || a && d || b && c || b && d.
            let mut product = Vec::new();
            for left in &terms {
                product.extend(right.iter().filter_map(|right| left.and(right)));
            }
            terms = product;
        }
        Ok(terms)
    }

    fn operand(&mut self, depth: usize) -> Result<Vec<Term>, RuleError> {
        if depth > MAX_DEPTH {
            return Err(RuleError::TooDeep);
        }
        if self.accept("!") {
            self.operand(depth + 1)?;
            return Ok(vec![Term::unknown("negation is not supported")]);
        }
        if self.accept("(") {
            let terms = self.disjunction(depth + 1)?;
            self.require(")")?;
            return Ok(terms);
        }

        let end = self.rest.find(|c: char| !c.is_ascii_alphabetic()).unwrap_or(self.rest.len());
        let (matcher, rest) = self.rest.split_at(end);
        if matcher.is_empty() {
            return Err(self.error("a matcher such as Host"));
        }
        self.rest = rest;

        self.require("(")?;
        let mut arguments = vec![self.string()?];
        while self.accept(",") {
            arguments.push(self.string()?);
        }
        self.require(")")?;

        let terms = Term::from_matcher(matcher, &arguments);
        check_count(terms.len())?;
        Ok(terms)
    }

    /// Parses a string in backticks, or in double quotes if it has no escape sequence.
    fn string(&mut self) -> Result<&'a str, RuleError> {
        let input: &'a str = self.rest.trim_start();
        let parts = match input.split_at_checked(1) {
            Some(("`", quoted)) => quoted.split_once('`'),
            Some(("\"", quoted)) => quoted.split_once('"').filter(|(text, _)| !text.contains('\\')),
            _ => None,
        };

        let (text, rest) = parts.ok_or_else(|| self.error("a value in backticks"))?;
        self.rest = rest;
        Ok(text)
    }

    /// Skips whitespace, and `token` if it follows.
    fn accept(&mut self, token: &str) -> bool {
        self.rest = self.rest.trim_start();
        let rest = self.rest.strip_prefix(token);
        self.rest = rest.unwrap_or(self.rest);
        rest.is_some()
    }

    fn require(&mut self, token: &str) -> Result<(), RuleError> {
        if self.accept(token) { Ok(()) } else { Err(self.error(&format!("\"{token}\""))) }
    }

    fn error(&self, expected: &str) -> RuleError {
        let expected = expected.to_owned();
        let found: String = self.rest.trim().chars().take(16).collect();
        if found.is_empty() {
            RuleError::UnexpectedEnd { expected }
        } else {
            RuleError::Unexpected { expected, found }
        }
    }
}

fn check_count(count: usize) -> Result<(), RuleError> {
    if count > MAX_TERMS {
        return Err(RuleError::TooManyAlternatives);
    }
    Ok(())
}
