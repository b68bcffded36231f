/**
 * The whole state machine, naively: one operation after the other, no folding, no codec, no limits.
 *
 * Written from the documentation (operations.ts, docs/), not from the machine, so that tests compare two readings of
 * it.
 */
import { featureLevelMax, version2Level } from "@quipu/tables/common/feature-level";
import { ownedId } from "@quipu/tables/common/owners";
import type { Operation, ReadOperation } from "../operations/operations.ts";
import type {
  Command as AnyCommand,
  OnceCommand,
  SessionCommand,
  SlotChange,
  TransactionCommand,
} from "../record/command.ts";
import type { Condition, TransactionStep } from "../record/step-commands.ts";
import { checkBooks, checkWindows, endCounter } from "./model-books.ts";
import { hasDoubt, isFirstExpiry, isInDoubt, isKeyInDoubt, timeInDoubt } from "./model-doubt.ts";
import { endGrants, endGrantsOf } from "./model-grants.ts";
import { endHolds } from "./model-holds.ts";
import { endLocks, isLockedBy } from "./model-locks.ts";
import { drainAll } from "./model-rates.ts";
import { endPasses } from "./model-passes.ts";
import { answerRead } from "./model-reads.ts";
import { ruled } from "./model-rules.ts";
import { callsUnknownScript } from "./model-scripts.ts";
import { ModelState, slotOf } from "./model-state.ts";
import { warningsOf } from "./model-warnings.ts";
import { applyWrite } from "./model-writes.ts";
import { array, error, type Expected, integer, nil, text, replyText } from "./replies.ts";
import { commandText, keysOf, textOf } from "./text.ts";

/** The model has one shard. */
type Command = Exclude<AnyCommand, TransactionStep | SlotChange>;

const sessionLifetimeMaxMs = 7 * 86_400_000;

export interface ModelRecord {
  readonly lsn: number;
  readonly stampMs: number;
  /** The writer's clock, if it was ahead of log time and not yet trusted; else 0. */
  readonly clockMs?: number;
  /** Default: the highest. */
  readonly featureLevel?: number;
}

/** The id of a record: its node, the node's incarnation, and its number within that incarnation. */
export interface ModelRecordId {
  readonly node: number;
  readonly incarnation: number;
  readonly number: number;
}

interface OnceEntry {
  readonly request: string;
  readonly reply: Expected;
  readonly description: Expected | undefined;
  readonly expiresAtMs: number;
}

interface SessionEntry {
  readonly expiresAtMs: number;
  lowestOpen: number;
  readonly replies: Map<number, SessionReply>;
}

interface SessionReply {
  readonly position: string;
  readonly outcomes: readonly {
    readonly type: string;
    readonly slot: number | undefined;
    readonly outcome: Expected;
  }[];
}

export class Model {
  readonly state: ModelState = new ModelState();
  /** The warnings of the last record: see {@link warningsOf}. */
  warnings: readonly string[] = [];
  readonly #once = new Map<string, OnceEntry>();
  readonly #sessions = new Map<string, SessionEntry>();
  readonly #writers = new Map<number, ModelRecordId>();
  readonly #refusalRetentionMs: number;
  #lsn = 0;
  /** The number of operations in the record before the current command. */
  #index = 0;

  /** `refusalRetentionMs` is the time for which the machine remembers a refusal that may be forgotten early. */
  constructor(refusalRetentionMs: number) {
    this.#refusalRetentionMs = refusalRetentionMs;
  }

  /** True if the record is applied: only once, and only after all earlier records of the same incarnation. */
  admits(id: ModelRecordId): boolean {
    const last = this.#writers.get(id.node) ?? { incarnation: 0, number: 0 };
    const expected = id.incarnation > last.incarnation ? 1 : last.number + 1;
    if (id.incarnation < last.incarnation || id.number !== expected) return false;
    this.#writers.set(id.node, id);
    return true;
  }

  /** Advances log time, and removes the entries that have expired. */
  beginRecord({ lsn, stampMs, clockMs = 0, featureLevel = featureLevelMax }: ModelRecord): void {
    const { state } = this;
    state.isVersion2 ||= featureLevel >= version2Level;
    this.#lsn = lsn;
    this.#index = 0;
    state.position = `${lsn}-0`;
    state.logTimeMs = Math.max(state.logTimeMs, stampMs);
    state.clockMs = Math.max(state.logTimeMs, clockMs);
    state.clockLagMs = clockMs > 0 && clockMs < state.logTimeMs ? state.logTimeMs - clockMs : 0;
    this.#removeExpired();
  }

  /** The reply to the record's next command. */
  apply(command: AnyCommand): Expected {
    const reply = this.#command(command as Command);
    checkBooks(this.state);
    // Indexes do not depend on replies.
    this.#index += operationCount(command as Command);
    return reply;
  }

  /** Ends what the record's commands have freed of closed grants. */
  endRecord(): void {
    const { state } = this;
    state.position = `${this.#lsn}-${this.#index}`;
    for (const counter of state.counters.values()) endGrants(state, counter);
  }

  /** Applies a whole record, and returns its replies. */
  applyRecord(record: ModelRecord, commands: readonly AnyCommand[]): Expected[] {
    const { state } = this;
    const { version } = state.rules;
    const before = new Map(state.counters);
    this.beginRecord(record);
    for (const [name, counter] of state.counters) if (counter.drain !== undefined) before.set(name, counter);
    const replies = commands.map((command) => this.apply(command));
    this.endRecord();
    // A record that changes the rules raises no warnings; the next change of a counter raises them.
    const isWatched = state.rules.version === version;
    this.warnings = isWatched ? warningsOf(state, record.lsn, before) : [];
    return replies;
  }

  read(operation: ReadOperation): Expected {
    return answerRead(this.state, operation);
  }

  #removeExpired(): void {
    const { state } = this;
    const due = (entry: { readonly expiresAtMs: number | undefined }): boolean =>
      entry.expiresAtMs !== undefined && entry.expiresAtMs <= state.logTimeMs;
    drainAll(state);
    for (const counter of [...state.counters.values()]) if (due(counter)) endCounter(state, counter);
    checkWindows(state);
    endHolds(state);
    endPasses(state);
    for (const counter of state.counters.values()) endGrants(state, counter);
    endLocks(state);
    for (const [id, entry] of this.#once) if (due(entry)) this.#once.delete(id);
    for (const [id, entry] of this.#sessions) if (due(entry)) this.#sessions.delete(id);
  }

  #command(command: Command): Expected {
    switch (command.type) {
      case "transaction":
        return this.#transaction(command);
      case "once":
        return this.#onceCommand(command);
      case "session":
        return this.#session(command);
      default:
        return this.#operation(command, 0);
    }
  }

  /** Applies an operation. `index` counts it, from 0, among the operations of its command. */
  #operation(operation: Operation, index: number): Expected {
    this.state.position = `${this.#lsn}-${this.#index + index + 1}`;
    if (isInDoubt(this.state, operation) && !isFirstExpiry(this.state, operation)) return timeInDoubt;
    if (operation.type === "endSessions") this.#revokeSessions(operation.owner);
    return isRead(operation) ? answerRead(this.state, operation) : applyWrite(this.state, operation);
  }

  #transaction({ watches, conditions, atomicity, operations }: TransactionCommand): Expected {
    const { state } = this;
    state.position = `${this.#lsn}-${this.#index + 1}`;
    for (const { database, key } of [...watches, ...conditions]) endGrants(state, state.get(database, textOf(key)));
    for (const operation of operations) endGrantsOf(state, operation);
    const names = [...watches, ...conditions.filter(({ type }) => type !== "locked")];
    if (names.some(({ database, key }) => isKeyInDoubt(state, database, textOf(key)))) return timeInDoubt;
    if (operations.some((operation) => isInDoubt(state, operation))) return timeInDoubt;
    const hasScript = operations.some(({ type }) => type === "runScript" || type === "readScript");
    if (hasDoubt(state) && atomicity === "each" && hasScript) return timeInDoubt;
    const intact = watches.every(
      ({ database, key, version }) => this.state.version(database, textOf(key)) === `${version.lsn}-${version.index}`,
    );
    if (!intact) return nil;
    const unmet = conditions.find((condition) => !this.#holds(condition));
    if (unmet?.type === "locked") return error("FENCED");
    if (unmet !== undefined) return error("PRECONDITION_FAILED", { type: "condition", key: unmet.key });
    if (callsUnknownScript(this.state, operations)) return error("NO_SCRIPT");
    const neverUndone = [
      "flush",
      "databaseSize",
      "scan",
      "keys",
      "randomKey",
      "adoptRules",
      "settleWindows",
      "listRules",
      "holdsList",
      "locksList",
      ...["lock", "unlock", "renewLock", "awaitLock", "deliverWarnings"],
      ...["customer", "setPeriod", "renewZone", "newPeriod", "erase"],
      "loadScript",
      "endSessions",
      "knownScripts",
    ];
    if (atomicity === "all" && operations.some(({ type }) => neverUndone.includes(type)))
      return error("INVALID_ARGUMENT");
    const before = atomicity === "all" ? this.state.save() : undefined;
    const replies = operations.map((operation, index) => {
      const reply = this.#operation(operation, index);
      const isLimited =
        operation.type === "throttle" && isRefusal(operation, replyText(reply)) && reply.type !== "error";
      return isLimited && atomicity === "all" && state.isVersion2 ? error("OUT_OF_BOUNDS") : reply;
    });
    const failed = replies.find((reply) => reply.type === "error");
    if (before === undefined || failed === undefined) return array(...replies);
    this.state.restore(before);
    return { ...failed, operation: replies.indexOf(failed) };
  }

  /** True if the condition is met. A missing counter counts as 0. */
  #holds(condition: Condition): boolean {
    if (condition.type === "locked") {
      return isLockedBy(this.state, `${condition.database}/${textOf(condition.key)}`, BigInt(condition.value));
    }
    const found = this.state.get(condition.database, textOf(condition.key));
    if (condition.type === "exists") return condition.expected === (found !== undefined);
    const value = found?.value ?? 0n;
    if (typeof value === "string") return false;
    const other = BigInt(condition.value);
    return { equals: value === other, atLeast: value >= other, atMost: value <= other }[condition.type];
  }

  #onceCommand(command: OnceCommand): Expected {
    const { logTimeMs, clockMs } = this.state;
    const { bornAtMs } = command;
    const first = scopeOf(command.command);
    const scope = `${first === undefined ? 0 : slotOf(first.key)}/${textOf(command.id)}`;
    const isRuled = command.forgetsRefusals === true;
    const operations = command.command.type === "transaction" ? command.command.operations : [command.command];
    const named = operations.flatMap((each) =>
      keysOf(each).map((key) => [each.database as number, textOf(key)] as const),
    );
    const held = operations.flatMap((each) => {
      const isInFull = each.type === "settle" && each.amounts === null;
      const hold = isInFull ? this.state.holds.get(`${each.database}/${textOf(each.key)}`) : undefined;
      if (hold === undefined || hold.state === "settled" || hold.state === "released") return [];
      return hold.amounts.map(({ key }) => [hold.database, key] as const);
    });
    const longestMs = (
      property: "retentionMs" | "refusalRetentionMs",
      usualMs: number,
      names = [...named, ...held],
    ): number =>
      isRuled && names.length > 0
        ? Math.max(...names.map((name) => ruled(this.state.rules, ...name, property) ?? usualMs))
        : usualMs;
    const retentionMs = longestMs("retentionMs", command.retentionMs);
    const request = commandText(command.command, true);
    const entry = this.#once.get(scope);
    if (entry !== undefined) {
      if (entry.request !== request) return error("IDEMPOTENCY_MISMATCH");
      return this.#described(command, entry.reply, 1, entry.description);
    }
    if (bornAtMs !== null) {
      // Under earlier rules its reply may have been forgotten sooner.
      const { untilMs, shortestMs } = this.state.earlierRetention;
      const lagMs = Math.min(this.state.clockLagMs, this.state.keyLagMs);
      const madeAtMs = bornAtMs + (isRuled && lagMs >= 60_000 ? lagMs : 0);
      const earlierMs = isRuled && madeAtMs < untilMs ? Math.min(shortestMs, command.retentionMs) : Infinity;
      const ageMsMax = longestMs("retentionMs", command.retentionMs, named);
      if (madeAtMs + Math.min(ageMsMax, earlierMs) <= logTimeMs) return error("IDEMPOTENCY_EXPIRED");
    }
    const reply = this.#command(command.command);
    if (reply.type === "error" && ["FENCED", "NO_SCRIPT", "OVERLOADED"].includes(reply.code)) return reply;
    if (reply.type === "error" && reply.code === "ABORTED" && command.command.type === "newPeriod") return reply;
    if (isRuled && bornAtMs !== null) {
      this.state.keyLagMs = Math.min(this.state.keyLagMs, Math.max(0, logTimeMs - bornAtMs));
    }
    // An id born ahead of log time is remembered from its birth on. Otherwise it could be forgotten before it is too
    // old, and then it would apply again.
    const lastMs = Math.max(clockMs, bornAtMs ?? 0) + retentionMs;
    const refusalMs = longestMs("refusalRetentionMs", this.#refusalRetentionMs);
    const isForgotten = isRuled && (reply === this.state.outOfRange || isRefusal(command.command, replyText(reply)));
    const expiresAtMs = isForgotten ? clockMs + Math.min(retentionMs, refusalMs) : lastMs;
    const described = this.#described(command, reply, 0, undefined);
    const description = described === reply ? undefined : (described as { items: readonly Expected[] }).items[1];
    this.#once.set(scope, { request, reply, description, expiresAtMs });
    return described;
  }

  /**
   * Adds to the reply the description of the counter after the request (or its current one, if the first request did
   * not ask for it), and the flag for a repetition.
   */
  #described(command: OnceCommand, reply: Expected, replayed: 0 | 1, then: Expected | undefined): Expected {
    if (command.describes !== true || reply.type === "error" || reply.type === "nil") return reply;
    const operations = command.command.type === "transaction" ? command.command.operations : [command.command];
    const of = operations.find((operation) => keysOf(operation).length > 0);
    const key = of === undefined ? undefined : keysOf(of)[0];
    const now =
      of === undefined || key === undefined
        ? nil
        : answerRead(this.state, { type: "describe", database: of.database as number, key });
    return array(reply, then ?? now, integer(replayed));
  }

  #revokeSessions(owner: string): void {
    const prefix = textOf(ownedId(owner, new Uint8Array(0)));
    for (const [id, session] of this.#sessions) {
      if (id.startsWith(`${session.expiresAtMs}/${prefix}`)) session.lowestOpen = Infinity;
    }
  }

  #session(command: SessionCommand): Expected {
    const { logTimeMs, clockMs } = this.state;
    if (command.expiresAtMs <= logTimeMs) return error("SESSION_EXPIRED");
    if (command.expiresAtMs > clockMs + sessionLifetimeMaxMs) return error("INVALID_ARGUMENT");
    const id = `${command.expiresAtMs}/${textOf(command.session)}`;
    let session = this.#sessions.get(id);
    if (session === undefined) {
      session = { expiresAtMs: command.expiresAtMs, lowestOpen: 0, replies: new Map() };
      this.#sessions.set(id, session);
    }
    if (session.lowestOpen === Infinity) return error("SESSION_EXPIRED");
    if (command.number < session.lowestOpen) return error("SESSION_NUMBER_USED");
    const seen = session.replies.get(command.number);
    const shapes = command.operations.map((operation) => {
      const [first] = keysOf(operation);
      return { type: operation.type, slot: first && slotOf(textOf(first)) };
    });
    if (seen !== undefined) {
      const isSame = JSON.stringify(seen.outcomes.map(({ type, slot }) => ({ type, slot }))) === JSON.stringify(shapes);
      if (!isSame) return error("IDEMPOTENCY_MISMATCH");
      return array(text(seen.position), integer(1), array(...seen.outcomes.map(({ outcome }) => outcome)));
    }
    session.lowestOpen = Math.max(session.lowestOpen, command.lowestOpen);
    for (const number of [...session.replies.keys()]) if (number < session.lowestOpen) session.replies.delete(number);
    const position = `${this.#lsn}-${this.#index + 1}`; // The position of the batch's first operation.
    const outcomes = command.operations.map((operation, index) => {
      return {
        type: operation.type,
        slot: shapes[index]?.slot,
        outcome: this.#operation({ ...operation, ...{ isInBatch: true } }, index),
      };
    });
    session.replies.set(command.number, { position, outcomes });
    return array(text(position), integer(0), array(...outcomes.map(({ outcome }) => outcome)));
  }

  /** Splits the shard: returns the new one, which has the slots that `leaves` names. This one keeps the others. */
  split(leaves: (slot: number) => boolean): Model {
    const child = new Model(this.#refusalRetentionMs);
    child.state.take(this.state, leaves);
    child.state.isVersion2 = this.state.isVersion2;
    for (const [scope, entry] of this.#once) {
      if (!leaves(Number.parseInt(scope, 10))) continue;
      child.#once.set(scope, entry);
      this.#once.delete(scope);
    }
    for (const [id, session] of this.#sessions) {
      const isLeaving = (slot: number | undefined): boolean => slot !== undefined && leaves(slot);
      child.#sessions.set(id, { ...session, replies: repliesWhere(session, isLeaving) });
      this.#sessions.set(id, { ...session, replies: repliesWhere(session, (slot) => !isLeaving(slot)) });
    }
    return child;
  }
}

/** Returns a session's replies with only the wanted outcomes. A reply that loses all its outcomes is dropped. */
function repliesWhere(
  { replies }: SessionEntry,
  isWanted: (slot: number | undefined) => boolean,
): Map<number, SessionReply> {
  const wanted = new Map<number, SessionReply>();
  for (const [number, { position, outcomes }] of replies) {
    const own = outcomes.filter(({ slot }) => isWanted(slot));
    if (own.length > 0 || (outcomes.length === 0 && isWanted(undefined)))
      wanted.set(number, { position, outcomes: own });
  }
  return wanted;
}

const readTypes: ReadonlySet<string> = new Set<ReadOperation["type"]>([
  "get",
  "lengthOf",
  "getMany",
  "exists",
  "typeOf",
  "timeToLive",
  "databaseSize",
  "scan",
  "keys",
  "randomKey",
  "describe",
  "versionOf",
  "available",
  "info",
  "windows",
  "customer",
  "limits",
  "holdsList",
  "holdHead",
  "holdInfo",
  "locksList",
  "listRules",
  "ruleOf",
  "readScript",
  "knownScripts",
  "countFields",
  "fields",
  "scanFields",
  "measure",
  "countMembers",
  "findMember",
  "members",
  "scanMembers",
]);

function isRead(operation: Operation): operation is ReadOperation {
  return readTypes.has(operation.type);
}

/**
 * True if a bound, a condition or a watched key prevented the command, so that it changed nothing. `reply` is in the
 * form of {@link replyText}.
 */
export function isRefusal(command: Operation | TransactionCommand, reply: string): boolean {
  if (reply.startsWith("e:")) return true;
  switch (command.type) {
    case "transaction":
      return reply === "nil" || /^\[e:\w+(,e:\w+)*\]$/.test(reply);
    case "set":
      if (command.condition === "always") return false;
      // With GET, the reply is the previous value.
      return (reply === "nil") !== (command.returnPrevious && command.condition === "ifAbsent");
    case "lock":
    case "addToScore":
      return reply === "nil";
    case "setMany":
      return command.ifNoneExists && reply === "i:0";
    case "rename":
      return command.ifAbsent && reply === "i:0";
    case "runScript":
      return reply.startsWith('b:"-') || reply.startsWith("b:-");
    case "deleteIf":
      return reply === "i:0";
    case "compareAndSet":
      return reply.startsWith("[i:0,");
    case "throttle":
      return reply.startsWith("[i:1,");
    case "addWithin":
      return command.by.type === "integer" && command.by.delta !== 0 && !command.saturate && reply.endsWith(",i:0]");
    default:
      return false;
  }
}

function operationCount(command: Command): number {
  if (command.type === "once") return operationCount(command.command);
  return "operations" in command ? command.operations.length : 1;
}

/** The first key in the lowest slot, where the idempotency key is stored. */
function scopeOf(command: Operation | TransactionCommand): { database: number; key: string } | undefined {
  const operations = command.type === "transaction" ? command.operations : [command];
  const names = operations.flatMap((operation) =>
    keysOf(operation).map((key) => ({ database: operation.database as number, key: textOf(key) })),
  );
  return names.toSorted((left, right) => slotOf(left.key) - slotOf(right.key))[0];
}
