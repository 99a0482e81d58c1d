// Draws each kind of panel with the component that Grafana's panel plug-in is built on. The plug-ins
// themselves are part of Grafana's application, which npm does not have.

import {
  type DataFrame,
  dateTime,
  type GrafanaTheme2,
  getFieldDisplayValues,
  VizOrientation,
} from "@grafana/data";
import { BarGauge, BigValue, TimeSeries, useTheme2, VizRepeater } from "@grafana/ui";
import { TableNG } from "@grafana/ui/unstable";
import type { BarsPanel, DataPanel, Situation, StatPanel } from "./schema";

interface Props<Kind> {
  panel: Kind;
  frames: DataFrame[];
  situation: Situation;
  width: number;
  height: number;
}

function reduceFrames({ panel, frames }: Props<StatPanel | BarsPanel>, theme: GrafanaTheme2) {
  return getFieldDisplayValues({
    data: frames,
    reduceOptions: panel.options.reduceOptions ?? { calcs: [] },
    fieldConfig: panel.fieldConfig as never,
    replaceVariables: (text) => text,
    theme,
  });
}

function Values(props: Props<StatPanel | BarsPanel>) {
  const theme = useTheme2();
  const { panel } = props;
  const values = reduceFrames(props, theme);
  const orientation = (panel.options.orientation ?? VizOrientation.Auto) as VizOrientation;
  return (
    <VizRepeater
      source={props.frames}
      getValues={() => values}
      renderCounter={0}
      width={props.width}
      height={props.height}
      orientation={orientation}
      itemSpacing={panel.type === "stat" ? 3 : 10}
      autoGrid={panel.type === "stat"}
      renderValue={({ value, width, height, count }) => {
        const shared = { value: value.display, text: panel.options.text, width, height, theme };
        if (panel.type === "stat") {
          const { colorMode, graphMode, textMode } = panel.options as Required<StatPanel["options"]>;
          return <BigValue {...shared} {...{ colorMode, graphMode, textMode, count }} />;
        }
        const display = value.view?.getFieldDisplayProcessor(value.colIndex ?? 0);
        const { displayMode } = panel.options as Required<BarsPanel["options"]>;
        return <BarGauge {...shared} {...{ display, displayMode, orientation }} field={value.field} />;
      }}
    />
  );
}

/** The content of a panel's frame. */
export function PanelBody(props: Props<DataPanel>) {
  const { panel, frames, situation, width, height } = props;
  const theme = useTheme2();
  if (panel.type === "stat" || panel.type === "bargauge") return <Values {...props} panel={panel} />;
  if (!frames[0]) {
    const style = { height, display: "grid", placeItems: "center", color: theme.colors.text.secondary };
    return <div style={{ ...style, fontSize: 18 }}>{panel.fieldConfig.defaults.noValue ?? "No data"}</div>;
  }
  if (panel.type === "table") {
    return (
      <div style={{ width, height }}>
        <TableNG data={frames[0]} width={width} height={height} cellHeight={panel.options.cellHeight} />
      </div>
    );
  }
  const [from, to] = [dateTime(situation.from * 1000), dateTime(situation.to * 1000)];
  const { legend } = panel.options as Required<typeof panel.options>;
  const timeRange = { from, to, raw: { from, to } };
  return <TimeSeries {...{ frames, width, height, legend, timeRange }} timeZone="utc" />;
}
