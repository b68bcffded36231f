/**
 * Invalidates what clients may still know of the changes that the recovery of a shard or of a cluster has lost
 * (docs/design/shard-recovery.md#the-new-state).
 */
import type { SlotSet } from "@quipu/routing";
import type { RuleList } from "@quipu/tables/rules/rule";
import { RuleSet } from "@quipu/tables/rules/rule-set";
import type { State } from "@quipu/tables/state";
import type { CounterMachine } from "../machine/machine.ts";
import { counterName, onlyUpCounters, skipAhead } from "./only-up.ts";
import { RestoreWriter } from "./restore-writer.ts";
import type { Skip } from "./skip.ts";

/** Entries in one slice: about a millisecond. */
const sliceEntries = 5_000;

/** The writer of a recovery's own records. No node has this number. */
const writerNode = 0;

export function recoveryWriter(machine: CounterMachine): RestoreWriter {
  return new RestoreWriter(machine, writerNode, machine.logTimeMs);
}

export interface Jumps {
  /** A position above all that the lost changes can have had. */
  readonly jumpsTo: number;
  readonly skip: Skip;
  /** True if no earlier version has to run the state. It then gets the feature level that floors need. */
  readonly mayRaiseLevel?: boolean | undefined;
  /** The current time in ms since the Unix epoch. Counters jump in its window, and fencing tokens by its amount. */
  readonly nowMs: number;
  /** The newest rules of any shard. The copy may end before it has adopted them. */
  readonly rules?: RuleList | undefined;
}

/**
 * Moves the state above all that the lost changes may have given out: positions, versions, tokens and numbers. It also ends
 * sessions and locks. Yields after each slice of the work.
 */
export function* jumpOverLostChanges(
  machine: CounterMachine,
  slots: SlotSet,
  { jumpsTo, skip, mayRaiseLevel, nowMs, rules }: Jumps,
): Generator<void, void> {
  const writer = recoveryWriter(machine);
  for (; machine.hasBacklog; yield) machine.workOffBacklog(sliceEntries);
  writer.jumpTo(jumpsTo);
  // A frozen source lacks no change, and its target may be copying it.
  if (machine.isFrozen) return;
  for (const invalidation = new Invalidation(); machine.search(invalidation);) yield;
  machine.forgetLocks(0, nowMs);
  // `nowMs` may be wrong, and must not end an idempotency key or a hold.
  const onLeap = (byMs: number): void => machine.postponeEnds(byMs);
  const newer = rules !== undefined && rules.version > machine.rules.list.version ? new RuleSet(rules) : undefined;
  const counters = newer === undefined ? [] : [...onlyUpCounters(machine, nowMs, newer)];
  const given = new Map(counters.map((counter) => [counterName(counter), counter]));
  const prefixes = newer?.list.rules.filter(({ database, prefix }) => newer.ruleFor(database, prefix).onlyUp) ?? [];
  skipAhead(machine, writer, skip, {
    given,
    laterRules: { prefixes, floors: [] },
    mayRaiseLevel,
    slots,
    nowMs,
    onLeap,
  });
  // A floor counts only under its rule, and clients may come before a node has brought the rules.
  if (newer?.hasOnlyUp === true) writer.write([{ type: "adoptRules", database: null, list: newer.list }]);
}

/**
 * Ends all sessions, and gives every key the state's position as its version, whether it exists or not. So no version
 * goes back, and a client that has seen a lost change finds the key changed. Pass it to {@link MachineView.search}.
 */
class Invalidation {
  #id = 0;

  /** Does the next slice. Returns false after the last one. */
  scan(state: State): boolean {
    const { counters, sessions, lsn } = state;
    const end = Math.min(this.#id + sliceEntries, counters.idLimit);
    for (; this.#id < end; this.#id++) if (state.owns(this.#id)) counters.setVersion(this.#id, lsn, 0);
    if (this.#id < counters.idLimit) return true;
    counters.removals.addAll(lsn, 0);
    sessions.revokeAll();
    return false;
  }
}
