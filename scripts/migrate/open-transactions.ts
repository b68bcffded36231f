/** Ends the cross-shard transactions that were open when an old cluster stopped, as its next start would have. */
import type { OutcomeValue } from "@quipu/state";
import { array, failure } from "@quipu/tables/common/outcome";
import type { OldBuild } from "./builds.ts";
import type { OldBranch, OldOnce, OldState, OldTransactionId, PlacedOutcome } from "./old-types.ts";
import { piecesMark } from "./replies.ts";

interface Open {
  readonly transaction: OldTransactionId;
  readonly branches: { readonly state: OldState; readonly branch: OldBranch }[];
  readonly outcomes: PlacedOutcome[];
  /** Set if a shard knows that it is committed. */
  decidedAtMs?: number;
  /** Its idempotency key, and the shard that has yet to store the reply. */
  reply?: { readonly state: OldState; readonly once: OldOnce };
}

export function transactionName({ node, incarnation, number, primarySlot, anchorSlot }: OldTransactionId): string {
  return `${primarySlot ?? anchorSlot} ${node} ${incarnation} ${number}`;
}

export function endOpenTransactions({ commit: build, code }: OldBuild, states: readonly OldState[]): void {
  for (const open of openIn(states)) {
    const { transaction, branches, outcomes, decidedAtMs = 0, reply } = open;
    const commit = open.decidedAtMs !== undefined || isPreCommitted(open);
    for (const { state, branch } of branches) {
      state.budget?.begin();
      const step = { type: "finish", transaction, commit, decidedAtMs, deadlineMs: branch.head.deadlineMs };
      outcomes.push(...(code.applyFinish(state, step).outcomes ?? []));
      state.holds?.moveClosed?.();
    }
    if (!commit || reply === undefined) continue;
    const items: OutcomeValue[] = [];
    for (const { place, outcome } of outcomes) items[place] = outcome;
    const whole = array(build === "f026acd" ? items : [piecesMark, ...items]);
    const isWhole = Object.keys(items).length === items.length;
    code.storeReply(reply.state, transaction, reply.once, isWhole ? whole : failure("INDOUBT"));
  }
}

function openIn(states: readonly OldState[]): Iterable<Open> {
  const all = new Map<string, Open>();
  const note = (state: OldState, transaction: OldTransactionId, once: OldOnce | null): Open => {
    const open: Open = all.get(transactionName(transaction)) ?? { transaction, branches: [], outcomes: [] };
    all.set(transactionName(transaction), open);
    if (once !== null) open.reply ??= { state, once };
    return open;
  };
  for (const state of states) {
    for (const { transaction, once, decidedAtMs, outcomes } of state.decisions.commitments.values()) {
      const open = note(state, transaction, once);
      open.decidedAtMs = decidedAtMs;
      open.outcomes.push(...outcomes);
    }
    for (const branch of (state.branches ?? state.parts)?.all() ?? []) {
      const open = note(state, branch.transaction, branch.head.once);
      open.branches.push({ state, branch });
      if (branch.state === "committed") open.decidedAtMs = branch.decidedAtMs;
    }
  }
  return all.values();
}

/** In three-phase commit, the proposal of the highest attempt counts, unless a participant has already aborted. */
function isPreCommitted({ branches }: Open): boolean {
  if (branches.some(({ branch }) => branch.state === "aborted" || branch.head.participants.length > branches.length))
    return false;
  const proposals = branches.flatMap(({ branch }) => branch.accepted ?? []);
  return proposals.toSorted((left, right) => left.attempt - right.attempt).at(-1)?.commit === true;
}
