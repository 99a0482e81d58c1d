// The status page: asks this member for the cluster's figures, again and again, and shows them with
// rates made from the differences between two answers.

import { SPANS_S, chart } from "./charts.js";
import { describePins, watchContent } from "./content.js";
import { fill, tag } from "./dom.js";
import { watchHistory } from "./history.js";
import { capitalise, percent, showNodes, showTier, tier, troubles, versions } from "./members.js";
import { TIERS, countRequests, percentile, rates, sum, together } from "./rates.js";
import { showRegions, showSites } from "./sites.js";
import { watchSwarm } from "./swarm.js";
import { bytes, flow, rate, share, time, whole } from "./units.js";

const ASK_EVERY_MS = 2000;
const ASK_DEADLINE_MS = 8000;

const byId = (id) => document.getElementById(id);
const history = [];
let before = null;
let latest = null;
let order = null;
let paused = false;
let next = 0;
let answeredAt = 0;

function say(place, text, kind = "") {
  if (place.className !== kind) place.className = kind;
  fill(place, text);
}

function showHealth(report) {
  const found = troubles(report);
  const lines = found.length ? found : [["good", capitalise(report.health.summary, report)]];
  fill(byId("health"), ...lines.map(([kind, text]) => tag("p", { class: `state ${kind}` }, text)));
  fill(byId("tier"), tier(report) + describePins(report.pins));
  const bad = found.some(([kind]) => kind !== "info");
  document.title = `${bad ? "(!) " : ""}Shoal: ${report.cluster_id}`;
}

function tile(name, value, more) {
  return tag("div", {}, tag("dt", {}, name), tag("dd", {}, value, tag("small", {}, more)));
}

function showTiles(report, now) {
  const { totals, members } = report;
  const total = now?.total ?? history.at(-1)?.total ?? { requests: 0, response_bytes: 0, origin_bytes: 0 };
  const budget = sum(members.map((member) => member.budget_bytes ?? 0));
  // A share of two seconds would jump about.
  const minute = history.filter((one) => one.at > report.at_ms - 60_000).map((one) => one.total);
  const waits = together(minute.map((one) => one.waits));
  const offload = (name, lately, all) => tile(`Offload of ${name}`, share(lately), `last minute\n${share(all)} in total`);
  // Without any node's figures, the sums are missing, not zero.
  const isKnown = members.some((member) => member.hits);
  const counted = (name, value, more) => (isKnown ? tile(name, value, more) : tile(name, "–", "no node answers"));
  fill(byId("tiles"),
    offload("requests", totals.last_minute?.request_offload_percent, totals.request_offload_percent),
    offload("bytes", totals.last_minute?.byte_offload_percent, totals.offload_percent),
    tile("First byte, last minute", time(percentile(waits, 0.5)), `p99 ${time(percentile(waits, 0.99))}`),
    counted("Requests", `${rate(total.requests)}/s`, `${whole(countRequests(report))} in total`),
    counted("To clients", flow(total.response_bytes), `${bytes(totals.response_bytes)} in total`),
    counted("From origins", flow(total.origin_bytes), `${bytes(totals.origin_bytes)} in total`),
    counted("Cached", bytes(totals.cached_bytes), budget ? `${percent(totals.cached_bytes, budget)} of ${bytes(budget)}` : "no nodes"));
  const edge = members.find((member) => member.edge_address && member.state === "up");
  byId("first").hidden = !edge || !isKnown || report.sites?.length > 0 || sum(Object.values(totals.hits)) > 0;
  if (edge) fill(byId("first-command"), `curl -i http://${edge.edge_address}/`);
}

function showTraffic() {
  const times = history.map((one) => one.at);
  const of = (key) => history.map((one) => one.total[key]);
  const waits = (part) => history.map((one) => percentile(one.total.waits, part));
  chart(byId("requests"), times, TIERS.map((tier) => ({ label: tier, kind: tier, values: of(tier) })),
    { stacked: true, format: rate, base: 10 });
  chart(byId("bytes"), times, [
    { label: "to clients", kind: "memory", values: of("response_bytes") },
    { label: "from peers", kind: "peer", values: of("peer_bytes_in") },
    { label: "from origins", kind: "origin", values: of("origin_bytes"), filled: true },
  ], { format: flow, base: 1024 });
  chart(byId("waits"), times, [
    { label: "p99", kind: "origin", values: waits(0.99) },
    { label: "p50", kind: "memory", values: waits(0.5) },
  ], { format: time, base: 10, least: 1 });
  chart(byId("errors"), times, [
    { label: "5xx to clients", kind: "failed", values: of("server_errors"), filled: true },
    { label: "origin errors", kind: "origin", values: of("origin_errors") },
    { label: "stale", kind: "peer", values: of("stale_responses") },
  ], { format: rate, base: 10, empty: "none" });
}

function showDrains(report) {
  const leaving = report.members.filter((member) => member.drain && member.drain.state !== "serving");
  byId("drains").hidden = leaving.length === 0;
  fill(byId("drain-list"), ...leaving.map(({ name, drain }) => {
    const max = Math.max(1, drain.handed_off + drain.objects_left);
    const value = drain.state === "drained" ? max : drain.handed_off;
    const word = drain.stalled ? "stalled" : drain.state;
    const more = `${whole(drain.objects_left)} objects left, ${whole(drain.handed_off)} handed off `
      + `(${bytes(drain.handed_off_bytes)}): ${drain.why}`;
    return tag("li", {}, tag("b", {}, name), tag("progress", { max, value, "aria-label": `${name}: ${word}` }),
      tag("span", { class: drain.stalled ? "bad" : "" }, word), tag("span", { class: "soft" }, more));
  }));
}

function showEvents(report) {
  const kinds = { warn: "warn", error: "bad" };
  const today = new Date().toDateString();
  const lines = report.events.map((event) => {
    const moment = new Date(event.at_ms);
    const day = moment.toDateString() === today ? "" : `${moment.toLocaleDateString()} `;
    const level = event.level === "info" ? "" : `${event.level}: `;
    const times = event.times > 1 ? ` (${event.times} times)` : "";
    return tag("li", {},
      tag("time", { datetime: moment.toISOString() }, day + moment.toLocaleTimeString()),
      tag("span", { class: "soft" }, event.member),
      tag("span", { class: kinds[event.level] }, level + event.text + times));
  });
  fill(byId("events"), ...(lines.length ? lines : [tag("li", { class: "soft" }, "nothing yet")]));
}

function show(report) {
  const now = rates(report, before);
  if (now) {
    history.push({ at: report.at_ms, total: now.total });
    while (history[0].at < report.at_ms - SPANS_S.at(-1) * 1000) history.shift();
  }
  // A clock that was set back begins anew; the same answer again changes nothing.
  if (report.at_ms !== before?.at_ms) before = report;
  latest = { report, now: now ?? latest?.now ?? null };
  fill(byId("cluster"), `${report.cluster_id}, ${versions(report)}`);
  showHealth(report);
  showTiles(report, latest.now);
  showTraffic();
  showSites(byId("site-rows"), report.sites ?? []);
  showRegions(byId("regions"), byId("region-rows"), report);
  showDrains(report);
  showTier(byId("tier-rows"), report);
  showNodes(byId("node-rows"), report, latest.now, order);
  showEvents(report);
}

/** The figures of the minutes before the page was opened. */
async function remember() {
  const answer = await fetch("/cluster/history", { signal: AbortSignal.timeout(ASK_DEADLINE_MS) });
  if (!answer.ok) return;
  const moments = await answer.json();
  for (const [at, moment] of moments.entries()) {
    const then = rates(moment, moments[at - 1]);
    if (then) history.push({ at: moment.at_ms, total: then.total });
  }
}

async function ask() {
  if (paused) return;
  const connection = byId("connection");
  try {
    const answer = await fetch("/cluster", { signal: AbortSignal.timeout(ASK_DEADLINE_MS) });
    if (!answer.ok) throw new Error(`it answers ${answer.status}`);
    const report = await answer.json();
    if (paused) return;
    show(report);
    answeredAt = Date.now();
    say(connection, "live", "state good");
    document.querySelector("main").classList.remove("old");
  } catch {
    if (paused) return;
    const since = answeredAt ? `since ${new Date(answeredAt).toLocaleTimeString()}: figures are stale` : "yet";
    say(connection, `this member has not answered ${since}`, "state bad");
    document.querySelector("main").classList.add("old");
  }
  clearTimeout(next);
  next = setTimeout(ask, ASK_EVERY_MS);
}

byId("pause").addEventListener("click", () => {
  paused = !paused;
  byId("pause").textContent = paused ? "Go on" : "Pause";
  if (paused) say(byId("connection"), "paused", "state warn");
  else ask();
});

byId("node-head").addEventListener("click", ({ target }) => {
  const button = target.closest("button");
  if (!button) return;
  order = button.value || null;
  for (const other of byId("node-head").querySelectorAll("button")) {
    const sorted = other.value ? "descending" : "ascending";
    if (other === button) other.parentElement.setAttribute("aria-sort", sorted);
    else other.parentElement.removeAttribute("aria-sort");
  }
  if (latest) showNodes(byId("node-rows"), latest.report, latest.now, order);
});

new ResizeObserver(showTraffic).observe(byId("charts"));
watchContent(byId("content-form"), byId("content-state"), byId("content"));
watchHistory(byId("history-form"), byId("history-state"), byId("history"));
watchSwarm(byId("swarm-form"), byId("swarm-state"), byId("swarm"));
// Members of an older version have no history; the page then begins with what happens now.
remember().catch(() => {}).then(ask);
