/** Searches the counters and holds of a node for its web page, in short slices and only while a page is open. */
import { type Clock, int64Format } from "@quipu/core";
import type { BusyCounter, CountersSection, HoldsSection, OpenHold, ScarceCounter } from "@quipu/page";
import { keySlot } from "@quipu/routing";
import { type BusyKey, machinesOf, type RequestHandler, summariesOf, type WatchedShards } from "@quipu/shard";
import { LeastLeftSearch, type LeftOfCounter, OldestHoldsSearch, type OldHold } from "@quipu/state";
import { exactText, fieldsOf, integerText, listedHold } from "../common/outcome-values.ts";
import type { User } from "../users/rights.ts";
import { SearchRound } from "./search-round.ts";

/** The number of rows that a list shows. */
const rowsMax = 12;
/** The number of counters to find. It is more than are shown, because some keys cannot be named over HTTP. */
const foundMax = 100;
/** The number of holds to find. It is high so that users can look for the holds of one owner. */
const holdsMax = 200;
/** The time limit of one slice for all searches together. The next slice continues where they stopped. */
const sliceMsMax = 4;
/** A search that nobody has asked for in this time is dropped. Open pages ask every second. */
const wantedMsMax = 10_000;

export interface SurveyOptions {
  readonly handler: RequestHandler;
  readonly watched: () => WatchedShards | undefined;
  readonly clock: Pick<Clock, "monotonicMs">;
}

type Rounds<Search extends LeastLeftSearch | OldestHoldsSearch> = Map<string, SearchRound<Search>>;

export class Survey {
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
    const busiest = (watched?.busiestKeys?.(foundMax) ?? []).filter(({ key }) => mayRead(key));
    return {
      busiest: busiest.flatMap((each) => (watched === undefined ? [] : busyCounter(watched, each))).slice(0, rowsMax),
      scarce: found === undefined ? null : rows(found.scarce),
      empty: rows(found?.empty ?? []),
      emptyCount: found?.emptyCount ?? 0,
    };
  }

  holds(user: User): HoldsSection {
    const { handler } = this.#options;
    const summaries = summariesOf(handler);
    const open = summaries.reduce((sum, { statistics }) => sum + statistics.openHolds, 0);
    const isWanted = (key: Uint8Array): boolean => user.mayRead(key);
    const search = mayReadAll(user)
      ? this.#find(this.#holds, "", () => new OldestHoldsSearch(holdsMax))
      : this.#find(this.#holds, JSON.stringify(user.readable), () => new OldestHoldsSearch(holdsMax, isWanted));
    if (search === undefined) return { open, oldest: [], isWhole: false };
    // Some shards may have no replica on this node.
    const hasAllShards = machinesOf(handler).length === summaries.length;
    return { open, oldest: wholeHolds(search.found), isWhole: hasAllShards && search.found.length < holdsMax };
  }
}

const mayReadAll = (user: User): boolean => user.mayRead(new Uint8Array(0));

/**
 * Merges the parts of holds that span several shards. The latest end wins, since only the primary shard may know of an
 * extension.
 */
function wholeHolds(found: readonly OldHold[]): readonly OpenHold[] {
  const holds = new Map<string, OpenHold>();
  for (const { database, description } of found) {
    const hold = openHold(database, description);
    const name = `${database}:${hold.id}`;
    const known = holds.get(name);
    const endsAtMs = Math.max(hold.endsAtMs, known?.endsAtMs ?? 0);
    holds.set(name, known === undefined ? hold : { ...known, endsAtMs, amounts: [...known.amounts, ...hold.amounts] });
  }
  return [...holds.values()];
}

function openHold(database: number, item: OldHold["description"]): OpenHold {
  const { id, owner, openedAtMs, endsAtMs, amounts } = listedHold(item);
  return { database, id, owner, openedAtMs: Number(openedAtMs), endsAtMs: Number(endsAtMs), amounts };
}

function scarceCounter({ database, key, value, left, end }: LeftOfCounter): readonly ScarceCounter[] {
  const text = exactText(key);
  return text === undefined ? [] : [{ database, key: text, value: int64Format(value), left: int64Format(left), end }];
}

/**
 * Describes a busy counter. Returns an empty list for other names, such as those of holds, and for deleted counters.
 */
function busyCounter(watched: WatchedShards, { database, key, share }: BusyKey): readonly BusyCounter[] {
  const text = exactText(key);
  const machine = watched.machineOf(watched.map.shardOf(keySlot(key)));
  const description = machine?.read({ type: "describe", database, key });
  if (text === undefined || description?.type !== "array") return [];
  return [
    {
      database,
      key: text,
      value: integerText(fieldsOf("describe", description).value),
      share: Math.round(share * 1_000) / 1_000,
    },
  ];
}
