/**
 * Defines metrics whose values are kept elsewhere and read only when Prometheus asks, so that they cost nothing in
 * between. A family is one metric, with a sample for each combination of labels.
 */
import type { DurationHistogram } from "@quipu/core";
import { Counter, Gauge, type Histogram, type Registry } from "prom-client";

type Labels = Readonly<Record<string, string>>;

export interface MetricDescription {
  /** The name, with the unit. That of a counter ends in `_total`. */
  readonly name: string;
  readonly help: string;
  readonly type: "gauge" | "counter" | "histogram";
  readonly labelNames: readonly string[];
}

export interface Family<Source> extends MetricDescription {
  readonly samples: (source: Source) => readonly (readonly [labels: Labels, value: number])[];
}

/** Metrics by name. A value of null or undefined gives no sample, and a boolean gives 1 or 0. */
export type Rows<Item> = Readonly<
  Record<string, readonly [help: string, value: (item: Item) => number | boolean | null | undefined]>
>;

/** Defines families that have a sample for each of `items`. `labels` has the value of each label for an item. */
export function families<Source, Item>(
  items: (source: Source) => readonly Item[] | undefined,
  labels: Readonly<Record<string, (item: Item) => string | number>>,
  rows: Rows<Item>,
): readonly Family<Source>[] {
  const labelsOf = (item: Item): Labels =>
    Object.fromEntries(Object.entries(labels).map(([label, of]) => [label, String(of(item))]));
  return Object.entries(rows).map(([name, [help, value]]) => ({
    name,
    help,
    type: name.endsWith("_total") ? "counter" : "gauge",
    labelNames: Object.keys(labels),
    samples: (source) =>
      (items(source) ?? []).flatMap((item) => {
        const now = value(item) ?? null;
        return now === null ? [] : [[labelsOf(item), Number(now)]];
      }),
  }));
}

export function registerFamily<Source>(registry: Registry, family: Family<Source>, source: Source): void {
  const { name, help, type, labelNames, samples } = family;
  const collect = (): void => {
    // Reset before reading: stale samples, such as those of a node that has left, must disappear, and the totals are
    // kept elsewhere.
    metric.reset();
    // The library gives a metric without labels the value 0, which would be wrong if there is none.
    if (labelNames.length === 0) metric.remove();
    for (const [labels, value] of samples(source)) {
      if (metric instanceof Gauge) metric.set(labels, value);
      else metric.inc(labels, value);
    }
  };
  const options = { name, help, labelNames, registers: [registry], collect };
  const metric: Gauge | Counter = type === "gauge" ? new Gauge(options) : new Counter(options);
}

/**
 * Registers histograms that are recorded elsewhere. Those of prom-client look up their labels for each sample, which is
 * too slow for the write path.
 */
export function registerHistograms(
  registry: Registry,
  { name, help }: MetricDescription,
  histograms: readonly (readonly [labels: Labels, histogram: DurationHistogram])[],
): void {
  const valuesOf = ([labels, histogram]: (typeof histograms)[number]): readonly object[] => {
    const counts = histogram.cumulative();
    const bounds = [...histogram.boundsMs.map((ms) => String(ms / 1000)), "+Inf"];
    return [
      ...bounds.map((le, index) => ({ metricName: `${name}_bucket`, labels: { ...labels, le }, value: counts[index] })),
      { metricName: `${name}_sum`, labels, value: histogram.sumMs / 1000 },
      { metricName: `${name}_count`, labels, value: counts.at(-1) },
    ];
  };
  const metric = {
    name,
    get: () =>
      Promise.resolve({ name, help, type: "histogram", values: histograms.flatMap(valuesOf), aggregator: "sum" }),
  };
  // The registry only reads a metric's name and calls `get`, but its type demands a whole class of the library.
  registry.registerMetric(metric as unknown as Histogram);
}
