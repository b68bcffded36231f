/**
 * Computes the content of a node's web page, once per second for all open pages together. A page gets only the sections
 * that have changed, and a slow reader gets only the latest state.
 */
import type { NodeStatus } from "@quipu/cluster";
import { type Clock, int64Format, invariant, QuipuError, TurnTask } from "@quipu/core";
import type {
  BackupSection,
  BusyCounter,
  ClusterSection,
  CountersSection,
  HealthSection,
  HoldsSection,
  OpenHold,
  Overview,
  Remedy,
  ScarceCounter,
  StuckTransaction,
} from "@quipu/page";
import { exactText } from "@quipu/protocol";
import { keySlot } from "@quipu/routing";
import {
  type Activity,
  type BusyKey,
  machinesOf,
  type RequestHandler,
  type ShardSummary,
  summariesOf,
  type WatchedShards,
} from "@quipu/shard";
import {
  isWithinShare,
  type KeyName,
  LeastLeftSearch,
  type LeftOfCounter,
  OldestHoldsSearch,
  type OldHold,
  type OutcomeValue,
  OwnerUsage,
} from "@quipu/state";
import { healthOf, isArchiveBehind, warningsOfStatus } from "../admin/node-health.ts";
import type { OpenTransactions } from "../common/open-transactions.ts";
import { fieldsOf, integerText, listedHold } from "../common/outcome-values.ts";
import type { User } from "../users/rights.ts";
import { Day, type DayOptions } from "./day.ts";
import { SearchRound } from "./search-round.ts";

const everyMs = 1_000;
/** The interval while no page is open, which is enough to record the last day. */
const restMs = 5_000;
/** An idle node takes a new status only at every so many ticks, because that costs more than all its other work. */
const restingTicks = 12;
/** The length of one slice of the sampling of counters. */
const samplingMsMax = 0.25;
/** The number of events that are sent, for a chart and a short list. */
const eventsMax = 30;
/** The maximum number of open pages on one node. Each has a connection. */
const readersMax = 2_000;

export interface OverviewsOptions extends SurveyOptions, DayOptions {
  /** Returns the node's status without hashes of the state, which would take long. */
  readonly status: () => NodeStatus;
  /** Tells whether the cluster changes, or this node has traffic. */
  readonly activity?: Pick<Activity, "restsFrom"> | undefined;
  /** Returns the open transactions, as for `GET /v1/transactions`. */
  readonly transactions: () => OpenTransactions | undefined;
  readonly clock: Pick<Clock, "endOfTurn" | "monotonicMs" | "wallMs" | "setTimer">;
}

type SectionName = keyof Overview | "counter";
/** The JSON of each section, as one user sees it. */
type Texts = ReadonlyMap<SectionName, string>;

export class Overviews {
  readonly #options: OverviewsOptions;
  readonly #survey: Survey;
  /** The record of the last day, which is kept even while no page is open. */
  readonly day: Day;
  readonly #readers = new Map<OverviewReader, string | undefined>();
  readonly #owned = new OwnerUsage();
  /** The sections of the last tick, by user name and rights. */
  readonly #texts = new Map<string, Texts>();
  #status: NodeStatus | undefined;
  #skipped = 0;
  #sampling: Generator<void> | undefined;
  readonly #nextSlice: TurnTask;
  #tickedAtMs = Number.NEGATIVE_INFINITY;
  #cancel: () => void;
  closedBecause: QuipuError | undefined;

  constructor(options: OverviewsOptions) {
    this.#options = options;
    this.#survey = new Survey(options);
    this.day = new Day(options);
    this.#nextSlice = new TurnTask(options.clock, "input", () => this.#sampleSlice());
    this.#cancel = options.clock.setTimer(restMs, () => this.#tick());
  }

  /** Opens a reader for a page, which may show the given counter. Throws OVERLOADED if the user has too many. */
  open({ owner }: User, counter?: KeyName): OverviewReader {
    if (this.closedBecause !== undefined) throw this.closedBecause;
    if (!isWithinShare(this.#owned.countOf(owner), this.#readers.size, readersMax)) {
      const text = `${this.#readers.size} dashboards are connected to this node, and this user cannot open another; use the dashboard of another node`;
      throw new QuipuError("OVERLOADED", text);
    }
    const reader = new OverviewReader(this, counter && ((user) => this.#counterState(user, counter)));
    this.#readers.set(reader, owner);
    this.#owned.add(owner, 1, 0);
    if (this.#readers.size === 1) this.#wake();
    return reader;
  }

  /**
   * Ticks for the first page, so that it is up to date. There is still at most one tick per second, however often pages
   * are opened.
   */
  #wake(): void {
    const { clock } = this.#options;
    const waitMs = this.#tickedAtMs + everyMs - clock.monotonicMs();
    if (waitMs <= 0) return this.#tick();
    this.#cancel();
    this.#cancel = clock.setTimer(waitMs, () => this.#tick());
  }

  /** Ends all readers. */
  close(why: QuipuError): void {
    this.closedBecause = why;
    this.#cancel();
    for (const reader of this.#readers.keys()) reader.onNews();
  }

  closed(reader: OverviewReader): void {
    this.#owned.add(this.#readers.get(reader), -1, 0);
    this.#readers.delete(reader);
  }

  textsFor(user: User): Texts {
    const { name, rights } = user;
    const kind = JSON.stringify([name, rights]);
    let texts = this.#texts.get(kind);
    if (texts === undefined) {
      texts = new Map(
        Object.entries(this.#overviewFor(user)).map(([section, content]) => [section, JSON.stringify(content)]),
      ) as Texts;
      this.#texts.set(kind, texts);
    }
    return texts;
  }

  #counterState(user: User, { database, key }: KeyName): string {
    const watched = this.#options.watched();
    const machine = watched?.machineOf(watched.map.shardOf(keySlot(key)));
    // Without a local replica, return a value that changes with each tick, so that the page reloads the counter.
    if (machine === undefined) return JSON.stringify(this.#tickedAtMs);
    if (!user.mayRead(key)) return "null";
    const outcome = machine.read({ type: "info", database, key });
    return JSON.stringify(outcome.type === "array" ? outcome.items.map(stateText) : null);
  }

  #tick(): void {
    this.#cancel();
    const { clock, status } = this.#options;
    this.#cancel = clock.setTimer(
      this.#readers.size > 0 ? everyMs : restMs,
      () => this.#tick(),
      this.#readers.size > 0 ? undefined : "periodic",
    );
    this.#tickedAtMs = clock.monotonicMs();
    const isResting = this.#readers.size === 0 && this.#options.activity?.restsFrom("traffic") === true;
    const isLoaded = this.#status?.cluster?.shards.some(({ commandsPerSecond }) => commandsPerSecond > 0) === true;
    if (this.#status === undefined || !isResting || isLoaded || ++this.#skipped % restingTicks === 0)
      this.#status = status();
    this.#texts.clear();
    this.day.sample(this.#status, (steps) => (this.#sampling = steps));
    this.#sampleSlice();
    this.#survey.advance();
    for (const reader of this.#readers.keys()) reader.onNews();
  }

  /** Samples the counters, one slice in each turn. At once, that would stop them for 10 ms. */
  #sampleSlice(): void {
    const { clock } = this.#options;
    const endMs = clock.monotonicMs() + samplingMsMax;
    while (this.closedBecause === undefined && this.#sampling?.next().done === false) {
      if (clock.monotonicMs() >= endMs) return this.#nextSlice.request();
    }
  }

  #overviewFor(user: User): Overview {
    const status = this.#status;
    invariant(status !== undefined, "a page is read before the first tick");
    return {
      user: {
        name: user.name,
        isAdmin: user.isAdmin,
        read: user.rights.read,
        write: user.rights.write,
        rules: user.rights.rules ?? [],
      },
      health: healthSection(status),
      cluster: clusterSection(status, summariesOf(this.#options.handler)),
      backup: backupSection(status),
      counters: this.#survey.counters(user),
      holds: this.#survey.holds(user),
      transactions: user.isAdmin ? stuckTransactions(this.#options.transactions) : [],
      day: { lastAtMs: this.day.load.lastAtMs, events: this.day.events.slice(0, eventsMax) },
    };
  }
}

/** Returns a text that changes whenever the counter on a page does. */
export type CounterState = (user: User) => string;

export class OverviewReader {
  readonly #overviews: Overviews;
  readonly #counter: CounterState | undefined;
  /** The sections that the page already has. */
  readonly #sent = new Map<SectionName, string>();
  onNews: () => void = () => undefined;

  constructor(overviews: Overviews, counter: CounterState | undefined) {
    this.#overviews = overviews;
    this.#counter = counter;
  }

  get endedBecause(): QuipuError | undefined {
    return this.#overviews.closedBecause;
  }

  /** Returns the sections that have changed since the last call. */
  take(user: User): readonly (readonly [SectionName, string])[] {
    const counter = this.#counter === undefined ? [] : [["counter", this.#counter(user)] as const];
    const changed = [...this.#overviews.textsFor(user), ...counter].filter(
      ([name, text]) => this.#sent.get(name) !== text,
    );
    for (const [name, text] of changed) this.#sent.set(name, text);
    return changed;
  }

  close(): void {
    this.#overviews.closed(this);
  }
}

function stateText(item: OutcomeValue): string | null {
  return item.type === "bytes" ? Buffer.from(item.value).toString("latin1") : integerText(item);
}

/** A transaction that is this far past its deadline is stuck: other nodes complete one within two seconds. */
const stuckAfterMs = 2_000;
const transactionsMax = 10;

function stuckTransactions(open: OverviewsOptions["transactions"]): readonly StuckTransaction[] {
  try {
    return (open()?.list(transactionsMax) ?? [])
      .filter(({ remainingMs }) => remainingMs < -stuckAfterMs)
      .map(({ id, state, ageMs, participants }) => {
        const shards = participants.map(({ shard }) => shard);
        // Round the age, so that the section is not sent every second.
        return { id, state, ageMs: Math.floor(ageMs / 10_000) * 10_000, shards };
      });
  } catch (error) {
    // The node is starting, and knows of no transactions yet.
    if (error instanceof QuipuError) return [];
    throw error;
  }
}

function backupSection(status: NodeStatus): BackupSection {
  const { archive } = status;
  if (archive === undefined)
    return {
      state: status.settings?.values["archive"] === undefined && status.follows === undefined ? "off" : "unknown",
    };
  if (archive.readAgoMs === null) return { state: "unknown" };
  const { restorableUntilMs, lastBackupMs, problem } = archive;
  return { state: "read", restorableUntilMs, lastBackupMs, problem, isBehind: isArchiveBehind(status) };
}

function clusterSection(status: NodeStatus, summaries: readonly ShardSummary[]): ClusterSection {
  const { version, engine, cluster, node, endpoints, capacity = [] } = status;
  const draining = new Set(cluster?.planning.draining);
  const databases = summaries.flatMap((summary) => summary.databases);
  return {
    name: cluster?.name ?? `node ${node}`,
    version,
    engine,
    datastore: cluster?.datastore,
    keys: databases.reduce((sum, { keys }) => sum + keys, 0),
    databases: [...new Set(databases.map(({ database }) => database))].sort((one, other) => one - other),
    capacity,
    respPort: endpoints.resp.port,
    respHost: endpoints.resp.host,
    nodes: (cluster?.nodes ?? []).map((peer) => {
      const { name, isLeader, isReachable, isReady, membership, lag, problem, http, usage } = peer;
      const isLeaving = draining.has(name) && peer.state !== "draining";
      const drainWaitsFor = isLeaving ? "it is being removed" : peer.drainWaitsFor;
      const led = (cluster?.shards ?? []).filter(({ leader }) => leader === name);
      const commandsPerSecond = led.reduce((sum, shard) => sum + shard.commandsPerSecond, 0);
      return {
        name,
        isLeader,
        isReachable,
        isReady,
        membership,
        isDrained: draining.has(name) && drainWaitsFor === undefined,
        drainWaitsFor,
        isSuspected: peer.isSuspected,
        commandsPerSecond,
        lag,
        problem,
        http,
        usage,
      };
    }),
    shards: (cluster?.shards ?? []).map(
      ({ shard, leader, replicas, commandsPerSecond, move, split, merge, disputed }) => {
        return { shard, leader, replicas, commandsPerSecond, move, split, merge, disputed };
      },
    ),
  };
}

// Suggests the commands that repair a node or its cluster. node-health.ts describes the problem itself.

export function healthSection(status: NodeStatus): HealthSection {
  const { acceptsChanges, sentence } = healthOf(status);
  const isWhole = (status.cluster?.nodes ?? []).every(
    ({ isReachable, isReady, through }) => isReachable && isReady && through === null,
  );
  const level = !acceptsChanges ? "bad" : isWhole && warningsOfStatus(status).length === 0 ? "good" : "warning";
  return { level, sentence, remedies: remediesOf(status) };
}

function remediesOf({ follows, cluster }: NodeStatus): readonly Remedy[] {
  if (follows !== undefined && follows.problem !== null && !follows.isPromoting) {
    return [
      { when: "If the other cluster is permanently lost", command: "quipu cluster promote-standby", asksNode: true },
    ];
  }
  // This node was removed, so nothing is wrong with the nodes that it cannot reach.
  if (cluster?.removal !== undefined) return [];
  const away = (cluster?.nodes ?? []).filter(({ isReachable }) => !isReachable);
  // In a datastore, a lost node needs no command.
  if (away.length > 0 && cluster?.datastore === undefined) {
    const starts = away.map(({ name }) => {
      const when = `On the machine that ran ${name}, with the same settings as before`;
      return { when, command: "quipu start --data DIR", asksNode: false };
    });
    // Only a majority can admit a replacement node.
    if (lacksMajority(cluster)) return [...starts, recovery];
    return away.flatMap(({ name }, index) => {
      const when = `If the machine or disk of ${name} is lost`;
      return [...starts.slice(index, index + 1), { when, command: `quipu cluster replace ${name}`, asksNode: true }];
    });
  }
  return [];
}

const recovery: Remedy = {
  when: "If most nodes have permanently lost their disks, stop the node with the newest copy, and run this to see what you would lose",
  command: "quipu cluster recover --from DIR",
  asksNode: false,
};

function lacksMajority(cluster: NodeStatus["cluster"]): boolean {
  const voters = (cluster?.nodes ?? []).filter(({ membership }) => membership === "voter");
  return voters.filter(({ isReachable }) => isReachable).length * 2 <= voters.length;
}

/** The number of rows that a list shows. */
const rowsMax = 12;
/** The number of counters to find. It is more than are shown, because some keys cannot be named over HTTP. */
const foundMax = 100;
/** The number of holds to find. It is high so that users can look for the holds of one owner. */
const holdsMax = 200;
/** The number of amounts that are shown of one hold. */
const amountsMax = 16;
/** The length of the list of holds as JSON, which is enough for 200 usual ones. */
const holdsLengthMax = 128 * 1024;
/** Busy counters with longer keys are left out, as scarce ones are. */
const keyBytesMax = 1_024;
/** The time limit of one slice for all searches together. The next slice continues where they stopped. */
const sliceMsMax = 4;
/** A search that nobody has asked for in this time is dropped. Open pages ask every second. */
const wantedMsMax = 10_000;

interface SurveyOptions {
  readonly handler: RequestHandler;
  readonly watched: () => WatchedShards | undefined;
  readonly clock: Pick<Clock, "monotonicMs">;
}

type Rounds<Search extends LeastLeftSearch | OldestHoldsSearch> = Map<string, SearchRound<Search>>;

/** Searches the counters and holds of a node for its web page, in short slices and only while a page is open. */
class Survey {
  readonly #options: SurveyOptions;
  /**
   * The searches for counters, one for each set of read rights, so that other users' counters do not fill a list. There
   * are at most as many as users.
   */
  readonly #scarce: Rounds<LeastLeftSearch> = new Map();
  /** The searches for holds, one for each set of read rights. */
  readonly #holds: Rounds<OldestHoldsSearch> = new Map();

  constructor(options: SurveyOptions) {
    this.#options = options;
  }

  /** Continues the searches that are still wanted. */
  advance(): void {
    const { clock } = this.#options;
    const nowMs = clock.monotonicMs();
    for (const rounds of [this.#scarce, this.#holds]) {
      for (const [kind, { wantedAtMs }] of rounds) if (nowMs - wantedAtMs > wantedMsMax) rounds.delete(kind);
    }
    const all = [...this.#scarce.values(), ...this.#holds.values()];
    for (const round of all.toSorted((left, right) => left.advancedAtMs - right.advancedAtMs)) {
      if (clock.monotonicMs() >= nowMs + sliceMsMax) return;
      round.advance(nowMs + sliceMsMax);
    }
  }

  /** Returns the last complete search of this kind, or undefined while the first one is in progress. */
  #find<Search extends LeastLeftSearch | OldestHoldsSearch>(
    rounds: Rounds<Search>,
    kind: string,
    begin: () => Search,
  ): Search | undefined {
    const { clock, handler } = this.#options;
    const nowMs = clock.monotonicMs();
    let round = rounds.get(kind);
    if (round === undefined || nowMs - round.wantedAtMs > wantedMsMax) {
      round = new SearchRound(clock, () => machinesOf(handler), begin);
      rounds.set(kind, round);
      // Most nodes have so few counters that this first slice completes the search.
      round.advance(nowMs + sliceMsMax);
    }
    round.wantedAtMs = nowMs;
    return round.found;
  }

  counters(user: User): CountersSection {
    const watched = this.#options.watched();
    const mayRead = (key: Uint8Array): boolean => user.mayRead(key);
    const [kind, isWanted] = mayReadAll(user) ? ["", undefined] : [JSON.stringify(user.readable), mayRead];
    const found = this.#find(this.#scarce, kind, () => new LeastLeftSearch(foundMax, isWanted));
    const rows = (list: readonly LeftOfCounter[]): readonly ScarceCounter[] =>
      list.flatMap(scarceCounter).slice(0, rowsMax);
    const busiest = (watched?.busiestKeys?.(foundMax) ?? []).filter(
      ({ key }) => key.length <= keyBytesMax && mayRead(key),
    );
    return {
      busiest: busiest.flatMap((each) => (watched === undefined ? [] : busyCounter(watched, each))).slice(0, rowsMax),
      scarce: found === undefined ? null : rows(found.scarce),
      empty: rows(found?.empty ?? []),
      emptyCount: found?.emptyCount ?? 0,
      emptyByDatabase: [...(found?.emptyCounts ?? [])].sort(([one], [other]) => one - other),
    };
  }

  holds(user: User): HoldsSection {
    const { handler } = this.#options;
    const isWanted = (key: Uint8Array): boolean => user.mayRead(key);
    const search = mayReadAll(user)
      ? this.#find(this.#holds, "", () => new OldestHoldsSearch(holdsMax))
      : this.#find(this.#holds, JSON.stringify(user.readable), () => new OldestHoldsSearch(holdsMax, isWanted));
    if (search === undefined) return { open: 0, oldest: [], isWhole: false };
    // Some shards may have no replica on this node.
    const hasAllShards = machinesOf(handler).length === summariesOf(handler).length;
    const all = wholeHolds(search.found);
    let length = 0;
    const oldest = all.filter(
      (hold) => length <= holdsLengthMax && (length += JSON.stringify(hold).length) <= holdsLengthMax,
    );
    const open = Math.max(search.count, all.length);
    return { open, oldest, isWhole: hasAllShards && search.found.length < holdsMax && oldest.length === all.length };
  }
}

const mayReadAll = (user: User): boolean => user.mayRead(new Uint8Array(0));

/**
 * Merges the parts of holds that span several shards. The latest end wins, since only the primary shard may know of an
 * extension.
 */
function wholeHolds(found: readonly OldHold[]): readonly OpenHold[] {
  const holds = new Map<string, OpenHold>();
  for (const part of found) {
    const hold = openHold(part.database, part.description);
    const name = `${hold.database}:${hold.id}`;
    const known = holds.get(name);
    const expiresAtMs = Math.max(hold.expiresAtMs, known?.expiresAtMs ?? 0);
    const all = [...(known?.amounts ?? []), ...hold.amounts];
    const amounts = all.slice(0, amountsMax);
    const omitted = part.omitted + (known?.omitted ?? 0) + all.length - amounts.length;
    holds.set(name, { ...(known ?? hold), expiresAtMs, amounts, ...(omitted > 0 ? { omitted } : {}) });
  }
  return [...holds.values()];
}

function openHold(database: number, item: OldHold["description"]): OpenHold {
  const { id, owner, openedAtMs, expiresAtMs, amounts } = listedHold(item);
  return { database, id, owner, openedAtMs: Number(openedAtMs), expiresAtMs: Number(expiresAtMs), amounts };
}

function scarceCounter({ database, key, value, left, capacity }: LeftOfCounter): readonly ScarceCounter[] {
  const text = exactText(key);
  if (text === undefined) return [];
  const leftShare = capacity === null ? undefined : Number(left) / capacity;
  return [{ database, key: text, value: int64Format(value), left: int64Format(left), leftShare }];
}

/** Describes a busy counter or customer. Returns an empty list for other names, such as those of holds, and for deleted counters. */
function busyCounter(watched: WatchedShards, { database, key, share, isCustomer }: BusyKey): readonly BusyCounter[] {
  const text = exactText(key);
  if (text === undefined) return [];
  const row = { database, key: text, share: Math.round(share * 1_000) / 1_000 };
  if (isCustomer) return [{ ...row, value: null, isCustomer }];
  const machine = watched.machineOf(watched.map.shardOf(keySlot(key)));
  const description = machine?.read({ type: "describe", database, key });
  return description?.type === "array" ? [{ ...row, value: integerText(fieldsOf("describe", description).value) }] : [];
}
