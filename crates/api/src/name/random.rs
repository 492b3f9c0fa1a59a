//! Generates service and container names of the form `adjective_scientist`, such as
//! `quiet_faraday`, which are easier to distinguish than IDs.

const ADJECTIVES: &[&str] = &[
    "agile", "amber", "brisk", "calm", "careful", "cheerful", "clever", "cosy", "curious",
    "daring", "diligent", "early", "fair", "fearless", "gentle", "glad", "golden", "graceful",
    "handy", "honest", "humble", "jolly", "keen", "kind", "lively", "lucid", "lucky", "mellow",
    "merry", "mindful", "neat", "nimble", "patient", "playful", "polite", "prompt", "proud",
    "quick", "quiet", "rosy", "silent", "silver", "sincere", "sleepy", "smooth", "snug", "spry",
    "steady", "sunny", "swift", "tender", "thrifty", "tidy", "tranquil", "upbeat", "vivid", "warm",
    "wise", "witty", "zesty",
];
const SCIENTISTS: &[&str] = &[
    "abel",
    "agnesi",
    "ampere",
    "anning",
    "avogadro",
    "babbage",
    "banneker",
    "bernoulli",
    "bohr",
    "boole",
    "brahe",
    "cannon",
    "carver",
    "cauchy",
    "celsius",
    "chatelet",
    "church",
    "curie",
    "dalton",
    "darwin",
    "dirac",
    "eratosthenes",
    "erdos",
    "euler",
    "faraday",
    "fermi",
    "fibonacci",
    "fourier",
    "franklin",
    "galois",
    "gauss",
    "germain",
    "goedel",
    "hamilton",
    "herschel",
    "hilbert",
    "hopper",
    "huygens",
    "hypatia",
    "johnson",
    "kepler",
    "khayyam",
    "kovalevskaya",
    "lagrange",
    "leavitt",
    "leibniz",
    "linnaeus",
    "lovelace",
    "maxwell",
    "meitner",
    "mendel",
    "newton",
    "noether",
    "ohm",
    "pascal",
    "planck",
    "ramanujan",
    "somerville",
    "turing",
    "volta",
];

/// Returns a name with a random suffix, such as `keen_lovelace_3fa2`, for callers that cannot retry
/// after a conflict.
pub fn random() -> String {
    format!("{}_{:04x}", generate(rand::random(), 1), rand::random::<u16>())
}

/// Returns the name selected by `random`. From the second attempt on, the attempt number is
/// appended to avoid a conflict.
pub fn generate(random: u64, attempt: u32) -> String {
    let adjectives = ADJECTIVES.len() as u64;
    let scientists = SCIENTISTS.len() as u64;
    let adjective = ADJECTIVES[(random % adjectives) as usize];
    let scientist = SCIENTISTS[(random / adjectives % scientists) as usize];
    match attempt {
        0 | 1 => format!("{adjective}_{scientist}"),
        count => format!("{adjective}_{scientist}_{count}"),
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn random_name_is_valid_service_name() {
        crate::name::validate_service(&random()).unwrap();
    }

    #[test]
    fn generates_unique_names_and_numbers_retries() {
        let pairs = (ADJECTIVES.len() * SCIENTISTS.len()) as u64;
        let names: BTreeSet<String> = (0..pairs).map(|random| generate(random, 1)).collect();
        assert_eq!(names.len() as u64, pairs);
        assert_eq!((generate(0, 1), generate(0, 2)), ("agile_abel".into(), "agile_abel_2".into()));
    }
}
