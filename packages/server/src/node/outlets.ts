/**
 * Runs the archive and the webhook of a node according to the cluster's settings, and restarts them when those change.
 */
import { type BackupPlace, errorText, type PromotionWatch } from "@quipu/backup";
import type { ArchiveStatus } from "@quipu/cluster";
import { type Clock, QuipuError, withTimeout } from "@quipu/core";
import type { HeldPort } from "@quipu/platform/connections/held-port";
import type { Log } from "@quipu/platform/process/log";
import type { ControllerMonitor } from "@quipu/shard";
import { isAddress, openPlace } from "../backup/place.ts";
import type { ArchiveSettings, Configuration } from "../config/settings.ts";
import { HistoryReader } from "../history/history-reader.ts";
import type { Metrics } from "../metrics/metrics.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { SettingsController } from "../shared-settings/settings-controller.ts";
import { archiveKeyFileOf } from "../shared-settings/shared-values.ts";
import { areEqual, lackOf } from "../shared-settings/stored-settings.ts";
import { hashOf } from "../users/users.ts";
import { Webhook } from "../webhook/webhook.ts";
import { ServerArchive, wholeCluster } from "./archive-logs.ts";
import { warningsOf } from "./node-warnings.ts";

export interface OutletsOptions {
  readonly runtime: NodeRuntime;
  readonly configuration: Configuration;
  readonly settings: SettingsController;
  /** The archive from the node's own `--archive`, which was opened before the state was loaded. */
  readonly opened: BackupPlace | undefined;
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
  readonly history: HistoryReader = new HistoryReader(undefined);
  readonly #options: OutletsOptions;
  #archive: { readonly settings: ArchiveSettings; readonly running: ServerArchive } | undefined;
  #webhook: { readonly url: string; readonly running: Webhook } | undefined;
  /** The last update of the archive. Updates run one after another. */
  #last: Promise<void> = Promise.resolve();
  #isClosed = false;

  constructor(options: OutletsOptions) {
    this.#options = options;
    this.history.archiveNow = async () => await this.#archive?.running.archiveNow();
    this.history.cluster = () => options.runtime.backup?.clusterId;
  }

  /** The status of the archive. Undefined if this node archives nothing. */
  get archive(): ArchiveStatus | undefined {
    return this.#archive?.running.status;
  }

  /**
   * Starts the archive and the webhook. Rejects with INVALID_CONFIGURATION if the archive comes from the cluster's
   * settings and this node has no credentials for it.
   */
  async start(): Promise<void> {
    const { configuration, clock } = this.#options;
    await this.#update();
    const archive = this.#archive;
    if (archive === undefined || configuration.archive !== undefined || !isAddress(archive.settings.place)) return;
    if ((await withTimeout(clock, credentialsMsMax, archive.running.lacksCredentials())) !== true) return;
    const what = `the cluster archives to ${archive.settings.place}, and this node has no credentials for it`;
    throw new QuipuError(
      "INVALID_CONFIGURATION",
      `${what}: set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or AWS_PROFILE`,
    );
  }

  /** Applies changed settings in the background. */
  settingsChanged(): void {
    this.#update().catch((error: unknown) => {
      this.#options.log.error(
        { error: errorText(error) },
        "this node cannot archive as the settings of its cluster say",
      );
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

  #updateWebhook(): void {
    const { runtime, configuration, settings, metrics, clock, log, monitor } = this.#options;
    const url = this.#mayRun("webhook") ? settings.values.webhook?.url : undefined;
    if (url === this.#webhook?.url) return;
    this.#webhook?.running.close();
    const common = { secrets: configuration.webhookSecrets, clock, log, monitor };
    this.#webhook =
      url === undefined
        ? undefined
        : { url, running: new Webhook({ url, ...common, ...warningsOf(runtime, configuration, clock) }) };
    metrics.watchWebhook(this.#webhook?.running);
  }

  async #updateArchive(): Promise<void> {
    const { runtime, configuration, settings, opened, metrics, promotion, clock, log, monitor } = this.#options;
    const value = this.#mayRun("archive") ? settings.values.archive : undefined;
    const keyFile = value?.key === undefined ? undefined : archiveKeyFileOf(configuration);
    const wanted = value && { place: value.place, keyFile };
    if (areEqual(wanted, this.#archive?.settings)) return;
    const before = this.#archive;
    this.#archive = undefined;
    this.history.archive = undefined;
    metrics.watchArchive(undefined);
    await before?.running.close();
    if (wanted === undefined) return;
    const isOwn = areEqual(value, settings.own.values.archive);
    const place = (isOwn ? opened : undefined) ?? (await openPlace(wanted.place, wanted.keyFile));
    const running = new ServerArchive(runtime, {
      ...{ place: { ...place, clock }, name: wanted.place, log, monitor },
      others: this.#wholeCluster(),
      endMs: () => promotion.lastChangeMs,
    });
    this.#archive = { settings: wanted, running };
    this.history.archive = wanted;
    metrics.watchArchive(running);
  }

  /**
   * Returns a backup source for all shards. It uses only admin tokens that the cluster knows, since this node may have
   * others too.
   */
  #wholeCluster(): ReturnType<typeof wholeCluster> {
    const { configuration, settings, held } = this.#options;
    const adminSecrets = configuration.adminSecrets.filter(
      (each) => settings.values.login?.includes(hashOf(each)) ?? true,
    );
    return wholeCluster({ ...configuration, adminSecrets }, held.port);
  }
}
