// Charts over the last minutes, drawn as SVG in the size at which they are seen.

import { fill, shape, tag } from "./dom.js";

const HEIGHT = 180;
const [LEFT, RIGHT, TOP, BOTTOM] = [64, 4, 8, 20];
/** How far back charts go, in seconds: the shortest that holds what is known. */
export const SPANS_S = [60, 120, 300];

/** The next round number at or above `value`. */
function ceiling(value, base) {
  if (!(value > 0)) return 1;
  let unit = 1;
  while (unit * base <= value) unit *= base;
  while (unit > value) unit /= base;
  const steps = base === 1024 ? [1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 1024] : [1, 2, 4, 6, 8, 10];
  return unit * steps.find((step) => unit * step >= value * 0.999);
}

/**
 * Draws `series` ({label, kind, values}, `kind` a class that has its colour) over the moments `times`
 * (milliseconds): stacked, or as lines. `format` writes a value, `base` is 1024 for bytes, `least` is
 * the lowest top of the scale, `empty` is shown if all values are zero.
 */
export function chart(place, times, series, { stacked, format, base, least = 0, empty = "nothing yet" }) {
  const count = times.length;
  const now = times.at(-1) ?? 0;
  const known = (now - (times[0] ?? now)) / 1000;
  const span = SPANS_S.find((seconds) => known <= seconds) ?? SPANS_S.at(-1);
  const [from, width] = [now - span * 1000, Math.max(220, place.clientWidth)];
  const tops = times.map((_, at) => {
    const here = series.map((one) => one.values[at] ?? 0);
    return stacked ? here.reduce((all, one) => all + one, 0) : Math.max(...here);
  });
  const most = Math.max(0, ...tops);
  const top = Math.max(ceiling(most, base), least);
  const x = (at) => (LEFT + ((width - LEFT - RIGHT) * (times[at] - from)) / (span * 1000)).toFixed(1);
  const y = (value) => (TOP + (HEIGHT - BOTTOM - TOP) * (1 - value / top)).toFixed(1);
  const latest = series.map((one) => (count ? format(one.values.at(-1)) : "–"));
  const said = series.map((one, at) => `${one.label} ${latest[at]}`).join(", ");
  const label = most > 0 ? `now: ${said}` : "no data in this period";
  const svg = shape("svg", { viewBox: `0 0 ${width} ${HEIGHT}`, role: "img", "aria-label": label });
  for (const part of most > 0 ? [0, 0.5, 1] : [0]) {
    const level = y(top * part);
    svg.append(
      shape("line", { class: "rule", x1: LEFT, x2: width - RIGHT, y1: level, y2: level }),
      shape("text", { x: LEFT - 8, y: Number(level) + 4, class: "end" }, part ? format(top * part) : "0"),
    );
  }
  if (most > 0) svg.append(...paths(series, { stacked, x, y }));
  else svg.append(shape("text", { x: (LEFT + width) / 2, y: HEIGHT / 2, class: "middle" }, empty));
  const ago = span < 120 ? `${span} s ago` : `${span / 60} min ago`;
  svg.append(shape("text", { x: LEFT, y: HEIGHT - 4 }, ago),
    shape("text", { x: width - RIGHT, y: HEIGHT - 4, class: "end" }, "now"));
  const items = series.map((one, at) =>
    tag("li", { class: one.kind }, tag("span", {}, one.label), tag("b", {}, latest[at])));
  fill(place, svg, tag("ul", { class: "legend" }, ...items));
}

function paths(series, { stacked, x, y }) {
  const floor = series[0].values.map(() => 0);
  return series.map(({ kind, values, filled }) => {
    let pen = "M";
    const path = [];
    for (const [at, value] of values.entries()) {
      if (value == null) { pen = "M"; continue; }
      path.push(`${pen}${x(at)} ${y((stacked ? floor[at] : 0) + value)}`);
      pen = "L";
    }
    if (stacked || filled) {
      for (let at = values.length - 1; at >= 0; at -= 1) path.push(`L${x(at)} ${y(floor[at])}`);
      path.push("Z");
    }
    if (stacked) for (const [at, value] of values.entries()) floor[at] += value;
    return shape("path", { class: `${stacked || filled ? "area" : "line"} ${kind}`, d: path.join("") });
  });
}
