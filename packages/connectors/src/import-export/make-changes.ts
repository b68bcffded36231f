/**
 * Makes all changes of a run: for each key, applies to Quipu the difference between the last imported value and the
 * value in Redis.
 */
import { QuipuError, unreachable } from "@quipu/core";
import { encodeUtf8 } from "@quipu/protocol";
import { globMatches } from "@quipu/state";
import { expiryMsMax } from "@quipu/state/redis";
import { Window } from "../common/in-flight-window.ts";
import { Additions } from "./additions.ts";
import {
  create,
  createField,
  creationOf,
  expireCollection,
  expiryWords,
  isField,
  overwrite,
  replaceField,
  type Target,
} from "./create-entry.ts";
import { partCount, type Taken } from "./entry-file.ts";
import { type Entry, type EntryName, integerOf, isEqual, shownText } from "./entry.ts";
import type { Addition, AdditionJob, PartContent } from "./import-directory.ts";
import type { ImportOptions } from "./import-options.ts";
import { changesOpenMax, weightOf } from "./limits.ts";
import { different, problem, type Problem, refused, type Report, type Result } from "./report.ts";

/** The number of parts in progress at a time, so that the server has work while one part is being saved. */
const workers = 4;

/** The number of creations that share one promise. They are most changes of a first import. */
const creationsPerBatch = 500;
/** The total size of the creations that share one promise. Longer entries are sent alone. */
const creationBytesMax = 256 * 1024;

/**
 * Makes the changes and adds their results to `report`. `isResumed` is true if an interrupted run may have made some of
 * them.
 */
export async function makeChanges(options: ImportOptions, report: Report, isResumed: boolean): Promise<Report> {
  const { directory, target, isStopped, onTaken } = options;
  const run = new ChangeRun(options, report, await Additions.open(directory, target.bulk), isResumed);
  let next = 0;
  const worker = async (): Promise<void> => {
    for (let part = next++; part < partCount; part = next++) {
      report.isStopped ||= isStopped?.() === true;
      if (report.isStopped) return;
      await run.makePart(part);
      onTaken?.(report.read);
    }
  };
  const stop = (error: unknown): never => {
    // The other workers finish their current part.
    next = partCount;
    throw error;
  };
  const ends = await Promise.allSettled(Array.from({ length: workers }, () => worker().catch(stop)));
  for (const end of ends) if (end.status === "rejected") throw end.reason;
  report.skipped = directory.progress.skipped;
  if (!report.isStopped) await directory.finishRun();
  return report;
}

class ChangeRun {
  readonly #options: ImportOptions;
  readonly #report: Report;
  readonly #additions: Additions;
  readonly #isResumed: boolean;
  /** The conflicts that are not on disk yet. */
  readonly #conflicts: string[] = [];
  #hasRival = false;
  #findingsSaved: Promise<void> = Promise.resolve();

  constructor(options: ImportOptions, report: Report, additions: Additions, isResumed: boolean) {
    this.#isResumed = isResumed;
    this.#options = options;
    this.#report = report;
    this.#additions = additions;
  }

  async makePart(part: number): Promise<void> {
    const content = await this.#options.directory.part(part);
    const unfinished = this.#additions.unfinished(part);
    if (unfinished !== undefined) await this.#add(part, unfinished, content);
    let additions = await this.#changeOthers(part, content);
    while (additions.length > 0) {
      const job = await this.#additions.begin(part, additions);
      await this.#add(part, job, content);
      additions = additions.slice(job.additions.length);
    }
  }

  /** Makes all changes except additions, and returns the additions. */
  async #changeOthers(part: number, content: PartContent): Promise<readonly Addition[]> {
    const plan = await this.#plan();
    const window = new Window(changesOpenMax / workers);
    const additions: Addition[] = [];
    const creations = new Map<string, OtherChange>();
    let creationBytes = 0;
    let placed = 0;
    let hasOthers = this.#noteLost(content, plan);
    for (const [name, entry] of content.read) {
      const change = changeFor(entry, content.taken.get(name), plan);
      if (entry.isHeader === true) {
        if (change === undefined) continue;
        hasOthers = true;
        if (!window.hasRoom) await window.room();
        this.#changeHeader(content, name, entry, plan, window);
        continue;
      }
      this.#report.read += 1;
      if (entry.memberOf === "zset" && isNamedScore(entry, plan)) this.#report.namedScores += 1;
      if (change === undefined) this.#report.count("unchanged");
      // Leave the entry out, because the server would refuse the whole batch for its expiry.
      else if ((entry.expiresAtMs ?? 0) > expiryMsMax) this.#note(content, name, endsTooLate(entry));
      else if (change.step.type === "add" && BigInt.asIntN(64, change.step.delta) !== change.step.delta) {
        hasOthers = true;
        this.#note(content, name, changedTooMuch(entry));
      } else if (change.step.type === "add") additions.push(additionOf(name, change, change.step.delta));
      else {
        hasOthers = true;
        if (change.step.type === "create" && isField(entry)) {
          await this.#keepPlaces(content, additions.slice(placed), entry, window);
          placed = additions.length;
        }
        if (!window.hasRoom) await window.room();
        const bytes = entry.key.length + entry.value.length;
        if (change.step.type !== "create" || bytes > creationBytesMax || entry.field !== undefined) {
          this.#change(content, name, change as OtherChange, window);
          continue;
        }
        if (creations.size === creationsPerBatch || creationBytes + bytes > creationBytesMax) {
          this.#create(content, new Map(creations), window);
          creations.clear();
          creationBytes = 0;
        }
        creations.set(name, change as OtherChange);
        creationBytes += bytes;
      }
    }
    if (creations.size > 0) this.#create(content, creations, window);
    await window.empty();
    if (hasOthers) await this.#save(part, content);
    return additions;
  }

  /**
   * Reports imported numbers that are gone from Redis, and returns true if there are any. If such a key comes back, it
   * is not compared with its old value.
   */
  #noteLost({ read, taken }: PartContent, plan: Plan): boolean {
    const lost = [...taken].filter(([name, entry]) => !read.has(name) && isLost(entry, plan));
    for (const [name, entry] of lost) {
      taken.set(name, { ...entry, value: new Uint8Array(0), isLeftAlone: true });
      const why = `was ${shownText(entry.value)} and is gone from Redis; it stays in Quipu, without Redis' latest counts`;
      this.#count(problem(entry, why, "taken"));
    }
    return lost.length > 0;
  }

  /** Additions are made last. So the counters that precede a new field in its hash are created with 0, to keep the order. */
  async #keepPlaces({ read }: PartContent, additions: readonly Addition[], next: Entry, window: Window): Promise<void> {
    for (const addition of additions) {
      const entry = read.get(addition.key);
      if (entry === undefined || !isField(entry) || !isEqual(entry.key, next.key)) continue;
      if (!window.hasRoom) await window.room();
      // The addition reports a refusal.
      window.add(createField(this.#options.target, { ...entry, value: encodeUtf8("0") }, false), weightOf(entry));
    }
  }

  /** Passes on a change that Redis has made to the expiry of a collection. A new one gets it with its first entry. */
  #changeHeader({ taken }: PartContent, name: string, header: Taken, plan: Plan, window: Window): void {
    const before = taken.get(name);
    if (before === undefined || isSameTime(header.expiresAtMs, before.expiresAtMs, plan.expiryToleranceMs)) {
      taken.set(name, header);
      return;
    }
    const expired = expireCollection(this.#options.target, header, isExtended(header, before)).then((refusal) => {
      if (refusal === undefined) taken.set(name, header);
      else this.#count(refusal);
    });
    window.add(expired, weightOf(header));
  }

  #change(content: PartContent, name: string, change: OtherChange, window: Window): void {
    const { target, overwrites } = this.#options;
    const weight = weightOf(change.entry, change.step.type === "replace" ? change.step.from : undefined);
    const note = (result: Result): void => this.#note(content, name, this.#judge(content, name, change, result));
    window.add(makeChange(target, change, overwrites).then(note), weight);
  }

  #create(content: PartContent, creations: ReadonlyMap<string, OtherChange>, window: Window): void {
    const entries = [...creations.values()].map(({ entry }) => entry);
    const weight = entries.reduce((sum, entry) => sum + weightOf(entry), 0);
    const created = this.#options.target.bulk.runAll(entries.map(creationOf)).then((replies) => {
      // These errors do not concern one entry, so it is useless to try them one by one.
      const loss = replies.find(
        (reply) => reply instanceof QuipuError && (reply.outcome === "unknown" || reply.code === "CONNECTION_LOST"),
      );
      if (loss !== undefined) throw loss as QuipuError;
      let at = 0;
      for (const [name, change] of creations) {
        const present = replies[at++];
        if (present === null) this.#note(content, name, "created");
        else if (present instanceof Uint8Array && isEqual(present, change.entry.value) && !this.#options.overwrites)
          this.#note(content, name, this.#judge(content, name, change, "unchanged"));
        // The creation was refused, or Quipu has another value.
        else this.#change(content, name, change, window);
      }
    });
    window.add(created, weight);
  }

  async #add(part: number, job: AdditionJob, content: PartContent): Promise<void> {
    const results = await this.#additions.make(job);
    for (const [index, { key }] of job.additions.entries()) {
      const failure = results[index];
      const entry = content.read.get(key);
      if (entry === undefined) continue;
      const result = failure === undefined ? "added" : problem(entry, failure.why, failure.isMade ? "taken" : "again");
      this.#note(content, key, result);
    }
    await this.#save(part, content);
    await this.#additions.finish(part);
  }

  /**
   * Detects conflicts in the result of a change. After the first copy, an unexpected value in Quipu means that both
   * sides have changed the key.
   */
  #judge({ taken }: PartContent, name: string, { entry }: Change, result: Result): Result {
    const { isCopied, counters } = this.#options.directory.progress;
    const isInteger = entry.memberOf === undefined && integerOf(entry.value) !== undefined;
    const before = taken.get(name);
    const isNewScore = entry.memberOf === "zset" && (before === undefined || !isEqual(before.value, entry.value));
    const isFound = result === "unchanged" && (isInteger || isNewScore) && !this.#isResumed;
    const isOther = result === "replaced" || (typeof result !== "string" && result.next === "left alone");
    this.#hasRival ||= !isCopied && isInteger && (isFound || isOther);
    if (!isCopied || result === "replaced") return result;
    // The user may have resolved a conflict by giving Quipu the value of Redis. But if Redis has only just reached
    // Quipu's value, they are equal by chance.
    if (before?.isLeftAlone === true && (!isFound || isEqual(before.value, entry.value))) return result;
    const advice = isInteger && !counterTest(counters)(entry) ? "; if it is a counter, add it to --counters" : "";
    if (isFound && !this.#options.overwrites) {
      const why = `both sides changed it to ${shownText(entry.value)}, so Quipu is missing whatever Redis counted for it`;
      return problem(entry, why + advice, "taken");
    }
    // Keep the last imported value, so that the difference can still be added.
    if (typeof result === "string" || result.next !== "left alone") return result;
    return { ...result, why: result.why + advice, next: "again" };
  }

  #count(result: Result): void {
    this.#report.count(result);
    if (typeof result !== "string" && result.next === "taken") this.#conflicts.push(`${result.key}: ${result.why}`);
  }

  #note({ read, taken }: PartContent, name: string, result: Result): void {
    this.#count(result);
    const entry = read.get(name);
    const next = typeof result === "string" ? "taken" : result.next;
    if (entry === undefined || next === "again") return;
    const isLeftAlone = next === "left alone";
    taken.set(name, entry.isLeftAlone === isLeftAlone ? entry : { ...entry, isLeftAlone });
  }

  async #save(part: number, { read, taken }: PartContent): Promise<void> {
    const { directory } = this.#options;
    // Save the conflicts first, because no later run finds them again. Wait for earlier saves, because another part may
    // be writing this part's conflicts.
    const conflicts = this.#conflicts.splice(0);
    await (this.#findingsSaved = this.#findingsSaved.then(async () => {
      await directory.addConflicts(conflicts);
      if (this.#hasRival && !directory.progress.hasRival) await directory.save({ hasRival: true });
    }));
    const readAtMs = directory.progress.readAtMs ?? 0;
    const entries: Taken[] = [];
    for (const [name, entry] of taken) if (read.has(name) || !hasEnded(entry, readAtMs)) entries.push(entry);
    await directory.replaceTaken(part, entries);
  }

  async #plan(): Promise<Plan> {
    const { directory, source, nowMs } = this.#options;
    const { isCopied, counters, mayHaveLost, readAtMs } = directory.progress;
    return {
      isCopied,
      isCounter: counterTest(counters),
      mayHaveLost,
      readAtMs: readAtMs ?? 0,
      nowMs: await nowMs(),
      expiryToleranceMs: source.expiryToleranceMs,
    };
  }
}

function endsTooLate(entry: Entry): Problem {
  const why = `it expires at Unix time ${entry.expiresAtMs} ms, beyond Quipu's maximum of ${expiryMsMax}: change it in the source`;
  return problem(entry, why, "again");
}

function changedTooMuch(entry: Entry): Problem {
  const why =
    "the difference does not fit in a 64-bit integer, so it cannot be added: set it in Quipu to the value in Redis";
  return problem(entry, why, "left alone");
}

function additionOf(name: string, { entry, setsExpiry, keepsLaterExpiry }: Change, delta: bigint): Addition {
  const expiry = setsExpiry ? { expiresAtMs: entry.expiresAtMs, keepsLaterExpiry } : {};
  return { key: name, delta: delta.toString(), total: shownText(entry.value), ...expiry };
}

// Makes one change in Quipu, except for additions (see `additions.ts`). Each change is safe to repeat.

export interface OtherChange extends Change {
  readonly step: Exclude<Step, { readonly type: "add" }>;
}

/** Makes the change. If `overwrites`, the entry replaces a different value in Quipu. */
export function makeChange(target: Target, change: OtherChange, overwrites: boolean): Promise<Result> {
  // Create without async functions in between: most changes of an import are creations, and each promise costs memory.
  const { entry, step } = change;
  if (step.type === "create") {
    return isField(entry) ? createField(target, entry, overwrites) : create(target, entry, overwrites);
  }
  return changeEntry(target, change, overwrites).catch((error: unknown) => refused(entry, error));
}

async function changeEntry(target: Target, change: OtherChange, overwrites: boolean): Promise<Result> {
  const { entry, step } = change;
  switch (step.type) {
    case "create":
      return create(target, entry, false);
    case "replace":
      if (overwrites) return isField(entry) ? createField(target, entry, true) : overwrite(target, entry, false);
      return isField(entry) ? replaceField(target, entry, step.from) : replace(target, entry, step.from);
    case "keep":
      return fallen(entry, step.before);
    case "none":
      return changeExpiry(target, change, overwrites);
    default:
      return unreachable(step);
  }
}

async function changeExpiry(target: Target, change: OtherChange, overwrites: boolean): Promise<Result> {
  const { entry, keepsLaterExpiry } = change;
  const isSet = (await target.run([...expiryWords(entry), ...(keepsLaterExpiry ? ["GT"] : [])])) === 1;
  if (isSet || (await target.run(["EXISTS", entry.key])) === 1) return "replaced";
  return overwrites ? makeChange(target, { ...change, step: { type: "create" } }, true) : different(entry, null);
}

/**
 * The script that replaces a value. It is atomic, so no client finds the key missing, and the old value stays if a rule
 * refuses the new one. It returns the key's previous value.
 */
const replacingScript = `
local present = redis.call('GET', KEYS[1])
if present == ARGV[1] then redis.call('SET', KEYS[1], unpack(ARGV, 2)) end
return present`;

/** Replaces the value `from`. A key that has another value in Quipu, or was deleted, stays as it is. */
async function replace(target: Target, entry: Entry, from: Uint8Array): Promise<Result> {
  const { key, value, expiresAtMs } = entry;
  const expiry = expiresAtMs === null ? [] : ["PXAT", String(expiresAtMs)];
  const present = await target.bulk.runIdempotent(["EVAL", replacingScript, "1", key, from, value, ...expiry]);
  if (!(present instanceof Uint8Array)) return different(entry, null);
  if (isEqual(present, from)) return "replaced";
  return isEqual(present, value) ? "unchanged" : different(entry, present);
}

function fallen(entry: Entry, before: Uint8Array): Problem {
  const why = `fell from ${shownText(before)} to ${shownText(entry.value)} in Redis, which may have lost it; nothing was changed in Quipu`;
  return problem(entry, why, "taken");
}

// Matches the keys and fields that the user has named as counters with `--counters`. Only these get additions.

/**
 * Returns a test for names that match one of the patterns. A pattern is a glob for keys, or two globs separated by a
 * space for the key and the field of a hash: `user:* logins`.
 */
function counterTest(patterns: readonly string[]): (name: EntryName) => boolean {
  const globs = patterns.map((pattern) => {
    const space = pattern.indexOf(" ");
    if (space < 0) return { key: encodeUtf8(pattern), field: undefined };
    return { key: encodeUtf8(pattern.slice(0, space)), field: encodeUtf8(pattern.slice(space + 1)) };
  });
  return ({ key, field, memberOf }) =>
    memberOf === undefined &&
    globs.some(
      (glob) =>
        globMatches(glob.key, key) &&
        (field === undefined || glob.field === undefined ? field === glob.field : globMatches(glob.field, field)),
    );
}

/** True if a pattern names a member of a sorted set, or its key. */
function isNamedScore({ key, field }: EntryName, { isCounter }: Plan): boolean {
  return isCounter({ key }) || isCounter({ key, field });
}

// Computes the change that an import must make in Quipu so that it matches Redis (docs/design/interfaces.md#import).

interface Change {
  /** The entry as Redis has it now. */
  readonly entry: Entry;
  /** True if the counter gets the expiry of the entry, or loses its own if the entry has none. */
  readonly setsExpiry: boolean;
  /**
   * True if Redis has not moved the expiry earlier. A later expiry that the application has set in Quipu is then kept.
   */
  readonly keepsLaterExpiry: boolean;
  readonly step: Step;
}

type Step =
  /** Creates the entry, but only if Quipu has no such key. */
  | { readonly type: "create" }
  /** Adds the amount that Redis has counted since the last run. */
  | { readonly type: "add"; readonly delta: bigint }
  /** Sets another value, if Quipu still has the previous one. */
  | { readonly type: "replace"; readonly from: Uint8Array }
  /** Leaves Quipu unchanged, because the value in Redis has fallen and nothing shows that this is right. */
  | { readonly type: "keep"; readonly before: Uint8Array }
  /** Changes only the expiry. */
  | { readonly type: "none" };

export interface Plan {
  /** True if everything was copied once. Since then, Quipu may have counted too. */
  readonly isCopied: boolean;
  /** True for the entries that the user has named as counters. */
  readonly isCounter: (name: EntryName) => boolean;
  /** True if Redis may have lost keys or writes since the last run. */
  readonly mayHaveLost: boolean;
  /** The time at which the reading of Redis ended. */
  readonly readAtMs: number;
  readonly nowMs: number;
  readonly expiryToleranceMs: number;
}

/**
 * An entry that expires within this time is skipped. If it expired while the change is in flight, the change would
 * recreate it, or delete what Quipu has begun to count in the next period.
 */
const endsSoonMs = 5000;

/**
 * Returns the change for one entry, or undefined if there is nothing to do. `taken` is the entry as an earlier run
 * imported it.
 */
export function changeFor(entry: Entry, taken: Taken | undefined, plan: Plan): Change | undefined {
  const { isCopied, readAtMs, nowMs, expiryToleranceMs } = plan;
  const { value, expiresAtMs } = entry;
  if (hasEnded(entry, nowMs + endsSoonMs)) return undefined;
  const integer = integerOf(value);
  const setsExpiry = expiresAtMs !== null;
  if (taken === undefined || taken.isLeftAlone || hasEnded(taken, readAtMs)) {
    const isCounted = isCopied && integer !== undefined && plan.isCounter(entry) && isAllNew(integer, taken);
    const step: Step = isCounted ? { type: "add", delta: integer } : { type: "create" };
    return { entry, setsExpiry, keepsLaterExpiry: true, step };
  }
  // The expiry was extended in Redis, but the key has expired in Quipu since the reading, so adding a difference would
  // not be enough.
  if (hasEnded(taken, nowMs)) return { entry, setsExpiry, keepsLaterExpiry: true, step: { type: "create" } };
  const keepsExpiry = isSameTime(expiresAtMs, taken.expiresAtMs, expiryToleranceMs);
  const keepsLaterExpiry = keepsExpiry || isExtended(entry, taken);
  if (isEqual(value, taken.value))
    return keepsExpiry ? undefined : { entry, setsExpiry: true, keepsLaterExpiry, step: { type: "none" } };
  // Set the expiry even if it is unchanged: the counter may have just expired in Quipu, and the change would recreate
  // it without one.
  return { entry, setsExpiry: setsExpiry || !keepsExpiry, keepsLaterExpiry, step: stepFor(entry, taken.value, plan) };
}

/**
 * True if no part of this value has been imported before. `ended` is the entry imported earlier, if it has expired or
 * was left alone.
 */
function isAllNew(value: bigint, ended: Taken | undefined): boolean {
  if (value < 0n) return false;
  if (ended === undefined) return true;
  // If the value has not fallen, it may be the old counter with a later expiry, which Quipu may still have too.
  return !ended.isLeftAlone && value < (integerOf(ended.value) ?? 0n);
}

function stepFor(entry: Entry, from: Uint8Array, { isCounter, mayHaveLost }: Plan): Step {
  const [now, before] = [integerOf(entry.value), integerOf(from)];
  const hasFallen = (now ?? decimalOf(entry.value)) < (before ?? decimalOf(from));
  // A counter that was deleted or evicted and has started again looks like one from which somebody has subtracted.
  if (hasFallen && (mayHaveLost || isCounter(entry))) return { type: "keep", before: from };
  if (now === undefined || before === undefined || !isCounter(entry)) return { type: "replace", from };
  return { type: "add", delta: now - before };
}

/** Parses a value as `INCRBYFLOAT` writes it. Returns NaN for other strings. */
function decimalOf(value: Uint8Array): number {
  const text = Buffer.from(value.buffer, value.byteOffset, value.length).toString("latin1");
  return /^-?\d+(?:\.\d+)?$/.test(text) ? Number(text) : Number.NaN;
}

/**
 * True if it is a conflict that Redis no longer has an imported number: Quipu may lack counts, or have the only correct
 * value.
 */
export function isLost(taken: Taken, { isCounter, mayHaveLost, nowMs }: Plan): boolean {
  if (taken.isLeftAlone || hasEnded(taken, nowMs) || Number.isNaN(decimalOf(taken.value))) return false;
  return mayHaveLost || isCounter(taken);
}

function isExtended(entry: Entry, before: Entry): boolean {
  return (entry.expiresAtMs ?? 0) > (before.expiresAtMs ?? Infinity);
}

export function hasEnded({ expiresAtMs }: Pick<Entry, "expiresAtMs">, nowMs: number): boolean {
  return expiresAtMs !== null && expiresAtMs <= nowMs;
}

export function isSameTime(left: number | null, right: number | null, toleranceMs: number): boolean {
  return left === null || right === null ? left === right : Math.abs(left - right) <= toleranceMs;
}
