// What happened a second between two reports.

export const TIERS = ["memory", "disk", "peer", "origin", "pass"];
const FLOWS = ["response_bytes", "origin_bytes", "peer_bytes_in", "peer_bytes_out",
  "server_errors", "origin_errors", "stale_responses", "own_responses"];

export const sum = (counts) => counts.reduce((all, one) => all + one, 0);

const siteRequests = (report) => sum((report.sites ?? []).map((site) => site.total.requests));

/** All requests. Only sites count Shoal's own responses, but earlier versions report no sites. */
export const countRequests = (report) => Math.max(siteRequests(report), sum(Object.values(report.totals.hits)));

/** Of each member, by its id, and altogether; null without a former report to compare with. */
export function rates(report, before) {
  const seconds = before ? (report.at_ms - before.at_ms) / 1000 : 0;
  if (!(seconds > 0)) return null;
  const former = new Map(before.members.map((member) => [member.node_id, member]));
  const members = new Map();
  for (const member of report.members) {
    const then = former.get(member.node_id);
    if (member.hits && then?.hits) members.set(member.node_id, between(then, member, seconds));
  }
  const all = [...members.values()];
  const total = { waits: together(all.map((one) => one.waits)) };
  for (const key of ["requests", ...TIERS, ...FLOWS]) total[key] = sum(all.map((one) => one[key]));
  return { members, total };
}

function between(then, now, seconds) {
  // Who counts from zero since it started again has no rate now.
  const grown = (from, to) => (to < from ? 0 : (to - from) / seconds);
  const one = {};
  for (const tier of TIERS) one[tier] = grown(then.hits[tier], now.hits[tier]);
  for (const key of FLOWS) one[key] = grown(then[key] ?? 0, now[key] ?? 0);
  one.requests = sum(TIERS.map((tier) => one[tier])) + one.own_responses;
  const [from, to] = [then.first_byte, now.first_byte];
  const same = from && to && from.counts.length === to.counts.length;
  const counts = same ? to.counts.map((count, at) => count - from.counts[at]) : [];
  one.waits = { below_ms: to?.below_ms ?? [], counts: counts.some((count) => count < 0) ? [] : counts };
  return one;
}

/** Several histograms as one. Members of another version may count in other steps: they are left out. */
export function together(all) {
  const counted = all.filter((one) => one.counts.length);
  const below_ms = counted[0]?.below_ms ?? [];
  const alike = counted.filter((one) => `${one.below_ms}` === `${below_ms}`);
  const counts = alike.reduce((to, one) => one.counts.map((count, at) => count + (to[at] ?? 0)), []);
  return { below_ms, counts };
}

/** The milliseconds that `share` of all waited at most; null when nobody did. */
export function percentile({ below_ms, counts }, share) {
  let left = share * sum(counts);
  if (!(left > 0)) return null;
  for (const [at, count] of counts.entries()) {
    const [floor, top] = [below_ms[at - 1] ?? 0, below_ms[at]];
    if (top === undefined) return floor;
    if (left <= count) return floor + ((top - floor) * left) / count;
    left -= count;
  }
  return below_ms.at(-1);
}
