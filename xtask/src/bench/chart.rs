//! SVG bar charts that compare this project with its peer. Each pair of bars has its own scale,
//! which starts at zero.

use super::metric::SUBJECT;
use super::report::Report;

// Lengths are in pixels.
const WIDTH: usize = 820;
const LABEL_WIDTH: usize = 320;
const MAX_BAR_LENGTH: f64 = 380.0;
const BAR_HEIGHT: usize = 15;
const ROW_HEIGHT: usize = 44;
const LEGEND_HEIGHT: usize = 36;
/// Colors of this project and of the peer.
const COLORS: [&str; 2] = ["#1f6feb", "#8c959f"];

/// Renders the metrics with the given labels.
pub fn render(report: &Report, peer: &str, labels: &[&str]) -> String {
    let height = LEGEND_HEIGHT + ROW_HEIGHT * labels.len();
    let mut svg = format!(
        "<svg xmlns=\"http://www.w3.org/2000/svg\" width=\"{WIDTH}\" height=\"{height}\" \
         font-family=\"sans-serif\" font-size=\"13\">\n\
         <rect width=\"100%\" height=\"100%\" fill=\"white\"/>\n"
    );

    for (index, name) in ["swarmd", peer].into_iter().enumerate() {
        svg += &bar(LABEL_WIDTH + 110 * index, 8, BAR_HEIGHT, COLORS[index], name);
    }

    for (index, label) in labels.iter().enumerate() {
        svg += &row(report, peer, label, LEGEND_HEIGHT + ROW_HEIGHT * index);
    }
    svg + "</svg>\n"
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
    let size = format!("width=\"{length}\" height=\"{BAR_HEIGHT}\"");
    let caption = text(x + length + 6, y + BAR_HEIGHT - 3, caption);
    format!("<rect x=\"{x}\" y=\"{y}\" {size} fill=\"{color}\"/>{caption}")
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
