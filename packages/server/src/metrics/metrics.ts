/**
 * Metrics for Prometheus. Names contain the unit. No label grows with the number of keys, clients or paths, because
 * each value of a label creates a new time series. Most metrics are read when Prometheus asks for them, and cost
 * nothing in between.
 */
import { DurationHistogram, type ErrorCode } from "@quipu/core";
import { WriteTimes } from "@quipu/shard";
import { Counter, Histogram, Registry, collectDefaultMetrics } from "prom-client";
import type { NodeStatus } from "../status/node-status.ts";
import { type ArchiveFigures, archiveMetrics } from "./archive-metrics.ts";
import { clusterMetrics } from "./cluster-metrics.ts";
import { type ClientFigures, clientMetrics } from "./client-metrics.ts";
import { controllerMetrics } from "./controller-metrics.ts";
import { diskMetrics, type DiskUsage } from "./disk-usage.ts";
import { registerFamilies, registerHistograms } from "./families.ts";
import { nodeMetrics } from "./node-metrics.ts";
import { shardMetrics } from "./shard-metrics.ts";
import { type WebhookFigures, webhookMetrics } from "./webhook-metrics.ts";

/** The buckets range from the fdatasync of a fast NVMe disk to that of a failing one. */
const syncMsBuckets = [0.05, 0.1, 0.2, 0.5, 1, 2, 5, 10, 25, 100, 500, 2_000];
const requestSecondsBuckets = [0.000_5, 0.001, 0.002, 0.005, 0.01, 0.025, 0.05, 0.1, 0.5, 2, 10];

/**
 * Gauges that prom-client names like counters, which parsers reject. `nodejs_active_handles` and similar metrics have
 * the same values, by type.
 */
const misnamedGauges = ["nodejs_active_handles_total", "nodejs_active_requests_total", "nodejs_active_resources_total"];

export class Metrics {
  /** The histograms in which the node records the durations of writes. */
  readonly writeTimes: WriteTimes = new WriteTimes();
  readonly #registry = new Registry();
  readonly #syncs = new DurationHistogram(syncMsBuckets);
  readonly #requests: Counter<"method" | "route" | "status">;
  readonly #httpErrors = new Map<ErrorCode, number>();
  readonly #requestSeconds: Histogram<"method" | "route">;
  /** Reads the node's status, once for each scrape. Undefined until the node has a status. */
  #read: (() => NodeStatus) | undefined;
  #status: NodeStatus | undefined;
  #clients: (() => Omit<ClientFigures, "httpErrors">) | undefined;
  #disk: DiskUsage | undefined;
  #archive: ArchiveFigures | undefined;
  #webhook: WebhookFigures | undefined;

  constructor() {
    const registers = [this.#registry];
    collectDefaultMetrics({ register: this.#registry });
    for (const name of misnamedGauges) this.#registry.removeSingleMetric(name);
    registerHistograms(this.#registry, {
      name: "quipu_disk_wal_fsync_duration_seconds",
      help: "Time of one fdatasync of the write-ahead log.",
      histograms: [[{}, this.#syncs]],
    });
    registerHistograms(this.#registry, {
      name: "quipu_write_stage_duration_seconds",
      help: "Time that commands spent in each stage of a write: queue, commit, apply, reply.",
      histograms: Object.entries(this.writeTimes.stages).map(([stage, histogram]) => [{ stage }, histogram]),
    });
    this.#requests = new Counter({
      name: "quipu_http_requests_total",
      help: "HTTP requests answered.",
      labelNames: ["method", "route", "status"],
      registers,
    });
    this.#requestSeconds = new Histogram({
      name: "quipu_http_request_duration_seconds",
      help: "Time to answer one HTTP request.",
      labelNames: ["method", "route"],
      buckets: requestSecondsBuckets,
      registers,
    });
    registerFamilies(this.#registry, nodeMetrics, () => this.#status);
    registerFamilies(this.#registry, shardMetrics, () => this.#status);
    registerFamilies(this.#registry, clusterMetrics, () => this.#status?.cluster ?? undefined);
    registerFamilies(this.#registry, clientMetrics, () => {
      const clients = this.#clients?.();
      return clients === undefined ? undefined : { ...clients, httpErrors: this.#httpErrors };
    });
    registerFamilies(this.#registry, controllerMetrics, () => this.#status?.controllers);
    registerFamilies(this.#registry, diskMetrics, () => this.#disk?.figures);
    registerFamilies(this.#registry, archiveMetrics, () => this.#archive);
    registerFamilies(this.#registry, webhookMetrics, () => this.#webhook);
  }

  get contentType(): string {
    return this.#registry.contentType;
  }

  async text(): Promise<string> {
    await this.#disk?.refresh();
    this.#status = this.#read?.();
    return await this.#registry.metrics();
  }

  watch(status: () => NodeStatus): void {
    this.#read = status;
  }

  watchClients(figures: () => Omit<ClientFigures, "httpErrors">): void {
    this.#clients = figures;
  }

  watchDisk(disk: DiskUsage): void {
    this.#disk = disk;
  }

  watchWebhook(webhook: WebhookFigures | undefined): void {
    this.#webhook = webhook;
  }

  watchArchive(archive: ArchiveFigures | undefined): void {
    this.#archive = archive;
  }

  observeSync(durationMs: number): void {
    this.#syncs.observe(durationMs);
  }

  /**
   * Records an HTTP request. `route` is the route's pattern, never the path, which contains a key. `code` is set if the
   * reply is an error.
   */
  observeRequest(method: string, route: string, status: number, durationMs: number, code?: ErrorCode): void {
    this.#requests.inc({ method, route, status: String(status) });
    if (code !== undefined) this.#httpErrors.set(code, (this.#httpErrors.get(code) ?? 0) + 1);
    this.#requestSeconds.observe({ method, route }, durationMs / 1000);
  }
}
