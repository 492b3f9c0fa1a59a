//! Random names for unnamed services, such as `keen_lovelace_x4k2`.

const ADJECTIVES: [&str; 16] = [
    "brave", "bright", "calm", "clever", "eager", "fond", "gentle", "happy", "keen", "kind",
    "lively", "merry", "quick", "quiet", "stoic", "warm",
];
const SURNAMES: [&str; 16] = [
    "babbage", "bohr", "curie", "darwin", "euler", "faraday", "franklin", "gauss", "hopper",
    "kepler", "lovelace", "meitner", "newton", "noether", "pasteur", "turing",
];
/// Length of the random suffix that prevents collisions.
const SUFFIX_LEN: usize = 4;

/// Generates a random name.
pub fn random() -> String {
    from_id(&crate::id::random_id())
}

fn from_id(id: &str) -> String {
    // The trailing characters of an ID have the most entropy.
    let reversed_bytes: Vec<usize> = id.bytes().rev().map(usize::from).collect();
    let word_index = |i: usize| {
        reversed_bytes.get(i).copied().unwrap_or(0) + 7 * reversed_bytes.get(i + 1).unwrap_or(&0)
    };
    let suffix = id.get(id.len().saturating_sub(SUFFIX_LEN)..).unwrap_or(id);
    format!(
        "{}_{}_{suffix}",
        ADJECTIVES[word_index(4) % ADJECTIVES.len()],
        SURNAMES[word_index(6) % SURNAMES.len()]
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn random_name_is_valid_service_name() {
        let name = random();
        crate::name::validate_service(&name).unwrap();
        assert_eq!(name.split('_').count(), 3);
    }
}
