//! The SVG bar chart that compares this project with its peer. The scale starts at zero.

// Lengths are in pixels.
const WIDTH: usize = 820;
const LABEL_WIDTH: usize = 320;
const MAX_BAR_LENGTH: f64 = 380.0;
const BAR_HEIGHT: usize = 15;
const ROW_HEIGHT: usize = 26;
const LEGEND_HEIGHT: usize = 36;

const PEER_COLOR: &str = "#8c959f";
const WIN_COLOR: &str = "#1f6feb";
const LOSS_COLOR: &str = "#d4762c";

/// Renders one bar for each title and lead, on a common scale. A line marks the peer's speed.
pub fn render(peer: &str, leads: &[(&str, f64)]) -> String {
    let height = LEGEND_HEIGHT + ROW_HEIGHT * leads.len();
    let max = leads.iter().map(|(_, lead)| *lead).fold(1.0, f64::max);
    let length_of = |lead: f64| (lead / max * MAX_BAR_LENGTH).ceil() as usize;
    let mut svg = start(height);

    let peer_x = LABEL_WIDTH + length_of(1.0);
    svg += &text(peer_x + 6, 20, &format!("Speed of {peer}. A longer bar is faster."));
    svg += &format!("<path d=\"M{peer_x} 8V{height}\" stroke=\"{PEER_COLOR}\"/>\n");

    for (index, (title, lead)) in leads.iter().enumerate() {
        let top = LEGEND_HEIGHT + ROW_HEIGHT * index;
        let color = if *lead < 1.0 { LOSS_COLOR } else { WIN_COLOR };
        let caption_x = peer_x.max(LABEL_WIDTH + length_of(*lead)) + 6;

        svg += &text(8, top + BAR_HEIGHT - 3, title);
        svg += &rectangle(LABEL_WIDTH, top, length_of(*lead), color);
        svg += &text(caption_x, top + BAR_HEIGHT - 3, &format!("{lead:.1}×"));
    }
    svg + "</svg>\n"
}

fn start(height: usize) -> String {
    format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    )
}

fn rectangle(x: usize, y: usize, length: usize, color: &str) -> String {
    let size = format!("width=\"{length}\" height=\"{BAR_HEIGHT}\"");
    format!("<rect x=\"{x}\" y=\"{y}\" {size} fill=\"{color}\"/>")
}

fn text(x: usize, y: usize, content: &str) -> String {
    let content = content.replace('&', "&amp;").replace('<', "&lt;");
    format!("<text x=\"{x}\" y=\"{y}\">{content}</text>\n")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bars_are_proportional_and_labels_are_escaped() {
        let svg = render("docker", &[("a < b", 1.0), ("c", 4.0)]);
        assert!(svg.contains("width=\"95\"") && svg.contains("width=\"380\""), "{svg}");
        assert!(svg.contains(">a &lt; b<"), "{svg}");
    }
}
