// The type of a dashboard's JSON, from Grafana's schema. run.sh compiles each dashboard as a literal of
// this type, so an unknown key, a wrong value or a missing required key is a compiler error.

import type { Dashboard, FieldConfigSource, Panel, RowPanel } from "@grafana/schema";
import type { Options as BarsOptions } from "@grafana/schema/dist/esm/raw/composable/bargauge/panelcfg/x/BarGaugePanelCfg_types.gen";
import type { Options as StatOptions } from "@grafana/schema/dist/esm/raw/composable/stat/panelcfg/x/StatPanelCfg_types.gen";
import type * as table from "@grafana/schema/dist/esm/raw/composable/table/panelcfg/x/TablePanelCfg_types.gen";
import type * as graph from "@grafana/schema/dist/esm/raw/composable/timeseries/panelcfg/x/TimeSeriesPanelCfg_types.gen";

/** A type as JSON spells it: a string enum becomes its values. */
type Json<T> = T extends string ? `${T}` : T extends object ? { [Key in keyof T]: Json<T[Key]> } : T;

/** The keys of Prometheus' data source that the dashboards use. The schema leaves them open. */
export interface Query {
  refId: string;
  datasource: Panel["datasource"];
  expr: string;
  legendFormat: string;
  instant?: boolean;
  range?: boolean;
  format?: "table";
}
type Annotation = NonNullable<NonNullable<Dashboard["annotations"]>["list"]>[number] &
  Record<"expr" | "step" | "titleFormat" | "textFormat", string>;

/** Grafana fills in the options that a panel omits. */
interface PanelOf<Type, Options, Custom> extends Omit<Panel, "options" | "fieldConfig" | "targets"> {
  type: Type & string;
  gridPos: NonNullable<Panel["gridPos"]>;
  targets: Query[];
  options: Partial<Options>;
  fieldConfig: Omit<FieldConfigSource, "defaults"> & {
    defaults: Omit<FieldConfigSource["defaults"], "custom"> & { custom?: Partial<Custom> };
  };
}

export type GraphPanel = PanelOf<"timeseries", graph.Options, graph.FieldConfig>;
export type StatPanel = PanelOf<"stat", StatOptions, never>;
export type BarsPanel = PanelOf<"bargauge", BarsOptions, never>;
export type TablePanel = PanelOf<"table", table.Options, table.FieldConfig>;
export type DataPanel = GraphPanel | StatPanel | BarsPanel | TablePanel;

export interface Board extends Omit<Dashboard, "panels" | "annotations"> {
  annotations: { list: Annotation[] };
  panels: (DataPanel | (RowPanel & Pick<DataPanel, "gridPos">))[];
}
export type BoardJson = Json<Board>;

/** A period of the recording, in Unix seconds. */
export interface Situation {
  name: string;
  from: number;
  to: number;
}
