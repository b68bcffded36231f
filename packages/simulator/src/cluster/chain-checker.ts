/**
 * Checks every committed version of the chain of one shard's log: segments are contiguous, only the last one is open,
 * bases never change, and versions grow. A segment ends where its group was sealed, and each position of the log is one
 * record of one group.
 */
import type { MemberId } from "@quipu/consensus";
import { check } from "../failure.ts";
import type { ConsensusChecker } from "./checker.ts";
import { metadataGroup } from "./metadata-checker.ts";

export interface TrackedSegment {
  readonly engine: string;
  readonly parameters: string;
  /** The group that stores the segment. Undefined if no group of this cluster does. */
  readonly group: number | undefined;
  readonly base: number;
  /** The position of the first record, if it is not `base`. */
  readonly jumpsTo?: number;
  end: number | undefined;
}

interface StoredName {
  readonly jumpsTo?: number;
  readonly engine: string;
  readonly parameters: string;
}

interface StoredChain {
  readonly segments: readonly (StoredName & { readonly base: number; readonly end?: number })[];
  readonly next?: StoredName;
}

export interface ChainCheckerOptions {
  /** True if the shard is a split child, whose log begins above that of its parent. */
  readonly isSplit: boolean;
  readonly checkerOf: (group: number) => ConsensusChecker | undefined;
  /** Returns a record of a log on the service, or "unknown" if the run does not keep those. */
  readonly recordOnService: (log: string, index: number) => Uint8Array | "unknown" | undefined;
  /** Returns the log position up to which the member's store has the state. */
  readonly stateUpTo: (member: MemberId) => number;
  /** True if the state up to `upTo` is on all nodes of the shard's placement, or without one on a majority of the cluster. */
  readonly isOnPresentMembers: (upTo: number) => boolean;
}

export class ChainChecker {
  readonly #options: ChainCheckerOptions;
  /** The text of every version of the chain, starting with version 1. */
  readonly #versions: string[] = [];
  #chain: StoredChain | undefined;
  /** All segments that the chain ever had, in log order. */
  readonly #segments: TrackedSegment[] = [];

  constructor(options: ChainCheckerOptions) {
    this.#options = options;
  }

  get version(): number {
    return this.#versions.length;
  }

  /** The newest version of the chain, for messages. */
  get text(): string {
    return `chain ${this.version}: ${this.#versions.at(-1)}`;
  }

  get segments(): readonly TrackedSegment[] {
    return this.#segments;
  }

  /** True if a switch was announced and is not completed. */
  get isSwitching(): boolean {
    return this.#chain?.next !== undefined;
  }

  /** The groups that accept appends, or will after the announced switch. */
  get openGroups(): readonly number[] {
    const last = this.#segments.at(-1)?.group;
    const next = this.#chain?.next === undefined ? undefined : groupOf(this.#chain.next);
    return [last, next].filter((group) => group !== undefined);
  }

  /** The groups of the ended segments that are still in the chain. */
  get sealedGroups(): readonly number[] {
    const named = this.#chain?.segments.slice(0, -1) ?? [];
    return named.map(groupOf).filter((group) => group !== undefined);
  }

  /** True if `text` mentions a log on an external service that is in the chain. */
  names(text: string): boolean {
    return this.#names.some((name) => groupOf(name) === undefined && !isLocal(name) && text.includes(logOf(name)));
  }

  /** The name of the last segment's log on the external service. Undefined if that segment is not on a service. */
  get logOnService(): string | undefined {
    const last = this.#chain?.segments.at(-1);
    return last === undefined || groupOf(last) !== undefined || isLocal(last) ? undefined : logOf(last);
  }

  /** True if a segment is, or is about to be, on one disk only. */
  get isKeptAlone(): boolean {
    return this.#names.some(isLocal);
  }

  /** True if the open segment is on one disk only. */
  get goesOnAlone(): boolean {
    const last = this.#chain?.segments.at(-1);
    return last !== undefined && isLocal(last);
  }

  get #names(): readonly StoredName[] {
    const { segments = [], next } = this.#chain ?? {};
    return next === undefined ? segments : [...segments, next];
  }

  /** Checks that the chain which the node `who` has adopted equals the committed one of that version. */
  adopted(who: string, chain: StoredChain & { readonly version: number }): void {
    const { version, segments, next } = chain;
    const stored = this.#versions[version - 1];
    check(
      stored === textOf({ segments, ...(next === undefined ? {} : { next }) }),
      "chain",
      () => `${who} goes by version ${version} of the chain, which is ${stored}`,
    );
  }

  /**
   * Converts a log position to an index in `group`. The result is below 1 if the position is before the group's
   * segment.
   */
  toGroup(group: number, position: number): number {
    const segment = this.#segments.find((each) => each.group === group);
    return segment === undefined ? 0 : indexIn(segment, position);
  }

  toLog(group: number, index: number): number {
    const segment = this.#segments.find((each) => each.group === group);
    return segment === undefined ? 0 : (index === 0 ? segment.base : (segment.jumpsTo ?? segment.base)) + index - 1;
  }

  segmentAt(position: number): TrackedSegment | undefined {
    return this.#segments.findLast(({ base, end }) => base <= position && (end === undefined || position < end));
  }

  /**
   * True if `position` is permanently committed, and also if it is in a segment that no group of this cluster stores.
   */
  isCommitted(position: number): boolean {
    const segment = this.segmentAt(position);
    if (segment === undefined) return false;
    if (segment.group === undefined) return true;
    const registry = this.#options.checkerOf(segment.group)?.registry;
    if (registry === undefined) return false;
    const index = indexIn(segment, position);
    return index <= registry.committedUpTo && (registry.sealedAt === undefined || index < registry.sealedAt);
  }

  /**
   * Returns the committed record at `position`, "unknown" if no checker follows its segment, or undefined if there
   * is none.
   */
  recordAt(position: number): Uint8Array | "unknown" | undefined {
    if (!this.isCommitted(position)) return undefined;
    const segment = this.segmentAt(position);
    if (segment === undefined || isLocal(segment)) return "unknown";
    if (segment.group === undefined) return this.#options.recordOnService(logOf(segment), indexIn(segment, position));
    const entry = this.#options.checkerOf(segment.group)?.registry.committedEntry(indexIn(segment, position));
    return entry?.kind === "record" ? entry.data : undefined;
  }

  /** Records and checks a version of the chain that the cluster has committed. */
  stored(version: number, value: Uint8Array): void {
    check(version === this.#versions.length + 1, "chain", () => `version ${version} after ${this.#versions.length}`);
    const chain = JSON.parse(new TextDecoder().decode(value)) as StoredChain;
    const before = this.#chain;
    this.#versions.push(textOf(chain));
    this.#chain = chain;
    if (before === undefined) this.#bootstrapped(chain);
    else if (chain.segments.length > before.segments.length) this.#extended(before, chain);
    else if (chain.segments.length < before.segments.length) this.#dropped(before, chain);
    // A node that deletes its replica stores the chain unchanged, so that no change based on an older version can
    // succeed.
    else if (textOf(before) !== textOf(chain)) this.#announced(before, chain);
  }

  #bootstrapped({ segments, next }: StoredChain): void {
    const [first] = segments;
    check(
      segments.length === 1 &&
        first !== undefined &&
        (this.#options.isSplit ? first.base > 2 ** 36 : first.base === 1) &&
        first.end === undefined &&
        next === undefined,
      "chain",
      () => `the log is bootstrapped with ${JSON.stringify(segments)}`,
    );
    this.#segments.push({ ...first, group: groupOf(first), end: undefined });
  }

  #announced(before: StoredChain, chain: StoredChain): void {
    check(
      before.next === undefined && chain.next !== undefined && isSame(before.segments, chain.segments),
      "chain",
      () => `${textOf(before)} became ${textOf(chain)}`,
    );
    const name = chain.next;
    check(
      !this.#segments.some(({ engine, parameters }) => engine === name.engine && parameters === name.parameters),
      "chain",
      () => `${JSON.stringify(name)} comes a second time`,
    );
  }

  #extended(before: StoredChain, chain: StoredChain): void {
    const { next } = before;
    const last = before.segments.at(-1);
    const end = chain.segments.at(-2)?.end;
    const open = chain.segments.at(-1);
    const kept = before.segments.length - 1;
    check(
      next !== undefined &&
        last !== undefined &&
        end !== undefined &&
        open !== undefined &&
        chain.next === undefined &&
        chain.segments.length === before.segments.length + 1 &&
        isSame(before.segments.slice(0, kept), chain.segments.slice(0, kept)) &&
        isSame(
          [
            { ...last, end },
            { base: end, ...next },
          ],
          chain.segments.slice(kept),
        ),
      "chain",
      () => `${textOf(before)} became ${textOf(chain)}`,
    );
    const sealed = this.#segments.at(-1);
    check(sealed !== undefined && end >= sealed.base, "chain", () => `a segment ends at ${end}, before it begins`);
    if (sealed.group !== undefined) this.#checkEnd(sealed.group, indexIn(sealed, end - 1) + 1);
    sealed.end = end;
    this.#segments.push({ ...open, group: groupOf(open), end: undefined });
  }

  /**
   * Checks that the group was sealed, and that its segment ends right after the last record committed before the seal.
   */
  #checkEnd(group: number, tail: number): void {
    const registry = this.#options.checkerOf(group)?.registry;
    const sealedAt = registry?.sealedAt;
    check(
      registry !== undefined && sealedAt !== undefined,
      "chain",
      () => `the segment of group ${group} ends, and nobody has sealed it`,
    );
    let last = sealedAt - 1;
    while (last > 0 && registry.committedEntry(last)?.kind !== "record") last--;
    check(
      tail === last + 1,
      "chain",
      () => `the segment of group ${group} ends before ${tail}; its last record below the seal stands at ${last}`,
    );
  }

  #dropped(before: StoredChain, chain: StoredChain): void {
    const count = before.segments.length - chain.segments.length;
    check(
      isSame(before.segments.slice(count), chain.segments) &&
        JSON.stringify(before.next) === JSON.stringify(chain.next),
      "chain",
      () => `${textOf(before)} became ${textOf(chain)}`,
    );
    for (const { base, end, ...name } of before.segments.slice(0, count)) {
      check(end !== undefined, "chain", () => `the open segment at ${base} is dropped`);
      // An empty segment can always be dropped: other segments stored the records below it.
      if (end === base || this.#options.isOnPresentMembers(end - 1)) continue;
      const configuration = this.#options.checkerOf(groupOf(name) ?? metadataGroup)?.configuration;
      for (const voters of [configuration?.voters ?? [], configuration?.outgoing ?? []]) {
        const holders = voters.filter((voter) => this.#options.stateUpTo(voter) >= end - 1);
        check(
          voters.length === 0 || holders.length > voters.length / 2,
          "trimmed-too-far",
          () => `the segment up to ${end} is dropped; of ${voters.join()} only ${holders.join()} have the state`,
        );
      }
    }
  }
}

/** Converts a position of the log to an index in a segment. The result is below 1 before the segment. */
export function indexIn({ base, jumpsTo = base }: TrackedSegment, position: number): number {
  return position < base ? position - base + 1 : Math.max(0, position - jumpsTo + 1);
}

/** Engines whose parameters name a group of the cluster. */
const groupEngines: readonly string[] = ["raft", "multi-paxos"];

function groupOf({ engine, parameters }: StoredName): number | undefined {
  return groupEngines.includes(engine) ? (JSON.parse(parameters) as { group: number }).group : undefined;
}

function isLocal({ engine }: StoredName): boolean {
  return engine === "local";
}

/** Returns the name of a segment's log on the external service. */
export function logOf({ parameters }: StoredName): string {
  return (JSON.parse(parameters) as { log: string }).log;
}

/** Returns a canonical text of a chain, independent of the order of its fields. */
function textOf({ segments, next }: StoredChain): string {
  return JSON.stringify({
    segments: segments.map(({ base, jumpsTo, engine, parameters, end }) => ({
      base,
      jumpsTo,
      engine,
      parameters,
      end,
    })),
    next: next === undefined ? undefined : { engine: next.engine, parameters: next.parameters },
  });
}

function isSame(left: StoredChain["segments"], right: StoredChain["segments"]): boolean {
  return textOf({ segments: left }) === textOf({ segments: right });
}
