/** One log in the model of a coordination service: the service's own data, without delays and faults. */
import { invariant, lsn, type Lsn, QuipuError, type Random } from "@quipu/core";
import type { ExternalFailpoint, LogHead } from "@quipu/log";

/** The maximum number of writes by which a standby is behind. */
const pastMax = 64;

export interface ModelLogOptions {
  readonly describe: string;
  readonly failpoint: ExternalFailpoint | undefined;
  /**
   * True if, as in PostgreSQL, a standby that is behind can be promoted. An append is then conditional on the chain of
   * the previous batch.
   */
  readonly hasStandby: boolean;
}

/** The state of the log after one write. */
interface Past {
  readonly batches: ReadonlyMap<number, Uint8Array>;
  readonly head: LogHead;
}

export class ModelLog {
  readonly #options: ModelLogOptions;
  #batches: Map<number, Uint8Array> = new Map();
  /** Appends that succeeded, on all servers. */
  #appends = 0;
  /**
   * The chain of each batch, by batch number; batch 0 precedes the first. Each append gets a unique chain and follows
   * exactly one other, so equal chains mean equal logs, as with the checksums in PostgreSQL.
   */
  readonly #chains: Map<number, string> = new Map([[0, "0"]]);
  /** The states that a standby may have, oldest first. */
  readonly #past: Past[] = [];
  #nextBatch = 1;
  #tail = lsn(1);
  #firstBatch = 1;
  #trimmedUpTo = 0;
  #sealed = false;
  #hasFailedOver = false;
  /** Counts the writes of the head. */
  #revision = 1;
  #bytes = 0;
  #isGone = false;
  readonly watchers: Set<(nextBatch: number) => void> = new Set();

  constructor(options: ModelLogOptions) {
    this.#options = options;
  }

  /** The total size of the stored batches. */
  get bytes(): number {
    return this.#bytes;
  }

  head(): LogHead {
    if (this.#isGone) throw new QuipuError("LOG_CORRUPT", `${this.#options.describe}: its head is gone`);
    return {
      nextBatch: this.#nextBatch,
      tail: this.#tail,
      firstBatch: this.#firstBatch,
      trimmedUpTo: this.#trimmedUpTo,
      sealed: this.#sealed,
      token: this.#token,
      needsRollover: this.#revision > 1_000_000,
    };
  }

  append(at: LogHead, batch: Uint8Array, tail: Lsn): LogHead | undefined {
    this.head();
    const isOpen = !this.#sealed || this.#options.failpoint === "seal-ignored-in-append-condition";
    if (at.token !== this.#token || !isOpen) return undefined;
    invariant(at.nextBatch === this.#nextBatch && tail > this.#tail, `batch ${at.nextBatch}, tail ${tail}`);
    this.#batches.set(this.#nextBatch, batch.slice());
    this.#chains.set(this.#nextBatch, String(++this.#appends));
    this.#bytes += batch.length;
    this.#nextBatch += 1;
    this.#tail = tail;
    this.#revision += 1;
    this.#remember();
    for (const watcher of this.watchers) watcher(this.#nextBatch);
    return this.head();
  }

  /**
   * Returns the batches from `from` up to but not including `below`. Stops at a missing batch, or after about
   * `bytesMax` bytes.
   */
  read(from: number, below: number, bytesMax: number): readonly Uint8Array[] {
    const found: Uint8Array[] = [];
    let bytes = 0;
    for (let number = from; number < below && (found.length === 0 || bytes < bytesMax); number++) {
      const batch = this.#batches.get(number);
      if (batch === undefined) break;
      found.push(batch);
      bytes += batch.length;
    }
    return found;
  }

  /** Returns the chain of all batches up to `number`, or undefined if that batch does not exist or was trimmed. */
  chain(number: number): string | undefined {
    const isThere = number === this.#nextBatch - 1 || (number >= this.#firstBatch && number < this.#nextBatch);
    return isThere ? this.#chains.get(number) : undefined;
  }

  /** Promotes a standby that does not have batch `number`. Returns false if every standby has it. */
  failOver(number: number, random: Random): boolean {
    const candidates = this.#past.filter(({ head }) => head.nextBatch <= number);
    if (candidates.length === 0 || number >= this.#nextBatch) return false;
    const { batches, head } = candidates[random.below(candidates.length)] as Past;
    this.#batches = new Map(batches);
    this.#bytes = [...batches.values()].reduce((sum, batch) => sum + batch.length, 0);
    this.#nextBatch = head.nextBatch;
    this.#tail = head.tail;
    this.#firstBatch = head.firstBatch;
    this.#trimmedUpTo = head.trimmedUpTo;
    this.#sealed = head.sealed;
    this.#past.length = 0;
    this.#hasFailedOver = true;
    return true;
  }

  seal(): void {
    this.head();
    this.#sealed = true;
    this.#remember();
  }

  trim(firstBatch: number, trimmedUpTo: Lsn): void {
    if (firstBatch <= this.#firstBatch) return;
    const isWithin = firstBatch <= this.#nextBatch && trimmedUpTo < this.#tail;
    // The node has seen batches that were lost since. Its request is lost with them.
    if (!isWithin && this.#hasFailedOver) return;
    invariant(isWithin, `trim to ${firstBatch}, ${trimmedUpTo}`);
    for (let number = this.#firstBatch; number < firstBatch; number++) this.damage(number, undefined);
    this.#firstBatch = firstBatch;
    this.#trimmedUpTo = trimmedUpTo;
    this.#revision += 1;
    this.#remember();
  }

  /** Replaces or removes a batch, as an outside writer would. */
  damage(number: number, bytes: Uint8Array | undefined): void {
    this.#bytes -= this.#batches.get(number)?.length ?? 0;
    if (bytes === undefined) this.#batches.delete(number);
    else this.#batches.set(number, bytes);
  }

  /** Returns an independent log with the same content. */
  copy(): ModelLog {
    const copy = new ModelLog(this.#options);
    copy.#batches = new Map(this.#batches);
    for (const [number, chain] of this.#chains) copy.#chains.set(number, chain);
    // The chains of its appends differ from those of this log's.
    copy.#appends = this.#appends + 2 ** 30;
    [copy.#nextBatch, copy.#tail, copy.#sealed] = [this.#nextBatch, this.#tail, this.#sealed];
    [copy.#firstBatch, copy.#trimmedUpTo] = [this.#firstBatch, this.#trimmedUpTo];
    [copy.#revision, copy.#bytes] = [this.#revision, this.#bytes];
    return copy;
  }

  /** Removes the head, as an outside writer would. */
  removeHead(): void {
    this.#isGone = true;
  }

  get #token(): string {
    return this.#options.hasStandby ? (this.#chains.get(this.#nextBatch - 1) ?? "") : String(this.#revision);
  }

  #remember(): void {
    if (!this.#options.hasStandby) return;
    this.#past.push({ batches: new Map(this.#batches), head: this.head() });
    if (this.#past.length > pastMax) this.#past.shift();
  }
}
