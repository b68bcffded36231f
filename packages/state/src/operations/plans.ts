/** The operations of plans (docs/design/plans.md). `plans/` has their work. Each `key` is the name of a customer. */
import { resultItems, stringOfBytes } from "@quipu/core";
import { bytesOrNull, keyFields } from "@quipu/tables/common/codec-fields";
import { version2Level } from "@quipu/tables/common/feature-level";
import { planDatabaseOf } from "@quipu/tables/common/field-name";
import { array, bytes, failure, integer, nil, ok, one, type OutcomeValue, zero } from "@quipu/tables/common/outcome";
import { holdOpen } from "@quipu/tables/holds/hold";
import { attributesCodec, planHoldName, planHoldOf } from "@quipu/tables/holds/pass";
import { planNumber } from "@quipu/tables/rules/plans";
import { removeExpiredKey } from "../access/overdue.ts";
import { type Account, lacksPlan, withAccount } from "../plans/account.ts";
import { admit as applyAdmit } from "../plans/admit.ts";
import { gaugesOfPlan } from "../plans/gauge.ts";
import { report as applyReport } from "../plans/report.ts";
import { admitFields, planFailure, refusalOfAttributes, reportFields } from "../plans/request.ts";
import {
  followFields,
  followPass as applyFollow,
  partNameOf,
  takeTicket as applyTicket,
  ticketFields,
} from "../plans/shared.ts";
import { limitItems } from "../plans/verdict.ts";
import { changeSteps, entriesOf } from "./customer-keys.ts";
import { define, oneKey, type OperationOf } from "./kind.ts";

/** They find the customer's keys in its plan, and check for each whether the time is in doubt. */
const ofAccount = { level: version2Level, on: "anything", keys: oneKey, covers: "customer" } as const;
const changesAccount = { ...ofAccount, isFinal: true, growsOnly: () => true } as const;

/** Q.ADMIT: the result `decision` of `resultFields`, or an outcome that `needsShared` | error. */
const admit = define("admit", admitFields).writes({
  ...changesAccount,
  opcode: 104,
  apply: (state, operation) => withAccount(state, operation, {}, (account) => applyAdmit(account, operation)),
});

/** Q.REPORT: as Q.ADMIT. Its verdict is on the growth alone. */
const report = define("report", reportFields).writes({
  ...changesAccount,
  opcode: 105,
  apply(state, operation) {
    const { database, key, id, step } = operation;
    const outcome = withAccount(state, operation, {}, (account) => applyReport(account, operation));
    if (step !== "lapse" || outcome.type !== "error" || outcome.code !== "NOT_FOUND") return outcome;
    // The plans are gone, and with them all that a lease could be charged on.
    state.holds.drop(database, planHoldName("pass", key, id));
    return ok;
  },
});

/** Holds the amounts of a decision on the shared limits. Nodes send it, not clients. */
const takeTicket = define("takeTicket", ticketFields).writes({
  ...changesAccount,
  opcode: 106,
  apply: (state, operation) =>
    withAccount(state, operation, { mayBeShared: true }, (account) => applyTicket(account, operation)),
});

/** Books on the shared limits what a pass has. Nodes send it, not clients. */
const followPass = define("followPass", followFields).writes({ ...changesAccount, opcode: 107, apply: applyFollow });

/** Reads a pass for its ticket or part: array [log time, the encoded pass | nil, its end]. `key` is the name of the pass. */
const passHead = define("passHead", keyFields).reads({
  opcode: 108,
  level: version2Level,
  on: "anything",
  keys: oneKey,
  evaluate({ holds, logTimeMs, failpoint }, { database, key }) {
    const isFindable = planHoldOf(key) === "pass" && failpoint !== "lost-follow-not-recovered";
    const found = isFindable ? holds.lookUp(database, key) : undefined;
    const pass = found?.state === holdOpen ? found.content().pass : found?.receipt;
    const endMs = found?.state === holdOpen ? holds.dueAtMs(found.id) : 0;
    return array([integer(logTimeMs), pass === undefined ? nil : bytes(pass.slice()), integer(endMs)]);
  },
});

/** Q.PLAN: the plan that the customer had, or nil | error. Its usage stays, because all plans name their counters alike. */
const setPlan = define("setPlan", {
  ...keyFields,
  /** Null for the default plan. */
  plan: bytesOrNull,
}).writes({
  ...changesAccount,
  opcode: 109,
  stepsMax: Infinity,
  dependsOnTime: () => true,
  apply: (state, operation) => withAccount(state, operation, {}, (account) => changePlan(account, operation.plan)),
});

function changePlan(account: Account, name: Uint8Array | null): OutcomeValue {
  const { state, database, key, book, plan: before } = account;
  const { counters, lsn, index } = state;
  const text = name && stringOfBytes(name.subarray(0, 64));
  const plan = text === null ? book.defaultPlan : book.plans.get(planNumber(text));
  if (name !== null && (plan?.name !== text || (plan.isRetired && plan !== before)))
    return planFailure("NOT_FOUND", "unknownPlan", name);
  const entry = counters.find(planDatabaseOf(database), key);
  if (text !== null && state.refusalOfStoring(entry, database, key.length, 0) !== null) return failure("OVERLOADED");
  // A window that has ended must close with the limit that it had.
  const ids = state.hasOverdue ? entriesOf(state, key, database) : [];
  state.budget.spend(ids.length * changeSteps);
  for (const each of ids.map((id) => counters.key(id))) removeExpiredKey(state, database, each);
  if (text !== null) counters.write(counters.ensure(planDatabaseOf(database), key), planNumber(text), lsn, index);
  else if (entry >= 0) counters.remove(entry, lsn, index);
  return before?.nameOutcome ?? nil;
}

/** Q.LIMITS: the result `limits` of `resultFields` | error. */
const limits = define("limits", { ...keyFields, attributes: attributesCodec }).reads({
  ...ofAccount,
  opcode: 111,
  dependsOnTime: () => true,
  evaluate: (state, operation, _, nowMs) =>
    withAccount(state, operation, { readAtMs: Math.max(state.logTimeMs, nowMs()), mayBeShared: true }, (account) => {
      const { database, book, key, plan } = account;
      if (plan === undefined) return lacksPlan(account);
      const invalid = refusalOfAttributes(operation.attributes);
      if (invalid !== undefined) return invalid;
      const rows = gaugesOfPlan(account, operation.attributes).map((gauge) => {
        const refused = account.read(account.keyOf(gauge.limit.heads.refused));
        return array([...limitItems(account, gauge), integer(refused.value)]);
      });
      const isOwnPlan =
        state.counters.plans.numberOf(database, book, key, book.prefix.length, key.length) === undefined ? zero : one;
      return account.problem ?? array([...resultItems("limits", { plan: plan.nameOutcome, isOwnPlan }), ...rows]);
    }),
});

/** True for the commands by which clients decide. */
export function isDecision(command: { readonly type: string }): command is OperationOf<typeof admit | typeof report> {
  return command.type === "admit" || command.type === "report";
}

type WithPass = OperationOf<typeof admit | typeof report | typeof followPass>;

/** Returns the name of the pass or the part that an operation looks up, if any. */
export function passNameOf(operation: WithPass): Uint8Array | undefined {
  if (operation.type === "followPass") return partNameOf(operation);
  return operation.id === null ? undefined : planHoldName("pass", operation.key, operation.id);
}

export const planKinds = [admit, report, takeTicket, followPass, passHead, setPlan, limits];
