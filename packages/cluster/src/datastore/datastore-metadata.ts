/**
 * The metadata store of a cluster in a datastore. Its log is there too, and so is a checkpoint of the registers, from
 * which a new node starts:
 *
 *     register metadata              the position and the checksum of the checkpoint
 *     blobs metadata/POSITION/N      its chunks
 *
 * The state at a position is the same on all nodes, so any of them may write a checkpoint, at any time. A node that
 * cannot get past a damaged batch asks for one, by a record after the damage.
 */
import { crc32 } from "node:zlib";
import { type Clock, lsn, QuipuError, sleep } from "@quipu/core";
import type { ExternalService, LogGap } from "@quipu/log";
import { z } from "zod";
import { type AppliedRegisters, MetadataLog, type MetadataLogOptions } from "../metadata/metadata-log.ts";
import { decodeState, emptyState, encodeCommand, encodeState } from "../metadata/registers.ts";
import { decodeRegister, encodeRegister, SharedRegister } from "../metadata/shared-register.ts";

export interface DatastoreMetadataOptions extends MetadataLogOptions {
  readonly service: ExternalService;
  /** The prefix of the register and the blobs. */
  readonly prefix: string;
  /** Retries while the datastore is away. */
  readonly untilAnswered: <Result>(action: () => Promise<Result>) => Promise<Result>;
  readonly clock: Pick<Clock, "setTimer">;
  /** Called again and again while this node waits before a damaged batch. Without it, such a batch is fatal. */
  readonly onAwaitingRepair?: ((cause: QuipuError) => void) | undefined;
}

const count = z.number().int().min(0);
const checkpointSchema = z.object({ position: count, chunks: count, checksum: count });
type CheckpointRegister = SharedRegister<z.infer<typeof checkpointSchema>>;

const blobPrefix = "metadata/";
/** The key of the position up to which a node has found the log damaged. */
const damageKey = "damaged-up-to";
/** The interval at which a node that waits before damage reads the checkpoint and the log again. */
const damagePollMs = 500;

export class DatastoreMetadata extends MetadataLog {
  readonly #options: DatastoreMetadataOptions;
  /** The position of the newest checkpoint that this node knows. */
  #checkpointed: number;
  /** The damage before which this node waits, and the position for which it has requested a checkpoint. */
  #damage: QuipuError | undefined;
  #requestedUpTo = 0;

  private constructor(options: DatastoreMetadataOptions, state: AppliedRegisters) {
    super(options, state);
    this.#options = options;
    this.#checkpointed = state.position;
  }

  /** Resolves when the store has every change so far. Rejects with LOG_CORRUPT if its checkpoint is damaged. */
  static async open(options: DatastoreMetadataOptions): Promise<DatastoreMetadata> {
    const metadata = new DatastoreMetadata(options, await options.untilAnswered(() => load(options)));
    metadata.follow();
    return metadata;
  }

  /** The reason why the datastore has been unreachable for a while, or the damage before which this node waits. */
  get problem(): string | undefined {
    return this.#options.log.problem ?? this.#damage?.message;
  }

  /** True if another node waits before damage that this node is past, and its last checkpoint is not. */
  get isCheckpointRequested(): boolean {
    return (decodeRegister(damageKey, this.known(damageKey), count) ?? 0) > this.#checkpointed;
  }

  /** The number of records that a new node has to apply, at most. */
  get recordsSinceCheckpoint(): number {
    return this.position - this.#checkpointed;
  }

  /** Writes a checkpoint, and removes what it replaces. Rejects with the errors of the datastore. */
  async checkpoint(): Promise<void> {
    const { service, log, prefix } = this.#options;
    const { blobs, valueBytesMax } = service;
    const [{ position, registers }, previous] = [this, this.#checkpointed];
    const bytes = encodeState({ position, registers, logStart: new Uint8Array() });
    const own = { position, chunks: Math.ceil(bytes.length / valueBytesMax), checksum: crc32(bytes) };
    for (let chunk = 0; chunk < own.chunks; chunk++)
      await blobs.put(
        chunkName(prefix, position, chunk),
        bytes.subarray(chunk * valueBytesMax, (chunk + 1) * valueBytesMax),
      );
    const newest = await registerIn(this.#options).change((found) =>
      found && found.position >= position ? found : own,
    );
    this.#checkpointed = newest.position;
    for (const name of await blobs.list(prefix + blobPrefix))
      if (Number.parseInt(name.slice(prefix.length + blobPrefix.length), 10) < newest.position)
        await blobs.remove(name);
    // Nodes that are only a moment behind should not need the checkpoint.
    await log.trim(lsn(previous));
  }

  /**
   * Makes sure that the datastore alone has the registers, whatever has happened to its batches: the checkpoint is intact,
   * and has every change so far. Rejects with the errors of the datastore.
   */
  async scrubCheckpoint(): Promise<void> {
    const stored = await load(this.#options).catch((error: unknown): undefined => {
      if (!(error instanceof QuipuError) || error.code !== "LOG_CORRUPT") throw error;
    });
    // The request is a record, so the next checkpoint has a later position, and shares no blob with the damaged one.
    if (stored === undefined) await this.#requestCheckpoint(this.position + 1);
    else if (stored.position < this.position) await this.checkpoint();
  }

  protected override onApplied(): void {
    this.#damage = undefined;
    this.show(this.snapshot());
  }

  protected override onGap(gap: LogGap): void {
    this.#bridge(gap).then(
      () => this.isClosed || this.follow(),
      (error: unknown) => {
        // A start that waits for the metadata has to end too.
        if (error instanceof QuipuError && error.code === "SHUTTING_DOWN") void this.close();
        else if (!this.isClosed) this.#options.onFatal(error);
      },
    );
  }

  /** Skips to a checkpoint above the gap. If there is none and the gap is damage, requests one, and pauses. */
  async #bridge({ trimmedUpTo, damage }: LogGap): Promise<void> {
    const { service, untilAnswered, onAwaitingRepair, clock } = this.#options;
    const state = await untilAnswered(() => load(this.#options));
    if (this.isClosed) return;
    if (state.position >= trimmedUpTo) {
      this.#checkpointed = state.position;
      this.skipTo(state);
      return this.onApplied();
    }
    if (damage === undefined)
      throw damaged(service, `its log starts after ${trimmedUpTo}, and no checkpoint reaches that position`);
    if (onAwaitingRepair === undefined) throw damaged(service, damage);
    this.#damage = damaged(service, `${damage}. If a running node is past the damage, it will repair it`);
    onAwaitingRepair(this.#damage);
    if (trimmedUpTo > this.#requestedUpTo) await this.#requestCheckpoint(trimmedUpTo);
    await sleep(clock, damagePollMs);
  }

  /** This node may be unable to apply the record, so it only appends it. If that fails, the next round tries again. */
  async #requestCheckpoint(upTo: number): Promise<void> {
    const values = new Map([[damageKey, encodeRegister(damageKey, upTo, count)]]);
    try {
      await this.#options.log.append([encodeCommand({ id: 0, versions: new Map(), values })]);
      this.#requestedUpTo = upTo;
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
    }
  }
}

function registerIn({ service, prefix }: DatastoreMetadataOptions): CheckpointRegister {
  return new SharedRegister(service.registers, `${prefix}metadata`, checkpointSchema);
}

function chunkName(prefix: string, position: number, chunk: number): string {
  return `${prefix}${blobPrefix}${position}/${chunk}`;
}

async function load(options: DatastoreMetadataOptions): Promise<AppliedRegisters> {
  const { service, prefix } = options;
  for (let failedAt: number | undefined; ;) {
    const checkpoint = await registerIn(options).get();
    if (checkpoint === undefined) return emptyState;
    const { position, chunks, checksum } = checkpoint;
    // If another node has replaced the checkpoint meanwhile, its chunks may be gone.
    if (position === failedAt)
      throw damaged(service, `the blobs from ${chunkName(prefix, position, 0)} onward are missing or changed`);
    const names = Array.from({ length: chunks }, (_, chunk) => chunkName(prefix, position, chunk));
    const found = await Promise.all(names.map((name) => service.blobs.get(name)));
    const bytes = Buffer.concat(found.filter((chunk) => chunk !== undefined));
    if (bytes.length > 0 && crc32(bytes) === checksum)
      return decodeState("the cluster's metadata", new Uint8Array(bytes));
    failedAt = position;
  }
}

function damaged({ description }: ExternalService, what: string): QuipuError {
  const advice = "Undo the deletion or change, or restore a backup into an empty datastore";
  return new QuipuError("LOG_CORRUPT", `the cluster's metadata in ${description} is damaged: ${what}. ${advice}`);
}
