/**
 * Runs commands whose keys are on several shards (docs/design/transactions.md#commit), and answers as one state machine
 * would.
 *
 *   MSET a 1 b 2                   a is on shard 1 (the primary shard: lowest slot), b on shard 2
 *
 *   flat-transaction.ts            SET a 1 · SET b 2                 operations on one key each
 *   branches.ts                    branch of 1: SET a 1              branch of 2: SET b 2
 *
 *   commit-protocols.ts  time      log of shard 1                    log of shard 2
 *                          │                                         prepare   reserves b, votes yes
 *                          │       decide    sets a, commits
 *                          ▼                                         finish    sets b
 *   request.ts           reply     OK · OK  →  OK
 *   tidying.ts             ▼       complete                          forget
 *
 * `request.ts` makes attempts until one succeeds or is refused. The coordinator stores nothing that is needed later:
 * the logs of the shards have all of it, so if the coordinator dies, other nodes complete its transactions
 * (`recovery.ts`).
 */
import { type Clock, InternalError, NumberMap, QuipuError, type Random } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import {
  type CommitProtocol,
  fingerprintOf,
  firstKeyOf,
  keysForStep,
  type MachineLimits,
  namedKeys,
  type OnceCommand,
  type Operation,
  operationsOf,
  scopeOf,
  type TransactionCommand,
  type TransactionId,
  type TransactionOnce,
} from "@quipu/state";
import type { ControllerMonitor } from "../common/controller.ts";
import type { WriterIdentity } from "../replica/replica-options.ts";
import type { ShardSet } from "../requests/shard-set.ts";
import type { WriteGate } from "../requests/write-gate.ts";
import { slotsOf } from "./command-shares.ts";
import { Copier } from "./flat-transaction.ts";
import { HoldParts } from "./hold-parts.ts";
import { isHoldCommand } from "./hold-shares.ts";
import { type CoordinatorLimits, defaultCoordinatorLimits } from "./limits.ts";
import { completeAbandoned, findInProgress, type ListedTransaction, listInProgress, Recovery } from "./recovery.ts";
import { earlierReplyOr, isImpossible, Request, unknownReply } from "./request.ts";
import { mayShare, SharedTransactions, type Settle } from "./shared-transactions.ts";
import { SharedScripts } from "./script-shares.ts";
import { Steps } from "./steps.ts";
import { Tidying } from "./tidying.ts";

/** The interface of the coordinator that the router uses to run commands whose keys are on several shards. */
export interface TransactionRunner {
  /**
   * Runs a command. Calls `settle` once, after it has returned: with an error, or with the outcome that one state
   * machine with all the keys would give; refusals are outcomes of type "error". The command may have views of a
   * buffer, because it is copied before the call returns.
   *
   * The caller's later commands on the same keys have to wait for the answer. The primary shard reserves nothing before
   * the decision, so a later command could overtake this one.
   *
   * `user` is the sender of the command, for the logs. `slots` are those of its keys and of the counters of its holds,
   * if the caller knows them.
   */
  run(
    command: Operation | TransactionCommand | OnceCommand,
    settle: Settle,
    user?: string,
    slots?: readonly number[],
  ): void;
}

export interface CoordinatorOptions {
  readonly shards: ShardSet;
  readonly clock: Clock;
  readonly random: Random;
  /** The node and its present incarnation, which are part of transaction ids. */
  readonly identity: WriterIdentity;
  /** The default protocol, for transactions that do not choose one. */
  readonly protocol: CommitProtocol;
  /** Returns this node's rank among the nodes that recover the abandoned transactions of a shard: 0 for its leader. */
  readonly rankOf?: (shard: number) => number;
  readonly limits?: Partial<CoordinatorLimits>;
  /** Has the steps of the scripts that this node runs for several shards. */
  readonly gate?: Pick<WriteGate, "resources"> | undefined;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

export class Coordinator implements TransactionRunner {
  readonly #options: CoordinatorOptions;
  readonly #limits: CoordinatorLimits;
  readonly #steps: Steps;
  readonly #tidying: Tidying;
  readonly #scripts: SharedScripts;
  readonly #batches: SharedTransactions;
  readonly #recovery: Recovery;
  readonly #holdParts: HoldParts;
  /** The requests in progress, by number. All have the same timeout, so the lowest number expires first. */
  readonly #requests = new NumberMap<Request>();
  #lastRequest = 0;
  /** A lower bound for the numbers of the requests in progress. */
  #oldestRequest = 1;
  #bytes = 0;
  #lastNumber = 0;
  #cancelWatch: (() => void) | undefined;
  #closedBecause: QuipuError | undefined;

  constructor(options: CoordinatorOptions) {
    this.#options = options;
    this.#limits = { ...defaultCoordinatorLimits, ...options.limits };
    this.#steps = new Steps(options.shards, options.clock, this.#limits);
    this.#tidying = new Tidying(this.#steps, options.clock, this.#limits);
    const { clock, random, rankOf = () => 0 } = options;
    const machineLimits = (): MachineLimits | undefined => options.shards.handler(0).machine?.limits;
    this.#scripts = new SharedScripts(clock, random, machineLimits, () => options.gate?.resources.stepsMax);
    this.#batches = new SharedTransactions(clock, (command, settle, user) => this.#runAlone(command, settle, user));
    this.#recovery = new Recovery({ steps: this.#steps, clock, random, rankOf, monitor: options.monitor });
    this.#holdParts = new HoldParts({ steps: this.#steps, clock, random, rankOf, monitor: options.monitor });
  }

  run(...[command, settle, user, known]: Parameters<TransactionRunner["run"]>): void {
    if (command.type === "once" || !mayShare(command)) return this.#runAlone(command, settle, user);
    const operations = operationsOf(command);
    // A shard that does not answer must fail only the commands that need it.
    if (known === undefined && operations.some(isHoldCommand)) return this.#runAlone(command, settle, user);
    const slots = known ?? operations.flatMap(slotsOf);
    const shards = [...new Set(slots.map((slot) => this.#steps.shardOf(slot)))].sort((left, right) => left - right);
    this.#batches.add({ command: new Copier().copy(command), user, settle }, shards);
  }

  #runAlone(...[command, settle, user]: Parameters<TransactionRunner["run"]>): void {
    try {
      this.#begin(command, settle, user);
    } catch (error) {
      if (!(error instanceof QuipuError)) queueMicrotask(() => settle(new InternalError(error, "definite")));
      else if (command.type === "once" && isImpossible(error)) {
        this.#refuse(command, error, settle).catch((bug: unknown) => settle(new InternalError(bug, "unknown")));
      } else queueMicrotask(() => settle(error));
    }
  }

  async #refuse(command: OnceCommand, refusal: QuipuError, settle: Settle): Promise<void> {
    const { clock } = this.#options;
    const once = onceOf(command);
    const transaction = this.#nextId(keySlot(once.first.key));
    const untilMs = clock.monotonicMs() + this.#limits.requestMs;
    const known = await earlierReplyOr(this.#steps, once, transaction, refusal, untilMs);
    if (known instanceof QuipuError) settle(known);
    else settle(known.type === "replied" ? known.reply : unknownReply(refusal));
  }

  #begin(command: Operation | TransactionCommand | OnceCommand, settle: Settle, user: string | undefined): void {
    if (this.#closedBecause !== undefined) throw this.#closedBecause;
    if (this.#requests.size >= this.#limits.inFlightMax || this.#bytes >= this.#limits.inFlightBytesMax) {
      throw new QuipuError("OVERLOADED", "too many cross-shard transactions are in progress; nothing was changed");
    }
    const { clock, random, protocol } = this.#options;
    const inner = command.type === "once" ? command.command : command;
    const request = new Request({
      steps: this.#steps,
      tidying: this.#tidying,
      scripts: this.#scripts,
      clock,
      random,
      limits: this.#limits,
      protocol: (inner.type === "transaction" ? inner.protocol : undefined) ?? protocol,
      once: command.type === "once" ? onceOf(command) : null,
      command: command.type === "once" && command.describes === true ? withDescription(inner) : inner,
      user,
      nextId: this.#nextId,
      settle,
    });
    const index = ++this.#lastRequest;
    this.#requests.set(index, request);
    this.#bytes += request.bytes;
    this.#watch();
    void request.run().finally(() => {
      this.#requests.delete(index);
      this.#bytes -= request.bytes;
    });
  }

  readonly #nextId = (primarySlot: number): TransactionId => {
    const { node, incarnation } = this.#options.identity;
    return { primarySlot, node, incarnation, number: ++this.#lastNumber };
  };

  #oldest(): Request | undefined {
    for (; this.#oldestRequest <= this.#lastRequest; this.#oldestRequest++) {
      const request = this.#requests.get(this.#oldestRequest);
      if (request !== undefined) return request;
    }
    return undefined;
  }

  /** Sets a timer for the deadline of the oldest request only, because all requests have the same timeout. */
  #watch(): void {
    const oldest = this.#cancelWatch === undefined ? this.#oldest() : undefined;
    if (oldest === undefined) return;
    const { clock } = this.#options;
    this.#cancelWatch = clock.setTimer(Math.max(0, oldest.untilMs - clock.monotonicMs()), () => {
      this.#cancelWatch = undefined;
      const nowMs = clock.monotonicMs();
      for (let late = this.#oldest(); late !== undefined && late.untilMs <= nowMs; late = this.#oldest()) {
        late.giveUp();
        this.#requests.delete(this.#oldestRequest);
      }
      this.#watch();
    });
  }

  /** Number of transactions that wait for their answer or their last steps. */
  get inFlight(): number {
    return this.#requests.size;
  }

  /**
   * Stops, and fails all requests in progress: with INDOUBT if they may be committed. Other nodes complete the
   * transactions after their deadlines.
   */
  close(reason: QuipuError = new QuipuError("SHUTTING_DOWN", "the server is stopping")): void {
    if (this.#closedBecause !== undefined) return;
    this.#closedBecause = reason;
    this.#cancelWatch?.();
    for (const request of this.#requests.values()) request.giveUp();
    this.#tidying.flush();
    this.#steps.close();
    void this.#recovery.close();
    void this.#holdParts.close();
  }

  /** Lists the transactions of all coordinators that the replicas of this node know. */
  list(countMax: number): readonly ListedTransaction[] {
    return listInProgress(this.#steps, countMax);
  }

  /**
   * Ends a transaction without waiting for its deadline: commits it everywhere if it is decided, otherwise aborts it.
   * Rejects with NOT_FOUND if this node does not know it, and with NOQUORUM or OVERLOADED if the shards do not answer.
   */
  async resolve(id: string): Promise<void> {
    const found = findInProgress(this.#steps, id);
    if (found === undefined) throw new QuipuError("NOT_FOUND", `no transaction ${id} is in progress`);
    const { clock, random } = this.#options;
    const untilMs = clock.monotonicMs() + this.#limits.requestMs / 2;
    const isPreparedHere = found.state === "prepared";
    if (await completeAbandoned(found, { steps: this.#steps, clock, random, untilMs, isPreparedHere })) return;
    // Another node may have completed it meanwhile, so that no shard knows its decision any more.
    if (findInProgress(this.#steps, id) === undefined) return;
    const code = this.#steps.isLeaderless(found.participants) ? "NOQUORUM" : "OVERLOADED";
    throw new QuipuError(code, `shards of transaction ${id} are not responding; try again`);
  }
}

/**
 * Appends an operation that describes the command's first counter, as a single shard does after the command. A
 * described command has only one counter, so it can span shards only as a transaction with a lock.
 */
function withDescription(command: Operation | TransactionCommand): TransactionCommand {
  const name = firstKeyOf(command);
  if (command.type !== "transaction" || name === undefined) {
    throw new QuipuError("INVALID_ARGUMENT", "only a cross-shard transaction can describe its first counter");
  }
  return { ...command, operations: [...command.operations, { type: "describe", ...name }] };
}

function onceOf({ id, retentionMs, bornAtMs, forgetsRefusals, describes, command }: OnceCommand): TransactionOnce {
  const terms = { ...(forgetsRefusals && { forgetsRefusals }), ...(describes && { describes }) };
  const { database, key } = scopeOf(command) ?? { database: 0, key: new Uint8Array(0) };
  const first = { database, key: key.slice() };
  const keys = forgetsRefusals && keysForStep({ named: namedKeys(operationsOf(command)), held: [], isPartial: false });
  return {
    id: id.slice(),
    retentionMs,
    bornAtMs,
    first,
    keys,
    fingerprint: fingerprintOf(command),
    plan: undefined,
    ...terms,
  };
}
