//! Line plots in SVG, with ticks and a title on each axis.

use std::fmt::Write as _;

/// The size of a plot, and the edges of its data area, in pixels. The left margin fits a title and a tick of
/// eight characters.
const WIDTH: f64 = 420.0;
const HEIGHT: f64 = 250.0;
const LEFT: f64 = 84.0;
const RIGHT: f64 = WIDTH - 24.0;
const TOP: f64 = 12.0;
const BOTTOM: f64 = HEIGHT - 44.0;

/// Maximum number of steps between the ticks of a linear axis.
const MAX_STEPS: f64 = 5.0;
/// Maximum number of points of a line that get a marker. A single point would be invisible without one.
const MAX_MARKERS: usize = 30;

/// One line of a plot.
pub(super) struct Line {
    /// The CSS class with its color.
    pub(super) class: &'static str,
    /// `(x, y)` values, neither of them negative.
    pub(super) points: Vec<(f64, f64)>,
}

/// An axis from zero to `end`. Its title and labels are markup.
pub(super) struct Axis {
    pub(super) title: String,
    pub(super) end: f64,
    pub(super) ticks: Vec<Tick>,
}

/// A labelled position on an axis.
pub(super) struct Tick {
    pub(super) value: f64,
    pub(super) label: String,
}

impl Axis {
    /// An axis with round ticks, of which the last is at or above every value.
    pub(super) fn linear(title: &str, values: impl Iterator<Item = f64>) -> Self {
        let highest = values.filter(|value| value.is_finite()).fold(0.0, f64::max);
        let highest = if highest > 0.0 { highest } else { 1.0 };
        let power = 10_f64.powf((highest / MAX_STEPS).log10().floor());
        let mut steps = [1.0, 2.0, 5.0].into_iter().map(|factor| factor * power);
        let step = steps.find(|step| step * MAX_STEPS >= highest).unwrap_or(10.0 * power);
        let count = (highest / step).ceil();
        // The small term keeps rounding errors from adding a digit.
        let decimals = (-step.log10() - 1e-9).ceil().max(0.0) as usize;
        let tick = |index: u32| {
            let value = f64::from(index) * step;
            Tick { value, label: format!("{value:.decimals$}") }
        };
        Self { title: title.to_owned(), end: count * step, ticks: (0..=count as u32).map(tick).collect() }
    }
}

/// Renders the lines in one plot.
pub(super) fn svg(lines: &[Line], x: &Axis, y: &Axis) -> String {
    let left = |value: f64| LEFT + value / x.end * (RIGHT - LEFT);
    let top = |value: f64| BOTTOM - value / y.end * (BOTTOM - TOP);
    let mut svg =
        format!(r#"<svg viewBox="0 0 {WIDTH} {HEIGHT}" role="img" aria-label="{} by {}">"#, y.title, x.title);
    for Tick { value, label } in &x.ticks {
        let at = left(*value);
        let _ = write!(svg, r#"<line x1="{at:.1}" x2="{at:.1}" y1="{TOP}" y2="{BOTTOM}"/>"#);
        let _ = write!(svg, r#"<text x="{at:.1}" y="{BOTTOM}" dy="16" text-anchor="middle">{label}</text>"#);
    }
    for Tick { value, label } in &y.ticks {
        let at = top(*value);
        let _ = write!(svg, r#"<line x1="{LEFT}" x2="{RIGHT}" y1="{at:.1}" y2="{at:.1}"/>"#);
        let _ =
            write!(svg, r#"<text x="{LEFT}" y="{at:.1}" dx="-6" dy="4" text-anchor="end">{label}</text>"#);
    }
    let center = (LEFT + RIGHT) / 2.0;
    let _ = write!(svg, r#"<text x="{center}" y="{BOTTOM}" dy="36" text-anchor="middle">{}</text>"#, x.title);
    let turned = format!("translate(14 {}) rotate(-90)", (TOP + BOTTOM) / 2.0);
    let _ = write!(svg, r#"<text transform="{turned}" text-anchor="middle">{}</text>"#, y.title);
    for Line { class, points } in lines {
        let placed: Vec<_> = points.iter().map(|(x, y)| format!("{:.1},{:.1}", left(*x), top(*y))).collect();
        let _ = write!(svg, r#"<g class="{class}"><polyline points="{}"/>"#, placed.join(" "));
        if points.len() <= MAX_MARKERS {
            for (x, y) in points {
                let _ = write!(svg, r#"<circle cx="{:.1}" cy="{:.1}" r="2.5"/>"#, left(*x), top(*y));
            }
        }
        svg.push_str("</g>");
    }
    svg + "</svg>"
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ticks_are_round_and_cover_the_values() {
        for (highest, expected) in [
            (0.0, "0.0 0.2 0.4 0.6 0.8 1.0"),
            (0.043, "0.00 0.01 0.02 0.03 0.04 0.05"),
            (7.3, "0 2 4 6 8"),
            (1_234.5, "0 500 1000 1500"),
            (f64::INFINITY, "0.0 0.2 0.4 0.6 0.8 1.0"),
        ] {
            let axis = Axis::linear("", [highest].into_iter());
            let labels: Vec<_> = axis.ticks.iter().map(|tick| tick.label.as_str()).collect();
            assert_eq!(labels.join(" "), expected);
        }
    }

    #[test]
    fn the_ends_of_the_axes_are_the_corners_of_the_data_area() {
        let axis = || Axis::linear("", [10.0].into_iter());
        let line = Line { class: "a", points: vec![(0.0, 0.0), (10.0, 10.0)] };
        let svg = svg(&[line], &axis(), &axis());
        assert!(svg.contains(&format!("{LEFT:.1},{BOTTOM:.1} {RIGHT:.1},{TOP:.1}")), "{svg}");
    }
}
