// Does the work of Grafana's server and data source: sends a panel's queries to Prometheus, with every
// variable set to "All", and turns the results into data frames. Grafana's own code then applies the
// panel's transformations, units, colours and overrides.

import {
  applyFieldOverrides,
  createDataFrame,
  type DataFrame,
  type DataTransformerConfig,
  FieldConfigOptionsRegistry,
  FieldType,
  type GrafanaTheme2,
  getValueFormatterIndex,
  identityOverrideProcessor,
  standardTransformers,
  standardTransformersRegistry,
  transformDataFrame,
} from "@grafana/data";
import { FieldColorModeId } from "@grafana/schema";
import type { DataPanel, Query, Situation } from "./schema";

const STEP_S = 2;
const RATE_INTERVAL = "30s";
const STANDARD_KEYS = "unit min max decimals displayName noValue color thresholds mappings".split(" ");

type Labels = Record<string, string>;
type Sample = [number, string];
interface Series {
  metric: Labels;
  value?: Sample;
  values?: Sample[];
}

standardTransformersRegistry.setInit(() =>
  Object.values(standardTransformers)
    .filter((one, index, all) => all.findIndex(({ id }) => id === one.id) === index)
    .map((one) => ({ ...one, transformation: () => Promise.resolve(one), editor: () => null }) as never),
);

async function fetchSeries(query: Query, { from, to }: Situation): Promise<Series[]> {
  const expr = query.expr
    .replaceAll("$__rate_interval", RATE_INTERVAL)
    .replaceAll("$__range", `${to - from}s`)
    .replace(/\$[a-z]+/g, ".*");
  const times = query.instant ? `query?time=${to}` : `query_range?start=${from}&end=${to}&step=${STEP_S}`;
  const answer = await (await fetch(`/api/v1/${times}&query=${encodeURIComponent(expr)}`)).json();
  if (answer.status !== "success") throw new Error(`${expr}: ${answer.error}`);
  return answer.data.result;
}

function listSamples(series: Series): Sample[] {
  return series.values ?? (series.value ? [series.value] : []);
}

function toSeriesFrame(query: Query, series: Series): DataFrame {
  const samples = listSamples(series);
  const legend = query.legendFormat.replace(/{{(\w+)}}/g, (_, label) => series.metric[label] ?? "");
  const times = samples.map(([time]) => time * 1000);
  const values = samples.map(([, value]) => (Number.isFinite(Number(value)) ? Number(value) : null));
  const config = legend === "__auto" ? {} : { displayNameFromDS: legend };
  return createDataFrame({
    refId: query.refId,
    fields: [
      { name: "Time", type: FieldType.time, values: times, config: { interval: STEP_S * 1000 } },
      { name: "Value", type: FieldType.number, values, labels: series.metric, config },
    ],
  });
}

function toTableFrames(all: Series[]): DataFrame[] {
  const labels = [...new Set(all.flatMap((series) => Object.keys(series.metric)))].sort();
  const column = (name: string, type: FieldType, read: (series: Series) => unknown) => ({
    name,
    type,
    values: all.map(read),
  });
  const fields = [
    column("Time", FieldType.time, (series) => Number(series.value?.[0]) * 1000),
    ...labels.map((label) => column(label, FieldType.string, (series) => series.metric[label] ?? "")),
    column("Value", FieldType.number, (series) => Number(series.value?.[1])),
  ];
  return all.length > 0 ? [createDataFrame({ fields })] : [];
}

/** Grafana's application registers these keys. Here, each is copied to the fields as it is. */
function registerKeys(panel: DataPanel): FieldConfigOptionsRegistry {
  const { defaults, overrides } = panel.fieldConfig;
  const custom = Object.keys(defaults.custom ?? {}).map((key) => `custom.${key}`);
  const overridden = overrides.flatMap(({ properties }) => properties.map(({ id }) => id));
  return new FieldConfigOptionsRegistry(() =>
    [...new Set([...STANDARD_KEYS, ...custom, ...overridden])].map((id) => ({
      id,
      name: id,
      path: id.replace("custom.", ""),
      isCustom: id.startsWith("custom."),
      process: identityOverrideProcessor,
      shouldApply: (field) => field.type !== FieldType.time,
      editor: () => null,
      override: () => null,
    })),
  );
}

/** The frames that a panel draws. Fails if Grafana does not know its unit, which it would print as text. */
export async function loadFrames(panel: DataPanel, situation: Situation, theme: GrafanaTheme2) {
  const fieldConfig = structuredClone(panel.fieldConfig);
  const { unit, thresholds } = fieldConfig.defaults;
  if (unit && !(unit in getValueFormatterIndex())) throw new Error(`${panel.title}: unknown unit ${unit}`);
  if (thresholds?.steps[0]) thresholds.steps[0].value = -Infinity;
  if (panel.type === "timeseries") fieldConfig.defaults.color ??= { mode: FieldColorModeId.PaletteClassic };
  const results = panel.targets.map(async (query) => {
    const all = await fetchSeries(query, situation);
    return query.format === "table" ? toTableFrames(all) : all.map((one) => toSeriesFrame(query, one));
  });
  const frames = (await Promise.all(results)).flat();
  const data = await new Promise<DataFrame[]>((next, error) =>
    transformDataFrame((panel.transformations ?? []) as DataTransformerConfig[], frames).subscribe({
      next,
      error,
    }),
  );
  return applyFieldOverrides({
    data,
    fieldConfig: fieldConfig as never,
    fieldConfigRegistry: registerKeys(panel),
    replaceVariables: (text) => text,
    theme,
    timeZone: "utc",
  });
}
