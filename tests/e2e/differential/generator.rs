//! Configuration generator. The files in this directory hold one option per line, as a valid or
//! invalid fragment of a create request, and a configuration is the base configuration merged with
//! some of them.

use rand::rngs::StdRng;
use rand::seq::IndexedRandom;
use rand::{RngExt, SeedableRng};
use serde_json::Value;
use support::workspace;

use super::Kind;

/// Environment variable that selects other combinations than the default ones.
const SEED_VAR: &str = "SWARM_DIFFERENTIAL_SEED";
/// Maximum number of options in a combination.
const MAX_OPTIONS: usize = 7;

/// The options of one object type.
pub struct Options {
    base: Value,
    fragments: Vec<Value>,
}

impl Options {
    /// Reads the options of `kind`.
    pub fn load(kind: Kind) -> Self {
        let path = workspace().join(format!("tests/e2e/differential/{}.jsonl", kind.collection()));
        let text = std::fs::read_to_string(path).unwrap();
        let fragments = text.lines().map(|line| serde_json::from_str(line).expect(line)).collect();
        Self { base: kind.base(), fragments }
    }

    /// Returns the number of options.
    pub fn count(&self) -> usize {
        self.fragments.len()
    }

    /// Keeps the options for which `keep` accepts the configuration with only that option.
    pub fn retain(&mut self, mut keep: impl FnMut(&Value) -> bool) {
        self.fragments.retain(|fragment| keep(&merged(self.base.clone(), fragment)));
    }

    /// Returns an endless, reproducible sequence of configurations with several options.
    pub fn combinations(&self) -> impl Iterator<Item = Value> {
        let seed = std::env::var(SEED_VAR).map_or(0, |seed| seed.parse().expect(SEED_VAR));
        let mut random = StdRng::seed_from_u64(seed);
        std::iter::repeat_with(move || {
            let count = random.random_range(2..=MAX_OPTIONS);
            let chosen = (0..count).filter_map(|_| self.fragments.choose(&mut random));
            chosen.fold(self.base.clone(), merged)
        })
    }
}

/// Merges objects recursively. Any other value of the fragment replaces the existing one.
fn merged(mut config: Value, fragment: &Value) -> Value {
    let (Some(fields), true) = (fragment.as_object(), config.is_object()) else {
        return fragment.clone();
    };
    for (key, value) in fields {
        config[key] = merged(config[key].take(), value);
    }
    config
}
