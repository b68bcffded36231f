/**
 * Recovers the log from the answers of a quorum. For each slot the candidate proposes the value accepted in the highest
 * ballot. For a slot without a reported value, below one that has a value, it proposes a no-op (P2c).
 */
import type { Entry, EntryContent } from "../contract.ts";
import { higher, moved } from "../entries.ts";
import type { LogIndex } from "../quantities.ts";
import type { AcceptedBallot } from "./messages.ts";
import type { Candidate } from "./role.ts";
import type { PaxosState } from "./state.ts";

/**
 * Learns what other members know to be chosen, and proposes everything above it again. Returns the last such slot; the
 * leader is free to choose values after it.
 */
export function recover(state: PaxosState, role: Candidate): LogIndex {
  const { log } = state;
  const { chosen, values, last: reportedLast } = gather(state, role);
  learnChosen(state, chosen, values);
  // Entries after a chosen seal are void, and nothing will be proposed.
  const last = log.sealedAt ?? reportedLast;
  const ballot = state.promised;
  state.acceptIn(ballot, moved(last, 1));
  const entries: Entry[] = [];
  for (let index = moved(log.committed, 1); index <= last; index = moved(index, 1)) {
    entries.push({ index, term: ballot, ...contentFor(values.get(index)) });
  }
  if (entries.length > 0) state.write(entries);
  return last;
}

interface Recovered {
  /** Every slot up to this one is chosen. */
  readonly chosen: LogIndex;
  /** By slot, from the chosen prefix up to `last`: the value of the highest ballot, including this member's own. */
  readonly values: ReadonlyMap<LogIndex, Entry>;
  readonly last: LogIndex;
}

function gather(state: PaxosState, role: Candidate): Recovered {
  const { log } = state;
  const ignoresOthers = state.failpoint === "own-value-although-one-was-reported";
  const values = new Map<LogIndex, Entry>();
  let chosen = log.committed;
  let accepted: AcceptedBallot = state.accepted;
  for (const answer of role.answers.values()) {
    // Ignore an incomplete answer: its missing part could override a value of a lower ballot.
    if (!answer.isComplete || ignoresOthers) continue;
    for (const entry of answer.entries) report(state, values, entry);
    chosen = higher(chosen, answer.chosen);
    if (answer.accepted.ballot > accepted.ballot) accepted = answer.accepted;
  }
  for (let index = moved(log.committed, 1); index <= log.last; index = moved(index, 1)) {
    const own = log.entry(index);
    if (own !== undefined) report(state, values, own);
  }
  let last = chosen;
  for (const [index, { term }] of values) {
    // The order rule: the leader of the highest ballot found nothing in this slot, so no value of a lower ballot can
    // have been chosen there.
    if (index > chosen && index >= accepted.freeFrom && term < accepted.ballot) values.delete(index);
    else last = higher(last, index);
  }
  return { chosen, values, last };
}

/** P2c: keeps, for each slot, the value accepted in the highest ballot. */
function report(state: PaxosState, values: Map<LogIndex, Entry>, entry: Entry): void {
  if (entry.index <= state.log.committed) return;
  const before = values.get(entry.index);
  if (before === undefined || entry.term > before.term) values.set(entry.index, entry);
}

/** Returns the content that the leader of a new ballot proposes for a slot. */
function contentFor(reported: Entry | undefined): EntryContent {
  if (reported === undefined) return { kind: "noop" };
  return reported.kind === "record" ? { kind: "record", data: reported.data } : { kind: reported.kind as "seal" };
}

function learnChosen(state: PaxosState, chosen: LogIndex, values: ReadonlyMap<LogIndex, Entry>): void {
  const { log } = state;
  const learned: Entry[] = [];
  for (let index = moved(log.committed, 1); index <= chosen; index = moved(index, 1)) {
    const value = values.get(index);
    const own = log.entry(index);
    if (value !== undefined && (own === undefined || own.term < value.term)) learned.push(value);
  }
  if (learned.length > 0) state.write(learned);
  let known = log.committed;
  while (known < chosen && log.entry(moved(known, 1)) !== undefined) known = moved(known, 1);
  state.commitTo(known);
}
