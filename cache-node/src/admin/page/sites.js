// The sites: their last minute as a table.

import { fill, tag } from "./dom.js";
import { share, whole } from "./units.js";

/** Most rows, and most reasons in a row. */
const [ROWS_MAX, REASONS_MAX] = [50, 3];
const ORIGIN_KINDS = { idle: "soft", waiting: "warn", ok: "good", failing: "bad" };

export const describeOrigin = (state) => (state ? tag("span", { class: `state ${ORIGIN_KINDS[state]}` }, state) : "–");

function describeUncached(counts) {
  const top = Object.entries(counts).sort((left, right) => right[1] - left[1]).slice(0, REASONS_MAX);
  return top.map(([reason, count]) => `${reason.replaceAll("_", " ")} (${whole(count)})`).join(", ") || "–";
}

/** The table of sites, in the report's order. */
export function showSites(place, sites) {
  const number = (text, kind = "") => tag("td", { class: `number ${kind}` }, text);
  const errors = (count, kind) => number(whole(count), count ? kind : "");
  const note = (text) => tag("tr", {}, tag("td", { colspan: 9, class: "soft" }, text));
  const rows = sites.slice(0, ROWS_MAX).map(({ name, origin_state: state, last_minute: minute, uncached }) =>
    tag("tr", {}, tag("th", { scope: "row" }, name), tag("td", {}, describeOrigin(state)),
      number(whole(minute.requests)), errors(minute.server_errors, "bad"), number(whole(minute.stale_responses)),
      errors(minute.origin_errors, "warn"), number(share(minute.request_offload_percent)),
      number(share(minute.byte_offload_percent)), tag("td", { class: "reasons" }, describeUncached(uncached))));
  if (sites.length > ROWS_MAX) rows.push(note(`${ROWS_MAX} of ${whole(sites.length)} sites; shoal ls lists all`));
  fill(place, ...(rows.length ? rows : [note("no node reports traffic")]));
}
