//! Horizontal bar charts in SVG. Each bar has its value beside it, so there is no axis.

use std::fmt::Write as _;

/// The width of a chart and of its longest bar, and the heights of its lines, in pixels.
const WIDTH: f64 = 540.0;
const LONGEST: f64 = 440.0;
const TITLE_HEIGHT: f64 = 24.0;
const BAR_HEIGHT: f64 = 16.0;

/// One bar. Its texts are markup.
pub(super) struct Bar {
    /// Consecutive bars of one group share a title.
    pub(super) group: String,
    /// The CSS class with its color.
    pub(super) class: &'static str,
    pub(super) value: f64,
    pub(super) label: String,
}

/// Renders the bars on one scale, which begins at zero.
pub(super) fn svg(title: &str, bars: &[Bar]) -> String {
    let highest = bars.iter().map(|bar| bar.value).fold(f64::MIN_POSITIVE, f64::max);
    let mut shapes = String::new();
    let mut top = 0.0;
    for group in bars.chunk_by(|a, b| a.group == b.group) {
        top += TITLE_HEIGHT;
        let _ = write!(shapes, r#"<text y="{top}" dy="-5">{}</text>"#, group[0].group);
        for Bar { class, value, label, .. } in group {
            let width = value / highest * LONGEST;
            let height = BAR_HEIGHT - 2.0;
            let _ =
                write!(shapes, r#"<rect width="{width:.1}" height="{height}" y="{top}" class="{class}"/>"#);
            let _ = write!(shapes, r#"<text x="{width:.1}" y="{top}" dx="6" dy="11">{label}</text>"#);
            top += BAR_HEIGHT;
        }
    }
    format!(r#"<svg viewBox="0 0 {WIDTH} {top}" role="img" aria-label="{title}">{shapes}</svg>"#)
}
