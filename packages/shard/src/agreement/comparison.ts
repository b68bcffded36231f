/** Decides from the recent state hashes of all replicas of a shard which of them differ from a majority. */
import { type Configuration, isQuorum, type MemberId, membersMax } from "@quipu/consensus";
import type { StateHash } from "@quipu/protocol";

/** A position at which other replicas have another state than this one. */
export interface Difference {
  readonly position: number;
  readonly own: string;
  /** Hashes of all other replicas at this position. */
  readonly others: readonly { readonly member: MemberId; readonly hash: string }[];
}

export type Verdict =
  /** There is nothing to compare yet. */
  | { readonly type: "unknown" }
  /**
   * A majority has our state at the newest position that can be judged. `differing`: members whose last hash differs
   * from ours.
   */
  | { readonly type: "agreed"; readonly position: number; readonly differing: readonly MemberId[] }
  /** A majority, `holders`, has another state. */
  | ({ readonly type: "diverged"; readonly holders: readonly MemberId[] } & Difference)
  /** Some states differ, and no majority decides which one is correct. */
  | ({ readonly type: "undecided" } & Difference);

/** Positions stored for each replica: about a minute, in which a slow replica reaches the positions of the others. */
const hashesMax = 64;
/** Number of replicas stored: twice the maximum size of a configuration, because members change. */
const membersRemembered = 2 * membersMax;

interface MemberHashes {
  readonly incarnation: number;
  readonly hashes: Map<number, string>;
}

/** Stores the state hashes of all replicas by position, and judges whether they agree. Pure. */
export class RecentHashes {
  /** By position, in ascending order. */
  readonly #own: Map<number, string> = new Map();
  readonly #others: Map<MemberId, MemberHashes> = new Map();

  /** Called when this node continues with another state. */
  begin(): void {
    this.#own.clear();
  }

  addOwn(position: number, hash: string): void {
    remember(this.#own, position, hash);
  }

  /**
   * Adds hashes of another member. Ignores late messages of an earlier incarnation. Returns true for the first message
   * of an incarnation.
   */
  addOther(member: MemberId, incarnation: number, hashes: readonly StateHash[]): boolean {
    let known = this.#others.get(member);
    if (known !== undefined && incarnation < known.incarnation) return false;
    const isFirst = known === undefined || incarnation > known.incarnation;
    if (known === undefined || isFirst) known = { incarnation, hashes: new Map() };
    // Keep the members in the order of their last message.
    this.#others.delete(member);
    this.#others.set(member, known);
    for (const { position, hash } of hashes) remember(known.hashes, position, hash);
    const [oldest] = this.#others.keys();
    if (this.#others.size > membersRemembered && oldest !== undefined) this.#others.delete(oldest);
    return isFirst;
  }

  get newestOwn(): number {
    return [...this.#own.keys()].at(-1) ?? 0;
  }

  /** Our newest hashes, in ascending order of position. */
  newest(count: number): readonly StateHash[] {
    return [...this.#own].slice(-count).map(([position, hash]) => ({ position, hash }));
  }

  /**
   * Judges positions from the newest one back to the first at which a majority agrees. That one settles all older
   * positions.
   */
  judge(configuration: Configuration, self: MemberId): Verdict {
    let undecided: Verdict | undefined;
    for (const [position, own] of [...this.#own].reverse()) {
      const difference = { position, own, others: this.#othersAt(position, self) };
      const holdersOf = (hash: string): readonly MemberId[] => [
        ...(hash === own ? [self] : []),
        ...difference.others.filter((other) => other.hash === hash).map(({ member }) => member),
      ];
      const different = difference.others.filter(({ hash }) => hash !== own);
      for (const hash of new Set([own, ...different.map((other) => other.hash)])) {
        const holders = holdersOf(hash);
        if (!isQuorum(configuration, (member) => holders.includes(member))) continue;
        if (hash !== own) return { type: "diverged", holders, ...difference };
        return undecided ?? { type: "agreed", position, differing: this.#differing(configuration, self) };
      }
      if (different.length > 0) undecided ??= { type: "undecided", ...difference };
    }
    return undecided ?? { type: "unknown" };
  }

  /**
   * Members whose newest hash differs from ours at a position where a majority has ours. This position may be older
   * than the newest agreement: a slow replica that differs ends there and sends no later hashes.
   */
  #differing(configuration: Configuration, self: MemberId): readonly MemberId[] {
    const differing: MemberId[] = [];
    for (const [member, { hashes }] of this.#others) {
      const position = Math.max(...[...hashes.keys()].filter((key) => this.#own.has(key)));
      const own = this.#own.get(position);
      if (member === self || own === undefined || hashes.get(position) === own) continue;
      const hasOurs = (voter: MemberId): boolean =>
        voter === self || this.#others.get(voter)?.hashes.get(position) === own;
      if (isQuorum(configuration, hasOurs)) differing.push(member);
    }
    return differing;
  }

  #othersAt(position: number, self: MemberId): Difference["others"] {
    const others: { member: MemberId; hash: string }[] = [];
    for (const [member, { hashes }] of this.#others) {
      const hash = hashes.get(position);
      if (hash !== undefined && member !== self) others.push({ member, hash });
    }
    return others;
  }
}

function remember(hashes: Map<number, string>, position: number, hash: string): void {
  hashes.set(position, hash);
  if (hashes.size <= hashesMax) return;
  hashes.delete(Math.min(...hashes.keys()));
}
