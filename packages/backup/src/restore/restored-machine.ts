/**
 * Builds the state machine of a restored shard: loads its state, replays its log up to the cut, and prepares it to
 * resume at a later time.
 */
import { fromStoredMap } from "@quipu/cluster";
import { int64FromBigInt, invariant, lsn, QuipuError } from "@quipu/core";
import { keySlot, type ShardMap, type SlotSet } from "@quipu/routing";
import {
  type Command,
  CounterMachine,
  type FinishCommand,
  type KeyName,
  type OnlyUpCounter,
  OnlyUpSearch,
  readBehindCut,
  RecordBuilder,
  restoredAttempt,
} from "@quipu/state";
import { filesFrom, loadIntoMemory, type StateFile } from "@quipu/store";
import {
  addAncestor,
  type BackupShard,
  type Chunks,
  type LaterBackup,
  logIn,
  stateName,
  type StoredBackup,
} from "../format/backup.ts";
import { mapOfCopies, type SlotClaim } from "../replay/map-of-copies.ts";
import { type ApplyRecord, type BeginReplay, Replay, type ReplayOptions } from "../replay/replay.ts";

/** An ONLYUP counter that the restore has moved ahead. */
export interface Skipped extends KeyName {
  readonly from: string;
  readonly to: string;
  /** False if the counter got its ONLYUP rule after the cut, so that the restored state lets it decrease. */
  readonly hasRule: boolean;
}

/** ONLYUP counters by database and key, each with the highest value that it has had. */
type Numbers = ReadonlyMap<string, OnlyUpCounter>;

/** The numbers and fencing tokens that were issued after the restored moment and must not be issued again. */
export interface GivenOut {
  readonly numbers: Numbers;
  /** The ONLYUP counters of clusters that may belong to another application. */
  readonly unrelatedNumbers: Numbers;
  /** The highest fencing token. */
  readonly token: number;
}

export interface RestoredMachinesOptions extends ReplayOptions {
  readonly backup: StoredBackup;
  /** The member id of the new cluster's only node. */
  readonly initialMember: number;
  /** The time that has passed since the cut. */
  readonly ageMs: number;
  /** The amount by which counters with an ONLYUP rule jump ahead. */
  readonly skip: number;
  /** True in a planned switchover: the backup has every change that its cluster will ever acknowledge. */
  readonly isComplete?: boolean | undefined;
  /** The numbers and tokens issued by the same cluster after this backup, or by other clusters. */
  readonly later?: GivenOut;
  /** The current time in ms since the Unix epoch. Later restores skip more fencing tokens. */
  readonly nowMs?: number;
  /** Simulations only: leaves locks and fencing tokens as they are, which saves a store entry for each slot. */
  readonly keepsLocks?: boolean | undefined;
}

/**
 * A change with a log time before the cut, which the clock of its writer dates after it: log time was behind after a
 * start (docs/design/state-machine.md#clocks).
 */
export interface LateByClock {
  readonly logTimeMs: number;
  readonly clockMs: number;
}

export interface RestoredMachine {
  readonly shard: number;
  readonly machine: CounterMachine;
  /** Writes further changes to `machine`. */
  readonly writer: RestoreWriter;
  readonly skipped: readonly Skipped[];
  readonly claim: SlotClaim;
  /** The first restored change that its writer's clock dates after the cut, if any. */
  readonly lateByClock: LateByClock | undefined;
}

/**
 * Yields all shards as of the cut, one at a time, and takes back the merges that were not complete then. The sources of
 * the other merges are among them: see {@link mapOfReplayed}. Throws BACKUP_CORRUPT if the parts of the backup do not
 * belong together.
 */
export async function* restoreMachines(options: RestoredMachinesOptions): AsyncGenerator<RestoredMachine, void> {
  const { backup, initialMember, ageMs, skip } = options;
  const { cutMs, shards } = backup.description;
  // Doing this first, where the need is known, keeps the shard from being in memory twice.
  let withOwnLog =
    skip > 0 && shards.some(({ hasOnlyUp }) => hasOnlyUp === true) ? await numbersGiven(options) : undefined;
  const unchecked: LastChange[] = [];
  const keepMs = backup.isChecked === true ? Infinity : cutMs - keptBeforeCutMs;
  for await (const { replay, late, mayHaveLateNumbers, lateByClock, lastChange } of replayed(options, cutMs, keepMs)) {
    const { shard, machine } = replay;
    if (replay.origin !== undefined) backup.requireArchived?.(shard, machine.logTimeMs);
    if (backup.isChecked !== true && lastChange.position > machine.check.checkedUpTo) {
      if (lastChange.hasMore) unchecked.push(lastChange);
      else replay.requireChecked(lastChange.position);
    }
    const claim = claimIn(backup, replay);
    machine.abandonMerge();
    const writer = new RestoreWriter(machine, initialMember, machine.logTimeMs);
    writer.write(late);
    writer.write(restoredAttempts(machine));
    machine.postponeEnds(ageMs);
    // After a planned switchover, the holders still run, and no token has been issued that the copy lacks.
    if (options.keepsLocks !== true && options.isComplete !== true)
      machine.forgetLocks(options.later?.token, options.nowMs);
    if (shard === 0) writer.write([addAncestor(machine, backup.description.cluster, options.isComplete === true)]);
    if (machine.logTimeMs > cutMs) throw damaged(`shard ${shard} is at ${machine.logTimeMs}, after the cut`);
    if (skip > 0 && mayHaveLateNumbers) withOwnLog ??= await numbersGiven(options);
    const given = new Map(withOwnLog ?? options.later?.numbers);
    for (const counter of options.later?.unrelatedNumbers.values() ?? []) {
      if (hasOnlyUpRule(machine, counter)) noteNumber(given, counter);
    }
    const skipped = skip > 0 ? skipAhead(machine, writer, skip, { given, slots: claim.slots }) : [];
    yield { shard, machine, writer, skipped, claim, lateByClock };
  }
  await checkBeyondCut(unchecked, options);
}

/** See {@link restoredAttempt}. */
function restoredAttempts(machine: CounterMachine): readonly Command[] {
  return [...machine.transactions]
    .filter(({ protocol, state }) => protocol === "three" && state === "prepared")
    .map(({ transaction, deadlineMs }) => ({ type: "attempt", transaction, deadlineMs, attempt: restoredAttempt }));
}

/** The log time within which a hash follows a change, in the log or at the end of an archived piece. */
const hashFollowsMsMax = 10_000;
/** A shard's state is kept a little before the cut, because a transaction may bring a later time into a record. */
const keptBeforeCutMs = 1_000;

/** Replays from the kept states beyond the cut, until these changes have met a hash. Throws STATE_DIVERGED. */
async function checkBeyondCut(changes: readonly LastChange[], options: RestoredMachinesOptions): Promise<void> {
  const { backup, workspace, warn } = options;
  const positions = new Map(changes.map(({ shard, position }) => [shard, position]));
  const isDone = ({ shard, machine }: Replay): boolean =>
    machine.check.checkedUpTo >= (positions.get(shard) ?? Infinity);
  const end = { cutMs: backup.description.cutMs + hashFollowsMsMax, isDone };
  for (const begin of new Set(changes.map((each) => each.begin))) {
    try {
      for await (const { replay } of withChildren(backup, begin, end)) {
        replay.requireChecked(positions.get(replay.shard) ?? 0);
        await workspace?.drop(replay.machine);
      }
    } catch (error) {
      // The restore itself does not need the log of a shard that was split off after the cut.
      if (!(error instanceof QuipuError) || error.code !== "BACKUP_CORRUPT") throw error;
      warn?.(`The last changes are not fully checked: ${error.message}.`);
    }
  }
}

export function claimIn({ description }: StoredBackup, replay: Replay): SlotClaim {
  return replay.claim(fromStoredMap(description.map).slotsOf(replay.shard));
}

/** Returns the map of all replayed shards. It lacks those that were merged into others. Throws BACKUP_CORRUPT. */
export function mapOfReplayed({ description }: StoredBackup, claims: readonly SlotClaim[]): ShardMap {
  const map = mapOfCopies(fromStoredMap(description.map), claims);
  if (map === undefined) throw damaged("its logs lack a split that came before a merge");
  return map;
}

/**
 * Returns the numbers of `options.later` together with those at the ends of all logs, since a later merge may have taken
 * a counter to any shard. Replays the shards a second time.
 */
async function numbersGiven(options: RestoredMachinesOptions): Promise<Numbers> {
  const numbers = new Map(options.later?.numbers);
  // A difference after the cut must not keep an operator from going back to before it.
  const advice =
    "If counters with the rule ONLYUP gave out more numbers after that, restore again with a higher --skip.";
  await noteGivenOut(numbers, {
    ...options,
    acceptsDivergence: true,
    warn: (text) => options.warn?.(`${text} ${advice}`),
  });
  return numbers;
}

/**
 * Replays a backup to the ends of its logs and adds its ONLYUP counters to `numbers`. Resolves to the highest fencing
 * token.
 */
async function noteGivenOut(
  numbers: Map<string, OnlyUpCounter>,
  options: Parameters<typeof replayed>[0],
): Promise<number> {
  let token = 0;
  for await (const { replay } of replayed(options, Infinity)) {
    const { machine } = replay;
    for (const counter of onlyUpCounters(machine)) noteNumber(numbers, counter);
    token = Math.max(token, machine.highestToken);
    await options.workspace?.drop(machine);
  }
  return token;
}

function noteNumber(numbers: Map<string, OnlyUpCounter>, counter: OnlyUpCounter): void {
  const before = numbers.get(nameOf(counter));
  if (before === undefined || BigInt(before.value) < BigInt(counter.value)) numbers.set(nameOf(counter), counter);
}

function hasOnlyUpRule(machine: CounterMachine, { database, key }: KeyName): boolean {
  return machine.rules.list.rules.some(
    (rule) => rule.onlyUp === true && rule.database === database && rule.prefix.every((byte, at) => key[at] === byte),
  );
}

/** Collects the numbers and fencing tokens that were issued in these backups. */
export async function givenOutBy(backups: readonly LaterBackup[], options: ReplayOptions): Promise<GivenOut> {
  const [numbers, unrelatedNumbers] = [new Map<string, OnlyUpCounter>(), new Map<string, OnlyUpCounter>()];
  let token = 0;
  for (const backup of backups) {
    const noted = backup.isUnrelated === true ? unrelatedNumbers : numbers;
    try {
      token = Math.max(token, await noteGivenOut(noted, { ...options, backup }));
    } catch (error) {
      backup.onFailure?.(error);
      throw error;
    }
  }
  return { numbers, unrelatedNumbers, token };
}

/**
 * Returns the state of the first shard, which has the system database, at the end of its log. Rejects with
 * BACKUP_CORRUPT.
 */
export async function lastSystemState(backup: LaterBackup, options: ReplayOptions): Promise<CounterMachine> {
  try {
    const shard = backup.description.shards.find((each) => each.shard === 0);
    const first =
      shard && (await withChildren(backup, () => loaded(backup, shard, options), { cutMs: Infinity }).next()).value;
    if (first === undefined) throw damaged("it lacks the first shard");
    return first.replay.machine;
  } catch (error) {
    backup.onFailure?.(error);
    throw error;
  }
}

/**
 * Yields all shards, also those that were split off since the backup, replayed up to `cutMs`. Keeps the state of each before its
 * first record after `keepMs`. Throws BACKUP_CORRUPT.
 */
export async function* replayed(
  { backup, ...options }: ReplayOptions & Pick<RestoredMachinesOptions, "backup">,
  cutMs: number,
  keepMs: number = Infinity,
): AsyncGenerator<Replayed, void> {
  for (const shard of backup.description.shards)
    yield* withChildren(backup, () => loaded(backup, shard, options), { ...options, cutMs, keepMs });
}

/** A replay, and how to begin it again: from a state of its shard, or of an ancestor. */
type Pending = readonly [replay: Replay, begin: BeginReplay];

interface ReplayEnd extends Pick<ReplayOptions, "workspace"> {
  readonly cutMs: number;
  readonly keepMs?: number;
  /** Ends the replay of a shard early. */
  readonly isDone?: (replay: Replay) => boolean;
}

async function* withChildren(backup: StoredBackup, begin: BeginReplay, end: ReplayEnd): AsyncGenerator<Replayed, void> {
  const pending: Pending[] = [[await begin(), begin]];
  for (let next = pending.shift(); next !== undefined; next = pending.shift()) {
    const [{ shard, origin, machine }] = next;
    if (origin !== undefined && (backup.beginsAfter?.(shard) ?? 0) > machine.appliedLsn)
      throw damaged(
        `the archive lacks the first changes of shard ${shard}, which was split from shard ${origin.shard}`,
      );
    if (origin !== undefined && isReplacedIn(backup, shard)) await end.workspace?.drop(machine);
    else yield await replayUpTo(backup, next, end, pending);
  }
}

/** True if the backup has a later state of a split child, or of its keys. In a datastore, a parent's may be older. */
function isReplacedIn({ description }: StoredBackup, child: number): boolean {
  return description.shards.some(({ shard }) => shard === child) || fromStoredMap(description.map).hasEnded(child);
}

function* onlyUpCounters(machine: CounterMachine): Generator<OnlyUpCounter, void> {
  const search = new OnlyUpSearch();
  for (let more = true; more;) {
    more = machine.search(search);
    yield* search.take();
  }
}

function nameOf({ database, key }: KeyName): string {
  return `${database}:${new TextDecoder("latin1").decode(key)}`;
}

/** Loads a shard's state. Rejects with BACKUP_CORRUPT if a file is damaged, or the hash or the position is wrong. */
async function loaded(backup: StoredBackup, shard: BackupShard, options: ReplayOptions): Promise<Replay> {
  const { workspace } = options;
  const machine = new CounterMachine();
  const chunksOf = (file: StateFile): Chunks => backup.read(stateName(file));
  try {
    await (workspace?.load(machine, shard, chunksOf) ?? loadIntoMemory(filesFrom(chunksOf), shard, machine));
    return new Replay(shard.shard, machine, undefined, options);
  } catch (cause) {
    const isDamage = cause instanceof QuipuError && cause.code === "STORE_CORRUPT";
    throw isDamage ? damaged(`the state of shard ${shard.shard}: ${cause.message}`) : cause;
  }
}

/** The last record with commands before the cut. */
interface LastChange {
  readonly shard: number;
  readonly position: number;
  /** True if the log goes on after the cut. */
  readonly hasMore: boolean;
  readonly begin: BeginReplay;
}

interface Replayed {
  readonly replay: Replay;
  /** The finish commands after the cut that belong to transactions within the cut. */
  readonly late: readonly FinishCommand[];
  /** True if an ONLYUP rule may apply after the cut, in this log or in that of a target. */
  readonly mayHaveLateNumbers: boolean;
  readonly lastChange: LastChange;
  readonly lateByClock: LateByClock | undefined;
}

/** Applies the log up to the cut. Shards that are split from this one are added to `pending`. */
async function replayUpTo(
  backup: StoredBackup,
  [replay, begin]: Pending,
  { cutMs, keepMs = Infinity, isDone }: ReplayEnd,
  pending: Pending[],
): Promise<Replayed> {
  const { shard, machine } = replay;
  const late: FinishCommand[] = [];
  let isBefore = true;
  let hasLateRule = false;
  let lateByClock: LateByClock | undefined;
  // A child has changes from its parent that may have met no hash there.
  let changedAt: number = replay.origin === undefined ? 0 : machine.appliedLsn;
  const apply: ApplyRecord = (position, record, header) => {
    const { stampMs, clockMs, commandCount } = header;
    if ((isBefore && stampMs > keepMs) || isDone?.(replay) === true) return false;
    if (isBefore) isBefore = machine.applyUntil(position, record, cutMs);
    if (commandCount > 0 && machine.appliedLsn === position) changedAt = position;
    if (!isBefore) {
      const { finishes, bringsOnlyUp } = readBehindCut(record.slice(), cutMs);
      late.push(...finishes);
      hasLateRule ||= bringsOnlyUp;
    }
    // If a later record is within the cut by every clock, an earlier clock was wrong.
    else if (clockMs <= cutMs) lateByClock = undefined;
    else if (commandCount > 0) lateByClock ??= { logTimeMs: stampMs, clockMs };
    return true;
  };
  for await (const change of replay.follow(logIn(backup, shard), apply)) {
    if (change.type === "split") pending.push([change.child, begin]);
    else if (isDone?.(replay) === true) break;
    else if (change.type === "paused") [begin, keepMs] = [(await replay.keep()) ?? begin, Infinity];
  }
  const hasRule = machine.rules.list.rules.some(({ onlyUp }) => onlyUp === true);
  // A new list of rules may be among the commands that wait for a transaction.
  return {
    replay,
    late,
    lateByClock,
    lastChange: { shard, position: changedAt, hasMore: !isBefore, begin },
    mayHaveLateNumbers: hasRule || (!isBefore && (hasLateRule || machine.hasWaiting)),
  };
}

/**
 * Moves the ONLYUP counters in `slots` ahead by `skip`, beyond the numbers in `given`, which were issued after the cut.
 * The extra distance covers the numbers of the last seconds, which are in no backup.
 */
function skipAhead(
  machine: CounterMachine,
  writer: RestoreWriter,
  skip: number,
  { given, slots }: { readonly given: Numbers; readonly slots: SlotSet },
): readonly Skipped[] {
  const counters = [...onlyUpCounters(machine)];
  const names = new Set(counters.map(nameOf));
  // Add the counters that were created after the cut, such as next year's, or that got their rule after it.
  for (const [name, { database, key, maximum }] of given) {
    if (names.has(name) || !slots.has(keySlot(key))) continue;
    const now = machine.read({ type: "get", database, key });
    if (now.type === "integer" || now.type === "nil")
      counters.push({ database, key, maximum, value: now.type === "nil" ? 0 : now.value });
  }
  writer.write(
    counters.map((counter) => {
      const { database, key, value, maximum } = counter;
      const last = BigInt(given.get(nameOf(counter))?.value ?? value);
      const ahead = (last > BigInt(value) ? last - BigInt(value) : 0n) + BigInt(skip);
      // A counter moves no further than its maximum, if it has one.
      const room = maximum === null ? ahead : BigInt(maximum) - BigInt(value);
      const delta = int64FromBigInt(ahead < room ? ahead : room > 0n ? room : 0n) ?? 0;
      return { type: "add", database, key, delta };
    }),
  );
  // Search again, because the counters from after the cut were only just created.
  const ruled = counters.length === names.size ? names : new Set([...onlyUpCounters(machine)].map(nameOf));
  return counters.map(({ database, key, value }) => {
    const now = machine.read({ type: "get", database, key });
    const to = String(now.type === "integer" ? now.value : value);
    return { database, key, from: String(value), to, hasRule: ruled.has(nameOf({ database, key })) };
  });
}

function damaged(what: string): QuipuError {
  return new QuipuError("BACKUP_CORRUPT", `the backup is damaged: ${what}`);
}

/** The maximum number of commands in one record. */
const commandsMax = 1_000;

/**
 * Applies a restore's own changes as ordinary records, so that the state machine needs no second way to change state.
 */
export class RestoreWriter {
  readonly #machine: CounterMachine;
  readonly #node: number;
  readonly #stampMs: number;
  #number = 0;

  constructor(machine: CounterMachine, node: number, stampMs: number) {
    this.#machine = machine;
    this.#node = node;
    this.#stampMs = stampMs;
  }

  write(commands: readonly Command[]): void {
    for (let from = 0; from < commands.length; from += commandsMax) {
      const builder = new RecordBuilder();
      for (const command of commands.slice(from, from + commandsMax)) builder.command(command);
      const origin = { node: this.#node, incarnation: 1, number: ++this.#number, epoch: this.#machine.epoch };
      const position = lsn(this.#machine.appliedLsn + 1);
      const admission = this.#machine.apply(position, builder.finish(origin, this.#stampMs));
      invariant(admission === "apply", `B4: the restore's own record at ${position} is ${admission}`);
    }
  }
}
