/**
 * Checks that operations and the steps of transactions touch only what they have claimed
 * (docs/design/transactions.md#claims). Pass `claimChecker` to a machine as its option `checker`; a wrong access then
 * fails like a bug.
 *
 * It sees each lookup of a key or a lock, and each change of a key or a hold. It replaces methods of the tables, so that
 * other machines pay nothing for it.
 */
import { invariant } from "@quipu/core";
import { clientDatabaseOf, clientKeyOf, hashNameOf, isLeftoverDatabase } from "@quipu/tables/common/field-name";
import { type KeyName, keyText } from "@quipu/tables/common/keys";
import { keyOfReceipt } from "@quipu/tables/holds/receipt";
import type { AccessChecker, State } from "@quipu/tables/state";
import { eachImpliedKey, eachKey, isOnCustomer, isRead, namesNoKey, type Operation } from "../operations/operations.ts";
import { isStep, type TransactionStep } from "../record/step-commands.ts";
import { needsOfWork } from "../transactions/needs.ts";
import { textOf } from "./text.ts";

interface Claims {
  readonly of: string;
  /** By {@link keyText}: true if the key may be changed. The claim on a key covers its fields and its rule. */
  readonly keys: Map<string, boolean>;
}

export function claimChecker(state: State): AccessChecker {
  return new ClaimChecker(state);
}

class ClaimChecker implements AccessChecker {
  readonly #state: State;
  /** The claims of a step, of its operation, and of the command that this calls if it is a script. All must allow an access. */
  #open: Claims[] = [];
  /** True while grants end that were overdue. {@link State.hasOverdue} is false before the last of them has its receipt. */
  #areGrantsOverdue = false;

  constructor(state: State) {
    this.#state = state;
    const { counters, holds, locks } = state;
    for (const method of ["find", "lookup"] as const) {
      const find = counters[method].bind(counters) as typeof counters.lookup;
      counters[method] = (database: number, bytes: Uint8Array, start?: number, end?: number, hash?: number) => {
        if (this.#open.length > 0 && !isLeftoverDatabase(database))
          this.#check("reads", { database: clientDatabaseOf(database), key: clientKeyOf(database, bytes, start, end) });
        return find(database, bytes, start ?? 0, end ?? bytes.length, hash);
      };
    }
    const findLock = locks.find.bind(locks);
    locks.find = (name) => {
      this.#check("reads", name);
      return findLock(name);
    };
    counters.tracker.listen((id) => this.#counterChanges(id));
    holds.tracker.listen((id) => this.#holdChanges(id));
    this.#exemptBookkeepingOfHolds();
    const applyEnds = counters.grants.applyEnds.bind(counters.grants);
    counters.grants.applyEnds = (...given) => {
      this.#areGrantsOverdue = state.hasOverdue;
      applyEnds(...given);
      this.#areGrantsOverdue = false;
    };
  }

  /**
   * A hold expires whoever has claimed its counters, and its counters know when that will be. A rollback and a finish
   * only put back a hold as the trial run has found or left it.
   */
  #exemptBookkeepingOfHolds(): void {
    const { holds } = this.#state;
    const exempt =
      <Given extends unknown[], Result>(method: (...given: Given) => Result) =>
      (...given: Given): Result =>
        this.#with([], () => method.apply(holds, given));
    const end = exempt(holds.end.bind(holds));
    holds.end = (id, context) => {
      const isInTrial = holds.tracker.isRecording && ["prepare", "amend"].includes(this.#open[0]?.of ?? "");
      const wasOpen = holds.isOpen(id);
      end(id, context);
      invariant(!isInTrial || holds.isOpen(id) === wasOpen, "a hold expires in the trial run of a transaction");
    };
    holds.extend = exempt(holds.extend.bind(holds));
    holds.grantStepsOf = exempt(holds.grantStepsOf.bind(holds));
    holds.dropEntry = exempt(holds.dropEntry.bind(holds));
    holds.putImage = exempt(holds.putImage.bind(holds));
  }

  during<Work extends { readonly type: string }, Result>(
    work: Work,
    apply: (state: State, work: Work) => Result,
  ): Result {
    const keysOf = (given: { readonly type: string }): Claims["keys"] | undefined =>
      isStep(given) ? this.#keysOfStep(given) : this.#keysOfOperation(given as Operation);
    const keys = this.#with([], () => keysOf(work));
    const open = keys === undefined ? [] : [...this.#open, { of: work.type, keys }];
    return this.#with(open, () => apply(this.#state, work));
  }

  #with<Result>(open: Claims[], apply: () => Result): Result {
    const before = this.#open;
    this.#open = open;
    try {
      return apply();
    } finally {
      this.#open = before;
    }
  }

  /** Undefined if the operation may touch anything. */
  #keysOfOperation(operation: Operation): Claims["keys"] | undefined {
    // The first is the expiry of a hold over shards. The others look for intents themselves.
    if (operation.type === "followPrimary" || isOnCustomer(operation)) return undefined;
    const keys: Claims["keys"] = new Map();
    if (namesNoKey(operation)) return keys;
    const claim = (database: number, key: Uint8Array): void =>
      void keys.set(textOfName({ database, key }), !isRead(operation));
    eachImpliedKey(this.#state, operation, claim);
    return eachKey(operation, claim) ? keys : undefined;
  }

  #keysOfStep(step: TransactionStep): Claims["keys"] {
    const branch = "transaction" in step ? this.#state.branches.get(step.transaction) : undefined;
    const reserved = branch?.slots.flatMap(({ reservations }) => reservations) ?? [];
    const needed = "work" in step ? (needsOfWork(step.work) ?? []) : [];
    return new Map([...reserved, ...needed].map((each) => [textOfName(each), each.mode !== "read"]));
  }

  #counterChanges(id: number): void {
    if (this.#open.length === 0) return;
    const { counters } = this.#state;
    const database = counters.database(id);
    // Nobody can see the fields of a deleted hash, and whoever meets one removes it.
    if (isLeftoverDatabase(database) || (counters.hasContent(id) && counters.fields.isLeft(id))) return;
    if (counters.departed?.has(id) === true) return;
    // Before a journal is opened, a key that is only read may expire, or get its window.
    const isByStep = isStep({ type: this.#open.at(-1)?.of ?? "" });
    const mayBeByTime = !counters.tracker.isRecording && (this.#state.hasOverdue || isByStep);
    this.#check(mayBeByTime ? "reads" : "changes", { database, key: counters.key(id) });
  }

  #holdChanges(id: number): void {
    if (this.#open.length === 0) return;
    const { holds } = this.#state;
    const [database, name] = [holds.database(id), holds.name(id)];
    const counter = keyOfReceipt(name);
    // A grant may end by time, also of a counter that is only read.
    const hasOverdue = this.#state.hasOverdue || this.#areGrantsOverdue;
    const mayBeByTime = counter !== undefined && !holds.tracker.isRecording && hasOverdue;
    this.#check(mayBeByTime ? "reads" : "changes", { database, key: counter ?? name });
  }

  #check(access: "reads" | "changes", name: KeyName): void {
    for (const { of, keys } of this.#open) {
      const mayChange = keys.get(textOfName(name));
      if (mayChange === true || (mayChange === false && access === "reads")) continue;
      invariant(false, `${of} ${access} ${textOf(name.key.subarray(0, 100))}, which it has not claimed for that`);
    }
  }
}

function textOfName(name: KeyName): string {
  const { database, key } = hashNameOf(name);
  return keyText(database, key);
}
