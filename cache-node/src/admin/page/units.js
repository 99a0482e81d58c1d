// Figures as people read them.

const UNITS = ["B", "KiB", "MiB", "GiB", "TiB", "PiB"];

/** Bytes with three digits. */
export function bytes(count) {
  let unit = 0;
  while (count >= 1023.5 && unit < UNITS.length - 1) { count /= 1024; unit += 1; }
  const digits = unit === 0 || count >= 100 ? Math.round(count) : count.toPrecision(3);
  return `${digits} ${UNITS[unit]}`;
}

export const flow = (count) => `${bytes(count)}/s`;
export const whole = (count) => count?.toLocaleString("en") ?? "–";
export const share = (percent) => (percent == null ? "–" : `${percent.toFixed(1)} %`);

/** Something a second. */
export function rate(count) {
  if (count === 0) return "0";
  return count >= 99.95 ? whole(Math.round(count)) : count.toFixed(1);
}

/** Milliseconds; the histogram knows nothing finer than half of one. */
export function time(ms) {
  if (ms == null) return "–";
  if (ms < 0.5) return "< 0.5 ms";
  if (ms >= 1000) return `${(ms / 1000).toPrecision(2)} s`;
  return `${ms >= 10 ? Math.round(ms) : ms.toFixed(1)} ms`;
}
