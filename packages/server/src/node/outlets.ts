/**
 * Runs the archive and the webhook of a node according to the cluster's settings, and restarts them when those change.
 */
import {
  type BackupLocation,
  type BackupSource,
  errorText,
  NodeArchive,
  type NodeArchiveOptions,
  type PromotionWatch,
} from "@quipu/backup";
import type { ArchiveStatus } from "@quipu/cluster";
import { type Clock, QuipuError, withTimeout } from "@quipu/core";
import type { HeldPort } from "@quipu/platform/connections/held-port";
import type { Log } from "@quipu/platform/process/log";
import { Controller, type ControllerMonitor, submit } from "@quipu/shard";
import { isAddress, openLocation } from "../backup/location.ts";
import { nodeLogin } from "../admin/endpoint.ts";
import { RemoteSource } from "../backup/remote-source.ts";
import type { ArchiveSettings, Configuration } from "../config/settings.ts";
import { HistoryReader } from "../history/history-reader.ts";
import type { Metrics } from "../metrics/metrics.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { SettingsController } from "../shared-settings/settings-controller.ts";
import { archiveKeyFileOf, areEqual, lackOf } from "../shared-settings/shared-values.ts";
import type { WarnedMachine } from "../webhook/shard-delivery.ts";
import { Webhook, type WebhookOptions } from "../webhook/webhook.ts";

export interface OutletsOptions {
  readonly runtime: NodeRuntime;
  readonly configuration: Configuration;
  readonly settings: SettingsController;
  /** The archive from the node's own `--archive`, which was opened before the state was loaded. */
  readonly opened: BackupLocation | undefined;
  readonly metrics: Metrics;
  /** The node's HTTP port. */
  readonly held: Pick<HeldPort, "port">;
  readonly promotion: Pick<PromotionWatch, "lastChangeMs">;
  readonly clock: Clock;
  readonly log: Log;
  readonly monitor: ControllerMonitor;
}

/**
 * The longest wait for the check of the archive's credentials. The search for credentials takes less, and a store that
 * does not answer must not keep a node from serving.
 */
const credentialsMsMax = 4_000;

export class Outlets {
  /** Reads the archive that is in use. */
  readonly history: HistoryReader = new HistoryReader({
    archive: () => this.#archive?.settings,
    archiveNow: () => this.#archive?.running.archiveNow(),
    cluster: () => this.#options.runtime.backup?.clusterId,
  });
  readonly #options: OutletsOptions;
  #archive: { readonly settings: ArchiveSettings; readonly running: ServerArchive } | undefined;
  #webhook: { readonly url: string; readonly running: Webhook } | undefined;
  /** The last update of the archive. Updates run one after another. */
  #last: Promise<void> = Promise.resolve();
  #isClosed = false;

  constructor(options: OutletsOptions) {
    this.#options = options;
  }

  /** The status of the archive. Undefined if this node archives nothing. */
  get archive(): ArchiveStatus | undefined {
    return this.#archive?.running.status;
  }

  /**
   * Starts the archive and the webhook. Rejects with INVALID_CONFIGURATION if the archive comes from the cluster's
   * settings and this node has no credentials for it, or if it has changes that the node's datastore lacks.
   */
  async start(): Promise<void> {
    const { configuration, clock } = this.#options;
    await this.#update();
    const archive = this.#archive;
    const contradiction = await withTimeout(clock, credentialsMsMax, Promise.resolve(archive?.running.check?.first));
    if (contradiction !== undefined) throw contradiction;
    if (archive === undefined || configuration.archive !== undefined || !isAddress(archive.settings.location)) return;
    if ((await withTimeout(clock, credentialsMsMax, archive.running.lacksCredentials())) !== true) return;
    const what = `the cluster archives to ${archive.settings.location}, but this node has no credentials for it`;
    throw new QuipuError(
      "INVALID_CONFIGURATION",
      `${what}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE`,
    );
  }

  /** Applies changed settings in the background. */
  settingsChanged(): void {
    this.#update().catch((error: unknown) => {
      this.#options.log.error({ error: errorText(error) }, "this node cannot archive with the cluster's settings");
    });
  }

  async close(): Promise<void> {
    this.#isClosed = true;
    this.history.close();
    await this.#update();
  }

  #update(): Promise<void> {
    this.#updateWebhook();
    const mine = this.#last.then(() => this.#updateArchive());
    this.#last = mine.catch(() => undefined);
    return mine;
  }

  /** False if the node is closing or lacks the necessary secret. In the latter case its status has a warning. */
  #mayRun(name: "archive" | "webhook"): boolean {
    const { values, own } = this.#options.settings;
    return !this.#isClosed && lackOf(values, own, name) === undefined;
  }

  /** True while the archive has yet to show that this node does not run on a copy of its cluster's datastore. */
  get #mayBeCopy(): boolean {
    const { runtime, settings } = this.#options;
    if (runtime.inDatastore === undefined || settings.values.archive === undefined) return false;
    return this.#mayRun("archive") && this.#archive?.running.check?.isConfirmed !== true;
  }

  #updateWebhook(): void {
    const { runtime, configuration, settings, metrics, clock, log, monitor } = this.#options;
    const url = this.#mayRun("webhook") ? settings.values.webhook?.url : undefined;
    if (url === this.#webhook?.url) return;
    this.#webhook?.running.close();
    const common = { secrets: configuration.webhookSecrets, clock, log, monitor };
    const warnings = warningsOf(runtime);
    const led: WebhookOptions["led"] = () => (this.#mayBeCopy ? new Map() : warnings.led());
    this.#webhook = url === undefined ? undefined : { url, running: new Webhook({ url, ...common, ...warnings, led }) };
    metrics.figures.webhook = this.#webhook?.running;
  }

  async #updateArchive(): Promise<void> {
    const { runtime, configuration, settings, opened, metrics, promotion, clock, log, monitor } = this.#options;
    const value = this.#mayRun("archive") ? settings.values.archive : undefined;
    const keyFile = value?.key === undefined ? undefined : archiveKeyFileOf(configuration);
    const wanted = value && { location: value.location, keyFile };
    if (areEqual(wanted, this.#archive?.settings)) return;
    const before = this.#archive;
    this.#archive = undefined;
    metrics.figures.archive = undefined;
    await before?.running.close();
    if (wanted === undefined) return;
    const isOwn = areEqual(value, settings.own.values.archive);
    const location = (isOwn ? opened : undefined) ?? (await openLocation(wanted.location, wanted.keyFile));
    const running = new ServerArchive(runtime, {
      ...{ location: { ...location, clock }, name: wanted.location, log, monitor },
      others: wholeCluster(configuration, this.#options.held.port),
      endMs: () => promotion.lastChangeMs,
    });
    this.#archive = { settings: wanted, running };
    metrics.figures.archive = running;
  }
}

// Connects the webhook to a node: gives it the shards that the node leads, and a way to record deliveries.

function warningsOf(runtime: NodeRuntime): Pick<WebhookOptions, "led" | "submit"> {
  return {
    led() {
      const led = new Map<number, WarnedMachine>();
      for (const shard of runtime.watched?.map.shards ?? []) {
        const machine = runtime.leads(shard) ? runtime.watched?.machineOf(shard) : undefined;
        // Skip a shard that is being split or has frozen, since its warnings are moving to another shard.
        if (machine?.isSplitting === false && !machine.isFrozen) led.set(shard, machine);
      }
      return led;
    },
    async submit(operation) {
      const { outcome } = await submit(runtime.handler, operation);
      if (outcome.type === "error") throw new QuipuError(outcome.code, "the shard did not record the delivery");
    },
  };
}

// Implements `quipu start --archive`: connects the archive of a node to its runtime and its HTTP port.

/** The interval at which a standby checks whether it has been promoted. */
const checkIntervalMs = 1_000;

/** Starts archiving as soon as the runtime has logs of its own. A standby has none until it is promoted. */
export class ServerArchive {
  #archive: NodeArchive | undefined;
  readonly #waiting: Controller | undefined;

  /** Create it as soon as the runtime serves, because the next checkpoint may trim the log. */
  constructor(runtime: NodeRuntime, options: Omit<NodeArchiveOptions, "source" | "node" | "isLeading">) {
    const reconcile = (): void => {
      const { backup: source, inDatastore } = runtime;
      if (source === undefined) return;
      const { node } = runtime.status();
      this.#archive = new NodeArchive({ ...options, source, node, inDatastore, isLeading: () => runtime.leads(0) });
      void this.#waiting?.close();
    };
    reconcile();
    if (this.#archive !== undefined) return;
    const context = { clock: options.location.clock, monitor: options.monitor };
    this.#waiting = new Controller(context, { name: "archive", intervalMs: checkIntervalMs, reconcile });
  }

  get check(): NodeArchive["check"] {
    return this.#archive?.check;
  }

  get lagMs(): number {
    return this.#archive?.lagMs ?? 0;
  }

  get gaps(): number {
    return this.#archive?.gaps ?? 0;
  }

  /** The status of the archive. Undefined while the runtime has no logs of its own. */
  get status(): ArchiveStatus | undefined {
    if (this.#archive === undefined) return undefined;
    const { point, ageMs } = this.#archive.point;
    return {
      lagMs: Math.round(this.lagMs),
      restorableUntilMs: point?.restorableMs ?? null,
      lastBackupMs: point?.lastBackupMs ?? null,
      readAgoMs: ageMs === undefined ? null : Math.round(ageMs),
      problem: this.#archive.problem ?? null,
    };
  }

  /** True if the first read of the archive failed because no credentials were found. */
  async lacksCredentials(): Promise<boolean> {
    const error = await this.#archive?.point.first;
    return error instanceof Error && error.cause instanceof Error && error.cause.name === "CredentialsProviderError";
  }

  async archiveNow(): Promise<void> {
    await this.#archive?.archiveNow();
  }

  async close(): Promise<void> {
    await this.#waiting?.close();
    await this.#archive?.close();
  }
}

/**
 * Returns a source for all shards of the cluster. It goes through this node's HTTP port, since the node knows where
 * each shard is.
 */
function wholeCluster({ bind, tls, adminSecrets }: Configuration, httpPort: number): BackupSource {
  const host = bind === "0.0.0.0" ? "127.0.0.1" : bind === "::" ? "[::1]" : bind.includes(":") ? `[${bind}]` : bind;
  const endpoint = `${tls === undefined ? "http" : "https"}://${host}:${httpPort}`;
  return new RemoteSource([endpoint], nodeLogin(adminSecrets, tls?.files));
}
