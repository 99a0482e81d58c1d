//! The charts of HTML reports (PURE): inline SVG that takes its colours from the page's CSS
//! classes.
//!
//! Invariants: every chart has a text description (`title` and `desc`), distinguishes its series by
//! more than colour, and is accompanied by a table of its figures. No external resource is loaded.
mod frame;

pub(crate) use self::frame::Scale;
use self::frame::{
    LEFT, PlotArea, RIGHT, TOP, WIDTH, format_axis_value, label, line, open_svg, rect, stroke,
};
use super::html::{anchor_id, escape};
use crate::scenario::play::faults::FaultMark;

/// Heights of a time chart and of a percentile chart.
const HEIGHTS: (f64, f64) = (190.0, 360.0);
/// The radius of the badge with a fault's number.
const BADGE_RADIUS: f64 = 9.0;
/// Stacked bars: left margin for names, right margin for totals, bar height, and row pitch.
const BAR_LEFT: f64 = 110.0;
const BAR_RIGHT: f64 = 90.0;
const BAR: f64 = 26.0;
const BAR_STEP: f64 = 40.0;
/// Narrower segments have no room for a label.
const LABEL_WIDTH_MIN: f64 = 58.0;

/// One bar of a comparison chart.
#[derive(Clone, Debug, PartialEq)]
pub struct Bar {
    /// Bars of one group are shown together, on one scale.
    pub group: String,
    /// The bar's label.
    pub name: String,
    /// True for Shoal, false for a competitor.
    pub own: bool,
    /// The value that sets the bar's length.
    pub value: f64,
    /// The formatted value.
    pub shown: String,
}

/// `(x, width, value)`: a value that holds from `x` for `width`; `None` if unknown.
pub(crate) type Point = (f64, f64, Option<f64>);

/// The horizontal axis of a chart.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Axis<'a> {
    /// Time up to the given number of seconds, with the injected faults.
    Time(f64, &'a [FaultMark]),
    /// Percentiles on a scale of nines, up to the given number of nines.
    Nines(f64),
    /// Sizes between two binary logarithms of bytes.
    Sizes(f64, f64),
}

/// One line or area: CSS class, name and points.
pub(crate) type Series<Name = &'static str> = (&'static str, Name, Vec<Point>);

/// A line chart, or a stacked area chart for additive values (counts and bytes). Tooltips follow
/// the points of the last series.
pub(crate) struct SeriesChart<'a> {
    pub(crate) title: &'static str,
    pub(crate) axis: Axis<'a>,
    pub(crate) scale: Scale,
    pub(crate) lines: Vec<Series<&'a str>>,
    /// The text shown when there is nothing to draw.
    pub(crate) empty_text: &'static str,
}

impl SeriesChart<'_> {
    /// Renders the chart with its title and legend.
    pub(crate) fn figure(&self) -> String {
        let is_stacked = matches!(self.scale, Scale::Number | Scale::Bytes);
        let values = self.lines.iter().flat_map(|(.., points)| points);
        let values: Vec<f64> = values.filter_map(|point| point.2).collect();
        if values.iter().all(|value| is_stacked && *value == 0.0) {
            let nothing = format!("<p class=\"dim\">{}</p>", self.empty_text);
            return figure(self.title, &[], is_stacked, &nothing);
        }
        let low = values.iter().copied().fold(f64::INFINITY, f64::min);
        let mut high = values.iter().copied().fold(0.0, f64::max);
        if is_stacked {
            let count = self.lines.iter().map(|(.., points)| points.len()).max().unwrap_or(0);
            let column = |at: usize| self.lines.iter().filter_map(move |line| line.2.get(at)?.2);
            high = (0..count).map(|at| column(at).sum()).fold(0.0, f64::max);
        }
        let y = match self.scale {
            Scale::LogUs => (low.floor(), high.ceil().max(low.floor() + 1.0)),
            Scale::Percent => (0.0, 100.0),
            scale => (0.0, frame::axis_max(high, scale)),
        };
        let low = format_axis_value(low, self.scale);
        let high = format_axis_value(high, self.scale);
        let description = format!("From {low} to {high}. The table below has all figures.");
        let (frame, ticks, (lasting, marks)) = match self.axis {
            Axis::Time(end, marks) => {
                let frame = PlotArea { height: HEIGHTS.0, x: (0.0, end), y };
                (frame, frame.time_axis(), draw_marks(marks, &frame))
            }
            Axis::Sizes(first, last) => {
                let frame = PlotArea { height: HEIGHTS.0, x: (first, last), y };
                (frame, frame.size_axis(), Default::default())
            }
            Axis::Nines(end) => {
                let frame = PlotArea { height: HEIGHTS.1, x: (0.0, end), y };
                (frame, frame.nines_axis(), Default::default())
            }
        };
        let lines = if is_stacked { self.areas(&frame) } else { self.strokes(&frame) };
        let svg = open_svg(
            &format!("chart-{}", anchor_id(self.title)),
            frame.height,
            self.title,
            &description,
        );
        let grid = frame.grid(self.scale);
        let svg = [svg, lasting, grid, ticks, lines, self.tooltips(&frame), marks].concat();
        let mut keys: Vec<_> = self.lines.iter().map(|(class, name, _)| (*class, *name)).collect();
        keys.dedup();
        keys.retain(|(_, name)| !name.is_empty());
        figure(self.title, &keys, is_stacked, &(svg + "</svg>"))
    }

    fn strokes(&self, frame: &PlotArea) -> String {
        let middle =
            |(x, width, value): &Point| Some((frame.x(x + width / 2.0), frame.y((*value)?)));
        let lines = self.lines.iter();
        lines
            .map(|(class, _, points)| line(class, &points.iter().map(middle).collect::<Vec<_>>()))
            .collect()
    }

    fn areas(&self, frame: &PlotArea) -> String {
        let mut below = Vec::new();
        let area = |(class, _, points): &Series<&str>| {
            below.resize(points.len(), 0.0);
            let mut top = Vec::new();
            let mut bottom = Vec::new();
            for ((x, width, value), base) in points.iter().zip(&mut below) {
                let left = frame.x(*x);
                let right = frame.x(x + width);
                let low = frame.y(*base);
                *base += value.unwrap_or(0.0);
                let high = frame.y(*base);
                top.push(format!("{left:.1} {high:.1}L{right:.1} {high:.1}"));
                bottom.push(format!("{right:.1} {low:.1}L{left:.1} {low:.1}"));
            }
            bottom.reverse();
            let points = [top, bottom].concat().join("L");
            format!("<path class=\"area {class}\" d=\"M{points}Z\"/>")
        };
        self.lines.iter().map(area).collect()
    }

    /// Invisible columns that show the figures as tooltips.
    fn tooltips(&self, frame: &PlotArea) -> String {
        let Some((.., last)) = self.lines.last() else { return String::new() };
        let same =
            |(class, _, points): &&Series<&str>| *class != "before" && points.len() == last.len();
        let lines: Vec<_> = self.lines.iter().filter(same).collect();
        let column = |(at, (x, width, _)): (usize, &Point)| {
            let values = lines.iter().map(|(_, name, points)| {
                let value = points[at]
                    .2
                    .map_or("unknown".into(), |value| format_axis_value(value, self.scale));
                format!("{name} {value}").trim().to_owned()
            });
            let values = values.collect::<Vec<_>>().join(", ");
            let (position, width) = match self.axis {
                Axis::Time(..) => (format!("{x:.0} s"), frame.x(x + width) - frame.x(*x)),
                Axis::Sizes(..) => {
                    (format_axis_value(x.exp2(), Scale::Bytes), (RIGHT - LEFT) / last.len() as f64)
                }
                Axis::Nines(_) => {
                    let percentile = 100.0 * (1.0 - 10_f64.powf(-x));
                    (format!("{percentile:.3} %"), (RIGHT - LEFT) / last.len() as f64)
                }
            };
            let left = frame.x(*x).min(RIGHT - width);
            let height = frame.base() - TOP;
            rect("told", (left, TOP), (width.max(1.5), height), &format!("{position}: {values}"))
        };
        last.iter().enumerate().map(column).collect()
    }
}

/// Draws the faults. Returns the shaded durations, which go behind everything else, and the
/// numbered lines.
fn draw_marks(marks: &[FaultMark], frame: &PlotArea) -> (String, String) {
    let mut shading = String::new();
    let mut lines = String::new();
    let mut next_free_x = f64::NEG_INFINITY;
    for (mark, number) in marks.iter().zip(1_usize..) {
        let x = frame.x(mark.at_ms as f64 / 1e3);
        if let Some(until_ms) = mark.until_ms {
            let width = (frame.x(until_ms as f64 / 1e3) - x).max(1.5);
            shading += &rect("lasts", (x, TOP), (width, frame.base() - TOP), "");
        }
        // Badges are placed side by side when their lines are close.
        let badge = x.max(next_free_x).min(RIGHT - BADGE_RADIUS);
        next_free_x = badge + 2.0 * BADGE_RADIUS + 1.0;
        lines += &format!(
            "<g><title>{}</title>{}<circle class=\"badge\" cx=\"{badge:.1}\" cy=\"{:.1}\" \
             r=\"{BADGE_RADIUS}\"/><g class=\"number\">{}</g></g>",
            escape(&format!("{number}: {}", mark.what)),
            stroke("fault", (x, TOP), (x, frame.base())),
            TOP - 10.0,
            label((badge, TOP - 6.0), "middle", &number.to_string()),
        );
    }
    (shading, lines)
}

/// One segment of a stacked bar: CSS class, name, value and formatted value.
pub(super) type BarSegment = (&'static str, &'static str, f64, String);

/// Renders stacked bars on one scale. Each bar has a name, segments and a formatted total.
pub(super) fn stacked_bars(
    title: &'static str,
    keys: &[(&str, &str)],
    bars: &[(&str, Vec<BarSegment>, String)],
) -> String {
    let sum = |parts: &[BarSegment]| parts.iter().map(|part| part.2).sum::<f64>();
    let longest = bars.iter().map(|(_, parts, _)| sum(parts)).fold(f64::MIN_POSITIVE, f64::max);
    let height = BAR_STEP * bars.len() as f64;
    let name = format!("chart-{}", anchor_id(title));
    let mut svg = open_svg(&name, height, title, "The table below has all figures.")
        + &stroke("rule", (BAR_LEFT, 0.0), (BAR_LEFT, height));
    for (number, (name, parts, total_label)) in bars.iter().enumerate() {
        let y = BAR_STEP * number as f64 + (BAR_STEP - BAR) / 2.0;
        let middle = y + BAR / 2.0 + 4.0;
        svg += &label((BAR_LEFT - 10.0, middle), "end", name);
        let mut x = BAR_LEFT;
        for (class, name, value, shown) in parts {
            let width = (WIDTH - BAR_LEFT - BAR_RIGHT) * value / longest;
            svg +=
                &rect(&format!("area {class}"), (x, y), (width, BAR), &format!("{name}: {shown}"));
            if width >= LABEL_WIDTH_MIN {
                let text = label((x + width / 2.0, middle), "middle", shown);
                svg += &format!("<g class=\"inside\">{text}</g>");
            }
            x += width;
        }
        svg += &label((x + 8.0, middle), "start", total_label);
    }
    figure(title, keys, true, &(svg + "</svg>"))
}

/// Wraps a chart in a figure with a title and a legend.
fn figure(title: &str, keys: &[(&str, &str)], filled: bool, body: &str) -> String {
    let key = |(class, name): &(&str, &str)| {
        let sample = if filled {
            format!("<rect class=\"area {class}\" width=\"40\" height=\"12\"/>")
        } else {
            format!("<polyline class=\"line {class}\" points=\"0,6 40,6\"/>")
        };
        format!(
            "<li><svg class=\"key\" viewBox=\"0 0 40 12\" aria-hidden=\"true\">{sample}</svg>{name}</li>"
        )
    };
    let keys: String = keys.iter().map(key).collect();
    let keys = if keys.is_empty() { keys } else { format!("<ul class=\"keys\">{keys}</ul>") };
    // On a narrow screen the chart scrolls, because scaling would make its text too small.
    format!(
        "<figure><figcaption><h3>{title}</h3>{keys}</figcaption>\n<div class=\"chart\" role=\"region\" \
         tabindex=\"0\" aria-label=\"{title}\">{body}</div></figure>\n"
    )
}

/// Renders a table of bars. Screen readers skip the bars and read the figures next to them.
pub(super) fn bars(title: &str, bars: &[Bar]) -> String {
    if bars.is_empty() {
        return String::new();
    }
    let group = |group: &[Bar]| {
        let longest = group.iter().map(|bar| bar.value).fold(f64::MIN_POSITIVE, f64::max);
        let row = |bar: &Bar| {
            format!(
                "<tr><th scope=\"row\">{}</th><td>{}</td><td class=\"track\" aria-hidden=\"true\"><span \
                 class=\"bar {}\" style=\"width:{:.1}%\"></span></td></tr>\n",
                escape(&bar.name),
                escape(&bar.shown),
                if bar.own { "own" } else { "other" },
                100.0 * bar.value / longest
            )
        };
        let name = group.first().map_or(String::new(), |bar| escape(&bar.group));
        let rows: String = group.iter().map(row).collect();
        format!("<tr class=\"group\"><th scope=\"rowgroup\" colspan=\"3\">{name}</th></tr>{rows}")
    };
    let groups: String = bars.chunk_by(|one, next| one.group == next.group).map(group).collect();
    let title = escape(title);
    format!("<table class=\"bars\" aria-label=\"{title}\"><tbody>{groups}</tbody></table>")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_lines_and_their_durations_are_shaded() {
        let mark =
            |until_ms| FaultMark { at_ms: 500, until_ms, what: "<it>".to_owned(), done: true };
        let marks = [mark(None), mark(Some(900))];
        let points = vec![(0.0, 1.0, Some(3.0)), (1.0, 1.0, Some(5.0))];
        let chart = SeriesChart {
            title: "title",
            axis: Axis::Time(2.0, &marks),
            scale: Scale::Number,
            lines: vec![("peer", "peer", points.clone()), ("disk", "disk", points)],
            empty_text: "none",
        };
        let svg = chart.figure();
        assert_eq!(svg.matches("class=\"lasts\"").count(), 1);
        assert_eq!(svg.matches("class=\"fault\"").count(), 2);
        assert!(svg.contains("2: &lt;it&gt;") && !svg.contains("<it>"), "{svg}");
        assert!(svg.contains("From 3 to 10.") && svg.contains("1 s: peer 5, disk 5"), "{svg}");
        assert!(SeriesChart { lines: Vec::new(), ..chart }.figure().contains(">none<"));
    }
}
