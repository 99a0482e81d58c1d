// The swarm of one object: who has which chunks, and who sent them to whom.

import { fill, shape, tag } from "./dom.js";
import { sum } from "./rates.js";
import { whole } from "./units.js";

const ASK_EVERY_MS = 1000;
const STRIP = 1000;
const RING = 440;
/** Names of this many letters find room beside the ring; of longer ones the end is shown. */
const LETTERS_MAX = 16;
const LETTER = 7.4;
/** With more names than this they stand like rays. */
const UPRIGHT_MAX = 12;

let running = 0;
let told = null;
let chosen = null;

const held = (member) => sum(member.has.map((range) => range.count));

/** Shows in `place` the swarm of what is written into `form`, until another is asked for. */
export function watchSwarm(form, state, place) {
  form.addEventListener("submit", (submitted) => {
    submitted.preventDefault();
    [told, chosen] = [null, null];
    place.replaceChildren();
    follow(form.elements.url.value, form.elements.token.value, state, place);
  });
  place.addEventListener("click", ({ target }) => {
    const name = target.closest("[data-member]")?.dataset.member;
    if (!name || !told) return;
    chosen = chosen === name ? null : name;
    draw(state, place);
  });
}

async function follow(url, token, state, place) {
  running += 1;
  const mine = running;
  const say = (text, kind = "") => { state.className = kind; fill(state, text); };
  say("loading …");
  const headers = { "content-type": "application/json" };
  if (token) headers.authorization = `Bearer ${token}`;
  while (mine === running) {
    try {
      const answer = await fetch("/v1/swarm", { method: "POST", headers, body: JSON.stringify({ url }) });
      const reply = await answer.json();
      if (mine !== running) return;
      if (!answer.ok) return say(`${reply.error.message}; ${reply.error.remedy}`, "bad");
      reply.members.sort((a, b) => a.name.localeCompare(b.name, "en", { numeric: true }));
      told = reply;
      draw(state, place);
    } catch {
      if (mine === running) say("this member does not answer", "bad");
    }
    await new Promise((done) => setTimeout(done, ASK_EVERY_MS));
  }
}

function draw(state, place) {
  const part = told.members.filter((member) => held(member) > 0 || member.growing);
  const full = part.filter((member) => told.chunks && held(member) === told.chunks).length;
  const size = told.chunks ? `${whole(told.chunks)} chunks` : "length not known yet";
  state.className = part.length ? "" : "warn";
  fill(state, part.length
    ? `${size}; ${full} of ${told.members.length} nodes have all of it, ${part.length - full} part of it`
    : "no node has any chunk of it");
  if (!part.length) return place.replaceChildren();
  const links = part.flatMap((member) =>
    member.from.map((source) => ({ to: member.name, from: source.name, chunks: source.chunks })));
  fill(place, strips(part), tag("div", { class: "ring" }, ...(links.length ? [ring(links), hint(), list(links)] : [])));
}

/** Which chunks of the object each node has. */
function strips(part) {
  const known = Math.max(1, told.chunks ?? 0,
    ...part.flatMap((member) => member.has.map((range) => range.first + range.count)));
  const rows = part.map((member) => {
    const count = held(member);
    const cells = member.has.map((range) => shape("rect", {
      x: (STRIP * range.first) / known, y: 0, width: (STRIP * range.count) / known, height: 10,
      class: member.growing ? "peer" : "memory",
    }));
    const svg = shape("svg", {
      viewBox: `0 0 ${STRIP} 10`, preserveAspectRatio: "none", role: "img",
      "aria-label": `${member.name} has ${count} of ${known} chunks`,
    }, ...cells);
    const share = count >= known && !member.growing ? "all" : `${Math.floor((100 * count) / known)} %`;
    const pressed = String(chosen === member.name);
    return tag("li", {},
      tag("button", { type: "button", "data-member": member.name, "aria-pressed": pressed }, member.name),
      svg, tag("span", { class: "soft" }, member.growing ? `${share}, growing` : share));
  });
  return tag("ul", { class: "strips plain" }, ...rows);
}

const hint = () => tag("p", { class: "soft" },
  "Lines are wide where they leave the sender. Choose a node to see what it sent and received.");

/** Who sent to whom: each line is wide at the sender, and the wider, the more it sent. */
function ring(links) {
  const order = (a, b) => (b === "origin") - (a === "origin") || a.localeCompare(b, "en", { numeric: true });
  const names = [...new Set(links.flatMap((link) => [link.from, link.to]))].sort(order);
  const middle = RING / 2;
  const letters = Math.max(...names.map((name) => Math.min(name.length, LETTERS_MAX)));
  const radius = middle - 20 - LETTER * letters;
  const turn = (name) => (2 * Math.PI * names.indexOf(name)) / names.length - Math.PI / 2;
  const at = (angle, far) => [middle + far * Math.cos(angle), middle + far * Math.sin(angle)].map((one) => one.toFixed(1));
  const most = Math.max(...links.map((link) => link.chunks));
  const label = `transfers among ${names.length} participants; the list below has the same data`;
  const svg = shape("svg", { viewBox: `0 0 ${RING} ${RING}`, role: "img", "aria-label": label });
  const touched = new Set([chosen]);
  for (const link of [...links].sort((a, b) => a.chunks - b.chunks)) {
    const near = !chosen || link.from === chosen || link.to === chosen;
    if (near) touched.add(link.from).add(link.to);
    const [from, to] = [turn(link.from), turn(link.to)];
    const spread = (0.02 + 0.07 * (link.chunks / most)) * Math.min(1, 12 / names.length);
    // Towards the middle, so that lines part from one another; beside the way back.
    const beside = from < to ? 0.08 : -0.08;
    const bend = at((from + to) / 2, radius * (beside + 0.25 * Math.cos((from - to) / 2)));
    const kind = link.from === "origin" ? "origin" : "peer";
    svg.append(shape("path", {
      class: `${kind} ${near ? "" : "far"}`,
      d: `M${at(from - spread, radius)}Q${bend} ${at(to, radius)}Q${bend} ${at(from + spread, radius)}Z`,
    }, shape("title", {}, `${link.from} → ${link.to}: ${link.chunks} chunks`)));
  }
  for (const name of names) {
    const far = chosen && !touched.has(name);
    svg.append(...dot(name, { angle: turn(name), at, radius, far, upright: names.length <= UPRIGHT_MAX }));
  }
  return svg;
}

function dot(name, { angle, at, radius, far, upright }) {
  const [x, y] = at(angle, radius + 3);
  const side = Math.cos(angle);
  const middle = upright && Math.abs(side) < 0.2;
  const anchor = middle ? "middle" : side < 0 ? "end" : "";
  const degrees = upright ? 0 : (angle * 180) / Math.PI + (side < 0 ? 180 : 0);
  const short = name.length > LETTERS_MAX ? `…${name.slice(1 - LETTERS_MAX)}` : name;
  const member = name === "origin" ? {} : { "data-member": name };
  const fade = far ? "far" : "";
  return [
    shape("circle", { cx: x, cy: y, r: 5, class: `${name === "origin" ? "origin" : "memory"} ${fade}`, ...member },
      shape("title", {}, name)),
    shape("text", {
      transform: `translate(${at(angle, radius + (middle ? 18 : 13))}) rotate(${degrees.toFixed(1)})`,
      class: `${anchor} ${fade}`, dy: 4, ...member,
    }, short),
  ];
}

/** The same for whoever does not see it, or wants figures. */
function list(links) {
  const near = links.filter((link) => !chosen || link.from === chosen || link.to === chosen);
  near.sort((a, b) => b.chunks - a.chunks);
  const title = chosen ? `What ${chosen} sent and received` : "Who sent to whom";
  return tag("details", {}, tag("summary", {}, title),
    tag("ul", {}, ...near.map((link) => tag("li", {}, `${link.from} → ${link.to}: ${whole(link.chunks)} chunks`))));
}
