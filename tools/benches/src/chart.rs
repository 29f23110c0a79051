//! The chart of the report: six panels, each with one bar for each server and its own scale.

use crate::results::{BenchmarkResults, format_number};

#[rustfmt::skip]
const PANELS: [(&str, &str); 6] = [
    ("Reads/s, one server", "standalone.read.per_second"),
    ("Writes/s, one server", "standalone.write.per_second"),
    ("Reads/s, three servers", "ensemble.read.per_second"),
    ("Writes/s, three servers", "ensemble.write.per_second"),
    ("Memory with 1 million znodes, MiB (less is better)", "memory.filled_mib"),
    ("Restart with these znodes, s (less is better)", "memory.restart_seconds"),
];
const BAR_WIDTH_MAX: f64 = 220.0;

/// The background is white, so the chart is also readable on a dark page.
const SVG_HEADER: &str = r#"<svg xmlns="http://www.w3.org/2000/svg" width="820" height="310"
 viewBox="0 0 820 310" font-family="Helvetica, Arial, sans-serif" font-size="13">
<rect width="820" height="310" rx="6" fill="white"/>
"#;

pub(crate) fn render_svg(results: &BenchmarkResults) -> String {
    let mut svg = SVG_HEADER.to_owned();
    for (index, (title, key)) in PANELS.into_iter().enumerate() {
        let (x, y) = (20 + index % 2 * 400, 32 + index / 2 * 98);
        svg += &format!(r#"<g transform="translate({x} {y})">"#);
        svg += &format!(r#"<text font-weight="bold">{title}</text>"#);
        let bars = [("Apache", "#9aa4af", 26), ("zk-server", "#c8501e", 52)];
        let values = bars.map(|(product, ..)| results.value(product, key));
        let highest = values.into_iter().flatten().fold(f64::EPSILON, f64::max);
        for ((product, color, y), value) in bars.into_iter().zip(values) {
            let Some(value) = value else { continue };
            let width = BAR_WIDTH_MAX * value / highest;
            let (top, label_x, label) = (y - 15, width + 78.0, format_number(value));
            svg += &format!(
                r#"
<text y="{y}">{product}</text><text x="{label_x:.0}" y="{y}">{label}</text>
<rect x="72" y="{top}" width="{width:.1}" height="20" fill="{color}"/>"#
            );
        }
        svg += "</g>\n";
    }
    svg + "</svg>\n"
}
