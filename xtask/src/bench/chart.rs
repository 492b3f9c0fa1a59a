//! SVG bar charts that compare this project with its peer. Every scale starts at zero.

use super::metric::SUBJECT;
use super::report::Report;

// Lengths are in pixels.
const WIDTH: usize = 820;
const LABEL_WIDTH: usize = 320;
const MAX_BAR_LENGTH: f64 = 380.0;
const BAR_HEIGHT: usize = 15;
const ROW_HEIGHT: usize = 44;
const OVERVIEW_ROW_HEIGHT: usize = 26;
const LEGEND_HEIGHT: usize = 36;
/// Colors of this project and of the peer.
const COLORS: [&str; 2] = ["#1f6feb", "#8c959f"];

const LOSS_COLOR: &str = "#d4762c";

/// Renders a pair of bars, with its own scale, for each of the metrics with the given labels.
pub fn render(report: &Report, peer: &str, labels: &[&str]) -> String {
    let height = LEGEND_HEIGHT + ROW_HEIGHT * labels.len();
    let mut svg = start(height);

    for (index, name) in ["swarmd", peer].into_iter().enumerate() {
        svg += &bar(LABEL_WIDTH + 110 * index, 8, BAR_HEIGHT, COLORS[index], name);
    }

    for (index, label) in labels.iter().enumerate() {
        svg += &row(report, peer, label, LEGEND_HEIGHT + ROW_HEIGHT * index);
    }
    svg + "</svg>\n"
}

/// Renders one bar for each title and lead, on a common scale. A line marks the peer's speed.
pub fn render_leads(peer: &str, leads: &[(&str, f64)]) -> String {
    let height = LEGEND_HEIGHT + OVERVIEW_ROW_HEIGHT * leads.len();
    let max = leads.iter().map(|(_, lead)| *lead).fold(1.0, f64::max);
    let length_of = |lead: f64| (lead / max * MAX_BAR_LENGTH).ceil() as usize;
    let mut svg = start(height);

    let peer_x = LABEL_WIDTH + length_of(1.0);
    svg += &text(peer_x + 6, 20, &format!("Speed of {peer}. A longer bar is faster."));
    svg += &format!("<path d=\"M{peer_x} 8V{height}\" stroke=\"{}\"/>\n", COLORS[1]);

    for (index, (title, lead)) in leads.iter().enumerate() {
        let top = LEGEND_HEIGHT + OVERVIEW_ROW_HEIGHT * index;
        let color = if *lead < 1.0 { LOSS_COLOR } else { COLORS[0] };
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

fn row(report: &Report, peer: &str, label: &str, top: usize) -> String {
    let series = [SUBJECT, peer].map(|system| report.series(label, system));
    let max = series.iter().flatten().map(|series| series.median()).fold(0.0, f64::max);

    let mut svg = text(8, top + BAR_HEIGHT + 5, label);
    for (index, series) in series.iter().enumerate() {
        let (length, caption) = match series {
            Some(series) => (series.median() / max * MAX_BAR_LENGTH, series.summary()),
            None => (0.0, "not measured".to_owned()),
        };
        let top = top + (BAR_HEIGHT + 1) * index;
        svg += &bar(LABEL_WIDTH, top, length.ceil() as usize, COLORS[index], &caption);
    }
    svg
}

fn bar(x: usize, y: usize, length: usize, color: &str, caption: &str) -> String {
    rectangle(x, y, length, color) + &text(x + length + 6, y + BAR_HEIGHT - 3, caption)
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
    use super::super::report::Metric;
    use super::*;

    #[test]
    fn bars_are_proportional_and_labels_are_escaped() {
        let values = [("swarm", 25.0), ("docker", 100.0)];
        let report = values.map(|(name, ms)| Metric::for_system(name, "a < b", "ms", vec![ms]));
        let svg = render(&Report::from_iter(report), "docker", &["a < b"]);
        assert!(svg.contains("width=\"95\"") && svg.contains("width=\"380\""), "{svg}");
        assert!(svg.contains(">a &lt; b<"), "{svg}");
    }
}
