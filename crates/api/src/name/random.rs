//! Names for services that were given none: `keen_lovelace_x4k2`.

const ADJECTIVES: [&str; 16] = [
    "brave", "bright", "calm", "clever", "eager", "fond", "gentle", "happy", "keen", "kind",
    "lively", "merry", "quick", "quiet", "stoic", "warm",
];
const SURNAMES: [&str; 16] = [
    "babbage", "bohr", "curie", "darwin", "euler", "faraday", "franklin", "gauss", "hopper",
    "kepler", "lovelace", "meitner", "newton", "noether", "pasteur", "turing",
];
/// Characters that keep two such names apart.
const SUFFIX_LEN: usize = 4;

/// A random name.
pub fn random() -> String {
    from_id(&crate::id::random_id())
}

fn from_id(id: &str) -> String {
    // The last characters of an id are its most random ones.
    let digits: Vec<usize> = id.bytes().rev().map(usize::from).collect();
    let pick = |i: usize| digits.get(i).copied().unwrap_or(0) + 7 * digits.get(i + 1).unwrap_or(&0);
    let suffix = id.get(id.len().saturating_sub(SUFFIX_LEN)..).unwrap_or(id);
    format!(
        "{}_{}_{suffix}",
        ADJECTIVES[pick(4) % ADJECTIVES.len()],
        SURNAMES[pick(6) % SURNAMES.len()]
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
