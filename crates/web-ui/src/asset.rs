//! Static assets embedded in the binary. URLs include a content hash, so browsers can cache them
//! indefinitely.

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

const SCRIPT_CONTENT_TYPE: &str = "text/javascript; charset=utf-8";
const STYLE_CONTENT_TYPE: &str = "text/css; charset=utf-8";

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
pub static ASSETS: &[Asset] = &[
    asset!("page.css", STYLE_CONTENT_TYPE),
    asset!("replay.js", SCRIPT_CONTENT_TYPE),
    asset!("theme.js", SCRIPT_CONTENT_TYPE),
    asset!("page.js", SCRIPT_CONTENT_TYPE),
    asset!("map.js", SCRIPT_CONTENT_TYPE),
    asset!("charts.js", SCRIPT_CONTENT_TYPE),
    asset!("logs.js", SCRIPT_CONTENT_TYPE),
    asset!("terminal.js", SCRIPT_CONTENT_TYPE),
    asset!("stack.js", SCRIPT_CONTENT_TYPE),
    asset!("stack.css", STYLE_CONTENT_TYPE),
    asset!("login.js", SCRIPT_CONTENT_TYPE),
    asset!("site.js", SCRIPT_CONTENT_TYPE),
    asset!("login.css", STYLE_CONTENT_TYPE),
    asset!("users.js", SCRIPT_CONTENT_TYPE),
    asset!("objects.css", STYLE_CONTENT_TYPE),
    asset!("objects.js", SCRIPT_CONTENT_TYPE),
    asset!("credentials.js", SCRIPT_CONTENT_TYPE),
    asset!("icon.svg", "image/svg+xml"),
    asset!("xterm.css", STYLE_CONTENT_TYPE, "xterm/xterm.css.gz", true),
    asset!("xterm.js", SCRIPT_CONTENT_TYPE, "xterm/xterm.js.gz", true),
    asset!("xterm-fit.js", SCRIPT_CONTENT_TYPE, "xterm/addon-fit.js.gz", true),
];

/// Asset URLs, in the same order as [`ASSETS`].
static URLS: LazyLock<Vec<String>> = LazyLock::new(|| ASSETS.iter().map(versioned_url).collect());

fn versioned_url(asset: &Asset) -> String {
    let content = String::from_utf8_lossy(asset.data);
    format!("/assets/{}?{:x}", asset.name, stable_hash(&content))
}

/// Returns the URL of an asset.
pub fn url(name: &str) -> &'static str {
    let index = ASSETS.iter().position(|asset| asset.name == name);
    index.and_then(|index| URLS.get(index)).map_or("", String::as_str)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn asset_url_depends_on_content() {
        let style = url("page.css");
        assert!(style.starts_with("/assets/page.css?") && style.len() > 20, "{style}");
        assert_ne!(style.split_once('?').unwrap().1, url("page.js").split_once('?').unwrap().1);
    }
}
