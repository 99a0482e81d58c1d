// draw.js RECORDING PICTURES [BOARD...]: starts a Prometheus on the recording's data, and writes a picture
// of each dashboard in each situation. Fails if a query or a component does. All listeners are on loopback.

import { spawn } from "node:child_process";
import { once } from "node:events";
import { readdir, readFile } from "node:fs/promises";
import { createServer, type Server } from "node:http";
import type { AddressInfo } from "node:net";
import { setTimeout as sleep } from "node:timers/promises";
import puppeteer, { type Browser, type Page } from "puppeteer-core";
import type { Situation } from "./schema";

/** A browser window of about 1,000 pixels in height, without Grafana's own bars. */
const SCREEN = { width: 1440, height: 806 };
const START_TRIES = 300;
const START_PAUSE_MS = 200;
const PAGE = `<!doctype html><meta charset="utf-8"><link rel="stylesheet" href="/build/page.css">
<body style="margin: 0"><script type="module" src="/build/page.js"></script>`;
const TYPES: Record<string, string> = { js: "text/javascript", css: "text/css", svg: "image/svg+xml" };

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, "127.0.0.1"), "listening");
  return `127.0.0.1:${(server.address() as AddressInfo).port}`;
}

async function findFreeAddress(): Promise<string> {
  const probe = createServer();
  const address = await listen(probe);
  await once(probe.close(), "close");
  return address;
}

async function waitUntilReady(prometheus: string) {
  for (let tries = 0; tries < START_TRIES; tries++) {
    if ((await fetch(`http://${prometheus}/-/ready`).catch(() => null))?.ok) return;
    await sleep(START_PAUSE_MS);
  }
  throw new Error("Prometheus did not start: is another one still using the recording?");
}

/** Serves the page, its files, Grafana's icons and Prometheus' API under one origin. */
function createPageServer(prometheus: string): Server {
  async function read({ pathname, search }: URL): Promise<string | Buffer> {
    if (pathname === "/") return PAGE;
    if (pathname.startsWith("/api/")) return (await fetch(`http://${prometheus}${pathname}${search}`)).text();
    return readFile(`.${pathname.replace("/public/build/", "/node_modules/@grafana/ui/dist/public/")}`);
  }
  return createServer((request, response) => {
    const url = new URL(request.url ?? "/", "http://127.0.0.1");
    const type = TYPES[url.pathname.split(".").pop() ?? ""] ?? "text/html";
    read(url).then(
      (body) => response.writeHead(200, { "content-type": type }).end(body),
      () => response.writeHead(404).end(),
    );
  });
}

async function drawBoard(page: Page, origin: string, board: string, situation: Situation, folder: string) {
  const query = new URLSearchParams({ board, situation: JSON.stringify(situation) });
  await page.setViewport(SCREEN);
  await page.goto(`http://${origin}/?${query}`);
  const whole = await (await page.waitForSelector("#board"))?.boundingBox();
  await page.setViewport({ ...SCREEN, height: Math.ceil(whole?.height ?? SCREEN.height) });
  await page.waitForNetworkIdle({ idleTime: 300 });
  const name = `${folder}/${board}-${situation.name}`;
  await page.screenshot({ path: `${name}.png` });
  if (board === "overview") {
    await page.screenshot({ path: `${name}-first-screen.png`, clip: { x: 0, y: 0, ...SCREEN } });
  }
  console.log(`${name}.png`);
}

const [recording, pictures = ".", ...chosen] = process.argv.slice(2);
const situations: Situation[] = JSON.parse(await readFile(`${recording}/situations.json`, "utf8"));
const all = (await readdir("boards")).flatMap((file) => file.match(/^(.+)\.json$/)?.[1] ?? []);
const address = await findFreeAddress();
const flags = [`--storage.tsdb.path=${recording}/tsdb`, `--web.listen-address=${address}`];
const prometheus = spawn("prometheus", ["--config.file=/dev/null", "--log.level=error", ...flags], {
  stdio: "inherit",
});
const server = createPageServer(address);
let browser: Browser | undefined;
try {
  await waitUntilReady(address);
  const origin = await listen(server);
  const args = process.getuid?.() === 0 ? ["--no-sandbox"] : [];
  browser = await puppeteer.launch({ executablePath: process.env.CHROMIUM, args });
  const page = await browser.newPage();
  page.on("pageerror", (error) => {
    console.error(error);
    process.exitCode = 1;
  });
  for (const board of chosen.length > 0 ? chosen : all) {
    for (const situation of situations) await drawBoard(page, origin, board, situation, pictures);
  }
} finally {
  server.close();
  prometheus.kill();
  await browser?.close();
}
