"""PURE. The dashboards as one self-contained page, drawn from what their queries gave: to be
looked at where there is no Grafana, in light and in dark (`#dark,overview` shows one board)."""

import html
import math
import time

COLOURS = ["#3778c2", "#e07b39", "#3a9a5b", "#b54fb0", "#c9a227", "#d64550", "#3aa6a6", "#7a6ccf",
           "#8a8f3c", "#9c6b4e"]
WIDTH, HEIGHT = 560, 170
LEFT, BOTTOM, TOP = 58, 20, 8
LEGENDS_MAX = 12
# A stat has no data if its last value lies before this share of the run.
CURRENT_FROM = 0.97

HEAD = """<!doctype html><html lang="en"><meta charset="utf-8"><title>Shoal's dashboards</title>
<style>
:root { --bg: #f4f5f5; --card: #fff; --ink: #24292e; --dim: #6a737d; --line: #dfe3e8; }
[data-theme=dark] { --bg: #111217; --card: #181b1f; --ink: #d8d9da; --dim: #8e9297;
  --line: #2c3235; }
body { background: var(--bg); color: var(--ink); font: 13px/1.4 system-ui, sans-serif;
  margin: 0 auto; max-width: 1360px; padding: 12px; }
h1 { font-size: 20px; margin: 18px 0 4px; } h2 { font-size: 15px; margin: 14px 0 6px; }
.grid { display: grid; gap: 8px; grid-template-columns: repeat(24, 1fr); }
.card { background: var(--card); border: 1px solid var(--line); border-radius: 4px;
  padding: 8px 10px; overflow: hidden; }
.card h3 { font-size: 13px; margin: 0; } .about { color: var(--dim); font-size: 11px; }
.stat { font-size: 30px; font-weight: 600; }
.empty { color: #d64550; font-weight: 600; padding: 20px; text-align: center; }
.legend { color: var(--dim); font-size: 11px; } .legend span { margin-right: 10px; }
svg { display: block; width: 100%; } text { fill: var(--dim); font-size: 10px; }
.axis { stroke: var(--line); stroke-width: 1; }
</style>"""

TAIL = """<script>
const [theme, board] = location.hash.slice(1).split(",");
const dark = matchMedia("(prefers-color-scheme: dark)").matches;
document.documentElement.dataset.theme = theme || (dark ? "dark" : "light");
if (board) for (const one of document.querySelectorAll("section"))
  one.hidden = one.id !== board;
</script></html>"""


def scaled(value, base, units):
    for unit in units[:-1]:
        if abs(value) < base:
            return f"{value:.3g} {unit}".strip()
        value /= base
    return f"{value:.3g} {units[-1]}".strip()


def told(value, unit):
    """A value as Grafana would say it."""
    if unit == "percentunit":
        return f"{value * 100:.3g} %"
    if unit in ("bytes", "binBps"):
        units = ["B", "KiB", "MiB", "GiB", "TiB"]
        per = "/s" if unit == "binBps" else ""
        return scaled(value, 1024, units) + per
    if unit == "s" and value and abs(value) < 1:
        return f"{value * 1000:.3g} ms" if abs(value) >= 0.001 else f"{value * 1e6:.3g} µs"
    if unit == "s":
        return f"{value:.3g} s"
    if unit == "bool":
        return "Yes" if value else "No"
    said = scaled(value, 1000, ["", "K", "M", "G"])
    return f"{said} {unit}/s".replace("reqps/s", "req/s").replace("ops/s", "ops/s") \
        if unit in ("reqps", "ops") else said


def legend(target, labels):
    text = target["legendFormat"]
    if text == "__auto":
        return ", ".join(f"{k}={v}" for k, v in labels.items()) or target["expr"][:30]
    for name, value in labels.items():
        text = text.replace("{{" + name + "}}", value)
    return text


def lines_of(panel, answers):
    """`(legend, {time: value})`, stacked where the panel is."""
    lines = [(legend(target, one["metric"]),
              {float(at): float(value) for at, value in one["values"] if value != "NaN"})
             for target, series in answers for one in series]
    custom = panel["fieldConfig"]["defaults"].get("custom", {})
    if custom.get("stacking", {}).get("mode") == "normal":
        below = {}
        for _, values in lines:
            for at in values:
                values[at] += below.get(at, 0)
                below[at] = values[at]
    return lines


def nice(top, unit):
    if top <= 0 or math.isinf(top):
        return 1.0
    if unit in ("bytes", "binBps"):
        return 2.0 ** math.ceil(math.log2(top))
    power = 10 ** math.floor(math.log10(top))
    return next(step * power for step in (1, 2, 2.5, 5, 10) if step * power >= top)


def path(values, begin, span, top, width=WIDTH, left=LEFT):
    def point(at, value):
        x = left + (at - begin) / span * (width - left)
        y = TOP + (1 - min(value / top, 1)) * (HEIGHT - TOP - BOTTOM)
        return f"{x:.1f} {max(y, TOP):.1f}"
    steps = sorted(values)
    gap = 3 * min((b - a for a, b in zip(steps, steps[1:])), default=1)
    drawn, last = "", None
    for at in steps:
        drawn += ("L" if last is not None and at - last <= gap else "M") + point(at, values[at])
        last = at
    return drawn


def chart(panel, answers, begin, span):
    unit = panel["fieldConfig"]["defaults"].get("unit", "short")
    lines = lines_of(panel, answers)
    times = [at for _, values in lines for at in values]
    if not times:
        return '<div class="empty">No data</div>'
    top = nice(max(value for _, values in lines for value in values.values()), unit)
    top = panel["fieldConfig"]["defaults"].get("max", top)
    parts = [f'<svg viewBox="0 0 {WIDTH} {HEIGHT}">']
    for part in range(5):
        y = TOP + part / 4 * (HEIGHT - TOP - BOTTOM)
        parts.append(f'<line class="axis" x1="{LEFT}" x2="{WIDTH}" y1="{y}" y2="{y}"/>'
                     f'<text x="{LEFT - 4}" y="{y + 3}" text-anchor="end">'
                     f'{told(top * (1 - part / 4), unit)}</text>')
    for part in range(5):
        at = begin + span * part / 4
        x = LEFT + (WIDTH - LEFT) * part / 4
        anchor = ("start", "middle", "middle", "middle", "end")[part]
        clock = time.strftime("%H:%M:%S", time.localtime(at))
        parts.append(f'<text x="{x}" y="{HEIGHT - 5}" text-anchor="{anchor}">{clock}</text>')
    said = []
    for number, (name, values) in enumerate(lines):
        colour = COLOURS[number % len(COLOURS)]
        parts.append(f'<path fill="none" stroke="{colour}" stroke-width="1.3" '
                     f'd="{path(values, begin, span, top)}"/>')
        if number < LEGENDS_MAX:
            said.append(f'<span><b style="color:{colour}">&#9644;</b> {html.escape(name)}</span>')
    more = len(lines) - LEGENDS_MAX
    said += [f"<span>and {more} more</span>"] if more > 0 else []
    return "".join(parts) + f'</svg><div class="legend">{"".join(said)}</div>'


def stat(panel, answers, begin, span):
    defaults = panel["fieldConfig"]["defaults"]
    lines = lines_of(panel, answers)
    if not lines or max(lines[0][1], default=0) < begin + span * CURRENT_FROM:
        return '<div class="empty">No data</div>'
    values = lines[0][1]
    last = values[max(values)]
    colour = "green"
    for step in defaults.get("thresholds", {}).get("steps", []):
        if step["value"] is None or last >= step["value"]:
            colour = step["color"]
    shade = {"green": "#3a9a5b", "orange": "#e07b39", "red": "#d64550"}.get(colour, colour)
    top = nice(max(values.values()), "short")
    said = told(last, defaults.get("unit", "short"))
    return (f'<div class="stat" style="color:{shade}">{said}</div>'
            f'<svg viewBox="0 0 {WIDTH} {HEIGHT}" style="height:44px" preserveAspectRatio="none">'
            f'<path fill="none" stroke="{shade}" stroke-width="3" '
            f'd="{path(values, begin, span, top, left=0)}"/></svg>')


def render(found, begin, end):
    """The whole page, with one time axis for all."""
    parts, board_now, row_now = [HEAD], None, None
    for stem, title, row, panel, answers in found:
        if stem != board_now:
            parts.append("</div></section>" if board_now else "")
            parts.append(f'<section id="{stem}"><h1>{html.escape(title)}</h1>')
            board_now, row_now = stem, None
        if row != row_now:
            parts.append("</div>" if row_now is not None else "")
            parts.append(f'<h2>{html.escape(row)}</h2><div class="grid">')
            row_now = row
        draw = stat if panel["type"] == "stat" else chart
        about = html.escape(panel.get("description", ""))
        parts.append(f'<div class="card" style="grid-column: span {panel["gridPos"]["w"]}">'
                     f'<h3>{html.escape(panel["title"])}</h3><div class="about">{about}</div>'
                     f'{draw(panel, answers, begin, end - begin)}</div>')
    return "".join(parts) + "</div></section>" + TAIL
