// The page that Chromium loads: one dashboard in one situation, on Grafana's grid. It has no variables,
// links or annotations. The element #board appears once all queries have been answered.

import "@fontsource/inter/latin-400.css";
import "@fontsource/inter/latin-500.css";
import { createTheme, ThemeContext } from "@grafana/data";
import { GlobalStyles, PanelChrome } from "@grafana/ui";
import { createRoot } from "react-dom/client";
import { loadFrames } from "./frames";
import { PanelBody } from "./panels";
import type { Board, Situation } from "./schema";

const COLUMNS = 24;
const CELL_HEIGHT_PX = 30;
const GAP_PX = 8;

const parameters = new URLSearchParams(location.search);
const situation: Situation = JSON.parse(parameters.get("situation") ?? "");
const board: Board = await (await fetch(`/boards/${parameters.get("board")}.json`)).json();
const theme = createTheme({ colors: { mode: "dark" } });
const columnPx = (innerWidth - GAP_PX) / COLUMNS;
const rowPx = CELL_HEIGHT_PX + GAP_PX;

async function drawPanel(panel: Board["panels"][number]) {
  const { x, y, w, h } = panel.gridPos;
  const [width, height] = [Math.floor(w * columnPx - GAP_PX), h * rowPx - GAP_PX];
  const place = {
    position: "absolute",
    left: Math.round(GAP_PX + x * columnPx),
    top: GAP_PX + y * rowPx,
  } as const;
  if (panel.type === "row") {
    return (
      <h5 key={panel.id} style={{ ...place, padding: 4 }}>
        {panel.title}
      </h5>
    );
  }
  const frames = await loadFrames(panel, situation, theme);
  const padding = panel.type === "stat" || panel.type === "table" ? "none" : "md";
  return (
    <div key={panel.id} style={place}>
      <PanelChrome {...{ width, height, padding }} title={panel.title} description={panel.description}>
        {(width: number, height: number) => <PanelBody {...{ panel, frames, situation, width, height }} />}
      </PanelChrome>
    </div>
  );
}

// Graphs measure their labels once, so the font must be there first.
await Promise.all([400, 500].map((weight) => document.fonts.load(`${weight} 12px Inter`)));
const panels = await Promise.all(board.panels.map(drawPanel));
const rows = Math.max(...board.panels.map(({ gridPos }) => gridPos.y + gridPos.h));
createRoot(document.body.appendChild(document.createElement("div"))).render(
  <ThemeContext.Provider value={theme}>
    <GlobalStyles />
    <div id="board" style={{ position: "relative", height: GAP_PX + rows * rowPx }}>
      {panels}
    </div>
  </ThemeContext.Provider>,
);
