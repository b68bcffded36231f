/**
 * Writes the persist effects of a core to the write-ahead log, in order. A group has one write in flight, which the log
 * collects when it makes a frame. So the records that all nodes have sent meanwhile share one sync.
 * A core cannot take a persist back: if the log refuses it (full disk, full queue), it is kept and retried, and
 * everything that depends on it waits.
 */
import type { Entry, Envelope } from "@quipu/consensus";
import { type ErrorCode, QuipuError } from "@quipu/core";
import type { GroupWrite } from "../../write-ahead-log/format.ts";
import type { Completion } from "../../write-ahead-log/write-ahead-log.ts";
import type { GroupHost, PersistContent, PersistEffect } from "./group-host.ts";
import type { LogLayout, PlannedWrite } from "./log-layout.ts";

/**
 * An upper bound for an entry's overhead in the write-ahead log: headers, slot, term, a configuration of usual size.
 */
const entryOverheadBytes = 128;

/** Temporary errors: the write-ahead log may accept the write later. */
const passingCodes: ReadonlySet<ErrorCode> = new Set(["DISK_FULL", "OVERLOADED", "DATA_DIRECTORY_LOST"]);

/** The part of the write-ahead log that a persister uses. */
export interface GroupWriter {
  write(group: number, write: GroupWrite, done: Completion): void;
  collect(source: () => void): void;
}

export interface PersisterHooks<Message> {
  /** All persists up to the one with `token` are durable; these messages may be sent now. Called inside a job. */
  durable(token: number, sendAfter: readonly Envelope<Message>[]): void;
  failed(error: unknown): void;
}

export class Persister<Message> {
  readonly #host: GroupHost;
  readonly #writer: GroupWriter;
  readonly #hooks: PersisterHooks<Message>;
  readonly #layout: LogLayout;
  /** Persists in order, without those in the current write. */
  readonly #waiting: (PersistEffect<Message> & PersistContent)[] = [];
  #busy = false;
  /** True if the last write failed because the disk was full. */
  #full = false;
  #retryTicks = 0;
  /** Actions that wait until everything persisted before is durable, each with the token that proves it. */
  #onDurable: { readonly token: number; readonly action: () => void }[] = [];
  #lastToken = 0;
  #durableToken = 0;
  readonly #source = (): void => this.#host.run(() => this.#writeWaiting());

  constructor(host: GroupHost, writer: GroupWriter, hooks: PersisterHooks<Message>, layout: LogLayout) {
    this.#host = host;
    this.#writer = writer;
    this.#hooks = hooks;
    this.#layout = layout;
  }

  /** True while the disk has no room for waiting persists. */
  get full(): boolean {
    return this.#full;
  }

  /** True if no persist is waiting or being written. */
  get isIdle(): boolean {
    return !this.#busy && this.#waiting.length === 0 && !this.#full;
  }

  add(effect: PersistEffect<Message>): void {
    const tokenBefore = this.#lastToken;
    this.#lastToken = effect.token;
    const last = this.#waiting.at(-1);
    if (last !== undefined && this.#waiting.length >= this.#host.settings.persistsWaitingMax && isMessage(effect)) {
      // While the disk refuses writes, peers keep sending requests. Drop the answers; a network may lose messages too.
      const { token } = effect;
      this.#waiting.splice(-1, 1, { ...last, token });
    } else if (this.#layout.maySplit && bytesOf(effect) > this.#host.settings.persistBytesMax) {
      this.#waiting.push(...pieces(effect, tokenBefore, this.#host.settings.persistBytesMax));
    } else {
      this.#waiting.push(effect);
    }
    this.#begin();
  }

  /** Runs `action` inside a job once everything persisted so far is durable; at once if it already is. */
  afterDurable(action: () => void): void {
    if (this.#durableToken === this.#lastToken) action();
    else this.#onDurable.push({ token: this.#lastToken, action });
  }

  tick(): void {
    if (this.#retryTicks > 0) this.#retryTicks--;
    this.#begin();
  }

  /** Rewrites the whole log into the newest segment. Returns false if other writes are waiting or in flight. */
  rewrite(entries: readonly Entry[]): boolean {
    if (this.#busy || this.#waiting.length > 0) return false;
    this.#write(this.#layout.planRewrite(entries), () => undefined, "may be refused");
    return true;
  }

  #begin(): void {
    if (this.#busy || this.#waiting.length === 0 || this.#retryTicks > 0) return;
    if (this.#waiting.every(isMessage)) return this.#writeWaiting();
    this.#busy = true;
    this.#writer.collect(this.#source);
  }

  #writeWaiting(): void {
    this.#busy = false;
    if (this.#full && this.#trimAhead()) return;
    const effects = this.#waiting.splice(0, this.#count());
    const planned = this.#layout.plan(effects);
    if (planned === undefined) {
      // Only messages that wait for persists that are already durable.
      this.#written(effects);
      this.#begin();
      return;
    }
    this.#write(planned, (error) => {
      if (error === undefined) this.#written(effects);
      else this.#waiting.unshift(...effects);
    });
  }

  /**
   * Returns the number of waiting persists that fit into one write. On a full disk it is one, so that those that need
   * no space get through.
   */
  #count(): number {
    if (this.#full) return 1;
    let bytes = 0;
    let count = 0;
    for (const effect of this.#waiting) {
      bytes += bytesOf(effect);
      if (count > 0 && bytes > this.#host.settings.persistBytesMax) return count;
      count++;
    }
    return count;
  }

  /**
   * On a full disk only trims free space, so a trim overtakes the entries that wait before it. This is safe: the
   * entries that it covers are durable, and it changes neither term nor vote. Returns true if a trim was written.
   */
  #trimAhead(): boolean {
    if (this.#waiting.some(({ restart }) => restart !== undefined)) return false;
    const trim = this.#waiting.findLast((effect) => effect.trim !== undefined)?.trim;
    const planned = trim === undefined ? undefined : this.#layout.planTrim(trim);
    if (planned === undefined) return false;
    this.#write(planned, () => undefined);
    return true;
  }

  #write(
    planned: PlannedWrite,
    ended: (error: QuipuError | undefined) => void,
    necessity: "needed" | "may be refused" = "needed",
  ): void {
    this.#busy = true;
    const done = (error: QuipuError | undefined): void => {
      // Does not wake the group: a quiesced group has no writes in flight except a rewrite of its log.
      this.#host.run(() => {
        this.#busy = false;
        if (error === undefined) planned.done();
        ended(error);
        if (error === undefined) this.#full = false;
        else if (necessity === "needed" || error.code === "DISK_FAILED") this.#refused(error);
        this.#begin();
      });
    };
    try {
      this.#writer.write(this.#host.group, planned.write, done);
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      done(error);
    }
  }

  #refused(error: QuipuError): void {
    if (!passingCodes.has(error.code)) {
      // An error while the log closes is no failure: waiting persists stay unwritten, and the core is not told that
      // they are durable.
      this.#retryTicks = Number.POSITIVE_INFINITY;
      if (error.code !== "SHUTTING_DOWN") this.#hooks.failed(error);
      return;
    }
    if (error.code === "DISK_FULL") this.#full = true;
    this.#retryTicks = this.#host.settings.persistRetryTicks;
  }

  #written(effects: readonly PersistEffect<Message>[]): void {
    const sendAfter: Envelope<Message>[] = [];
    for (const effect of effects) for (const envelope of effect.sendAfter) sendAfter.push(envelope);
    const token = effects.at(-1)?.token ?? this.#durableToken;
    // One piece of a large persist, which is not complete yet.
    if (token === this.#durableToken) return;
    this.#durableToken = token;
    this.#hooks.durable(this.#durableToken, sendAfter);
    while (this.#onDurable[0] !== undefined && this.#onDurable[0].token <= this.#durableToken) {
      this.#onDurable.shift()?.action();
    }
  }
}

function bytesOf({ append }: PersistContent): number {
  let bytes = 0;
  for (const entry of append) bytes += bytesOfEntry(entry);
  return bytes;
}

function bytesOfEntry(entry: Entry): number {
  return entryOverheadBytes + (entry.kind === "record" ? entry.data.length : 0);
}

/**
 * Splits a persist into pieces, in order. All but the last carry the token of the previous persist, so that the whole
 * does not count as durable too early. The hard state is written with the first piece, before the entries accepted
 * under it. A restart is written with the last piece, when all its entries are on disk.
 */
function pieces<Message>(
  effect: PersistEffect<Message>,
  tokenBefore: number,
  bytesMax: number,
): readonly (PersistEffect<Message> & PersistContent)[] {
  const { append, restart } = effect;
  const parts: Entry[][] = [[]];
  let bytes = 0;
  for (const entry of append) {
    bytes += bytesOfEntry(entry);
    if (bytes > bytesMax && parts.at(-1)?.length !== 0) {
      parts.push([]);
      bytes = bytesOfEntry(entry);
    }
    parts.at(-1)?.push(entry);
  }
  const last = parts.length - 1;
  const decisive = restart === undefined ? 0 : last;
  const nothing = { hardState: undefined, restart: undefined, trim: undefined, truncateFrom: undefined };
  return parts.map((part, i) => ({
    ...effect,
    ...(i !== decisive && nothing),
    ...(i < last && { token: tokenBefore, sendAfter: [] }),
    ...(i === last && restart !== undefined && { restated: append }),
    append: part,
  }));
}

/** True if nothing of the effect is written to disk. */
function isMessage({ hardState, restart, trim, truncateFrom, append }: PersistContent): boolean {
  const parts = [hardState, restart, trim, truncateFrom];
  return parts.every((part) => part === undefined) && append.length === 0;
}
