//! Scales, ticks and SVG primitives for charts (PURE).

use crate::report::html::escape;
use crate::units::{show_bytes, show_us};

/// Width of every chart, in SVG units.
pub(super) const WIDTH: f64 = 920.0;
/// Edges of the plot area.
pub(super) const LEFT: f64 = 86.0;
pub(super) const RIGHT: f64 = WIDTH - 14.0;
pub(super) const TOP: f64 = 22.0;
const BOTTOM: f64 = 26.0;
/// Target number of grid lines.
const TICKS: f64 = 4.0;
const TIME_TICKS: f64 = 8.0;
/// Percentiles with a label, in nines: 90 % is 1, and 99 % is 2.
const NINES: [(f64, &str); 7] = [
    (0.0, "0 %"),
    (std::f64::consts::LOG10_2, "50 %"),
    (1.0, "90 %"),
    (2.0, "99 %"),
    (3.0, "99.9 %"),
    (4.0, "99.99 %"),
    (5.0, "99.999 %"),
];

/// The unit of an axis.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scale {
    /// Plain numbers.
    Number,
    /// Bytes, in units of 1024.
    Bytes,
    /// Percent, from 0 to 100.
    Percent,
    /// Powers of ten of microseconds.
    LogUs,
}

/// The plot area of a chart, with the `(low, high)` range of each axis.
#[derive(Clone, Copy, Debug)]
pub(super) struct PlotArea {
    pub(super) height: f64,
    pub(super) x: (f64, f64),
    pub(super) y: (f64, f64),
}

impl PlotArea {
    pub(super) fn x(&self, value: f64) -> f64 {
        project(value, self.x, (LEFT, RIGHT))
    }

    pub(super) fn y(&self, value: f64) -> f64 {
        project(value, self.y, (self.base(), TOP))
    }

    pub(super) fn base(&self) -> f64 {
        self.height - BOTTOM
    }

    /// Grid lines and labels of the vertical axis.
    pub(super) fn grid(&self, scale: Scale) -> String {
        let tick = |value: f64| {
            let y = self.y(value);
            let text = label((LEFT - 8.0, y + 4.0), "end", &format_axis_value(value, scale));
            stroke("rule", (LEFT, y), (RIGHT, y)) + &text
        };
        ticks(self.y, scale).into_iter().map(tick).collect()
    }

    /// Labels of an axis of percentiles.
    pub(super) fn nines_axis(&self) -> String {
        let shown = NINES.into_iter().filter(|(nines, _)| *nines <= self.x.1);
        shown.map(|(nines, text)| self.tick(nines, TOP, text)).collect()
    }

    /// Labels of an axis whose unit is the binary logarithm of bytes.
    pub(super) fn size_axis(&self) -> String {
        let step = ((self.x.1 - self.x.0) / TIME_TICKS).ceil().max(1.0) as usize;
        let powers = (self.x.0.ceil() as u32..=self.x.1 as u32).step_by(step).map(f64::from);
        powers.map(|at| self.tick(at, TOP, &format_axis_value(at.exp2(), Scale::Bytes))).collect()
    }

    /// Labels of the time axis, whose unit is seconds.
    pub(super) fn time_axis(&self) -> String {
        let step = time_step(self.x.1);
        // Include the last tick even if the run ends slightly before it.
        let count = ((self.x.1 + step * 0.05) / step) as u32;
        let ticks = (0..=count).map(|number| step * f64::from(number));
        ticks.map(|at| self.tick(at, self.base() + 4.0, &show_time(at, step))).collect()
    }

    /// A line from the horizontal axis to `end`, and a text below it.
    fn tick(&self, value: f64, end: f64, text: &str) -> String {
        let x = self.x(value);
        let base = self.base();
        let anchor = match x {
            LEFT => "start",
            x if x > RIGHT - 24.0 => "end",
            _ => "middle",
        };
        stroke("rule", (x, base), (x, end)) + &label((x, base + 18.0), anchor, text)
    }
}

/// Maps `value` linearly from the range `ends` to `from..to`, clamped.
pub(super) fn project(value: f64, ends: (f64, f64), (from, to): (f64, f64)) -> f64 {
    let span = ends.1 - ends.0;
    let part = if span > 0.0 { (value - ends.0) / span } else { 0.0 };
    from + (to - from) * part.clamp(0.0, 1.0)
}

/// Rounds `value` up to the next of 1, 2, 5, 10, 20 and so on.
fn round_up(value: f64) -> f64 {
    let power = 10_f64.powf(value.max(1e-9).log10().floor());
    let steps = [1.0, 2.0, 5.0, 10.0].map(|step| step * power);
    steps.into_iter().find(|step| *step >= value * 0.999_999).unwrap_or(power * 10.0)
}

/// The largest binary unit that does not exceed `bytes`.
fn byte_unit(bytes: f64) -> f64 {
    let powers = [1_u64 << 40, 1 << 30, 1 << 20, 1 << 10];
    powers.into_iter().map(|unit| unit as f64).find(|unit| bytes >= *unit).unwrap_or(1.0)
}

fn step(high: f64, scale: Scale) -> f64 {
    match scale {
        Scale::Percent => 25.0,
        Scale::LogUs => 1.0,
        Scale::Number => round_up(high / TICKS).max(1.0),
        Scale::Bytes => {
            let unit = byte_unit(high / TICKS);
            (round_up(high / TICKS / unit) * unit).max(1.0)
        }
    }
}

/// A round upper bound for an axis that must include `peak`.
pub(super) fn axis_max(peak: f64, scale: Scale) -> f64 {
    let step = step(peak.max(1.0), scale);
    (peak / step).ceil().max(1.0) * step
}

fn ticks(ends: (f64, f64), scale: Scale) -> Vec<f64> {
    let step = step(ends.1, scale);
    let count = ((ends.1 - ends.0) / step).round().clamp(1.0, 100.0) as u32;
    (0..=count).map(|number| ends.0 + step * f64::from(number)).collect()
}

fn time_step(seconds: f64) -> f64 {
    let steps = [1.0, 2.0, 5.0, 10.0, 15.0, 30.0, 60.0, 120.0, 300.0, 600.0, 1800.0, 3600.0];
    steps.into_iter().find(|step| seconds / step <= TIME_TICKS).unwrap_or(3.0 * 3600.0)
}

fn show_time(at: f64, step: f64) -> String {
    match step {
        step if step < 60.0 => format!("{at:.0} s"),
        step if step < 3600.0 => format!("{:.0} min", at / 60.0),
        _ => format!("{:.0} h", at / 3600.0),
    }
}

/// Formats an axis value.
pub(super) fn format_axis_value(value: f64, scale: Scale) -> String {
    match scale {
        Scale::Number => format!("{value:.0}"),
        Scale::Percent => format!("{value:.0} %"),
        Scale::Bytes => trim_zeros(&show_bytes(value.round() as u64)),
        Scale::LogUs => trim_zeros(&show_us(10_f64.powf(value).round() as u64)),
    }
}

/// Removes trailing zeros from a formatted number.
fn trim_zeros(text: &str) -> String {
    let Some((number, unit)) = text.split_once(' ') else { return text.to_owned() };
    let number = if number.contains('.') {
        number.trim_end_matches('0').trim_end_matches('.')
    } else {
        number
    };
    format!("{number} {unit}")
}

/// The opening `<svg>` tag with an accessible title and description. `id` must be unique on the
/// page.
pub(super) fn open_svg(id: &str, height: f64, title: &str, description: &str) -> String {
    format!(
        "<svg viewBox=\"0 0 {WIDTH} {height}\" role=\"img\" aria-labelledby=\"{id}-t {id}-d\">\
         <title id=\"{id}-t\">{}</title><desc id=\"{id}-d\">{}</desc>",
        escape(title),
        escape(description)
    )
}

/// A straight line.
pub(super) fn stroke(class: &str, (x1, y1): (f64, f64), (x2, y2): (f64, f64)) -> String {
    format!("<line class=\"{class}\" x1=\"{x1:.1}\" y1=\"{y1:.1}\" x2=\"{x2:.1}\" y2=\"{y2:.1}\"/>")
}

/// A rectangle with a tooltip.
pub(super) fn rect(
    class: &str,
    (x, y): (f64, f64),
    (width, height): (f64, f64),
    tooltip: &str,
) -> String {
    let title = escape(tooltip);
    format!(
        "<rect class=\"{class}\" x=\"{x:.1}\" y=\"{y:.1}\" width=\"{width:.1}\" height=\"{height:.1}\">\
         <title>{title}</title></rect>"
    )
}

pub(super) fn label((x, y): (f64, f64), anchor: &str, text: &str) -> String {
    let text = escape(text);
    format!("<text x=\"{x:.1}\" y=\"{y:.1}\" text-anchor=\"{anchor}\">{text}</text>")
}

/// A polyline through `points`, with a gap at each `None`.
pub(super) fn line(class: &str, points: &[Option<(f64, f64)>]) -> String {
    let part = |part: &[Option<(f64, f64)>]| {
        let mut points: Vec<(f64, f64)> = part.iter().flatten().copied().collect();
        if let [(x, y)] = points[..] {
            // A single point would be invisible.
            points.push((x + 1.5, y));
        }
        let points: Vec<String> = points.iter().map(|(x, y)| format!("{x:.1},{y:.1}")).collect();
        format!("<polyline class=\"line {class}\" points=\"{}\"/>", points.join(" "))
    };
    points.split(|point| point.is_none()).filter(|points| !points.is_empty()).map(part).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn axes_end_at_round_numbers() {
        assert!((axis_max(163.0, Scale::Number) - 200.0).abs() < 1e-9);
        assert!((axis_max(0.0, Scale::Number) - 1.0).abs() < 1e-9);
        let mib = f64::from(1 << 20);
        assert!((axis_max(37.0 * mib, Scale::Bytes) - 40.0 * mib).abs() < 1e-3);
        let shown: Vec<_> = ticks((0.0, 40.0 * mib), Scale::Bytes)
            .iter()
            .map(|v| format_axis_value(*v, Scale::Bytes))
            .collect();
        assert_eq!(shown, ["0 B", "10 MiB", "20 MiB", "30 MiB", "40 MiB"]);
    }

    #[test]
    fn decades_are_round() {
        let shown: Vec<_> =
            (0..8).map(|decade| format_axis_value(f64::from(decade), Scale::LogUs)).collect();
        let wanted = ["1 µs", "10 µs", "100 µs", "1 ms", "10 ms", "100 ms", "1 s", "10 s"];
        assert_eq!(shown, wanted);
    }

    #[test]
    fn projection_is_linear_and_clamped() {
        assert!((project(5.0, (0.0, 10.0), (100.0, 0.0)) - 50.0).abs() < 1e-9);
        assert!((project(99.0, (0.0, 10.0), (100.0, 0.0))).abs() < 1e-9);
        assert!((project(1.0, (3.0, 3.0), (7.0, 9.0)) - 7.0).abs() < 1e-9);
    }

    #[test]
    fn a_gap_breaks_the_line() {
        let svg = line("a", &[Some((0.0, 1.0)), Some((1.0, 1.0)), None, Some((3.0, 1.0))]);
        assert_eq!(svg.matches("<polyline").count(), 2, "{svg}");
    }
}
