// The newest entries of the history. They need a token, which stays in the form.

import { call } from "./content.js";
import { fill, tag } from "./dom.js";

const ENTRIES_MAX = 50;
const TITLES = ["Time", "Caller", "Action", "Subject", "What", "Result"];

/** Lists the history in `place` when `form` is submitted. */
export function watchHistory(form, state, place) {
  form.addEventListener("submit", async (submitted) => {
    submitted.preventDefault();
    fill(state, "loading …");
    const { error, entries, has_more } = await call(`/v1/history?limit=${ENTRIES_MAX}`, form.elements.token.value.trim());
    state.className = error ? "bad" : "";
    if (error) {
      place.replaceChildren();
      return fill(state, `${error.message}; ${error.remedy}`);
    }
    fill(state, `Newest first${has_more ? "; shoal history lists older entries" : ""}`);
    const head = tag("tr", {}, ...TITLES.map((title) => tag("th", { scope: "col" }, title)));
    fill(place, tag("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": "Entries of the history" },
      tag("table", {}, tag("thead", {}, head), tag("tbody", {}, ...entries.map(buildRow)))));
  });
}

function buildRow(entry) {
  const revisions = [entry.revision && `revision ${entry.revision}`, entry.previous_revision && `was ${entry.previous_revision}`];
  const what = revisions.filter(Boolean).join(", ") || (entry.target ?? "(encrypted)");
  const list = (title, names) => names?.length && `${title} ${names.join(", ")}`;
  const reach = [list("confirmed by", entry.regions_confirmed), list("not by", entry.regions_missing),
    entry.webhook_failed && "the webhook failed"].filter(Boolean).join("; ");
  return tag("tr", {}, tag("th", { scope: "row" }, new Date(entry.time_ms).toLocaleString()),
    ...[entry.caller, entry.action, entry.subject, reach ? `${what} (${reach})` : what].map((text) => tag("td", {}, text)),
    tag("td", {}, tag("span", { class: `state ${entry.result === "ok" ? "good" : "warn"}` }, entry.result)));
}
