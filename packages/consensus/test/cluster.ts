/**
 * A cluster of consensus cores of one kind with explicit disks and network. A persist completes and a message arrives
 * only when the test says so, in any order, so that every moment between two effects can be a crash. Watchers get every
 * event.
 */
import {
  type ConsensusCore,
  type Effect,
  emptyConfiguration,
  type Entry,
  bootstrapConfiguration,
  type HardState,
  type Input,
  type LogStart,
  logIndex,
  type MemberId,
  type RestoredState,
  term,
} from "@quipu/consensus";
import { invariant } from "@quipu/core";

export type PersistOf<Message> = Extract<Effect<Message>, { readonly type: "persist" }>;

/** A message in transit. */
export interface FlightOf<Message> {
  readonly number: number;
  readonly from: MemberId;
  readonly to: MemberId;
  readonly message: Message;
}

/** The durable state. It is replaced as a whole and never changed in place, so that a test can keep an earlier one. */
export type Disk = RestoredState;

export interface SeatOf<Message> {
  readonly member: MemberId;
  /** Undefined while crashed. */
  core: ConsensusCore<Message> | undefined;
  disk: Disk;
  /** Persists that are not durable yet, in order. */
  pending: PersistOf<Message>[];
  /** The last index that the member's current incarnation has delivered. */
  delivered: number;
}

export type ClusterEventOf<Message> =
  | { readonly type: "input"; readonly seat: SeatOf<Message>; readonly input: Input<Message> }
  | { readonly type: "effect"; readonly seat: SeatOf<Message>; readonly effect: Effect<Message> }
  /** Called when all effects of an input have been recorded. */
  | { readonly type: "stepped"; readonly seat: SeatOf<Message> }
  | { readonly type: "durable"; readonly seat: SeatOf<Message>; readonly persist: PersistOf<Message> }
  | { readonly type: "sent"; readonly flight: FlightOf<Message>; readonly lost: boolean }
  | { readonly type: "started"; readonly seat: SeatOf<Message> }
  | { readonly type: "crashed"; readonly seat: SeatOf<Message> };

export interface ClusterOptions<Message> {
  readonly create: (member: MemberId, restored: RestoredState) => ConsensusCore<Message>;
  readonly watch: (event: ClusterEventOf<Message>) => void;
  /** Applies a persist to the disk. Strict: anything that does not fit is a bug. */
  readonly write?: (disk: Disk, persist: PersistOf<Message>) => Disk;
}

export function bootstrapState(voters: readonly MemberId[], learners: readonly MemberId[] = []): RestoredState {
  const configuration = bootstrapConfiguration(voters, learners);
  return restoredState({ start: { index: logIndex(0), term: term(0), configuration } });
}

/** The disk of a member that does not know its cluster yet. */
export function newcomerState(): RestoredState {
  return restoredState({ start: { index: logIndex(0), term: term(0), configuration: emptyConfiguration } });
}

export function restoredState(given: {
  readonly hardState?: HardState;
  readonly start: LogStart;
  readonly entries?: readonly Entry[];
}): RestoredState {
  const hardState = given.hardState ?? { term: term(0), vote: undefined };
  return { hardState, start: given.start, entries: given.entries ?? [] };
}

export class ClusterOf<Message> {
  /** Messages in transit, in the order in which they were sent. */
  network: FlightOf<Message>[] = [];
  readonly #options: ClusterOptions<Message>;
  readonly #seats = new Map<MemberId, SeatOf<Message>>();
  /** Disconnected links as "from>to"; messages on them are lost. */
  readonly #cuts = new Set<string>();
  #flights = 0;

  constructor(options: ClusterOptions<Message>) {
    this.#options = options;
  }

  get seats(): readonly SeatOf<Message>[] {
    return [...this.#seats.values()];
  }

  seat(member: MemberId): SeatOf<Message> {
    const seat = this.#seats.get(member);
    invariant(seat !== undefined, `no member ${member} in this cluster`);
    return seat;
  }

  /** Returns the core of a running member. */
  core(member: MemberId): ConsensusCore<Message> {
    const core = this.seat(member).core;
    invariant(core !== undefined, `member ${member} is down`);
    return core;
  }

  add(member: MemberId, disk: RestoredState): void {
    invariant(!this.#seats.has(member), `member ${member} is there already`);
    this.#seats.set(member, { member, core: undefined, disk, pending: [], delivered: 0 });
    this.restart(member);
  }

  restart(member: MemberId): void {
    const seat = this.seat(member);
    invariant(seat.core === undefined, `member ${member} is up`);
    seat.core = this.#options.create(member, seat.disk);
    seat.delivered = seat.core.inspect().delivered;
    this.#options.watch({ type: "started", seat });
  }

  /** Crashes a member: the first `durable` pending persists reach the disk, but the core is not told. */
  crash(member: MemberId, durable = 0): void {
    const seat = this.seat(member);
    invariant(seat.core !== undefined, `member ${member} is down already`);
    for (const persist of seat.pending.slice(0, durable)) {
      this.#write(seat, persist);
    }
    seat.pending = [];
    seat.core = undefined;
    this.#options.watch({ type: "crashed", seat });
  }

  step(member: MemberId, input: Input<Message>): readonly Effect<Message>[] {
    const seat = this.seat(member);
    const core = this.core(member);
    this.#options.watch({ type: "input", seat, input });
    const effects = core.step(input);
    for (const effect of effects) {
      freezeEffect(effect);
      this.#options.watch({ type: "effect", seat, effect });
      if (effect.type === "persist") {
        seat.pending.push(effect);
        // A state snapshot covers everything up to this index.
        if (effect.restart !== undefined) seat.delivered = effect.restart.index;
      }
      if (effect.type === "send") this.send(member, effect.envelope.to, effect.envelope.message);
      if (effect.type === "commit") seat.delivered = effect.upTo;
    }
    this.#options.watch({ type: "stepped", seat });
    return effects;
  }

  /** Makes the first `count` pending persists durable, with one acknowledgement for all. */
  persist(member: MemberId, count = Infinity): void {
    const seat = this.seat(member);
    const done = seat.pending.slice(0, count);
    const last = done.at(-1);
    if (last === undefined) return;
    seat.pending = seat.pending.slice(done.length);
    for (const persist of done) {
      this.#write(seat, persist);
      for (const envelope of persist.sendAfter) this.send(member, envelope.to, envelope.message);
    }
    this.step(member, { type: "persisted", token: last.token });
  }

  /** Delivers a message, also one that a test has constructed. */
  send(from: MemberId, to: MemberId, message: Message): void {
    const flight: FlightOf<Message> = { number: ++this.#flights, from, to, message };
    const lost = this.#cuts.has(`${from}>${to}`);
    this.#options.watch({ type: "sent", flight, lost });
    if (!lost) this.network.push(flight);
  }

  /** A message to a stopped member is lost. With `keep`, it can be delivered again. */
  deliver(flight: FlightOf<Message>, keep = false): void {
    if (!keep) this.drop(flight);
    if (this.#seats.get(flight.to)?.core !== undefined) {
      this.step(flight.to, { type: "receive", from: flight.from, message: flight.message });
    }
  }

  drop(flight: FlightOf<Message>): void {
    this.network = this.network.filter((other) => other !== flight);
  }

  /** From now on, messages from one member to the other are lost; those in transit arrive. */
  cut(from: MemberId, to: MemberId): void {
    this.#cuts.add(`${from}>${to}`);
  }

  heal(): void {
    this.#cuts.clear();
  }

  isCut(from: MemberId, to: MemberId): boolean {
    return this.#cuts.has(`${from}>${to}`);
  }

  /** Completes persists and delivers messages among these members until nothing is left to do. */
  stabilize(members: readonly MemberId[] = this.seats.map((seat) => seat.member)): void {
    const roundsMax = 20_000; // Far more than any log needs to catch up here; more steps mean that members answer each other forever.
    for (let round = 0; round < roundsMax; round++) {
      const among = this.network.filter(({ from, to }) => members.includes(from) && members.includes(to));
      const busy = this.seats.filter((seat) => members.includes(seat.member) && seat.pending.length > 0);
      if (among.length === 0 && busy.length === 0) return;
      for (const seat of busy) this.persist(seat.member);
      for (const flight of among) this.deliver(flight);
    }
    invariant(false, `not quiet after ${roundsMax} rounds`);
  }

  #write(seat: SeatOf<Message>, persist: PersistOf<Message>): void {
    seat.disk = (this.#options.write ?? written)(seat.disk, persist);
    this.#options.watch({ type: "durable", seat, persist });
  }
}

/** Freezes an output, because the core no longer owns it: a later write throws. */
function freezeEffect<Message>(effect: Effect<Message>): void {
  Object.freeze(effect);
  if (effect.type === "send") freezeMessage(effect.envelope.message);
  if (effect.type !== "persist") return;
  for (const entry of Object.freeze(effect.append)) Object.freeze(entry);
  for (const { message } of Object.freeze(effect.sendAfter)) freezeMessage(message);
}

function freezeMessage(message: unknown): void {
  Object.freeze(message);
  if (typeof message === "object" && message !== null && "entries" in message) Object.freeze(message.entries);
}

/** Applies a persist to a log without gaps. */
export function written<Message>(disk: Disk, persist: PersistOf<Message>): Disk {
  const hardState = persist.hardState ?? disk.hardState;
  let start = persist.restart ?? disk.start;
  let entries = persist.restart === undefined ? disk.entries : [];
  const last = (): number => start.index + entries.length;
  if (persist.truncateFrom !== undefined) {
    const from = persist.truncateFrom;
    invariant(from > start.index && from <= last() + 1, `truncates from ${from}, log is ${start.index}..${last()}`);
    entries = entries.slice(0, from - start.index - 1);
  }
  for (const entry of persist.append) {
    invariant(entry.index === last() + 1, `appends ${entry.index} after ${last()}`);
    entries = [...entries, entry];
  }
  if (persist.trim !== undefined) {
    const trim = persist.trim;
    invariant(
      trim.index >= start.index && trim.index <= last(),
      `trims to ${trim.index}, log ${start.index}..${last()}`,
    );
    const at = entries[trim.index - start.index - 1];
    invariant(at === undefined || at.term === trim.term, `trims at term ${trim.term}, the log has ${at?.term}`);
    entries = entries.slice(trim.index - start.index);
    start = trim;
  }
  return { hardState, start, entries };
}
