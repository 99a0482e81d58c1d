// The members: the verdict on the cluster's health, the tier as a table, the nodes as another.

import { fill, tag } from "./dom.js";
import { percentile } from "./rates.js";
import { bytes, flow, rate, time, whole } from "./units.js";

/** Most findings that are shown; more are counted. */
const FINDINGS_MAX = 8;
/** The class of each level of a finding. */
const LEVEL_KINDS = { info: "info", warning: "warn", critical: "bad" };

/** How a member stands, in a word, and the class that says how bad that is. */
function state(member) {
  if (member.disconnected) return ["disconnected", "bad"];
  if (member.state !== "up") return member.reachable ? ["joining", "warn"] : ["down", "bad"];
  if (!member.reachable) return ["silent", "warn"];
  return member.draining ? ["draining", "warn"] : ["up", "good"];
}

export const percent = (part, all) => `${Math.round((100 * part) / all)} %`;

const versionsOf = (report) => [...new Set(report.members.map((member) => member.version).filter(Boolean))];

/** Which versions run. */
export function versions(report) {
  const all = versionsOf(report).sort((a, b) => a.localeCompare(b, "en", { numeric: true }));
  return `${all.length > 1 ? "versions" : "version"} ${all.join(" and ") || "unknown"}`;
}

/** Where a member is and what it runs; columns that would say the same everywhere are not shown. */
function whereabouts(report) {
  const zones = report.members.some((member) => member.zone);
  const several = versionsOf(report).length > 1;
  document.querySelector("main").classList.toggle("one-version", !several);
  document.querySelector("main").classList.toggle("no-zones", !zones);
  return (member) => [cell(member.zone || "–", "zone"), cell(member.version || "–", "version")];
}

const cell = (text, kind) => tag("td", { class: kind }, text);
const number = (text) => cell(text ?? "–", "number");
const name = (member) => tag("th", { scope: "row" }, member.name);

function standing(member, report) {
  if (report.leader === member.name) return "leader";
  return member.voter ? "voter" : "learner";
}

/** Capitalises a sentence, unless it begins with a member's name. */
export function capitalise(text, report) {
  const [first] = text.split(/[ ,]/);
  return report.members.some((member) => member.name === first) ? text : text[0].toUpperCase() + text.slice(1);
}

/** The findings of the report's verdict, the worst first: [class, sentence]. */
export function troubles(report) {
  // During an upgrade, an older member may answer this page.
  const outdated = { level: "warning", message: "this member runs an earlier release", remedy: "reload the page" };
  const findings = [...report.health?.findings ?? [outdated]];
  // Such a report has no verdict, but a missing leader is an alarm in any report.
  if (!report.leader && !findings.some(({ code }) => code === "no_quorum")) {
    findings.unshift({ level: "critical", message: "no quorum: no leader is known" });
  }
  const omitted = findings.splice(FINDINGS_MAX);
  if (omitted.length) findings.push({ level: omitted[0].level, message: `\`shoal status\` lists ${omitted.length} more` });
  return findings.map(({ level, message, remedy }) =>
    [LEVEL_KINDS[level], capitalise(remedy ? `${message}; ${remedy}` : message, report)]);
}

/** The tier in a few words. */
export function tier(report) {
  const voters = report.members.filter((member) => member.voter);
  const up = voters.filter((member) => member.reachable).length;
  const mode = report.mode ? `, mode ${report.mode.name}` : "";
  return `${up} of ${voters.length} voters up, leader ${report.leader ?? "unknown"}${mode}`;
}

/** The tier's table. */
export function showTier(place, report) {
  const members = report.members.filter((member) => member.voter || member.role === "super");
  const last = whereabouts(report);
  fill(place, ...members.map((member) => {
    const [word, kind] = state(member);
    const behind = member.applied_position == null ? null
      : whole(Math.max(0, report.applied_position - member.applied_position));
    return tag("tr", {}, name(member), cell(word, `state ${kind}`), cell(standing(member, report)),
      number(behind), ...last(member));
  }));
}

function cached(member) {
  if (member.cached_bytes == null) return number(null);
  const most = Math.max(1, member.budget_bytes ?? 1);
  const label = `${percent(member.cached_bytes, most)} of ${bytes(most)}`;
  return tag("td", { class: "number" },
    tag("meter", { max: most, value: member.cached_bytes, "aria-label": label, title: label }),
    bytes(member.cached_bytes));
}

/** What the table of nodes can be ordered by: a figure of a member and of what it does now. */
const ORDERS = {
  cached: (member) => member.cached_bytes,
  requests: (_, now) => now?.requests,
  wait: (_, now) => now && percentile(now.waits, 0.99),
  clients: (_, now) => now?.response_bytes,
  origins: (_, now) => now?.origin_bytes,
  peersIn: (_, now) => now?.peer_bytes_in,
  peersOut: (_, now) => now?.peer_bytes_out,
};

/** The nodes' table; `order` names one of the orders, or nothing for names. */
export function showNodes(place, report, now, order) {
  const nodes = report.members.filter((member) => member.role === "node" || member.auto);
  const by = ORDERS[order];
  if (by) {
    const of = (member) => by(member, now?.members.get(member.node_id)) ?? -1;
    nodes.sort((left, right) => of(right) - of(left));
  }
  const last = whereabouts(report);
  const rows = nodes.map((member) => {
    const [word, kind] = state(member);
    const own = now?.members.get(member.node_id);
    return tag("tr", {}, name(member), cell(word, `state ${kind}`), cached(member),
      number(own && rate(own.requests)), number(own && time(percentile(own.waits, 0.99))),
      number(own && flow(own.response_bytes)), number(own && flow(own.origin_bytes)),
      number(own && flow(own.peer_bytes_in)), number(own && flow(own.peer_bytes_out)),
      ...last(member));
  });
  const none = tag("tr", {}, tag("td", { colspan: 11, class: "soft" }, "no nodes: requests cannot be served"));
  fill(place, ...(rows.length ? rows : [none]));
}
