// The sites with their offload, and the most used content of one site. Names need a token, which
// stays in the form. Each listing queries all nodes, so it is loaded only on request.

import { fill, tag } from "./dom.js";
import { bytes, whole } from "./units.js";

const LOAD_DEADLINE_MS = 60_000;

/** The number of the newest request; responses to older ones are dropped. */
let newest = 0;

/** Lists content in `place` when `form` is submitted, or when a site is chosen. */
export function watchContent(form, state, place) {
  form.addEventListener("submit", (submitted) => {
    submitted.preventDefault();
    load(form, state, place);
  });
  place.addEventListener("click", ({ target }) => {
    const site = target.closest("[data-site]")?.dataset.site;
    if (!site) return;
    form.elements.site.value = site;
    load(form, state, place);
  });
}

async function load(form, state, place) {
  newest += 1;
  const number = newest;
  const report = (text, kind = "") => { state.className = kind; fill(state, text); };
  const [site, token] = [form.elements.site.value.trim() || null, form.elements.token.value];
  const headers = { "content-type": "application/json" };
  if (token) headers.authorization = `Bearer ${token}`;
  report("loading …");
  try {
    const signal = AbortSignal.timeout(LOAD_DEADLINE_MS);
    const response = await fetch("/v1/content", { method: "POST", headers, body: JSON.stringify({ site }), signal });
    const listing = await response.json();
    if (number !== newest) return;
    if (!response.ok) {
      place.replaceChildren();
      return report(`${listing.error.message}; ${listing.error.remedy}`, "bad");
    }
    const missing = listing.unanswered.length ? `; the figures lack ${listing.unanswered.join(", ")}` : "";
    report(summarize(listing, site) + missing, missing ? "warn" : "");
    fill(place, buildSites(listing.sites), ...(listing.names.length ? [buildNames(listing.names)] : []));
  } catch {
    if (number === newest) report("this member does not answer", "bad");
  }
}

function summarize(listing, site) {
  if (!site) return listing.sites.length ? "Choose a site to see its content" : "There are no sites";
  if (!listing.sites[0].record_names) return `${site} records no names: set its record_names to true`;
  return `${whole(listing.names.length)} of ${whole(listing.total_names)} names, by bytes saved`;
}

/** A table whose rows each have a heading, followed by numbers. */
function buildTable(label, [first, ...titles], rows) {
  const head = tag("tr", {}, tag("th", { scope: "col" }, first),
    ...titles.map((title) => tag("th", { scope: "col", class: "number" }, title)));
  const lines = rows.map(([heading, ...cells]) => tag("tr", {}, tag("th", { scope: "row" }, ...heading),
    ...cells.map((cell) => tag("td", { class: "number" }, cell))));
  return tag("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label },
    tag("table", {}, tag("thead", {}, head), tag("tbody", {}, ...lines)));
}

function buildSites(sites) {
  const titles = ["Site", "Requests", "Hits", "To clients", "From origins", "Saved", "Offload"];
  return buildTable("Sites", titles, sites.map((site) => [
    [tag("button", { type: "button", "data-site": site.name }, site.name)],
    whole(site.requests), whole(site.hits), bytes(site.response_bytes), bytes(site.origin_bytes),
    bytes(site.saved_bytes), site.offload_percent === null ? "–" : `${site.offload_percent.toFixed(1)} %`,
  ]));
}

function buildNames(names) {
  return buildTable("Names", ["Name", "Size", "Copies", "Requests", "Hits", "Saved"], names.map((row) => [
    [row.name, row.versions.length ? tag("span", { class: "soft" }, ` ${row.versions.join(", ")}`) : null],
    (row.incomplete ? "> " : "") + bytes(row.bytes), whole(row.copies), whole(row.requests), whole(row.hits),
    bytes(row.saved_bytes),
  ]));
}
