//! Parser for Traefik rules, which expands a rule to a list of alternatives.

use super::term::Term;

/// Maximum number of alternatives of a rule or of any part of it.
const MAX_TERMS: usize = swarm_api::route::MAX_ROUTES_PER_SERVICE;
/// Maximum nesting of parentheses and negations.
const MAX_DEPTH: usize = 16;
const MAX_RULE_BYTES: usize = 8 << 10;

/// Returns terms that together include every request that matches `rule`.
pub fn expand(rule: &str) -> Vec<Term> {
    if rule.len() > MAX_RULE_BYTES {
        return vec![Term::unknown(format!("the rule exceeds {MAX_RULE_BYTES} bytes"))];
    }
    let mut parser = Parser { rest: rule };
    let terms = parser.disjunction(0).and_then(|terms| match parser.rest.trim() {
        "" => Ok(terms),
        _ => Err(parser.error("&& or ||")),
    });
    match terms {
        Ok(terms) => terms,
        Err(reason) => vec![Term::unknown(reason)],
    }
}

struct Parser<'a> {
    rest: &'a str,
}

impl<'a> Parser<'a> {
    fn disjunction(&mut self, depth: usize) -> Result<Vec<Term>, String> {
        let mut terms = self.conjunction(depth)?;
        while self.accept("||") {
            terms.extend(self.conjunction(depth)?);
            check_count(terms.len())?;
        }
        Ok(terms)
    }

    fn conjunction(&mut self, depth: usize) -> Result<Vec<Term>, String> {
        let mut terms = self.operand(depth)?;
        while self.accept("&&") {
            let right = self.operand(depth)?;
            check_count(terms.len() * right.len())?;
            terms = terms.iter().flat_map(|a| right.iter().filter_map(move |b| a.and(b))).collect();
        }
        Ok(terms)
    }

    fn operand(&mut self, depth: usize) -> Result<Vec<Term>, String> {
        if depth > MAX_DEPTH {
            return Err(format!("the rule is nested more than {MAX_DEPTH} levels deep"));
        }
        if self.accept("!") {
            self.operand(depth + 1)?;
            return Ok(vec![Term::unknown("negation is not supported")]);
        }
        if self.accept("(") {
            let terms = self.disjunction(depth + 1)?;
            return self.require(")").map(|()| terms);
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
        check_count(terms.len()).map(|()| terms)
    }

    /// Parses a string in backticks, or in double quotes if it has no escape sequence.
    fn string(&mut self) -> Result<&'a str, String> {
        let rest: &'a str = self.rest.trim_start();
        let quoted = |quote: char| rest.strip_prefix(quote)?.split_once(quote);
        let parts = quoted('`').or_else(|| quoted('"').filter(|(text, _)| !text.contains('\\')));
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

    fn require(&mut self, token: &str) -> Result<(), String> {
        if self.accept(token) { Ok(()) } else { Err(self.error(&format!("\"{token}\""))) }
    }

    fn error(&self, expected: &str) -> String {
        match self.rest.trim().chars().take(16).collect::<String>().as_str() {
            "" => format!("expected {expected} at the end of the rule"),
            found => format!("expected {expected} at {found:?}"),
        }
    }
}

fn check_count(count: usize) -> Result<(), String> {
    if count > MAX_TERMS {
        return Err(format!("the rule has more than {MAX_TERMS} alternatives"));
    }
    Ok(())
}
