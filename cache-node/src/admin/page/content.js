// The sites with their offload, the most used content of one site, and the pins. Names need a token,
// which stays in the form. Each listing queries all nodes, so it is loaded only on request.

import { fill, tag } from "./dom.js";
import { describeOrigin } from "./sites.js";
import { bytes, share, whole } from "./units.js";

const LOAD_DEADLINE_MS = 60_000;
/** Most pins in the table. */
const PINS_MAX = 50;
const CLOSED_NOTE = "no longer public: clients without credentials are not served in an outage";
/** The states of pins with their classes, the worst first. */
const PIN_STATES = new Map([
  ["lost", "bad"], ["degraded", "warn"], ["failed", "warn"], ["purged", "soft"], ["building", "soft"], ["ready", "good"],
]);

/** The number of the newest request; responses to older ones are dropped. */
let newest = 0;

/** The number of pins in each state, as the end of a sentence. */
export function describePins(counts) {
  const states = [...PIN_STATES.keys()].filter((state) => counts?.[state]);
  return states.length ? `; pins: ${states.map((state) => `${whole(counts[state])} ${state}`).join(", ")}` : "";
}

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

/** Makes a control call, and returns its document. A failed call has an `error`. */
export async function call(path, token, body) {
  const headers = token ? { authorization: `Bearer ${token}` } : {};
  const signal = AbortSignal.timeout(LOAD_DEADLINE_MS);
  return fetch(path, { method: body ? "POST" : "GET", headers, body: body && JSON.stringify(body), signal })
    .then((response) => response.json())
    .catch(() => ({ error: { message: "this member does not answer", remedy: "try again" } }));
}

async function load(form, state, place) {
  newest += 1;
  const number = newest;
  const report = (text, kind = "") => { state.className = kind; fill(state, text); };
  const [site, token] = [form.elements.site.value.trim() || null, form.elements.token.value.trim()];
  report("loading …");
  const [listing, pins] = await Promise.all([call("/v1/content", token, { site }), call("/v1/pins", token)]);
  if (number !== newest) return;
  if (listing.error) {
    place.replaceChildren();
    return report(`${listing.error.message}; ${listing.error.remedy}`, "bad");
  }
  const missing = listing.unanswered.length ? `; the figures lack ${listing.unanswered.join(", ")}` : "";
  report(summarize(listing, site) + missing, missing ? "warn" : "");
  fill(place, ...buildSites(listing.sites), ...buildNames(listing.names), ...buildPins(pins, site));
}

function summarize(listing, site) {
  if (!site) return listing.sites.length ? "Choose a site to see its content" : "There are no sites";
  if (!listing.sites[0].record_names) return `${site} records no names: set its record_names to true`;
  return `${whole(listing.names.length)} of ${whole(listing.total_names)} names, by bytes saved`;
}

/** A list with one table, or none without rows. Each row has a heading, followed by figures. */
function buildTable(label, [first, ...titles], rows) {
  if (!rows.length) return [];
  const head = tag("tr", {}, tag("th", { scope: "col" }, first),
    ...titles.map((title) => tag("th", { scope: "col", class: "number" }, title)));
  const lines = rows.map(([heading, ...cells]) => tag("tr", {}, tag("th", { scope: "row" }, ...heading),
    ...cells.map((cell) => tag("td", { class: "number" }, cell))));
  return [tag("div", { class: "scroll", tabindex: 0, role: "region", "aria-label": label },
    tag("table", {}, tag("thead", {}, head), tag("tbody", {}, ...lines)))];
}

function buildSites(sites) {
  const titles = ["Site", "Requests", "Hits", "To clients", "From origins", "Saved", "Request offload", "Byte offload",
    "5xx", "Stale", "Origin"];
  return buildTable("Sites", titles, sites.map((site) => [
    [tag("button", { type: "button", "data-site": site.name }, site.name)],
    whole(site.requests), whole(site.hits), bytes(site.response_bytes), bytes(site.origin_bytes),
    bytes(site.saved_bytes), share(site.request_offload_percent), share(site.offload_percent),
    whole(site.server_errors), whole(site.stale_responses), describeOrigin(site.origin_state),
  ]));
}

function buildNames(names) {
  return buildTable("Names", ["Name", "Size", "Copies", "Requests", "Hits", "Saved"], names.map((row) => [
    [row.name, row.versions.length ? tag("span", { class: "soft" }, ` ${row.versions.join(", ")}`) : null],
    (row.incomplete ? "> " : "") + bytes(row.bytes), whole(row.copies), whole(row.requests), whole(row.hits),
    bytes(row.saved_bytes),
  ]));
}

/** The pins of one site or of all, the worst first. */
function buildPins(list, site) {
  if (list.error) return [tag("p", { class: "warn" }, `The pins are unknown: ${list.error.message}`)];
  const rank = (pin) => [...PIN_STATES.keys()].indexOf(pin.state);
  const pins = list.pins.filter((pin) => !site || pin.site === site).sort((a, b) => rank(a) - rank(b));
  if (!pins.length) return [];
  const rows = pins.slice(0, PINS_MAX).map((pin) => [
    [pin.name, ...[pin.error, pin.is_closed_to_guests ? CLOSED_NOTE : pin.warning].filter(Boolean)
      .map((note) => tag("small", { class: "warn" }, note))],
    pin.site,
    tag("span", { class: `state ${PIN_STATES.get(pin.state)}` }, pin.state),
    `${pin.copies_present} of ${pin.copies}`, bytes(pin.bytes),
  ]);
  const more = pins.length > PINS_MAX ? `; ${whole(pins.length - PINS_MAX)} more are listed by shoal pins` : "";
  return [...buildTable("Pins", ["Pin", "Site", "State", "Copies", "Size"], rows),
    tag("p", { class: "soft" }, `All pins take ${bytes(list.used_bytes)} of the quota of ${bytes(list.quota_bytes)}${more}`)];
}
