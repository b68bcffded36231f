/**
 * Finds out whether the archive of a starting node belongs to the history in its datastore
 * (docs/design/datastore.md#rewinds-and-copies). A physical copy of a datastore has the id and the settings of the original, so only
 * the archive tells them apart. The node writes to the archive and the webhook only when one of these holds:
 *
 * - The archive is empty, or no other node was registered.
 * - The archive has a record that was written to this datastore after the node had started.
 * - Nobody has written to the archive for some rounds.
 *
 * Otherwise another cluster writes to it, and soon archives a record that the datastore lacks.
 */
import { type DatastoreArchiving, storedEnd, storedRecords } from "@quipu/cluster";
import { type Clock, QuipuError, sleep } from "@quipu/core";
import { type ArchiveReach, type RecordTag, type SharedArchive, tagOf } from "../archive/archiver.ts";

export interface ArchiveCheckOptions extends DatastoreArchiving {
  readonly archive: SharedArchive;
  readonly clock: Clock;
  /** The pause between two rounds of a leader's archiver. */
  readonly intervalMs: number;
  /** Writes an empty record to the first shard. */
  readonly writeRecord: () => void;
}

/** An archive that has not changed for this many rounds has no other writer. */
const quietRounds = 2.5;
const checksPerRound = 5;

export class ArchiveCheck {
  /** True once the archive is known to be this cluster's. */
  isConfirmed = false;
  /** The archive. Its methods wait until {@link isConfirmed}, and reject if it cannot be read. */
  readonly archive: SharedArchive;
  /** The first comparison. Resolves to the error that ends the node, if any. Never rejects. */
  readonly first: Promise<Error | undefined>;
  readonly #options: ArchiveCheckOptions;
  /** By shard, the position of the last archived record that was found in the datastore. */
  readonly #compared = new Map<number, number>();
  /** The end of the first shard's log at the first comparison. */
  #ownAbove: number | undefined;
  #seen = { reports: "", sinceMs: 0 };
  #checking: Promise<void> | undefined;
  #contradiction: Error | undefined;
  #isClosed = false;

  constructor(options: ArchiveCheckOptions) {
    this.#options = options;
    const { archive } = options;
    this.archive = {
      write: (...piece) => this.#confirmed().then(() => archive.write(...piece)),
      reaches: (reaches) => this.#confirmed().then(() => archive.reaches(reaches)),
      readReaches: () => this.#confirmed().then(() => archive.readReaches()),
    };
    const result = (): Error | undefined => this.#contradiction;
    this.first = this.#check().then(result, result);
  }

  /** Ends the waiting. */
  close(): void {
    this.#isClosed = true;
  }

  async #confirmed(): Promise<void> {
    const { clock, intervalMs } = this.#options;
    for (await this.#check(); !this.isConfirmed; await this.#check()) {
      if (this.#isClosed)
        throw new QuipuError("SHUTTING_DOWN", "the server is stopping; the next node will archive them");
      await sleep(clock, intervalMs / checksPerRound);
    }
  }

  async #check(): Promise<void> {
    if (this.#contradiction === undefined && !this.isConfirmed)
      await (this.#checking ??= this.#compare().finally(() => (this.#checking = undefined)));
    if (this.#contradiction !== undefined) throw this.#contradiction;
  }

  async #compare(): Promise<void> {
    const { archive, datastore, clock, intervalMs, wasFirst, onOtherHistory, writeRecord } = this.#options;
    const nowMs = clock.monotonicMs();
    const reaches = await archive.readReaches();
    // The archive is read first, so the datastore is not just a moment behind.
    await datastore.topology.sync();
    for (const [shard, last] of lastRecordsIn(reaches)) {
      const evidence = this.#compared.get(shard) === last.position ? undefined : await this.#difference(shard, last);
      if (evidence !== undefined) return void (this.#contradiction = await onOtherHistory(evidence));
      this.#compared.set(shard, last.position);
    }
    const reports = JSON.stringify(reaches);
    if (reports !== this.#seen.reports) this.#seen = { reports, sinceMs: clock.monotonicMs() };
    const isQuiet = nowMs - this.#seen.sinceMs >= quietRounds * intervalMs;
    const hasOwnRecord = (this.#compared.get(0) ?? 0) > (this.#ownAbove ?? Infinity);
    this.isConfirmed = reaches.length === 0 || wasFirst || hasOwnRecord || isQuiet;
    if (this.isConfirmed || this.#ownAbove !== undefined) return;
    this.#ownAbove = await storedEnd(datastore, 0);
    writeRecord();
  }

  /** Describes how the log of a shard contradicts its last archived record. Undefined if it does not. */
  async #difference(shard: number, { position, tag }: RecordTag): Promise<string | undefined> {
    const { datastore, clock } = this.#options;
    if (datastore.topology.map?.hasEnded(shard) === true) return undefined;
    const end = await storedEnd(datastore, shard);
    if (end < position) return `the archive has shard ${shard} up to position ${position}, but its log ends at ${end}`;
    for await (const delivery of storedRecords(datastore, shard, position - 1, clock)) {
      // A log that is trimmed beyond the archive leaves a gap, which a new backup closes.
      const record = delivery.type === "gap" ? undefined : delivery.records[position - delivery.first];
      if (record === undefined || tagOf(position, record).tag === tag) break;
      return `the archive has a different change at position ${position} of shard ${shard}`;
    }
    return undefined;
  }
}

function lastRecordsIn(reaches: readonly ArchiveReach[]): ReadonlyMap<number, RecordTag> {
  const all = reaches.flatMap(({ shard, last }) => (last === undefined ? [] : [[shard, last] as const]));
  return new Map(all.toSorted(([, left], [, right]) => left.position - right.position));
}
