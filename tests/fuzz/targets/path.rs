//! Fuzzes the path normalization of the HTTP proxy. The result is stable, and no interpretation of
//! it has a dot segment.

use swarm_http_proxy::path::{comparable, interpretations, normalize};

/// Checks one input, and panics on a violation.
pub fn check(text: &str) {
    let Ok(path) = normalize(text) else { return };
    assert_eq!(normalize(&path).as_deref(), Ok(&*path));
    let decoded = path.replace("%2F", "/").replace("%5C", "/");
    for path in interpretations(&path).into_iter().chain([decoded.replace("%3B", ";")]) {
        for segment in comparable(&path).split(|byte| *byte == b'/') {
            let name = segment.split(|byte| *byte == b';').next();
            assert!(!matches!(name, Some(b"." | b"..")), "{path}");
            assert!(!segment.contains(&b'\\'), "{path}");
        }
    }
}
