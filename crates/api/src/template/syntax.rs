//! The syntax tree of a template.

use super::LookupSource;

/// A parsed template.
#[derive(Debug)]
pub struct Template {
    pub segments: Vec<Segment>,
}

/// A segment of a template.
#[derive(Debug)]
pub enum Segment {
    Text(String),
    Value(Expression),
    Conditional { condition: Expression, then: Vec<Segment>, otherwise: Vec<Segment> },
}

/// An expression inside a placeholder.
#[derive(Debug)]
pub enum Expression {
    /// A string or number literal.
    Text(String),
    /// `.Task.Slot`
    Field(&'static str),
    /// `.Service.Labels.tier`
    Label(String),
    /// `eq .Task.Slot "1"`
    Call(Function, Vec<Expression>),
}

impl Template {
    /// Returns the literal text, with `x` in place of each substituted value.
    pub fn mask_placeholders(&self) -> String {
        let mask = |segment: &Segment| match segment {
            Segment::Text(text) | Segment::Value(Expression::Text(text)) => text.clone(),
            Segment::Value(_) | Segment::Conditional { .. } => "x".to_owned(),
        };
        self.segments.iter().map(mask).collect()
    }
}

/// Fields available to placeholders.
pub const FIELDS: [&str; 10] = [
    ".Service.ID",
    ".Service.Name",
    ".Service.Labels",
    ".Task.ID",
    ".Task.Name",
    ".Task.Slot",
    ".Node.ID",
    ".Node.Hostname",
    ".Node.Platform.OS",
    ".Node.Platform.Architecture",
];

/// Built-in template functions.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Function {
    Index,
    Equal,
    NotEqual,
    And,
    Or,
    Not,
    Lookup(LookupSource),
}

impl Function {
    /// Parses a function name. Lookup functions are available only if `allows_lookups` is true.
    pub fn parse(name: &str, allows_lookups: bool) -> Option<Self> {
        Some(match name {
            "index" => Self::Index,
            "eq" => Self::Equal,
            "ne" => Self::NotEqual,
            "and" => Self::And,
            "or" => Self::Or,
            "not" => Self::Not,
            "env" if allows_lookups => Self::Lookup(LookupSource::Env),
            "secret" if allows_lookups => Self::Lookup(LookupSource::Secret),
            "config" if allows_lookups => Self::Lookup(LookupSource::Config),
            _ => return None,
        })
    }

    /// Returns whether the function accepts this number of arguments.
    pub fn accepts_arity(self, arguments: usize) -> bool {
        match self {
            Self::Index | Self::NotEqual => arguments == 2,
            Self::Equal => arguments >= 2,
            Self::And | Self::Or => arguments >= 1,
            Self::Not | Self::Lookup(_) => arguments == 1,
        }
    }
}
