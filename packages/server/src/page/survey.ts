/** Looks at the counters and holds of a node for its page: a little at a time, and only while somebody looks. */
import { type Clock, int64Format } from "@quipu/core";
import type { BusyCounter, CountersSection, HoldsSection, OpenHold, ScarceCounter } from "@quipu/page";
import { keySlot } from "@quipu/routing";
import { type BusyKey, type RequestHandler, machinesOf, summariesOf, type WatchedShards } from "@quipu/shard";
import { LeastLeftSearch, type LeftOfCounter, type OldHold, OldestHoldsSearch } from "@quipu/state";
import { listedHold } from "../api/listed-hold.ts";
import { integerText } from "../common/outcome-values.ts";
import type { User } from "../users/rights.ts";
import { SearchRound } from "./search-round.ts";

/** Rows that people read. */
const rowsMax = 12;
/** More than are shown, because some names have no address over HTTP. */
const foundMax = 100;
/** For people who look for the holds of one owner. */
const holdsMax = 200;
/** How long all searches together may take each time. The next time they go on. */
const lookMsMax = 4;
/** Open pages ask every second. What nobody has asked for in this time is old, and is forgotten. */
const wantedMsMax = 10_000;

export interface SurveyOptions {
  readonly handler: RequestHandler;
  readonly watched: () => WatchedShards | undefined;
  readonly clock: Pick<Clock, "monotonicMs">;
}

type Rounds<Search extends LeastLeftSearch | OldestHoldsSearch> = Map<string, SearchRound<Search>>;

export class Survey {
  readonly #options: SurveyOptions;
  /** By what their readers may see: otherwise the counters of others would take all places. Not more than the cluster has users. */
  readonly #scarce: Rounds<LeastLeftSearch> = new Map();
  /** As for counters. */
  readonly #holds: Rounds<OldestHoldsSearch> = new Map();

  constructor(options: SurveyOptions) {
    this.#options = options;
  }

  /** Goes on with what is wanted. */
  look(): void {
    const { clock } = this.#options;
    const nowMs = clock.monotonicMs();
    for (const rounds of [this.#scarce, this.#holds]) {
      for (const [kind, { wantedAtMs }] of rounds) if (nowMs - wantedAtMs > wantedMsMax) rounds.delete(kind);
    }
    const all = [...this.#scarce.values(), ...this.#holds.values()];
    for (const round of all.toSorted((left, right) => left.lookedAtMs - right.lookedAtMs)) {
      if (clock.monotonicMs() >= nowMs + lookMsMax) return;
      round.look(nowMs + lookMsMax);
    }
  }

  /** The last complete search. Undefined: the first one is in progress. */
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
      // Most nodes have so few counters that this is all.
      round.look(nowMs + lookMsMax);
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
    // Other nodes may have shards without a replica here.
    const hasAllShards = machinesOf(handler).length === summaries.length;
    return { open, oldest: wholeHolds(search.found), isWhole: hasAllShards && search.found.length < holdsMax };
  }
}

const mayReadAll = (user: User): boolean => user.mayRead(new Uint8Array(0));

/** A hold with counters on several shards comes in parts. Its own shard knows best when it ends, which may be later than the others know. */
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

const decoder = new TextDecoder("utf-8", { fatal: true });

/** Undefined: the key has no address over HTTP. */
function textOf(key: Uint8Array): string | undefined {
  try {
    return decoder.decode(key);
  } catch {
    return undefined;
  }
}

function scarceCounter({ database, key, value, left, end }: LeftOfCounter): readonly ScarceCounter[] {
  const text = textOf(key);
  return text === undefined ? [] : [{ database, key: text, value: int64Format(value), left: int64Format(left), end }];
}

/** Nothing for names of other things, such as holds, and for counters that are gone. */
function busyCounter(watched: WatchedShards, { database, key, share }: BusyKey): readonly BusyCounter[] {
  const text = textOf(key);
  const machine = watched.machineOf(watched.map.shardOf(keySlot(key)));
  const description = machine?.read({ type: "describe", database, key });
  if (text === undefined || description?.type !== "array") return [];
  return [{ database, key: text, value: integerText(description.items[0]), share: Math.round(share * 1_000) / 1_000 }];
}
