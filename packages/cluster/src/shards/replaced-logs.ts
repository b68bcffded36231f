/**
 * Keeps in memory the records that a snapshot removes from a log before they are archived. They may be the last copy, and the
 * snapshot cannot wait for them: the archive may be unreachable, and the archiver starts only when the node serves.
 */
import { lsn, type Lsn } from "@quipu/core";
import type { LogDelivery, Subscription, VirtualLog } from "@quipu/log";

type Records = Extract<LogDelivery, { readonly type: "records" }>;

interface Run extends Records {
  /** The positions between this one and `first` have no records: the engine has used them for itself. */
  readonly after: number;
}

/** Either consecutive records, or the position up to which there are none. */
export interface ReplacedRecords {
  readonly deliveries: readonly Records[];
  readonly trimmedUpTo?: Lsn;
}

interface Copy {
  /** In ascending order, with holes where the log had gaps. */
  runs: Run[];
  /** The log is copied or archived up to this position. */
  upTo: number;
  reading?: Subscription | undefined;
}

export class ReplacedLogs {
  readonly #copies = new Map<number, Copy>();
  /** The room for records, which all shards share. */
  #bytesLeft: number;

  constructor(bytesMax: number) {
    this.#bytesLeft = bytesMax;
  }

  /** Starts to copy the log up to `end`. Returns true once that is done, or there is no more room. */
  copy(shard: number, log: Pick<VirtualLog, "read">, end: number): boolean {
    const copy = this.#copyOf(shard);
    const isDone = (): boolean => copy.upTo >= end || this.#bytesLeft <= 0;
    if (isDone()) return true;
    copy.reading ??= log.read(lsn(copy.upTo + 1), (delivery) => {
      if (delivery.type === "records") {
        copy.runs.push({ ...delivery, after: copy.upTo });
        this.#bytesLeft -= bytesOf(delivery);
      }
      copy.upTo = Math.max(copy.upTo, delivery.type === "records" ? lastOf(delivery) : delivery.trimmedUpTo);
      if (!isDone()) return;
      copy.reading?.close();
      copy.reading = undefined;
    });
    return false;
  }

  /** Reads about `bytesMax` from position `from`, in place of a log that is trimmed up to `trimmedUpTo`. */
  read(shard: number, from: number, trimmedUpTo: Lsn, bytesMax: number): ReplacedRecords {
    const runs = this.#copies.get(shard)?.runs.filter((run) => lastOf(run) >= from) ?? [];
    const after = runs[0]?.after ?? Infinity;
    if (after >= from) return { deliveries: [], trimmedUpTo: lsn(Math.min(trimmedUpTo, after)) };
    const deliveries: Records[] = [];
    let next = from;
    let bytes = 0;
    for (const run of runs) {
      if (run.after >= next || bytes >= bytesMax) break;
      const first = lsn(Math.max(next, run.first));
      deliveries.push({ type: "records", first, records: run.records.slice(first - run.first) });
      next = lastOf(run) + 1;
      bytes += bytesOf(run);
    }
    return { deliveries };
  }

  /** Frees the records up to `position`, which the archive no longer needs. */
  release(shard: number, position: number): void {
    const copy = this.#copyOf(shard);
    for (const run of copy.runs) if (lastOf(run) <= position) this.#bytesLeft += bytesOf(run);
    copy.runs = copy.runs.filter((run) => lastOf(run) > position);
    copy.upTo = Math.max(copy.upTo, position);
  }

  /** Frees all records of the shard, or by default of all shards. */
  drop(shards: Iterable<number> = this.#copies.keys()): void {
    for (const shard of shards) {
      this.#copies.get(shard)?.reading?.close();
      this.release(shard, Infinity);
      this.#copies.delete(shard);
    }
  }

  #copyOf(shard: number): Copy {
    const copy = this.#copies.get(shard) ?? { runs: [], upTo: 0 };
    this.#copies.set(shard, copy);
    return copy;
  }
}

function lastOf({ first, records }: Records): number {
  return first + records.length - 1;
}

function bytesOf({ records }: Records): number {
  return records.reduce((sum, record) => sum + record.length, 0);
}
