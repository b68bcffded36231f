/** Collects the metrics of a node (`metric-table.ts`) and those of Node.js, in the text format of Prometheus. */
import type { NodeStatus } from "@quipu/cluster";
import { DurationHistogram, type ErrorCode } from "@quipu/core";
import type { DiskUsage } from "@quipu/platform/data-directory/disk-usage";
import { WriteTimes } from "@quipu/shard";
import { collectDefaultMetrics, Registry } from "prom-client";
import { DecisionCounts } from "./decision-counts.ts";
import { registerFamily, registerHistograms } from "./families.ts";
import { HttpRequests } from "./http-requests.ts";
import { type ClientFigures, errorsOf, type Figures, metricTable, recordedMetrics } from "./metric-table.ts";

/** The buckets range from the fdatasync of a fast NVMe disk to that of a failing one. */
const syncMsBuckets = [0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 25, 100, 500, 2_000];

/**
 * Gauges that prom-client names like counters, which parsers reject. `nodejs_active_handles` and similar metrics have
 * the same values, by type.
 */
const misnamedGauges = ["nodejs_active_handles_total", "nodejs_active_requests_total", "nodejs_active_resources_total"];
/**
 * For these, prom-client wakes the process every 10 ms, which costs an idle node more than all its work.
 * `nodejs_eventloop_lag_seconds` remains.
 */
const sampledGauges = ["min", "max", "mean", "stddev", "p50", "p90", "p99"].map(
  (figure) => `nodejs_eventloop_lag_${figure}_seconds`,
);
const neverMs = 2 ** 30;

/** The metrics of Node.js. Their observers can't be stopped, so a node that restarts within its process reuses them. */
let processRegistry: Registry | undefined;

function collectProcessMetrics(): Registry {
  const registry = new Registry();
  collectDefaultMetrics({ register: registry, eventLoopMonitoringPrecision: neverMs });
  for (const name of [...misnamedGauges, ...sampledGauges]) registry.removeSingleMetric(name);
  return registry;
}

export class Metrics {
  /** The histograms in which the node records the durations of writes. */
  readonly writeTimes: WriteTimes = new WriteTimes();
  /** The node tells it each decision that it answers. */
  readonly decisions: DecisionCounts = new DecisionCounts();
  /** The sources of the metrics. The node sets `archive` and `webhook` while it runs them. */
  readonly figures: Figures = { httpErrors: new Map(), decisions: this.decisions };
  readonly #registry = Registry.merge([(processRegistry ??= collectProcessMetrics())]);
  readonly #syncs = new DurationHistogram(syncMsBuckets);
  readonly #requests = new HttpRequests();
  /** The sources that are read once for each scrape. Each is undefined until the node has that part. */
  #status: (() => NodeStatus) | undefined;
  #clients: (() => ClientFigures) | undefined;
  #disk: DiskUsage | undefined;

  constructor() {
    const registry = this.#registry;
    const { stages, syncs, requests, requestSeconds } = recordedMetrics;
    registerHistograms(registry, syncs, [[{}, this.#syncs]]);
    const ofStages = Object.entries(this.writeTimes.stages).map(([stage, times]) => [{ stage }, times] as const);
    registerHistograms(registry, stages, ofStages);
    registerFamily(registry, { ...requests, samples: (source) => source.counts }, this.#requests);
    registerHistograms(registry, requestSeconds, this.#requests.durations);
    for (const family of Object.values(metricTable).flat()) registerFamily(registry, family, this.figures);
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  /** The number of errors that clients got, as in `quipu_errors_total`. */
  get errorCount(): number {
    return errorsOf({ ...this.figures, clients: this.#clients?.() }).reduce((sum, { count }) => sum + count, 0);
  }

  async text(): Promise<string> {
    await this.#disk?.refresh();
    Object.assign(this.figures, { status: this.#status?.(), clients: this.#clients?.(), disk: this.#disk?.figures });
    return await this.#registry.metrics();
  }

  watch(status: () => NodeStatus): void {
    this.#status = status;
  }

  watchClients(figures: () => ClientFigures): void {
    this.#clients = figures;
  }

  watchDisk(disk: DiskUsage): void {
    this.#disk = disk;
  }

  observeSync(durationMs: number): void {
    this.#syncs.observe(durationMs);
  }

  /**
   * Records an HTTP request. `route` is the route's pattern, never the path, which contains a key. `code` is set if the
   * reply is an error.
   */
  observeRequest(method: string, route: string, status: number, durationMs: number, code?: ErrorCode): void {
    this.#requests.observe(method, route, status, durationMs);
    const { httpErrors } = this.figures;
    if (code !== undefined) httpErrors.set(code, (httpErrors.get(code) ?? 0) + 1);
  }
}
