//! Icons. They are part of the HTML, so that they have the color of the surrounding text.

use maud::{Html, html};

/// A line drawing on a grid of 24 by 24 units, as SVG path data.
#[derive(Debug, Clone, Copy)]
pub struct Icon(&'static str);

impl Icon {
    pub const ACTIVITY: Self = Self("M3 12h4l3-7 4 14 3-7h4");
    pub const APPLICATIONS: Self = Self("M4 4h6v6H4zM14 4h6v6h-6zM4 14h6v6H4zM14 14h6v6h-6z");
    pub const BOX: Self = Self("M12 3l8 4.5v9L12 21l-8-4.5v-9zM4 7.5l8 4.5 8-4.5M12 12v9");
    pub const DISK: Self =
        Self("M5 6a7 3 0 1 0 14 0A7 3 0 1 0 5 6v12a7 3 0 0 0 14 0V6M5 12a7 3 0 0 0 14 0");
    pub const EXTERNAL: Self = Self("M14 4h6v6M20 4l-9 9M18 14v6H4V6h6");
    pub const GLOBE: Self =
        Self("M12 3a9 9 0 0 0 0 18 9 9 0 0 0 0-18c-5 5-5 13 0 18 5-5 5-13 0-18M3 12h18");
    pub const KEY: Self = Self("M11 13a4.2 4.2 0 1 0 .1.1L20 4M16 8l3 3");
    pub const LAYERS: Self = Self("M12 3l9 5-9 5-9-5zM3 12l9 5 9-5M3 16l9 5 9-5");
    pub const PERSON: Self = Self("M8 8a4 4 0 1 0 8 0 4 4 0 1 0-8 0M4 21c0-8 16-8 16 0");
    pub const SERVERS: Self = Self("M4 4h16v6H4zM4 14h16v6H4zM7.5 7h.1M7.5 17h.1");
    pub const THEME: Self = Self("M20 14A8.5 8.5 0 1 1 10 4a7 7 0 0 0 10 10z");

    /// Renders the icon. Screen readers skip it, so it needs a label next to it.
    pub fn render(self) -> Html {
        html! { svg.icon viewBox="0 0 24 24" aria-hidden="true" { path d=(self.0) {} } }
    }
}
