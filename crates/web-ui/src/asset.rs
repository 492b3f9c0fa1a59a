//! Static assets embedded in the binary. URLs include a content hash, so browsers can cache them indefinitely.

use std::sync::LazyLock;

use swarm_api::id::stable_hash;

/// An embedded static file.
#[derive(Debug)]
pub struct Asset {
    pub name: &'static str,
    pub content_type: &'static str,
    pub data: &'static [u8],
    /// Whether `data` is gzip-compressed, as vendored files are.
    pub is_gzip: bool,
}

const SCRIPT: &str = "text/javascript; charset=utf-8";
const STYLE: &str = "text/css; charset=utf-8";

macro_rules! asset {
    ($name:literal, $content_type:expr) => {
        asset!($name, $content_type, $name, false)
    };
    ($name:literal, $content_type:expr, $file:literal, $is_gzip:literal) => {
        Asset {
            name: $name,
            content_type: $content_type,
            data: include_bytes!(concat!("../assets/", $file)),
            is_gzip: $is_gzip,
        }
    };
}

/// All files served under `/assets/`.
pub static ASSETS: [Asset; 11] = [
    asset!("page.css", STYLE),
    asset!("page.js", SCRIPT),
    asset!("map.js", SCRIPT),
    asset!("logs.js", SCRIPT),
    asset!("terminal.js", SCRIPT),
    asset!("deploy.js", SCRIPT),
    asset!("login.js", SCRIPT),
    asset!("icon.svg", "image/svg+xml"),
    asset!("xterm.css", STYLE, "xterm/xterm.css.gz", true),
    asset!("xterm.js", SCRIPT, "xterm/xterm.js.gz", true),
    asset!("xterm-fit.js", SCRIPT, "xterm/addon-fit.js.gz", true),
];

/// Asset URLs, in the same order as [`ASSETS`].
static PATHS: LazyLock<Vec<String>> = LazyLock::new(|| {
    let path = |asset: &Asset| {
        let content = String::from_utf8_lossy(asset.data);
        format!("/assets/{}?{:x}", asset.name, stable_hash(&content))
    };
    ASSETS.iter().map(path).collect()
});

/// Returns the URL of an asset.
pub fn path(name: &str) -> &'static str {
    let index = ASSETS.iter().position(|asset| asset.name == name);
    index.and_then(|index| PATHS.get(index)).map_or("", String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asset_url_depends_on_content() {
        let style = path("page.css");
        assert!(style.starts_with("/assets/page.css?") && style.len() > 20, "{style}");
        assert_ne!(style.split_once('?').unwrap().1, path("page.js").split_once('?').unwrap().1);
    }
}
