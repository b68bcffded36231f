/**
 * Builds the state machine of a restored shard: loads its state, replays its log up to the cut, and prepares it to
 * resume at a later time.
 */
import { firstPositionAboveLost, fromStoredMap } from "@quipu/cluster";
import { hasCode, QuipuError } from "@quipu/core";
import type { ShardMap } from "@quipu/routing";
import {
  type Command,
  CounterMachine,
  counterName,
  type FinishCommand,
  type GivenNumbers,
  type KeyName,
  type LaterRules,
  noLaterRules,
  type OnlyUpCounter,
  onlyUpCounters,
  readBehindCut,
  restoredAttempt,
  RestoreWriter,
  type Skip,
  skipAhead,
  type Skipped,
  withRulesOf,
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

/** The numbers, fencing tokens and versions that were issued after the restored moment and must not be issued again. */
export interface GivenOut {
  readonly numbers: GivenNumbers;
  /** The ONLYUP counters of clusters that may belong to another application. */
  readonly unrelatedNumbers: GivenNumbers;
  /** The ONLYUP rules of related clusters. */
  readonly rules: LaterRules;
  /** The highest fencing token. */
  readonly token: number;
  /** The highest log position of a related cluster. */
  readonly position: number;
}

export interface RestoredMachinesOptions extends ReplayOptions {
  readonly backup: StoredBackup;
  /** The member id of the new cluster's only node. */
  readonly initialMember: number;
  /** The time that has passed since the cut. */
  readonly ageMs: number;
  /** How far counters with an ONLYUP rule jump ahead, unless the backup is complete. */
  readonly skip: Skip;
  /** True if the new cluster may get the feature level that floors need, so that ONLYUP counters that it lacks jump too. */
  readonly mayRaiseLevel?: boolean | undefined;
  /**
   * Gets the first shard, which has the system database, and the prefixes that have had an ONLYUP rule since the cut. It
   * resolves to changes for that shard, or rejects to end the restore. An adoption calls it twice.
   */
  readonly prepareSystem?:
    | ((machine: CounterMachine, onlyUp: LaterRules["prefixes"]) => Promise<readonly Command[]>)
    | undefined;
  /** True in a planned switchover: the backup has every change that its cluster will ever acknowledge. */
  readonly isComplete?: boolean | undefined;
  /** The numbers and tokens issued by the same cluster after this backup, or by other clusters. */
  readonly later?: GivenOut;
  /** The current time in ms since the Unix epoch. Counters jump in its window, and fencing tokens by its amount. */
  readonly nowMs?: number;
  /** Simulations only: leaves locks and fencing tokens as they are, which saves a store entry for each slot. */
  readonly keepsLocks?: boolean | undefined;
  /** Tests only: gets each shard as of the cut, before the restore changes it. */
  readonly onReplayed?: ((shard: number, machine: CounterMachine) => void) | undefined;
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
  /** True if the jump has raised the feature level. */
  readonly isUpgraded: boolean;
  /** True if ONLYUP counters of which nothing is known start above 0. */
  readonly hasFloors: boolean;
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
  const { backup, initialMember, ageMs, mayRaiseLevel, nowMs = 0 } = options;
  const skip = options.isComplete === true ? 0 : options.skip;
  const { cutMs, shards } = backup.description;
  // Doing this first, where the need is known, keeps the shard from being in memory twice.
  let withOwnLog =
    skip !== 0 && shards.some(({ hasOnlyUp }) => hasOnlyUp === true) ? await numbersGiven(options) : undefined;
  const unchecked: LastChange[] = [];
  const reached = Math.max(options.later?.position ?? 0, ...shards.map(({ position }) => position));
  const keepMs = backup.isChecked === true ? Infinity : cutMs - keptBeforeCutMs;
  for await (const { replay, late, mayHaveLateNumbers, lateByClock, lastChange } of replayed(options, cutMs, keepMs)) {
    const { shard, machine } = replay;
    if (replay.origin !== undefined) backup.requireArchived?.(shard, machine.logTimeMs);
    if (backup.isChecked !== true && lastChange.position > machine.check.checkedUpTo) {
      if (lastChange.hasMore) unchecked.push(lastChange);
      else replay.requireChecked(lastChange.position);
    }
    options.onReplayed?.(shard, machine);
    const claim = claimIn(backup, replay);
    machine.abandonMerge();
    const writer = new RestoreWriter(machine, initialMember, machine.logTimeMs);
    // Versions are positions, and a client may still have one from a lost change.
    if (options.isComplete !== true) writer.jumpTo(firstPositionAboveLost(Math.max(reached, machine.appliedLsn)));
    writer.write(late);
    writer.write(restoredAttempts(machine));
    machine.postponeEnds(ageMs);
    // After a planned switchover, the holders still run, and no token has been issued that the copy lacks.
    if (options.keepsLocks !== true && options.isComplete !== true) machine.forgetLocks(options.later?.token, nowMs);
    if (shard === 0) writer.write([addAncestor(machine, backup.description.cluster, options.isComplete === true)]);
    if (machine.logTimeMs > cutMs) throw damaged(`shard ${shard} is at ${machine.logTimeMs}, after the cut`);
    if (skip !== 0 && mayHaveLateNumbers) withOwnLog ??= await numbersGiven(options);
    const { numbers, rules: laterRules = noLaterRules } = withOwnLog ?? options.later ?? {};
    if (shard === 0)
      writer.write((await options.prepareSystem?.(machine, withRulesOf(machine, laterRules).prefixes)) ?? []);
    const given = new Map(numbers);
    for (const counter of options.later?.unrelatedNumbers.values() ?? []) {
      if (hasOnlyUpRule(machine, counter)) noteNumber(given, counter);
    }
    const { featureLevel } = machine;
    const skipped = skipAhead(machine, writer, skip, { given, laterRules, mayRaiseLevel, slots: claim.slots, nowMs });
    const isUpgraded = machine.featureLevel > featureLevel;
    const hasFloors = machine.rules.floors.length > 0;
    yield { shard, machine, writer, skipped, isUpgraded, hasFloors, claim, lateByClock };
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
      if (!hasCode(error, "BACKUP_CORRUPT")) throw error;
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
async function numbersGiven(options: RestoredMachinesOptions): Promise<Noted> {
  const noted = { numbers: new Map(options.later?.numbers), rules: options.later?.rules ?? noLaterRules };
  // A difference after the cut must not keep an operator from going back to before it.
  const advice = "If ONLYUP counters issued more numbers after that, restore again with a higher --skip.";
  await noteGivenOut(noted, {
    ...options,
    acceptsDivergence: true,
    warn: (text) => options.warn?.(`${text} ${advice}`),
  });
  return noted;
}

/** The ONLYUP counters and rules that have been found so far. */
interface Noted {
  readonly numbers: Map<string, OnlyUpCounter>;
  rules: LaterRules;
}

/**
 * Replays a backup to the ends of its logs and adds its ONLYUP counters and rules to `noted`. Resolves to the highest fencing
 * token and position.
 */
async function noteGivenOut(
  noted: Noted,
  options: Parameters<typeof replayed>[0] & Pick<RestoredMachinesOptions, "nowMs">,
): Promise<Pick<GivenOut, "token" | "position">> {
  let token = 0;
  let position = 0;
  for await (const { replay } of replayed(options, Infinity)) {
    const { machine } = replay;
    for (const counter of onlyUpCounters(machine, options.nowMs ?? 0)) noteNumber(noted.numbers, counter);
    noted.rules = withRulesOf(machine, noted.rules);
    token = Math.max(token, machine.highestToken);
    position = Math.max(position, machine.appliedLsn);
    await options.workspace?.drop(machine);
  }
  return { token, position };
}

function noteNumber(numbers: Map<string, OnlyUpCounter>, counter: OnlyUpCounter): void {
  const before = numbers.get(counterName(counter));
  if (before === undefined || BigInt(before.value) < BigInt(counter.value)) numbers.set(counterName(counter), counter);
}

function hasOnlyUpRule(machine: CounterMachine, { database, key }: KeyName): boolean {
  return machine.rules.list.rules.some(
    (rule) => rule.onlyUp === true && rule.database === database && rule.prefix.every((byte, at) => key[at] === byte),
  );
}

/** Collects the numbers and fencing tokens that were issued in these backups. */
export async function givenOutBy(
  backups: readonly LaterBackup[],
  options: ReplayOptions & Pick<RestoredMachinesOptions, "nowMs">,
): Promise<GivenOut> {
  const related: Noted = { numbers: new Map(), rules: noLaterRules };
  const unrelated: Noted = { numbers: new Map(), rules: noLaterRules };
  let token = 0;
  let position = 0;
  for (const backup of backups) {
    const noted = backup.isUnrelated === true ? unrelated : related;
    try {
      const highest = await noteGivenOut(noted, { ...options, backup });
      token = Math.max(token, highest.token);
      if (backup.isUnrelated !== true) position = Math.max(position, highest.position);
    } catch (error) {
      backup.onFailure?.(error);
      throw error;
    }
  }
  return { ...related, unrelatedNumbers: unrelated.numbers, token, position };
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

/** Loads a shard's state. Rejects with BACKUP_CORRUPT if a file is damaged, or the hash or the position is wrong. */
async function loaded(backup: StoredBackup, shard: BackupShard, options: ReplayOptions): Promise<Replay> {
  const { workspace } = options;
  const machine = new CounterMachine();
  const chunksOf = (file: StateFile): Chunks => backup.read(stateName(file));
  try {
    await (workspace?.load(machine, shard, chunksOf) ?? loadIntoMemory(filesFrom(chunksOf), shard, machine));
    return new Replay(shard.shard, machine, undefined, options);
  } catch (cause) {
    const isDamage = hasCode(cause, "STORE_CORRUPT");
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

function damaged(what: string): QuipuError {
  return new QuipuError("BACKUP_CORRUPT", `the backup is damaged: ${what}`);
}
