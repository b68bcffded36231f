/**
 * Random exploration of a small cluster: one to five members with explicit disks and network, under loss, duplication,
 * reordering, partitions, crashes between any two effects, changes of members, trimmed logs, snapshots, leadership
 * transfers, seals. The invariants are checked after every step. Then all faults end, and the cluster must make
 * progress and answer every request. Each seed draws its own mix of faults (swarm testing), so that some seeds reach
 * states that others never do.
 */
import { type Entry, logIndex, type LogStart, type MemberId, memberId } from "@quipu/consensus";
import { type Random, SeededRandom } from "@quipu/core";
import type { RaftFailpoint } from "../../src/raft/failpoint.ts";
import { Cluster, type ClusterEvent, type Flight, bootstrapState, newcomerState, type Seat } from "./cluster.ts";
import { newRaft, type Settings, settingsOf } from "./cores.ts";
import { describeView } from "./describe.ts";
import { Invariants } from "./invariants.ts";

const poolSize = 5;
/** If more messages than this are in transit, the oldest are lost, so that a seed does not only grow a queue. */
const networkMax = 60;
/** Ticks after which a healed cluster must have a leader and equal logs: some ten election timeouts. */
const healingTicksMax = 300;

/** Chance of each action: the first number, times one of the others, drawn per seed. Zero: not in this seed. */
const weights = {
  tick: [10, 1, 2],
  pause: [1, 0, 1, 4],
  timeout: [1, 0, 1, 3],
  depose: [1, 0, 0, 1, 3],
  deliver: [100, 1, 2],
  deliverLate: [10, 0, 1, 3],
  duplicate: [3, 0, 1, 2],
  drop: [4, 0, 1, 4],
  persist: [15, 1, 4, 8],
  hurry: [1, 0, 1, 3],
  crash: [1, 0, 1, 3],
  restart: [3, 1, 3],
  propose: [8, 1, 2],
  read: [3, 0, 1, 3, 6],
  changeMembers: [2, 0, 1, 2, 5],
  transfer: [1, 0, 1, 6],
  trim: [2, 0, 1, 4],
  install: [4, 1],
  installUnasked: [1, 0, 0, 1, 2],
  partition: [2, 0, 1, 4],
  heal: [3, 1, 2],
  strayAppend: [2, 0, 1, 3],
  seal: [1, 0, 0, 0, 1],
} as const;
type Action = keyof typeof weights;
const actions = Object.keys(weights) as Action[];
/** Some seeds have only these: many requests at the same time as changes of members, and no member ever crashes. */
const gentle: readonly Action[] = [
  "tick",
  "deliver",
  "deliverLate",
  "duplicate",
  "drop",
  "persist",
  "propose",
  "read",
  "changeMembers",
  "transfer",
];

export interface ExplorationResult {
  readonly seed: number;
  /** The failure, or undefined if there was none. */
  readonly failure: string | undefined;
  readonly steps: number;
  readonly committed: number;
  /** The number of times that each kind of effect or event was seen. */
  readonly seen: ReadonlyMap<string, number>;
  /** A hash of all messages in order; equal seeds must have equal hashes. */
  readonly traceHash: number;
}

/** Explores one seed. Nothing but the seed and the failpoint decides what happens. */
export function explore(seed: number, steps: number, failpoint?: RaftFailpoint): ExplorationResult {
  const exploration = new Exploration(seed, failpoint);
  let step = 0;
  let failure: string | undefined;
  try {
    for (; step < steps; step++) {
      exploration.act();
      if (step % exploration.phaseSteps === exploration.phaseSteps - 1) exploration.demandProgress();
    }
    exploration.demandProgress();
  } catch (error) {
    failure = `step ${step}: ${error instanceof Error ? error.message : String(error)}`;
  }
  return {
    seed,
    failure,
    steps: step,
    committed: exploration.committed,
    seen: exploration.seen,
    traceHash: exploration.traceHash,
  };
}

class Exploration {
  readonly seen = new Map<string, number>();
  traceHash = 0;
  /**
   * The interval at which all faults end for a while. A request that waits forever shows only when the cluster is
   * healthy.
   */
  readonly phaseSteps: number;
  readonly #random: Random;
  readonly #cluster: Cluster;
  readonly #invariants = new Invariants();
  readonly #chances: readonly (readonly [Action, number])[];
  readonly #chanceSum: number;
  /** Members that were told to fetch a snapshot, and from which index on. */
  readonly #needs = new Map<MemberId, number>();
  /** The state snapshot that each member has on disk, beside its log. */
  readonly #snapshots = new Map<MemberId, LogStart>();
  /**
   * The average number of voters, out of five members, after a change. In some seeds the cluster often shrinks to one
   * or two.
   */
  readonly #votersInFive: number;
  #requests = 0;
  #records = 0;

  constructor(seed: number, failpoint: RaftFailpoint | undefined) {
    const random = new SeededRandom(seed);
    this.#random = random;
    const isGentle = random.chance(1, 4);
    this.#chances = actions.map((action) => {
      const [base, ...factors] = weights[action];
      const factor = factors[random.below(factors.length)] as number;
      if (!isGentle) return [action, base * factor];
      return [action, gentle.includes(action) ? base * Math.max(...factors) : 0];
    });
    this.#chanceSum = this.#chances.reduce((sum, [, chance]) => sum + chance, 0);
    this.phaseSteps = isGentle ? 300 : this.#pick([300, 1000, 3000]);
    this.#votersInFive = this.#pick([1, 3, 3]);
    const settings = drawSettings(random);
    this.#cluster = new Cluster({
      create: (member, restored) => {
        const own = new SeededRandom(random.uint32());
        return newRaft({ member, random: own, settings, restored, ...(failpoint === undefined ? {} : { failpoint }) });
      },
      watch: (event) => this.#watch(event),
    });
    const initialMembers = Array.from({ length: 1 + random.below(poolSize) }, (_, index) => memberId(index + 1));
    for (const initialMember of initialMembers) this.#cluster.add(initialMember, bootstrapState(initialMembers));
    for (let member = initialMembers.length + 1; member <= poolSize; member++) {
      this.#cluster.add(memberId(member), newcomerState());
    }
  }

  get committed(): number {
    return this.#invariants.committedMax;
  }

  act(): void {
    let draw = this.#random.below(this.#chanceSum);
    for (const [action, chance] of this.#chances) {
      draw -= chance;
      if (draw >= 0) continue;
      this.#take[action]();
      if (this.#cluster.network.length > networkMax) this.#cluster.network = this.#cluster.network.slice(-networkMax);
      return;
    }
  }

  /**
   * All faults end. Within some election timeouts there is a leader, its members have its log, and every request has
   * been answered.
   */
  demandProgress(): void {
    this.#cluster.heal();
    for (const seat of this.#cluster.seats) if (seat.core === undefined) this.#restart(seat.member);
    for (let tick = 0; tick < healingTicksMax; tick++) {
      for (const { member } of this.#cluster.seats) this.#cluster.step(member, { type: "tick" });
      this.#cluster.stabilize();
      for (const member of this.#needs.keys()) this.#install(member);
      this.#cluster.stabilize();
      if (tick % 20 === 19 && this.#isSettled()) return;
      if (tick % 20 !== 10) continue;
      // A full log accepts no proposals until it is trimmed.
      for (const { member, delivered } of this.#leaders()) {
        this.#cluster.step(member, { type: "trim", upTo: logIndex(delivered) });
        this.#propose(member);
      }
    }
    const views = this.#cluster.seats.map(({ core }) => (core === undefined ? "down" : describeView(core.inspect())));
    const open = `unanswered: ${this.#invariants.unanswered.join()}`;
    throw new Error(`Progress: not settled after ${healingTicksMax} ticks:\n${views.join("\n")}\n${open}`);
  }

  #isSettled(): boolean {
    const leader = this.#leaders().at(-1)?.core?.inspect();
    if (leader === undefined || leader.committed < leader.last || leader.delivered < leader.last) return false;
    if (leader.configuration.outgoing.length > 0 || this.#invariants.unanswered.length > 0) return false;
    const followers = leader.progress.map(({ member }) => this.#cluster.core(member).inspect());
    return followers.every(
      ({ delivered, term, leader: followed }) =>
        delivered === leader.last && term === leader.term && followed === leader.member,
    );
  }

  #leaders(): readonly Seat[] {
    const leaders = this.#cluster.seats.filter(({ core }) => core?.inspect().role === "leader");
    const termOf = (seat: Seat): number => seat.core?.inspect().term ?? 0;
    return leaders.sort((a, b) => termOf(a) - termOf(b));
  }

  readonly #take: Readonly<Record<Action, () => void>> = {
    tick: () => this.#withUp(({ member }) => this.#tick(member)),
    pause: () => this.#pause(),
    /** Only one member's clock runs, until it campaigns. */
    timeout: () => this.#withUp(({ member }) => this.#tick(member, 8)),
    depose: () => this.#depose(),
    /** Mostly in order; the oldest few may overtake one another. */
    deliver: () => {
      if (this.#cluster.network.length === 0) this.#take.tick();
      else this.#cluster.deliver(this.#pick(this.#cluster.network.slice(0, 4)));
    },
    deliverLate: () => this.#withFlight((flight) => this.#cluster.deliver(flight)),
    duplicate: () => this.#withFlight((flight) => this.#cluster.deliver(flight, true)),
    drop: () => this.#withFlight((flight) => this.#cluster.drop(flight)),
    persist: () => {
      const busy = this.#cluster.seats.filter(({ pending }) => pending.length > 0);
      if (busy.length > 0) this.#cluster.persist(this.#pick(busy).member, 1 + this.#random.below(3));
    },
    hurry: () => this.#hurry(),
    crash: () => {
      const crash = ({ member, pending }: Seat): void =>
        this.#cluster.crash(member, this.#random.below(pending.length + 1));
      // Leaders more often, because they have more in progress.
      if (this.#random.chance(1, 2)) this.#withLeader(crash);
      else this.#withUp(crash);
    },
    restart: () => {
      const down = this.#cluster.seats.filter(({ core }) => core === undefined);
      if (down.length > 0) this.#restart(this.#pick(down).member);
    },
    propose: () => this.#withLeader(({ member }) => this.#propose(member)),
    read: () =>
      this.#withLeader(({ member }) => this.#cluster.step(member, { type: "readBarrier", request: ++this.#requests })),
    changeMembers: () => this.#withLeader(({ member }) => this.#changeMembers(member)),
    transfer: () =>
      this.#withLeader(({ member }) => {
        this.#cluster.step(member, { type: "transferLeadership", to: this.#pick(this.#cluster.seats).member });
      }),
    trim: () =>
      this.#withUp(({ member, core, delivered }) => {
        const start = core?.inspect().start.index ?? 0;
        const upTo = logIndex(start + this.#random.below(delivered - start + 1));
        this.#cluster.step(member, { type: "trim", upTo });
      }),
    install: () => this.#withUp(({ member }) => this.#install(member)),
    installUnasked: () => this.#withUp(({ member }) => this.#install(member, 0)),
    partition: () => this.#partition(),
    heal: () => this.#cluster.heal(),
    strayAppend: () => this.#strayAppend(),
    seal: () => {
      if (!this.#random.chance(1, 10)) return;
      this.#withLeader(({ member }) => this.#cluster.step(member, { type: "seal", request: ++this.#requests }));
    },
  };

  #tick(member: MemberId, times = 1): void {
    for (let tick = 0; tick < times; tick++) this.#cluster.step(member, { type: "tick" });
  }

  /** A state snapshot may be ahead of the log on the same disk: the node tells its core again at every start. */
  #restart(member: MemberId): void {
    this.#cluster.restart(member);
    const snapshot = this.#snapshots.get(member);
    if (snapshot === undefined || snapshot.index <= this.#cluster.seat(member).disk.start.index) return;
    this.#cluster.step(member, { type: "installed", start: snapshot });
  }

  /** The leader is cut off; before it notices, the others elect a new leader and continue. */
  #depose(): void {
    const deposed = this.#leaders().at(-1);
    if (deposed === undefined) return;
    const others = this.#cluster.seats.filter((seat) => seat !== deposed && seat.core !== undefined);
    this.#cluster.heal();
    for (const { member } of this.#cluster.seats) {
      this.#cluster.cut(member, deposed.member);
      this.#cluster.cut(deposed.member, member);
    }
    for (let tick = 0; tick < 15; tick++) {
      for (const { member } of others) this.#tick(member);
      this.#cluster.stabilize(others.map(({ member }) => member));
    }
    const successor = this.#leaders().at(-1);
    if (successor === undefined || successor === deposed) return;
    this.#propose(successor.member);
    if (this.#random.chance(2, 3)) this.#cluster.stabilize(others.map(({ member }) => member));
  }

  /** The leader, or another member, stops for a while: time passes for all others, in any order. */
  #pause(): void {
    const paused = this.#pick(this.#leaders().length > 0 ? this.#leaders() : this.#cluster.seats);
    const others = this.#cluster.seats.filter((seat) => seat !== paused && seat.core !== undefined);
    if (others.length === 0) return;
    for (let tick = 0; tick < 8 * others.length; tick++) this.#tick(this.#pick(others).member);
  }

  /**
   * Some members have fast disks and links among themselves for a while, and the rest falls behind. Sometimes they hear
   * no leader meanwhile, and campaign: logs diverge.
   */
  #hurry(): void {
    const fast = this.#cluster.seats.filter(({ core }) => core !== undefined && this.#random.chance(2, 3));
    const isRevolt = this.#random.chance(1, 2);
    for (let round = 0; round < 10; round++) {
      if (isRevolt) for (const { member } of fast) this.#tick(member);
      for (const { member } of fast) if (this.#random.chance(1, 2)) this.#cluster.persist(member, 1);
      const among = this.#cluster.network.filter(({ from, to }) =>
        [from, to].every((end) => fast.some(({ member }) => member === end)),
      );
      for (const flight of among.slice(0, this.#random.below(12))) this.#cluster.deliver(flight);
    }
    if (isRevolt) for (const { member } of fast) if (this.#random.chance(1, 3)) this.#propose(member);
  }

  #propose(member: MemberId): void {
    const count = 1 + this.#random.below(3);
    const records = Array.from({ length: count }, () => new TextEncoder().encode(`x${++this.#records}`));
    this.#cluster.step(member, { type: "propose", request: ++this.#requests, records });
  }

  /**
   * Sends a message that the rules allow, although this implementation's leader chooses others: any number of entries
   * from any place of its log. Followers must not depend on how leaders search.
   */
  #strayAppend(): void {
    const leaders = this.#leaders();
    if (leaders.length === 0) return;
    const { member, core } = this.#pick(leaders);
    if (core === undefined) return;
    const { start, last, term, committed } = core.inspect();
    const previousIndex = logIndex(start.index + this.#random.below(last - start.index + 1));
    const previousTerm = previousIndex === start.index ? start.term : core.entry(previousIndex)?.term;
    if (previousTerm === undefined) return;
    const entries: Entry[] = [];
    for (let count = this.#random.below(3); count > 0; count--) {
      const entry = core.entry(logIndex(previousIndex + entries.length + 1));
      if (entry !== undefined) entries.push(entry);
    }
    const append = { previousIndex, previousTerm, entries, commit: committed, barrier: 0 };
    this.#cluster.send(member, this.#pick(this.#cluster.seats).member, { type: "appendEntries", term, ...append });
  }

  #changeMembers(member: MemberId): void {
    const voters: MemberId[] = [];
    const learners: MemberId[] = [];
    for (const { member: other } of this.#cluster.seats) {
      const draw = this.#random.below(5);
      if (draw < this.#votersInFive) voters.push(other);
      else if (draw === this.#votersInFive) learners.push(other);
    }
    this.#cluster.step(member, { type: "changeMembers", request: ++this.#requests, voters, learners });
  }

  /** The member fetches a state snapshot from any other that has one late enough; by default only if it was told to. */
  #install(member: MemberId, atLeast = this.#needs.get(member)): void {
    if (atLeast === undefined || this.#cluster.seat(member).core === undefined) return;
    const sources = this.#cluster.seats.filter((seat) => seat.member !== member && seat.core !== undefined);
    for (const source of sources) {
      const start = source.core?.startAt(logIndex(Math.max(0, source.delivered - this.#random.below(2))));
      const newest = source.core?.startAt(source.core.inspect().start.index);
      const offered = start ?? newest;
      if (offered === undefined || offered.index < atLeast) continue;
      if (offered.index <= (this.#snapshots.get(member)?.index ?? 0)) continue;
      this.#needs.delete(member);
      this.#snapshots.set(member, offered);
      this.#count("installed");
      this.#cluster.step(member, { type: "installed", start: offered });
      return;
    }
  }

  /** Cuts links at random: one-way and partial partitions are the rule, whole ones a special case. */
  #partition(): void {
    this.#cluster.heal();
    // An isolated leader with its own entries leaves conflicts that the next leader has to repair.
    const leaders = this.#leaders();
    const isolated = this.#pick(leaders.length > 0 && this.#random.chance(1, 2) ? leaders : this.#cluster.seats).member;
    for (const { member: from } of this.#cluster.seats) {
      for (const { member: to } of this.#cluster.seats) {
        if (this.#random.chance(1, 6) || ((from === isolated) !== (to === isolated) && this.#random.chance(2, 3))) {
          this.#cluster.cut(from, to);
        }
      }
    }
  }

  #withUp(take: (seat: Seat) => void): void {
    const up = this.#cluster.seats.filter(({ core }) => core !== undefined);
    if (up.length > 0) take(this.#pick(up));
  }

  /** Usually a member that believes it is the leader, otherwise any member. */
  #withLeader(take: (seat: Seat) => void): void {
    const leaders = this.#leaders();
    if (leaders.length > 0 && this.#random.chance(9, 10)) take(this.#pick(leaders));
    else this.#withUp(take);
  }

  #withFlight(take: (flight: Flight) => void): void {
    if (this.#cluster.network.length > 0) take(this.#pick(this.#cluster.network));
  }

  #pick<Item>(items: readonly Item[]): Item {
    return items[this.#random.below(items.length)] as Item;
  }

  #watch(event: ClusterEvent): void {
    this.#invariants.watch(event);
    if (event.type === "sent") {
      const { from, to, message } = event.flight;
      for (const part of [
        from,
        to,
        message.type.length,
        message.term,
        "entries" in message ? message.entries.length : 0,
      ]) {
        this.traceHash = (Math.imul(this.traceHash, 31) + part) | 0;
      }
    }
    if (event.type === "crashed") this.#needs.delete(event.seat.member);
    if (event.type !== "effect") return;
    const { effect, seat } = event;
    if (effect.type === "needSnapshot") this.#needs.set(seat.member, effect.atLeast);
    if (effect.type === "role") this.#count(effect.role);
    else if (effect.type === "persist") {
      if (effect.truncateFrom !== undefined) this.#count("truncate");
      if (effect.restart !== undefined) this.#count("restart");
      if (effect.trim !== undefined) this.#count("trim");
    } else if (effect.type === "configuration") {
      this.#count(effect.configuration.outgoing.length > 0 ? "joint" : "simple");
    } else if (effect.type !== "send") this.#count(effect.type);
  }

  #count(what: string): void {
    this.seen.set(what, (this.seen.get(what) ?? 0) + 1);
  }
}

/** Small windows, messages and logs, so that few entries reach every limit. */
function drawSettings(random: Random): Settings {
  const pick = (...values: readonly number[]): string => String(values[random.below(values.length)]);
  return settingsOf({
    electionTicks: pick(3, 4, 6),
    heartbeatTicks: pick(1, 2),
    messageEntriesMax: pick(1, 2, 100),
    inflightMessagesMax: pick(1, 2, 8),
    promotionLagEntriesMax: pick(1, 3, 100),
    messageBytesMax: pick(60, 100_000, 100_000),
    inflightBytesMax: pick(60, 400, 100_000, 100_000),
    uncommittedBytesMax: pick(200, 100_000),
    retainedBytesMax: pick(10_000, 1_000_000),
  });
}
