/**
 * One log on ZooKeeper. An append is a transaction of three operations, and all other operations respect the conditions
 * that it checks.
 */
import { hasCode, invariant, lsn, type Lsn, type QuipuError } from "@quipu/core";
import type { ExternalLog, LogHead } from "@quipu/log";
import type { Client } from "./client.ts";
import {
  decodeHead,
  decodeTrim,
  encodeHead,
  encodeTrim,
  isSame,
  type LogPaths,
  logValue,
  noValue,
  openValue,
  sealedValue,
  type Trim,
  unsealedVersion,
} from "./layout.ts";
import { anyVersion, code, type Node, type Operation } from "./wire/protocol.ts";

export interface LogLimits {
  /** Maximum size of a batch. */
  readonly valueBytesMax: number;
  /** Maximum number of appends in the lifetime of a log; at half of it the log reports `needsRollover`. */
  readonly appendsMax: number;
  /** Returns true while the service has no room for another batch of this log. */
  readonly isFull: () => boolean;
}

/** The maximum number of removals in one transaction. This many easily fit in one request. */
const removalsMax = 100;
/** Concurrent requests of one read: enough to hide the round trip, few enough to buffer their answers. */
const readsMax = 32;
/** If several clients remove one log at once, each loses one or two races. */
const removeAttemptsMax = 3;

/** One log on ZooKeeper. `barrier` is the path of a node that always exists; linearizable reads check it. */
export class ZooKeeperLog implements ExternalLog {
  readonly #client: Client;
  readonly #barrier: string;
  readonly #paths: LogPaths;
  readonly #limits: LogLimits;
  /**
   * The furthest trim that this handle has returned. Trims do not change the head's version, so an append may not
   * notice one.
   */
  #shownTrim = { firstBatch: 1, trimmedUpTo: 0 };

  constructor(client: Client, barrier: string, paths: LogPaths, limits: LogLimits) {
    this.#client = client;
    this.#barrier = barrier;
    this.#paths = paths;
    this.#limits = limits;
  }

  /** Creates the log. Idempotent: an existing log is not changed. */
  async make(): Promise<void> {
    const { log, open, head, trim, batches } = this.#paths;
    const made = await this.#client.transactWithRetry([
      { type: "create", path: log, value: logValue },
      { type: "create", path: open, value: openValue },
      { type: "create", path: head, value: encodeHead(1, lsn(1)) },
      { type: "create", path: trim, value: encodeTrim({ firstBatch: 1, trimmedUpTo: 0, removedBelow: 1 }) },
      { type: "create", path: batches, value: noValue },
    ]);
    if (made.done) return;
    if (made.code === code.noNode) throw this.#corrupt(log, "a node above it is missing");
    await this.check();
  }

  /** Rejects with LOG_CORRUPT if parts of the log are missing, or were not written by Quipu. */
  async check(): Promise<void> {
    const { log, batches } = this.#paths;
    const [found, , , , foundBatches] = await this.#client.readLatest(this.#barrier, [
      log,
      ...this.#headPaths(),
      batches,
    ]);
    if (!isSame(this.#present(found, log).value, logValue)) throw this.#corrupt(log, "is not a Quipu log");
    this.#present(foundBatches, batches);
    await this.head();
  }

  async head(): Promise<LogHead> {
    return this.#decode(await this.#client.readLatest(this.#barrier, this.#headPaths()));
  }

  /**
   * Reads the head from the server that this session is connected to. This is cheap, whereas {@link head} costs the
   * ensemble a write.
   */
  async recent(): Promise<LogHead> {
    return this.#decode(await this.#client.readSeen(this.#headPaths()));
  }

  async append(at: LogHead, batch: Uint8Array, tail: Lsn): Promise<LogHead | undefined> {
    const { open, head } = this.#paths;
    const path = this.#paths.batch(at.nextBatch);
    const version = Number(at.token);
    invariant(batch.length <= this.#limits.valueBytesMax, `a batch of ${batch.length} bytes`);
    invariant(version === at.nextBatch - 1, `token ${at.token} for batch ${at.nextBatch}`);
    if (at.sealed) return undefined;
    if (version >= this.#limits.appendsMax) {
      throw this.#client.error(
        "LOG_FULL",
        `${head} has reached its limit of ${version} changes: continue in another log`,
      );
    }
    if (this.#limits.isFull()) {
      const advice = "check with quipu status why no checkpoint is published";
      throw this.#client.error("LOG_FULL", `the logs have reached their size limit: ${advice}`);
    }
    const result = await this.#client.transact([
      { type: "check", path: open, version: unsealedVersion },
      { type: "setData", path: head, value: encodeHead(at.nextBatch + 1, tail), version },
      { type: "create", path, value: batch },
    ]);
    if (result.done) {
      const trim = at.firstBatch > this.#shownTrim.firstBatch ? {} : this.#shownTrim;
      return this.#shown({ ...at, ...trim, nextBatch: at.nextBatch + 1, tail }, version + 1);
    }
    if (result.code === code.badVersion) return undefined;
    if (result.code === code.nodeExists) throw this.#corrupt(path, "exists, but the head does not include it");
    throw this.#corrupt([open, head, this.#paths.batches][result.failed] ?? path, "is missing");
  }

  async read(from: number, bytesMax: number): Promise<readonly Uint8Array[]> {
    const batches: Uint8Array[] = [];
    let bytes = 0;
    // Read one batch first: its size shows how many fit. Then read as many as probably fit.
    for (let ahead = 1; bytes < bytesMax || batches.length === 0;) {
      const numbers = Array.from({ length: ahead }, (_, i) => from + batches.length + i);
      const found = await this.#client.readEach(numbers.map((number) => this.#paths.batch(number)));
      for (const node of found) {
        if (node === undefined) return batches.length > 0 ? batches : this.#readAgain(from);
        batches.push(node.value);
        bytes += node.value.length;
      }
      const average = Math.max(1, bytes / batches.length);
      ahead = Math.min(readsMax, Math.max(1, Math.floor((bytesMax - bytes) / average)));
    }
    return batches;
  }

  async seal(): Promise<void> {
    const { open } = this.#paths;
    const result = await this.#client.transactWithRetry([
      { type: "setData", path: open, value: sealedValue, version: unsealedVersion },
    ]);
    if (result.done) return;
    if (result.code !== code.badVersion) throw this.#corrupt(open, "is missing");
    const [found] = await this.#client.readSeen([open]);
    this.#decodeSealed(found);
  }

  async trim(firstBatch: number, trimmedUpTo: Lsn): Promise<void> {
    const wanted = await this.#allow(firstBatch, trimmedUpTo);
    // A concurrent trim may remove the same batches.
    for (let at = wanted.removedBelow; at < wanted.firstBatch;) {
      const end = Math.min(wanted.firstBatch, at + removalsMax);
      await this.#removeBatches(at, end);
      at = end;
    }
    await this.#changeTrim((trim) =>
      trim.removedBelow >= wanted.firstBatch ? undefined : { ...trim, removedBelow: wanted.firstBatch },
    );
  }

  watch(onHint: (nextBatch?: number) => void): { readonly close: () => void } {
    const { head, open } = this.#paths;
    const watches = [
      this.#client.watch(head, (node) => {
        const decoded = node === undefined ? undefined : decodeHead(node.value, node.version);
        onHint(decoded?.nextBatch);
      }),
      this.#client.watch(open, () => onHint()),
    ];
    return { close: () => watches.forEach((watch) => watch.close()) };
  }

  /** Removes the log. Idempotent; several clients may remove it at once. */
  async remove(): Promise<void> {
    const { log } = this.#paths;
    for (let attempt = 1; ; attempt++) {
      const [found] = await this.#client.readLatest(this.#barrier, [log]);
      if (found === undefined) return;
      if (!isSame(found.value, logValue)) throw this.#corrupt(log, "is not a Quipu log");
      try {
        return await this.#removeAll();
      } catch (error) {
        // Missing nodes may have been removed by another client that also removes the log, or by an attempt whose
        // answer was lost.
        const mayBeGone = hasCode(error, "LOG_CORRUPT");
        if (!mayBeGone || attempt === removeAttemptsMax) throw error;
      }
    }
  }

  /** Seal the log first, so that no client adds batches while it is removed. */
  async #removeAll(): Promise<void> {
    const { log, open, head, trim, batches } = this.#paths;
    await this.seal();
    const { nextBatch, tail } = await this.head();
    if (nextBatch > 1) await this.trim(nextBatch, lsn(tail - 1));
    const paths = [batches, trim, head, open, log];
    const result = await this.#client.transactWithRetry(
      paths.map((path): Operation => ({ type: "delete", path, version: anyVersion })),
    );
    if (result.done) return;
    const what = result.code === code.notEmpty ? "has child nodes that Quipu did not create" : "is missing";
    throw this.#corrupt(paths[result.failed] ?? log, what);
  }

  #headPaths(): readonly string[] {
    return [this.#paths.open, this.#paths.head, this.#paths.trim];
  }

  #decode([open, head, trim]: readonly (Node | undefined)[]): LogHead {
    const sealed = this.#decodeSealed(open);
    const { value, version } = this.#present(head, this.#paths.head);
    const decoded = decodeHead(value, version);
    if (decoded === undefined) throw this.#corrupt(this.#paths.head, "has an unexpected value");
    const { firstBatch, trimmedUpTo } = this.#decodeTrim(trim);
    if (firstBatch > decoded.nextBatch) throw this.#corrupt(this.#paths.trim, "is ahead of the head");
    if (firstBatch > this.#shownTrim.firstBatch) this.#shownTrim = { firstBatch, trimmedUpTo };
    return this.#shown({ ...decoded, firstBatch, trimmedUpTo, sealed }, version);
  }

  #shown(head: Omit<LogHead, "token" | "needsRollover">, version: number): LogHead {
    const { nextBatch, tail, firstBatch, trimmedUpTo, sealed } = head;
    const needsRollover = version >= this.#limits.appendsMax / 2;
    return { nextBatch, tail, firstBatch, trimmedUpTo, sealed, token: String(version), needsRollover };
  }

  #decodeSealed(open: Node | undefined): boolean {
    const { value, version } = this.#present(open, this.#paths.open);
    if (version === unsealedVersion && isSame(value, openValue)) return false;
    if (version === unsealedVersion + 1 && isSame(value, sealedValue)) return true;
    throw this.#corrupt(this.#paths.open, "has an unexpected value");
  }

  #decodeTrim(trim: Node | undefined): Trim {
    const decoded = decodeTrim(this.#present(trim, this.#paths.trim).value);
    if (decoded === undefined) throw this.#corrupt(this.#paths.trim, "has an unexpected value");
    return decoded;
  }

  /** Reads a batch that seemed to be missing, from a server that has everything that this client has seen. */
  async #readAgain(number: number): Promise<readonly Uint8Array[]> {
    const [batch] = await this.#client.readSeen([this.#paths.batch(number)]);
    return batch === undefined ? [] : [batch.value];
  }

  /** Records which batches may be removed, before any is. Returns the resulting trim. */
  async #allow(firstBatch: number, trimmedUpTo: Lsn): Promise<Trim> {
    return this.#changeTrim((trim, nextBatch) => {
      invariant(firstBatch <= nextBatch, `trim below batch ${firstBatch}, but the next is ${nextBatch}`);
      return firstBatch <= trim.firstBatch ? undefined : { ...trim, firstBatch, trimmedUpTo };
    });
  }

  /** Changes the trim; `change` returns undefined to keep it. */
  async #changeTrim(change: (trim: Trim, nextBatch: number) => Trim | undefined): Promise<Trim> {
    for (;;) {
      const nodes = await this.#client.readSeen(this.#headPaths());
      const { nextBatch } = this.#decode(nodes);
      const present = this.#decodeTrim(nodes[2]);
      const next = change(present, nextBatch);
      if (next === undefined) return present;
      const { version } = this.#present(nodes[2], this.#paths.trim);
      const result = await this.#client.transactWithRetry([
        { type: "setData", path: this.#paths.trim, value: encodeTrim(next), version },
      ]);
      if (result.done) return next;
      if (result.code !== code.badVersion) throw this.#corrupt(this.#paths.trim, "is missing");
    }
  }

  async #removeBatches(from: number, end: number): Promise<void> {
    const paths = Array.from({ length: end - from }, (_, i) => this.#paths.batch(from + i));
    const result = await this.#client.transactWithRetry(
      paths.map((path): Operation => ({ type: "delete", path, version: anyVersion })),
    );
    if (result.done) return;
    // Some of them may already be removed.
    const codes = await this.#client.removeEach(paths);
    const failed = codes.findIndex((value) => value !== code.ok && value !== code.noNode);
    if (failed >= 0) throw this.#corrupt(paths[failed] ?? "", "has child nodes that Quipu did not create");
  }

  #present(node: Node | undefined, path: string): Node {
    if (node === undefined) throw this.#corrupt(path, "is missing: it was removed, or never existed");
    return node;
  }

  #corrupt(path: string, what: string): QuipuError {
    return this.#client.error("LOG_CORRUPT", `${path} ${what}`);
  }
}
