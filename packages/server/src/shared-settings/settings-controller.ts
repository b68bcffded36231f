/**
 * Keeps a node in line with its cluster's shared settings, which are an entry of the replicated state. At its start,
 * the node stores the changes that its flags ask for, or refuses to start. From then on it follows the changes that
 * other nodes make.
 */
import { statSync } from "node:fs";
import { BackupFiles } from "@quipu/backup";
import { type SettingsStatus, SystemEntry } from "@quipu/cluster";
import { type Clock, hasCode, invalidConfiguration, Listeners, QuipuError, sleep, withTimeout } from "@quipu/core";
import type { Log } from "@quipu/platform/process/log";
import { Controller, type ControllerMonitor, machinesOf, longRestMs } from "@quipu/shard";
import { openLocation } from "../backup/location.ts";
import {
  type Configuration,
  settings as rows,
  type SettingValue,
  type SharedName,
  sharedNames,
  type SharedRowName,
} from "../config/settings.ts";
import { fingerprintsOf } from "../config/fingerprints.ts";
import type { NodeRuntime } from "../runtime/node-runtime.ts";
import type { RuntimeSettings } from "../runtime/runtime-start.ts";
import {
  areEqual,
  loginOf,
  noSettings,
  type OwnSettings,
  ownSettingsOf,
  ownSettingsSchema,
  refusalOf,
  settingsAfterNewTokens,
  settingsAfterStart,
  type SettingWarning,
  type SharedValues,
  type StartingNode,
  type StoredSettings,
  storedSettingsSchema,
  textOfValue,
  warningsOf,
} from "./shared-values.ts";

const entry = new SystemEntry("settings", storedSettingsSchema);

/**
 * The interval between checks for changed settings. Including replication, a change takes effect on all nodes well
 * within a second.
 */
const checkIntervalMs = 200;

/** The longest wait for a look at a new archive location. A store that does not answer must not keep a node from serving. */
const locationMsMax = 2_000;

/** A change of the node's file of admin tokens, as hashes. */
interface TokenEdit {
  readonly before: readonly string[];
  readonly after: readonly string[];
}

export class SettingsController implements RuntimeSettings {
  own: OwnSettings;
  readonly #listeners = new Listeners();
  readonly #configuration: Configuration;
  readonly #clock: Pick<Clock, "setTimer">;
  readonly #log: Log;
  /** The settings in effect. Undefined until the node knows them. */
  #present: StoredSettings | undefined;
  /**
   * False while {@link #present} is only what this node would store if it could write: it is a standby, or its first
   * shard is stopped.
   */
  #isStored = false;
  #warnings: readonly SettingWarning[] = [];
  /** The edits that the cluster has not stored yet, the oldest first. On this node they are in effect already. */
  #edits: readonly TokenEdit[] = [];
  /** The {@link adminHashes} at the last call of the listeners. */
  #announced: readonly string[] | undefined;
  readonly #stopListening: (() => void) | undefined;
  #loop: Controller | undefined;
  #isClosed = false;

  /** Throws INVALID_CONFIGURATION if the key of the archive cannot be read. */
  constructor(configuration: Configuration, clock: Pick<Clock, "setTimer">, log: Log) {
    this.#configuration = configuration;
    this.#clock = clock;
    this.#log = log;
    this.own = ownSettingsOf(configuration);
    this.#stopListening = configuration.adminSecrets?.onRenewal(() => this.#noteEdit());
  }

  /** Calls `listener` whenever {@link values} or {@link adminHashes} has changed. */
  onChange(listener: () => void): void {
    this.#listeners.add(listener);
  }

  /** The cluster's setting for the steps of a request. Undefined until the node knows it. */
  get stepsMax(): number | undefined {
    return this.#present && this.get("request-steps");
  }

  /** The cluster's settings or, until the node knows them, its own. */
  get values(): SharedValues {
    return this.#present?.values ?? this.own.values;
  }

  /** The hashes of the admin's tokens that this node accepts. Its own count if its cluster has none, or none is known. */
  get adminHashes(): readonly string[] {
    return (this.#present && afterEdits(this.#present, this.#edits).values.login) ?? this.own.values.login ?? [];
  }

  /** Returns the value in effect of a shared setting. */
  get<Name extends SharedRowName>(name: Name): SettingValue<Name> {
    return (this.values[name] ?? rows[name].default) as SettingValue<Name>;
  }

  /** The settings and their warnings, for the status. Undefined until the node knows the settings. */
  get status(): SettingsStatus | undefined {
    if (this.#present === undefined) return undefined;
    const texts = sharedNames.flatMap((name) => {
      const text = textOfValue(this.values, name);
      return text === undefined ? [] : [[name, text] as const];
    });
    return { values: Object.fromEntries(texts), warnings: this.#warnings.map(({ text }) => text) };
  }

  get differing(): readonly SharedName[] {
    const dropped = this.#present?.dropped ?? {};
    // A dropped setting concerns the whole cluster, and every node warns about it.
    return this.#warnings.map(({ name }) => name).filter((name) => dropped[name] === undefined);
  }

  /** Undefined until the node knows the settings, and so which tokens its cluster accepts. */
  get secrets(): Readonly<Record<string, string>> | undefined {
    if (this.#present === undefined) return undefined;
    const admin = { accepted: this.adminHashes, own: this.own.values.login ?? [], isStored: this.#edits.length === 0 };
    return fingerprintsOf(this.#configuration, admin, this.#present.owner ?? "");
  }

  get mayArchive(): boolean {
    return this.#present === undefined || this.values.archive !== undefined;
  }

  get etcd(): RuntimeSettings["etcd"] {
    const historySeconds = this.get("etcd-history-seconds");
    return {
      quotaBytes: this.get("etcd-quota-mebibytes") * 1024 * 1024,
      compactAfterMs: historySeconds === undefined ? undefined : historySeconds * 1000,
    };
  }

  get forJoining(): string {
    return JSON.stringify(this.own);
  }

  requireFitting(joining: string): void {
    const present = this.#isStored ? this.#present : undefined;
    if (present === undefined) throw new QuipuError("OVERLOADED", "the contacted node is starting");
    const own = ownSettingsSchema.parse(JSON.parse(joining));
    const refusal = refusalOf(
      settingsAfterStart(present, { own, owner: present.owner, isInitialMember: false }).values,
      own,
    );
    if (refusal !== undefined) throw new QuipuError("INVALID_ARGUMENT", refusal);
  }

  /**
   * Loads or stores the cluster's settings, and follows them from then on. Call it when the runtime serves. Rejects
   * with INVALID_CONFIGURATION, and stores nothing, if the node lacks a secret or a key.
   */
  async settle(runtime: NodeRuntime, monitor?: ControllerMonitor): Promise<void> {
    for (let isTold = false; ; isTold = true) {
      try {
        await this.#store(runtime, true);
        break;
      } catch (error) {
        if (!isPassing(error) || this.#isClosed) throw error;
        if (!isTold) this.#log.info({ error: error.message }, "waiting for the cluster settings");
      }
      await sleep(this.#clock, checkIntervalMs);
    }
    if (this.#isClosed) return;
    const options = {
      name: "settings",
      restMs: longRestMs,
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(runtime),
    };
    this.#loop = new Controller({ clock: this.#clock, monitor }, options);
  }

  close(): void {
    this.#isClosed = true;
    this.#stopListening?.();
    void this.#loop?.close();
  }

  /**
   * Merges this node's settings into the cluster's, and stores any change. `mayRefuse` is true while the node serves no
   * clients yet.
   */
  async #store(runtime: NodeRuntime, mayRefuse: boolean): Promise<void> {
    const { follows, stoppedReplicas, cluster, incarnation } = runtime.status();
    const { cluster: flags } = this.#configuration;
    const id = runtime.lineage?.id;
    const directory = identityOfDirectory(this.#configuration.dataDirectory);
    const node: StartingNode = {
      own: this.own,
      owner: flags === undefined || follows !== undefined ? null : (cluster?.id ?? null),
      isInitialMember: incarnation === 1 && (flags?.peers.size ?? 0) > 1,
      // Until a promoted standby serves, it reports the lineage of the cluster that it followed.
      writer: id === undefined || id !== runtime.backup?.clusterId ? undefined : `${id} ${directory}`,
    };
    const refusalFor = ({ values }: StoredSettings): string | undefined =>
      mayRefuse ? refusalOf(values, this.own) : undefined;
    const next = (stored: StoredSettings): StoredSettings => {
      const after = settingsAfterStart(stored, node);
      const refusal = refusalFor(after);
      if (refusal !== undefined) throw invalidConfiguration(refusal);
      return after;
    };
    const known = knownTo(runtime) ?? noSettings;
    if (mayRefuse) await this.#requireUsableArchive(known, settingsAfterStart(known, node));
    // A standby has the tokens of its own file, and stores them when it is promoted.
    if (follows !== undefined) this.#edits = [];
    // Neither a standby nor a node whose shard 0 is stopped can write. The latter must still start, or nobody could
    // void the command that stopped it.
    if (follows !== undefined || stoppedReplicas?.some(({ shard }) => shard === 0) === true) {
      return this.#take(next(known), false);
    }
    // An ordinary start needs no other node. Only a start that would change or refuse something reads the newest
    // version first.
    const isUsual = settingsAfterStart(known, node) === known && refusalFor(known) === undefined;
    if (isUsual && this.own.changes.length === 0) return this.#take(known, true);
    this.#take(await entry.change(runtime.handler, next, noSettings), true);
    if (this.own.changes.length === 0) return;
    const text = "the cluster now uses this node's values for these settings; omit --change-settings at the next start";
    this.#log.warn({ settings: this.own.changes }, text);
  }

  /**
   * Refuses a start that would turn on an unencrypted archive beside encrypted backups. A node whose archive was on before
   * only stops archiving, because a file in a bucket must not be able to stop it.
   */
  async #requireUsableArchive(before: StoredSettings, { values: { archive } }: StoredSettings): Promise<void> {
    if (archive === undefined && this.own.archiveKey !== undefined && this.#configuration.cluster === undefined)
      throw invalidConfiguration("--archive-key-file: requires --archive");
    if (archive === undefined || archive.key !== undefined || areEqual(archive, before.values.archive)) return;
    const files = new BackupFiles(await openLocation(archive.location));
    const checked = files.requireKeyIfUsed("--archive-key-file").catch((error: unknown) => {
      // The archiver reports a location that cannot be read, and repeats the check.
      if (hasCode(error, "INVALID_CONFIGURATION")) throw error;
    });
    await withTimeout(this.#clock, locationMsMax, checked);
  }

  async #reconcile(runtime: NodeRuntime): Promise<void> {
    if (!this.#isStored) return await this.#store(runtime, false).catch((error: unknown) => this.#loop?.failed(error));
    if (this.#edits.length > 0) await this.#loop?.attempt(() => this.#storeEdits(runtime));
    const known = knownTo(runtime);
    // While a replica loads a snapshot, it has no settings or older ones.
    if (known !== undefined && known.version > (this.#present?.version ?? 0)) this.#take(known, true);
  }

  #noteEdit(): void {
    const [before = [], after = []] = [this.own.values.login, loginOf(this.#configuration)];
    if (areEqual(before, after)) return;
    this.#edits = [...this.#edits, { before, after }];
    this.own = { ...this.own, values: { ...this.own.values, login: after } };
    this.#warn();
    this.#announce();
  }

  async #storeEdits(runtime: NodeRuntime): Promise<void> {
    const edits = this.#edits;
    const stored = await entry.change(runtime.handler, (present) => afterEdits(present, edits), noSettings);
    this.#edits = this.#edits.slice(edits.length);
    this.#take(stored, true);
  }

  #take(settings: StoredSettings, isStored: boolean): void {
    if (this.#isClosed) return;
    const isNew = JSON.stringify(settings.values) !== JSON.stringify(this.#present?.values);
    this.#present = settings;
    this.#isStored = isStored;
    this.#warn();
    if (isNew) this.#log.info({ settings: this.status?.values }, "cluster settings in effect");
    if (isNew || !areEqual(this.adminHashes, this.#announced)) this.#announce();
  }

  #announce(): void {
    this.#announced = this.adminHashes;
    this.#listeners.notify();
  }

  #warn(): void {
    if (this.#present === undefined) return;
    const told = this.#warnings;
    this.#warnings = warningsOf(afterEdits(this.#present, this.#edits), this.own);
    for (const warning of this.#warnings) {
      const { name, text, ...details } = warning;
      if (!told.some((each) => areEqual(each, warning))) this.#log.warn({ setting: name, ...details }, text);
    }
  }
}

function afterEdits(settings: StoredSettings, edits: readonly TokenEdit[]): StoredSettings {
  return edits.reduce((result, { before, after }) => settingsAfterNewTokens(result, before, after), settings);
}

function knownTo({ handler }: NodeRuntime): StoredSettings | undefined {
  const [first] = machinesOf(handler);
  return first && entry.knownTo(first);
}

/** True for a transient error: the log has no leader, is full, or does not answer. */
function isPassing(error: unknown): error is QuipuError {
  return error instanceof QuipuError && error.code !== "INVALID_CONFIGURATION" && error.code !== "STORE_CORRUPT";
}

/** Returns a text that outlasts a renaming of the directory, and differs for a copy, even on another machine. */
function identityOfDirectory(directory: string): string {
  const stats = statSync(directory, { bigint: true, throwIfNoEntry: false });
  return `${stats?.ino} ${stats?.birthtimeNs}`;
}
