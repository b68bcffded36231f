/**
 * Defines metrics whose values are kept elsewhere and read only when Prometheus asks, so that they cost nothing in
 * between. A family is one metric, with a sample for each combination of labels.
 */
import type { DurationHistogram } from "@quipu/core";
import { Counter, Gauge, type Histogram, type Registry } from "prom-client";

export type Labels = Readonly<Record<string, string>>;
export type Sample = readonly [labels: Labels, value: number];

export interface Family<Source> {
  readonly name: string;
  readonly help: string;
  readonly type: "gauge" | "counter";
  readonly labelNames?: readonly string[];
  readonly samples: (source: Source) => readonly Sample[];
}

/** Defines a family without labels. `value` returns undefined if there is no value at present. */
export function single<Source>(
  type: Family<Source>["type"],
  name: string,
  help: string,
  value: (source: Source) => number | undefined,
): Family<Source> {
  const samples = (source: Source): readonly Sample[] => {
    const now = value(source);
    return now === undefined ? [] : [[{}, now]];
  };
  return { name, help, type, samples };
}

/** Registers families. While `source` returns undefined, they have no samples. */
export function registerFamilies<Source>(
  registry: Registry,
  families: readonly Family<Source>[],
  source: () => Source | undefined,
): void {
  for (const { name, help, type, labelNames = [], samples } of families) {
    const common = { name, help, labelNames: [...labelNames], registers: [registry] };
    const read = (set: (labels: Labels, value: number) => void): void => {
      const now = source();
      if (now !== undefined) for (const [labels, value] of samples(now)) set(labels, value);
    };
    // Reset before reading: stale samples, such as those of a node that has left, must disappear, and the totals are
    // kept elsewhere.
    if (type === "gauge") {
      new Gauge({
        ...common,
        collect() {
          this.reset();
          // The library gives a metric without labels the value 0, which would be wrong if there is none.
          if (labelNames.length === 0) this.remove();
          read((labels, value) => this.set(labels, value));
        },
      });
    } else {
      new Counter({
        ...common,
        collect() {
          this.reset();
          // The library gives a metric without labels the value 0, which would be wrong if there is none.
          if (labelNames.length === 0) this.remove();
          read((labels, value) => this.inc(labels, value));
        },
      });
    }
  }
}

export interface HistogramFamily {
  readonly name: string;
  readonly help: string;
  readonly histograms: readonly (readonly [labels: Labels, histogram: DurationHistogram])[];
}

/**
 * Registers histograms that are recorded elsewhere. Those of prom-client look up their labels for each sample, which is
 * too slow for the write path.
 */
export function registerHistograms(registry: Registry, { name, help, histograms }: HistogramFamily): void {
  const valuesOf = ([labels, histogram]: HistogramFamily["histograms"][number]): readonly object[] => {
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
