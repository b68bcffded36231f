/**
 * Finds all changes of one key in a log, by replaying it (docs/design/backup.md#history). It leaves out the commands on
 * keys in other slots, as long as nothing ties them to this one.
 */
import type { EntryCursor } from "@quipu/tables/common/store-entry";
import { ByteReader, DecodeError, type Int64, int64Add, int64Narrow, type Lsn } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import { databaseCount, systemDatabase } from "@quipu/tables/common/codec-fields";
import { collectionValue } from "@quipu/tables/common/counter-entry";
import { hashNameOf } from "@quipu/tables/common/field-name";
import { type KeyName, type Position, samePosition } from "@quipu/tables/common/keys";
import { allTerms, termBorn } from "@quipu/tables/common/once-terms";
import { withoutOwner } from "@quipu/tables/common/owners";
import { RecordHeader } from "@quipu/tables/common/record-header";
import { opcodeRun, readRun, runCountOffset } from "@quipu/tables/common/run-layout";
import { compareBytes } from "@quipu/tables/common/store-key";
import { transactionText } from "@quipu/tables/common/transaction-id";
import { holdOpen, holdSettled, type HoldState, type PastWindow } from "@quipu/tables/holds/hold";
import { planHoldName } from "@quipu/tables/holds/pass";
import type { State } from "@quipu/tables/state";
import { idOf } from "../holds/known-hold.ts";
import { mergeIn } from "../machine/cut.ts";
import { commandWaits, type CounterMachine } from "../machine/machine.ts";
import { eachKey, isOnDatabase, isRead, namesNoKey, type Operation, isOnCustomer } from "../operations/operations.ts";
import { readCommand } from "../record/codec.ts";
import {
  type Command,
  isSlotChange,
  operationsOf,
  type SessionCommand,
  type TransactionCommand,
} from "../record/command.ts";
import { opcodes } from "../record/opcodes.ts";
import { nameOfSender, readUsers } from "../record/record-users.ts";
import { isStep } from "../record/step-commands.ts";
import { needsOf } from "../transactions/needs.ts";
import { OtherSlots } from "./other-slots.ts";

/** The most open holds that are checked for counters in several slots. */
const holdsCheckedMax = 1_000;
/** Holds with fewer bytes of commands than this all end in one record, if they are due together. */
const holdBytesAtOnce = 1_000;

export interface KeyHistoryOptions {
  readonly name: KeyName;
  /** True to replay all commands. This is slower and needs as much memory as a replica, but always works. */
  readonly isWhole: boolean;
  readonly take: (change: KeyChange) => void;
}

/** Replays records on its own machine, and reports each change of one key to `options.take`. */
export class KeyHistory {
  readonly #options: KeyHistoryOptions;
  readonly #slot: number;
  #machine: CounterMachine;
  readonly #reader = new ByteReader();
  readonly #header = new RecordHeader();
  /** The sender of each command of the current record. Decoded on first use. */
  #users: readonly (string | null)[] | undefined;
  #isTied = false;
  /** The state of the machine. Undefined if it replays all slots. */
  #part: State | undefined;
  readonly #others = new OtherSlots();
  /** True once a transaction was prepared. One on other slots may have got another vote here than on the replicas. */
  #hasPrepared = false;
  /** The size of the commands on holds that were left out. */
  #passedHoldBytes = 0;
  #position = 0 as Lsn;
  #value: Int64 | Uint8Array | null = null;
  #held = 0n;
  /** The version of the key at the last comparison. */
  #version: Position = { lsn: 0 as Lsn, index: 0 };
  /** The last change, while more additions may join it. */
  #open: KeyChange | undefined;
  /** The causes of waiting commands and prepared transactions, kept until they take effect. */
  readonly #later = new Map<string, ChangeCause>();
  /** The ids of those waiting commands that prepare a transaction. */
  readonly #waitingPrepares = new Set<string>();
  /** The holds that have reserved amounts of the key, by id. */
  readonly #holds = new Map<string, HoldName>();
  /** By hold: a settlement for past windows of the key, until it is committed. */
  readonly #pastBookings = new Map<string, PastSettlement>();

  /** `machine` must be empty. */
  constructor(machine: CounterMachine, options: KeyHistoryOptions) {
    this.#machine = machine;
    this.#options = options;
    this.#slot = keySlot(options.name.key);
    this.continueOn(machine);
  }

  /** Goes on with the machine of a split child. */
  continueOn(machine: CounterMachine): void {
    this.#isTied = this.isTied;
    this.#machine = machine;
    if (!this.#options.isWhole) this.#part = machine.keepOnly(this.#slot);
    machine.listenToSettlements(({ database, key: id }, past) => {
      const changes = past
        .filter(({ key }) => this.#isKey(database, key, 0, key.length))
        .map(({ delta, windowEndMs }) => ({ delta, windowEndMs }));
      if (changes.length > 0)
        this.#pastBookings.set(textOf(id), {
          id: id.slice(),
          changes,
          booked: machine.bookedBy(id, this.#options.name),
        });
      else if (database === this.#options.name.database) this.#pastBookings.delete(textOf(id));
    });
  }

  get machine(): CounterMachine {
    return this.#machine;
  }

  /** True if keys in other slots affect this history, or its check. The caller must start again with `isWhole`. */
  get isTied(): boolean {
    return this.#isTied || this.#machine.needsOtherSlots;
  }

  get value(): Int64 | Uint8Array | null {
    return this.#value;
  }

  /** True if the key is a hash, set or sorted set. Only the changes of the fields of a hash can be followed. */
  get isCollection(): boolean {
    return this.#find() === collectionValue;
  }

  get held(): bigint {
    return this.#held;
  }

  /** Loads an entry of a state if it is needed. */
  load(entry: EntryCursor): void {
    if (this.#part !== undefined) this.#others.noteEntry(this.#part, entry);
    if (this.#machine.needsEntry(entry)) this.#machine.load(entry);
  }

  finishLoad(): void {
    this.#machine.finishLoad("snapshot");
    this.#readState();
  }

  /** Takes note of the key and its holds, which a load or a merge has brought. */
  #readState(): void {
    this.#holds.clear();
    if (this.#part !== undefined) this.#others.noteLocks(this.#part);
    if (!this.#options.isWhole && (this.#machine.hasWaiting || this.#hasSharedHolds())) this.#isTied = true;
    const { name } = this.#options;
    for (const { id, owner, counters } of this.#openHolds(name.database, name.key) ?? []) {
      if (counters.length > 0) this.#holds.set(textOf(id), { id, owner });
    }
    this.#value = this.#currentValue();
    this.#version = this.#machine.lastChangeOf(name).position;
    this.#held = this.#machine.heldOf(name);
  }

  /** Applies a record. Does nothing once the history is tied. */
  apply(position: Lsn, record: Uint8Array): void {
    if (this.isTied) return;
    const machine = this.#machine;
    this.#position = position;
    const { holdEntries } = machine;
    // Transactions on other slots delay a freeze, and may end differently here. So only a single try is certain.
    if (machine.isFrozen && !this.#options.isWhole && mergeIn(record)?.step.type === "freeze") this.#isTied = true;
    if (machine.beginRecord(position, record) !== "apply") return;
    this.#reader.reset(record);
    this.#header.read(this.#reader, Infinity);
    // Only a replay of all slots shows whether this version computes the same numbers as the one that wrote the log.
    if (!this.#options.isWhole && machine.check.isOfOtherVersion(this.#header)) this.#isTied = true;
    this.#users = undefined;
    if (this.#part !== undefined) this.#others.noteRecord(this.#part, this.#header.commandCount, record.length);
    // Among many other holds, one may have ended some records later than here, and kept its amount until then.
    const mayBeLate = this.#passedHoldBytes > (machine.hasMoreToEnd ? 0 : holdBytesAtOnce);
    if (mayBeLate && machine.holdEntries < holdEntries) this.#isTied = true;
    this.#compare(ofTime);
    let isReadable = true;
    while (machine.remainingCommands > 0) {
      if (isReadable) isReadable = this.#applyNext();
      else machine.applyNext();
    }
    while (this.#resumeNext());
    machine.endRecord();
    this.#compare(ofTime);
    this.#flush();
    if (!machine.isFrozen && machine.appliedMerge?.sourceSlots.has(this.#slot) === true) this.#readState();
  }

  /**
   * Applies the next command. Returns false if the rest of the record cannot be decoded; the machine then handles the
   * rest.
   */
  #applyNext(): boolean {
    const reader = this.#reader;
    const machine = this.#machine;
    try {
      if (!this.#options.isWhole) {
        const { commands, additions } = passAdditions(reader, this.#slot, machine.remainingCommands);
        if (commands > 0) machine.pass(reader.position, commands, additions);
        if (machine.remainingCommands === 0) return true;
      }
      if (reader.source[reader.position] === opcodeRun) this.#applyRun();
      else this.#applyCommand(reader.position, readCommand(reader));
      return true;
    } catch (error) {
      if (!(error instanceof DecodeError)) throw error;
      return false;
    }
  }

  #applyRun(): void {
    const reader = this.#reader;
    reader.u8();
    const { database, count, start, end } = readRun(reader);
    if (!this.#options.isWhole && database !== systemDatabase && keySlot(reader.source, start, end) !== this.#slot) {
      return this.#machine.pass(reader.position, 1, count);
    }
    const result = this.#applyOwn();
    if (!this.#isKey(database, reader.source, start, end)) return;
    const cause = { ...ofAddition, user: this.#user() };
    if (result === commandWaits) this.#later.set(this.#commandId(), cause);
    else this.#compare(cause, this.#machine.run.admitted);
  }

  /** Applies the next command, and notes if other slots may have left no room for it. */
  #applyOwn(): ReturnType<CounterMachine["applyNext"]> {
    const result = this.#machine.applyNext();
    if (this.#part === undefined) return result;
    const hasJoinedQueue = result === commandWaits && this.#part.waitQueue.size > 0;
    if (this.#others.mayBeFull(this.#part) || (hasJoinedQueue && this.#others.mayQueueBeFull)) this.#isTied = true;
    return result;
  }

  #applyCommand(start: number, command: Command): void {
    const machine = this.#machine;
    const relation = this.#options.isWhole ? "concerns" : relationTo(this.#slot, command);
    if (this.#part !== undefined) {
      const operations = operationsOf(command);
      const others =
        relation === "none"
          ? operations
          : operations.filter((each) => relationOfAll(this.#slot, [each], []) === "none");
      if (this.#others.noteCommand(this.#part, command, this.#reader.position - start, others)) this.#isTied = true;
    }
    if (relation === "none") {
      if (operationsOf(command).some((each) => holdOf(each).length > 0))
        this.#passedHoldBytes += this.#reader.position - start;
      const batch = command.type === "session" ? command : undefined;
      return machine.pass(this.#reader.position, 1, operationsOf(command).length, batch);
    }
    // The machine requires the record to be applied to its end, but none of its changes are reported.
    if (relation === "tied" || this.#testsUnknownVersion(command)) this.#isTied = true;
    // Whether a shard takes such rules depends on the keys that are due in all its slots.
    const changesKept = (each: Operation): boolean =>
      each.type === "adoptRules" && machine.rules.changesKept(each.list);
    if (!this.#options.isWhole && operationsOf(command).some(changesKept)) this.#isTied = true;
    this.#hasPrepared ||= command.type === "prepare";
    // A command on whole databases waits for all transactions, and those on this slot wait behind it.
    if (this.#hasPrepared && !this.#options.isWhole && needsOf(command).everything) this.#isTied = true;
    // Only steps of transactions move log time within a record.
    const expiresAtMs = isStep(command) ? this.#expiresAtMs() : Infinity;
    const waits = this.#applyOwn() === commandWaits;
    if (waits) this.#noteWaiting(command);
    else if (command.type === "prepare" || command.type === "amend") this.#notePrepared(this.#causeOf(command));
    else if (command.type === "finish") {
      // An aborted transaction changes nothing, but the keys that it reserved may expire at this point.
      const cause = this.#takeLater(this.#causeOf(command).transaction ?? "");
      this.#compareNearExpiry(command.commit ? cause : { ...cause, user: null }, expiresAtMs);
    } else if (this.#hasChanged()) this.#compareNearExpiry(this.#causeOf(command), expiresAtMs);
    const isRefusedFreeze = command.type === "merge" && command.step.type === "freeze" && !machine.isFrozen;
    if (isRefusedFreeze && !this.#options.isWhole) this.#isTied = true;
  }

  /**
   * True if the command watches a missing key in this slot. The version of such a key depends on removals in other
   * slots (removals.ts). So does the version that the end of a grant gives, which may have waited for many others.
   */
  #testsUnknownVersion(command: Command): boolean {
    if (this.#options.isWhole) return false;
    const inner = command.type === "once" ? command.command : command;
    const watches = inner.type === "transaction" ? inner.watches : "work" in inner ? inner.work.watches : [];
    const isByVersion = (each: Operation): boolean => each.type === "compareAndSet" && each.expected.type === "version";
    if (this.#machine.hasHadGrants && (watches.length > 0 || operationsOf(command).some(isByVersion))) return true;
    return watches.some(
      ({ database, key }) => keySlot(key) === this.#slot && this.#machine.find(database, key, 0, key.length) < 0,
    );
  }

  #noteWaiting(command: Command): void {
    this.#later.set(this.#commandId(), this.#causeOf(command));
    if (command.type === "prepare") this.#waitingPrepares.add(this.#commandId());
    // A step may move log time before it waits.
    if (isStep(command)) this.#compare(ofTime);
  }

  #notePrepared(cause: ChangeCause): void {
    // A prepare only reserves, so the user has changed nothing yet.
    this.#compare({ ...cause, user: null });
    if (cause.transaction !== null) this.#later.set(cause.transaction, cause);
  }

  /** Resumes the next waiting command. Returns false if none can run. */
  #resumeNext(): boolean {
    const expiresAtMs = this.#later.size > 0 ? this.#expiresAtMs() : Infinity;
    const resumed = this.#machine.resumeNext();
    if (resumed === undefined) return false;
    const commandId = `${resumed.lsn}/${resumed.command}`;
    const cause = this.#takeLater(commandId);
    if (this.#waitingPrepares.delete(commandId)) this.#notePrepared(cause);
    else this.#compareNearExpiry(cause, expiresAtMs);
    return true;
  }

  /** The index in its record of the command that was just applied. */
  get #index(): number {
    return this.#header.commandCount - this.#machine.remainingCommands - 1;
  }

  /**
   * Returns the id of the command that was just applied, in the form that the machine reports when it resumes it.
   */
  #commandId(): string {
    return `${this.#position}/${this.#index}`;
  }

  #causeOf(command: Command): ChangeCause {
    return causeOf(command, this.#options.name, this.#user());
  }

  #user(): string | null {
    const { usersBytes, commandCount } = this.#header;
    if (usersBytes === 0) return null;
    const { source, end } = this.#reader;
    this.#users ??= readUsers(source.subarray(end, end + usersBytes), commandCount);
    const sender = this.#users[this.#index] ?? null;
    return sender === null ? null : nameOfSender(sender);
  }

  #takeLater(commandId: string): ChangeCause {
    const cause = this.#later.get(commandId);
    this.#later.delete(commandId);
    return cause ?? { ...ofTime, type: "transaction", transaction: commandId };
  }

  /** Returns the expiry time of the key. A field expires with its hash. */
  #expiresAtMs(): number {
    const { name } = this.#options;
    return Math.min(this.#machine.expiresAtMsOf(name), this.#machine.expiresAtMsOf(hashNameOf(name)));
  }

  /**
   * Reports a change, if any. `expiresAtMs` is the key's expiry before the command. If that time has come, the expiry
   * may be part of the change, so no user is named.
   */
  #compareNearExpiry(cause: ChangeCause, expiresAtMs: number): void {
    this.#compare(expiresAtMs <= this.#machine.logTimeMs ? { ...cause, user: null } : cause);
  }

  #find(): Int64 | Uint8Array | null {
    const { database, key } = this.#options.name;
    const found = this.#machine.find(database, key, 0, key.length);
    return found < 0 ? null : this.#machine.valueOf(found);
  }

  #currentValue(): Int64 | Uint8Array | null {
    const value = this.#find();
    return value === collectionValue ? null : value;
  }

  #hasChanged(): boolean {
    const { name } = this.#options;
    if (this.#pastBookings.size > 0) return true;
    if (!samePosition(this.#machine.lastChangeOf(name).position, this.#version)) return true;
    return !isSame(this.#currentValue(), this.#value) || this.#machine.heldOf(name) !== this.#held;
  }

  /** Reports what has changed. Each addition of a transaction is a change, because transactions may have run as one. */
  #compare({ additions = [], ...cause }: ChangeCause, requests: number = 1): void {
    if (this.#pastBookings.size > 0) this.#reportPastBookings(cause);
    const visible = this.#currentValue();
    const { position, value: stored } = this.#machine.lastChangeOf(this.#options.name);
    // The stored value still has what a hold has just freed of an ended grant. Its end is a change of its own.
    const isCurrent = stored === this.#value || !samePosition(position, this.#version);
    const found = isCurrent && typeof stored !== "string" && cause.type !== "end" ? stored : visible;
    const values = samePosition(position, this.#version) ? [] : valuesAfter(this.#value ?? 0, additions);
    this.#version = position;
    for (const value of values.at(-1) === found ? values : [found]) this.#report(cause, requests, value);
    this.#report(ofTime, 1, visible);
  }

  #reportPastBookings(cause: ChangeCause): void {
    for (const [text, { id, changes, booked }] of this.#pastBookings) {
      const state = this.#stateOfHold(id);
      // A prepare runs the settlement and takes it back.
      const isDone =
        booked === undefined ? state === holdSettled : this.#machine.bookedBy(id, this.#options.name) === booked;
      if (isDone || state !== holdOpen) this.#pastBookings.delete(text);
      for (const past of isDone ? changes : [])
        this.#report({ ...cause, type: "settle", holds: [{ id, owner: null }], past }, 1, this.#value);
    }
  }

  #stateOfHold(id: Uint8Array): HoldState | undefined {
    return this.#machine.stateOfHold({ database: this.#options.name.database, key: id });
  }

  #report(cause: ChangeCause, requests: number, found: Int64 | Uint8Array | null): void {
    const held = this.#machine.heldOf(this.#options.name);
    if (isSame(found, this.#value) && held === this.#held && cause.past === undefined) return;
    const before = this.#value;
    const after = typeof found === "object" && found !== null ? found.slice() : found;
    const holds = this.#noteHolds(cause, held);
    const atMs = this.#machine.logTimeMs;
    const isDrain = cause.type === "end" && held === this.#held && this.#machine.drains(this.#options.name);
    const change: KeyChange = {
      position: this.#position,
      atMs,
      node: this.#header.node,
      cause: {
        ...cause,
        type: isDrain ? "drain" : cause.type,
        holds: holds.map(({ id, owner }) => ({ id: idOf(id), owner })),
      },
      requests,
      before,
      after,
      held,
    };
    this.#value = after;
    this.#held = held;
    const joined = joinedTo(this.#open, change);
    if (joined === undefined) this.#flush();
    this.#open = joined ?? change;
  }

  #flush(): void {
    if (this.#open !== undefined && !this.isTied) this.#options.take(this.#open);
    this.#open = undefined;
  }

  /** Fills in the owners of holds, and finds the holds that have expired. */
  #noteHolds({ type, holds }: ChangeCause, held: bigint): readonly HoldName[] {
    if (type === "end") return held === this.#held ? [] : this.#endedHolds();
    return holds.map((hold) => {
      const id = textOf(hold.id);
      const known = this.#holds.get(id);
      if (type === "hold") this.#holds.set(id, hold);
      else if (this.#stateOfHold(hold.id) !== holdOpen) this.#holds.delete(id);
      return hold.owner === null && known !== undefined ? known : hold;
    });
  }

  #endedHolds(): readonly HoldName[] {
    const { database } = this.#options.name;
    const ended: HoldName[] = [];
    for (const [text, hold] of this.#holds) {
      const head = this.#machine.read({ type: "holdHead", database, key: hold.id });
      const isOpen = head.type === "array" && head.items[0]?.type === "integer" && head.items[0].value === 1;
      if (isOpen) continue;
      ended.push(hold);
      this.#holds.delete(text);
    }
    return ended;
  }

  /** True if an open hold has a counter in this slot, and its id or another counter in a different slot. */
  #hasSharedHolds(): boolean {
    const isHere = (key: Uint8Array): boolean => keySlot(key) === this.#slot;
    for (let database = 0; database < databaseCount; database++) {
      if (database === systemDatabase) continue;
      const holds = this.#openHolds(database, null);
      if (holds === undefined || holds.length >= holdsCheckedMax) return true;
      for (const { id, counters } of holds) {
        if (counters.some(isHere) && ![id, ...counters].every(isHere)) return true;
      }
    }
    return false;
  }

  /** Lists open holds. Undefined if there are too many. */
  #openHolds(
    database: number,
    counter: Uint8Array | null,
  ): readonly (HoldName & { readonly counters: readonly Uint8Array[] })[] | undefined {
    const query = {
      type: "holdsList",
      database,
      counter,
      owner: null,
      olderThanMs: 0,
      count: holdsCheckedMax,
    } as const;
    const list = this.#machine.read(query);
    if (list.type !== "array") return undefined;
    return list.items.map((item) => {
      const [id, owner, , , ...amounts] = item.type === "array" ? item.items : [];
      const counters = amounts.flatMap((each) => (each.type === "bytes" ? [each.value] : []));
      return {
        id: id?.type === "bytes" ? id.value : new Uint8Array(0),
        owner: owner?.type === "bytes" ? owner.value : null,
        counters,
      };
    });
  }

  #isKey(database: number, bytes: Uint8Array, start: number, end: number): boolean {
    const { name } = this.#options;
    if (database !== name.database || end - start !== name.key.length) return false;
    for (let at = start; at < end; at++) if (bytes[at] !== name.key[at - start]) return false;
    return true;
  }
}

/**
 * Merges two additions into one change if they are of one user, in one record and in one direction, and have no
 * idempotency key, session or transaction.
 */
function joinedTo(open: KeyChange | undefined, next: KeyChange): KeyChange | undefined {
  if (open === undefined || open.cause.type !== "add" || next.cause.type !== "add") return undefined;
  if (open.cause.user !== next.cause.user) return undefined;
  for (const { request, session, transaction } of [open.cause, next.cause]) {
    if (request !== null || session !== null || transaction !== null) return undefined;
  }
  const { before, after } = open;
  if (typeof before === "object" || typeof after === "object" || typeof next.after === "object") return undefined;
  return after > before === next.after > after
    ? { ...next, before, requests: open.requests + next.requests }
    : undefined;
}

/** Returns the value after each addition, or none if they are not possible. */
function valuesAfter(first: Int64 | Uint8Array, additions: readonly Int64[]): readonly Int64[] {
  if (typeof first === "object") return [];
  const values: Int64[] = [];
  for (const delta of additions) {
    const value = int64Add(values.at(-1) ?? first, delta);
    if (value === undefined) return [];
    values.push(value);
  }
  return values;
}

function isSame(left: Int64 | Uint8Array | null, right: Int64 | Uint8Array | null): boolean {
  if (left === null || right === null || typeof left !== "object" || typeof right !== "object") return left === right;
  return left === right || compareBytes(left, right) === 0;
}

function textOf(id: Uint8Array): string {
  return String.fromCharCode(...id);
}

// The layout of a run with a narrow delta, from its first byte on.
const databaseOffset = 1;
const widthOffset = 6;
const lengthOffset = 11;
const keyOffset = 12;
/** A varint of this value or more has several bytes. */
const longVarint = 128;

/** The result of {@link passAdditions}. Reused. */
const passed = { commands: 0, /** Can exceed `commands`: a run is one command. */ additions: 0 };

/**
 * Skips additions to keys in other slots. They are most of a log, so this reads their bytes directly, without an object
 * for each. Unusual cases (long keys, large numbers, other commands) are left to the caller.
 *
 * Leaves the reader at the first command that may concern the slot, or after `commandsMax` commands.
 */
function passAdditions(reader: ByteReader, slot: number, commandsMax: number): Readonly<typeof passed> {
  const { source: bytes, end } = reader;
  let at = reader.position;
  let [commands, additions] = [0, 0];
  while (commands < commandsMax) {
    const run = bytes[at] === opcodes.once ? afterOnceHead(bytes, at, end) : at;
    if (run + keyOffset > end || bytes[run] !== opcodeRun || bytes[run + widthOffset] !== int64Narrow) break;
    const length = bytes[run + lengthOffset] as number;
    const next = run + keyOffset + length;
    if (length >= longVarint || next > end || (bytes[run + databaseOffset] as number) >= systemDatabase) break;
    if (keySlot(bytes, run + keyOffset, next) === slot) break;
    additions += countOf(bytes, run + runCountOffset);
    commands++;
    at = next;
  }
  reader.reset(bytes, at, end);
  passed.commands = commands;
  passed.additions = additions;
  return passed;
}

function countOf(bytes: Uint8Array, at: number): number {
  const low = (bytes[at] as number) | ((bytes[at + 1] as number) << 8) | ((bytes[at + 2] as number) << 16);
  return low + (bytes[at + 3] as number) * 2 ** 24;
}

/** Returns the offset of the command under an idempotency key, or `end` if the head is unusual. */
function afterOnceHead(bytes: Uint8Array, at: number, end: number): number {
  const idLength = bytes[at + 1] as number;
  if (at + 1 >= end || idLength >= longVarint) return end;
  const terms = afterVarint(bytes, at + 2 + idLength, end);
  if (terms >= end || (bytes[terms] as number) > allTerms) return end;
  return ((bytes[terms] as number) & termBorn) === 0 ? terms + 1 : afterVarint(bytes, terms + 1, end);
}

function afterVarint(bytes: Uint8Array, start: number, end: number): number {
  let at = start;
  while (at < end && (bytes[at] as number) >= longVarint) at++;
  return at + 1;
}

/** The relation of a command to a slot. "tied" means that its effect on the slot may depend on keys in other slots. */
type Relation = "none" | "concerns" | "tied";

/**
 * Decides if a command matters for one slot. A shard can have any set of slots (docs/design/sharding.md#splits), so a
 * machine with only this slot computes the same values, unless a command ties keys of the slot to keys of other slots.
 */
function relationTo(slot: number, command: Command): Relation {
  switch (command.type) {
    case "once":
      return relationTo(slot, command.command);
    case "session":
      return strongest(command.operations.map((operation) => relationOfAll(slot, [operation], [])));
    case "transaction":
      return relationOfAll(slot, command.operations, [...command.watches, ...command.conditions]);
    case "split":
    case "merge":
      return "concerns";
    default:
      if (!isStep(command)) return relationOfAll(slot, [command], []);
      // Later steps name no keys, so the machine needs all of them.
      if (!("work" in command)) return "concerns";
      const { operations, watches, conditions } = command.work;
      const relation = relationOfAll(slot, operations, [...watches, ...conditions]);
      return relation === "none" ? "concerns" : relation;
  }
}

function strongest(relations: readonly Relation[]): Relation {
  if (relations.includes("tied")) return "tied";
  return relations.includes("concerns") ? "concerns" : "none";
}

/** Returns the relation of operations that are applied together or not at all. */
function relationOfAll(slot: number, operations: readonly Operation[], names: readonly KeyName[]): Relation {
  let [isHere, isElsewhere] = [false, false];
  const take = (database: number, key: Uint8Array): void => {
    if (database === systemDatabase || keySlot(key) === slot) isHere = true;
    else isElsewhere = true;
  };
  for (const { database, key } of names) take(database, key);
  for (const operation of operations) {
    // Operations on a whole database do the same for each slot.
    if (!eachKey(operation, take) && !isRead(operation)) isHere = true;
    // An import joins the entries of a hold, which are in several slots.
    if (operation.type === "importSlot" && operation.entries.some((each) => "content" in each && each.content?.spread))
      isElsewhere = true;
  }
  if (isHere && isElsewhere) return "tied";
  return isHere ? "concerns" : "none";
}

// A change of one key, and what the log says about who made it.

export interface HoldName {
  readonly id: Uint8Array;
  /** Null if the hold has no owner, or was opened before the history begins. */
  readonly owner: Uint8Array | null;
}

type PastChange = Omit<PastWindow, "key">;

interface PastSettlement {
  readonly id: Uint8Array;
  readonly changes: readonly PastChange[];
  /** For a part: the total that the hold has booked of the key afterwards. */
  readonly booked: Int64 | undefined;
}

export interface ChangeCause {
  /**
   * The operation on the key. "end" means that an expiry or a deadline was reached, "drain" that the counter has
   * drained at its rate, and "unknown" that records are missing.
   */
  readonly type: Operation["type"] | "grow" | "transaction" | "end" | "drain" | "unknown";
  /** The user who sent the request. Null if no user did, or the log does not say. */
  readonly user: string | null;
  /** The idempotency key of the request. */
  readonly request: Uint8Array | null;
  readonly session: Pick<SessionCommand, "session" | "number"> | null;
  /** The id of the cross-shard transaction, or null. */
  readonly transaction: string | null;
  readonly holds: readonly HoldName[];
  /** Set if the amount was settled for a window that has ended, so that the value stays as it is. */
  readonly past?: PastChange;
  /** The id of the grant that was added or revoked. */
  readonly grant?: Uint8Array;
  /** Until the change is reported: the amounts that a transaction adds to the key. */
  readonly additions?: readonly Int64[];
}

export interface KeyChange {
  readonly position: Lsn;
  /** Log time. */
  readonly atMs: number;
  /** The node that wrote the record. */
  readonly node: number;
  readonly cause: ChangeCause;
  /**
   * The number of requests in this change. Additions of one user without an idempotency key are merged if they came
   * together.
   */
  readonly requests: number;
  /** The values before and after the change. Null if the key did not exist. */
  readonly before: Int64 | Uint8Array | null;
  readonly after: Int64 | Uint8Array | null;
  /** The part of the value that open holds have reserved after the change. */
  readonly held: bigint;
}

const nobody = { user: null, request: null, session: null, transaction: null, holds: [] } as const;
const ofTime: ChangeCause = { type: "end", ...nobody };
const ofAddition: ChangeCause = { type: "add", ...nobody };
export const ofGap: ChangeCause = { type: "unknown", ...nobody };

/**
 * Returns the cause of a change by `command`, with copies of its byte strings, which are views. `user` counts only if
 * the command can change the key, because the key may also expire during a command on other keys.
 */
function causeOf(command: Command, name: KeyName, user: string | null): ChangeCause {
  const isByUser = user !== null && operationsOf(command).some((operation) => mayChange(operation, name));
  return { ...causeIn(command, name), user: isByUser ? user : null };
}

function mayChange(operation: Operation, name: KeyName): boolean {
  if (isRead(operation)) return false;
  // These do not name the counters that they change.
  if (operation.type === "settle" || operation.type === "release" || isOnDatabase(operation)) return true;
  if (isOnCustomer(operation)) return operation.database === name.database;
  return doesName(operation, name) || doesName(operation, hashNameOf(name));
}

function causeIn(command: Command, name: KeyName): ChangeCause {
  if (command.type === "once") return { ...causeIn(command.command, name), request: withoutOwner(command.id) };
  if (isSlotChange(command)) return ofTime;
  if (command.type === "session") {
    const { session, number, operations } = command;
    return { ...causeOfAll(operations, name), session: { session: withoutOwner(session), number } };
  }
  if (command.type === "transaction") return causeOfTransaction(command, name);
  if (!isStep(command)) return causeOfAll([command], name);
  const transaction = "transaction" in command ? transactionText(command.transaction) : null;
  const request = "once" in command && command.once !== null ? withoutOwner(command.once.id) : null;
  const cause = "work" in command ? causeOfTransaction(command.work, name) : ofTransaction;
  return { ...cause, request, transaction };
}

function causeOfTransaction(
  { operations, atomicity }: Pick<TransactionCommand, "operations" | "atomicity">,
  name: KeyName,
): ChangeCause {
  const cause = causeOfAll(operations, name);
  if (!operations.every((each) => each.type === "add")) return cause;
  const additions = operations.filter((each) => doesName(each, name)).map(({ delta }) => delta);
  // If some may have failed, only the sum of amounts with one sign proves that none has.
  const isProvable = atomicity === "all" || new Set(additions.map((delta) => delta > 0)).size === 1;
  return isProvable ? { ...cause, additions } : cause;
}

const ofTransaction: ChangeCause = { type: "transaction", ...nobody };

/**
 * Returns the cause from the first operation that names the key, or the hash of a field. Falls back to the first
 * operation, since a hold can be settled without naming its counters.
 */
function causeOfAll(operations: readonly Operation[], name: KeyName): ChangeCause {
  const found =
    operations.find((operation) => doesName(operation, name)) ??
    operations.find((operation) => doesName(operation, hashNameOf(name))) ??
    operations[0];
  if (found === undefined) return ofTransaction;
  if (found.type === "grant" || found.type === "revoke")
    return { type: found.type, ...nobody, grant: found.id.slice() };
  // A batch may have several jobs on one counter.
  const alike = operations.filter((each) => each === found || (each.type === found.type && doesName(each, name)));
  const type = found.type === "settle" && found.step === "grow" ? "grow" : (typesOfSteps[found.type] ?? found.type);
  return { type, ...nobody, holds: alike.flatMap(holdOf) };
}

/** Clients don't know the steps of a decision on the shared limits. */
const typesOfSteps: Readonly<Partial<Record<Operation["type"], ChangeCause["type"]>>> = {
  takeTicket: "hold",
  followPass: "book",
};

function holdOf(operation: Operation): readonly HoldName[] {
  switch (operation.type) {
    case "admit":
    case "report":
      return operation.id === null ? [] : [{ id: planHoldName("pass", operation.key, operation.id), owner: null }];
    case "takeTicket":
    case "followPass":
      return [{ id: operation.pass.slice(), owner: null }];
    case "hold":
      return [{ id: operation.key.slice(), owner: operation.owner?.slice() ?? null }];
    case "settle":
    case "release":
      return [{ id: operation.key.slice(), owner: null }];
    default:
      return [];
  }
}

function doesName(operation: Operation, name: KeyName): boolean {
  if (namesNoKey(operation)) return false;
  let isNamed = false;
  eachKey(operation, (database, key) => {
    isNamed ||= database === name.database && compareBytes(key, name.key) === 0;
  });
  return isNamed;
}
