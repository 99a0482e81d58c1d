// The sites: their last minute, and their regions.

import { fill, tag } from "./dom.js";
import { share, whole } from "./units.js";

/** Most rows, most reasons in a row, and most names of a reason. */
const [ROWS_MAX, REASONS_MAX, NAMES_MAX] = [50, 3, 2];
const ORIGIN_KINDS = { idle: "soft", waiting: "warn", ok: "good", failing: "bad" };

export const describeOrigin = (state) => (state ? tag("span", { class: `state ${ORIGIN_KINDS[state]}` }, state) : "–");

const listTop = (counts, most) => Object.entries(counts).sort((left, right) => right[1] - left[1]).slice(0, most);

/** A reason that only splits copies has no count of its own, and takes that of its most frequent name. */
function describeUncached(counts, names = {}) {
  const named = Object.entries(names).flatMap(([reason, all]) => listTop(all, 1).map(([, count]) => [reason, count]));
  const describe = ([reason, count]) => {
    const top = listTop(names[reason] ?? {}, NAMES_MAX).map(([name]) => name).join(", ");
    return `${reason.replaceAll("_", " ")} (${whole(count)}${top && `: ${top}`})`;
  };
  return listTop({ ...Object.fromEntries(named), ...counts }, REASONS_MAX).map(describe).join(", ") || "–";
}

/** The table of sites, in the report's order. */
export function showSites(place, sites) {
  const number = (text, kind = "") => tag("td", { class: `number ${kind}` }, text);
  const errors = (count, kind) => number(whole(count), count ? kind : "");
  const note = (text) => tag("tr", {}, tag("td", { colspan: 9, class: "soft" }, text));
  const rows = sites.slice(0, ROWS_MAX).map(({ name, origin_state: state, last_minute: minute, uncached, costly_names: names }) =>
    tag("tr", {}, tag("th", { scope: "row" }, name), tag("td", {}, describeOrigin(state)),
      number(whole(minute.requests)), errors(minute.server_errors, "bad"), number(whole(minute.stale_responses)),
      errors(minute.origin_errors, "warn"), number(share(minute.request_offload_percent)),
      number(share(minute.byte_offload_percent)), tag("td", { class: "reasons" }, describeUncached(uncached, names))));
  if (sites.length > ROWS_MAX) rows.push(note(`${ROWS_MAX} of ${whole(sites.length)} sites; shoal ls lists all`));
  fill(place, ...(rows.length ? rows : [note("no node reports traffic")]));
}

/** The table of the clusters that follow this one's purges, and of those that it follows. */
export function showRegions(section, place, { regions = [], parents = [] }) {
  const row = (name, site, state, isCurrent, behind, pending) =>
    tag("tr", {}, tag("th", { scope: "row" }, name), tag("td", {}, site),
      tag("td", {}, tag("span", { class: `state ${isCurrent ? "good" : "warn"}` }, state)),
      tag("td", { class: "number" }, `${whole(behind)} s`), tag("td", { class: "number" }, pending));
  section.hidden = regions.length + parents.length === 0;
  fill(place, ...parents.map((it) => row("(parent)", it.site, it.problem ?? "followed", !it.problem, it.behind_s, "–")),
    ...regions.map((it) => row(it.name, it.site, it.state, it.state === "current", it.behind_s, whole(it.pending))));
}
