/**
 * The request handler of a cluster with several shards. Clients use it like the replica of a single shard
 * (docs/design/sharding.md#shards).
 *
 *   keys on one shard             → to this shard
 *   keys on several shards        → a transaction over them (docs/design/transactions.md#commit)
 *   a batch of an SDK session     → its share to each shard
 *   DBSIZE, SCAN, FLUSHALL …      → to every shard, not atomic
 *
 * A caller gets its replies in the order of its requests (`reply-queue.ts`), and its commands on one key run in that
 * order ({@link commutes}, `cross-shard-order.ts`).
 */
import { type Clock, InternalError, invariant, type Lsn, lsn, QuipuError, TurnTask } from "@quipu/core";
import { keySlot, type ShardMap, SlotSet } from "@quipu/routing";
import {
  type Command,
  type CounterMachine,
  type DatabaseOperation,
  isDecision,
  isOnCustomer,
  isRead,
  isSlotChange,
  isStep,
  type KeyName,
  type Operation,
  operationsOf,
  outcomeBytes,
  type OutcomeValue,
  type ReadOperation,
  type SessionCommand,
} from "@quipu/state";
import type { ReturnedRequest } from "../replica/returned-requests.ts";
import {
  type AddRequest,
  type Caller,
  type HandlerRequest,
  type OnceAddRequest,
  type ReadRequest,
  type RequestHandler,
  ReturnedError,
  type ShardHandler,
  type ShardPositions,
  type ShardSummary,
  summaryOf,
} from "../requests/caller.ts";
import type { SearchResult, ShardSearch } from "../requests/shard-search.ts";
import type { ShardSet } from "../requests/shard-set.ts";
import type { RecordTimes } from "../requests/write-times.ts";
import { Copier } from "../transactions/flat-transaction.ts";
import { askHold, isHoldCommand, type KnownHold, lastingHold } from "../transactions/hold-shares.ts";
import type { TransactionRunner } from "../transactions/coordinator.ts";
import { isSmallScript, type Settle } from "../transactions/shared-transactions.ts";
import { commutes, holdBytesCheckedMax, holdsCheckedMax, queuesOf, slotsWithHolds } from "./command-order.ts";
import { slotMany, slotNone } from "./cross-shard-order.ts";
import {
  type AskAgain,
  Gathering,
  joinAnswers,
  joinReads,
  readShares,
  sessionShares,
  type ShardAnswer,
  type Share,
} from "./gathering.ts";
import { ParkedCommands } from "./parked-commands.ts";
import {
  commandOf,
  isOnOneKey,
  isWhole,
  onlyShard,
  type Reach,
  reachOf,
  type Request,
  shardOfKey,
  slotOf,
  systemShard,
  type TransactionalCommand,
} from "./reach.ts";
import { ReplyQueue, type ReplyQueueOwner } from "./reply-queue.ts";
import { askingAgain, joinShares, resend, sendAgain, type Routes } from "./sending-again.ts";
import { isSmallRead, type PipelineKind, SharedPipeline } from "./shared-pipeline.ts";
import { divideMulti, type MultiWays, runDivided, spreadTogether } from "./whole-in-multi.ts";
import { type CoverageOf, type Spread, spread, spreadCovered } from "./whole-operations.ts";

/**
 * Submits an operation to a shard, after the caller's earlier commands. `SubmitRead` does so for a read without an
 * order.
 */
type Submit = (shard: number, caller: Caller, operation: Operation) => void;
type SubmitRead = (shard: number, caller: Caller, tag: number, operation: ReadOperation) => void;

/** The dependencies of a router. */
interface RouterOptions {
  readonly shards: ShardSet;
  readonly transactions: TransactionRunner;
  readonly clock: Pick<Clock, "endOfTurn">;
  /** Says which keys DBSIZE, KEYS, SCAN and RANDOMKEY cover. If it is absent, they cover all. */
  readonly coverageOf?: CoverageOf;
}

const severalKeysInBatch =
  "in a cluster with several shards, each operation in a batch must use keys from one shard; use a transaction to span shards";

const noSlots = SlotSet.of([]);

export class Router implements RequestHandler, ReplyQueueOwner {
  readonly #options: RouterOptions;
  readonly #shards: ShardSet;
  readonly #transactions: TransactionRunner;
  readonly #replying: TurnTask;
  readonly #parked = new ParkedCommands();
  /** The last shared pipeline of each caller. */
  readonly #pipelines = new WeakMap<ReplyQueue, SharedPipeline>();
  deliveringSlot: number = slotNone;
  readonly #unflushed: ReplyQueue[] = [];
  /** The request handlers of the shards in `#map`. */
  #handlers: Readonly<Record<number, ShardHandler>> = {};
  #map: ShardMap | undefined;

  constructor(options: RouterOptions) {
    const { shards, transactions, clock } = options;
    this.#options = options;
    this.#shards = shards;
    this.#transactions = transactions;
    this.#replying = new TurnTask(clock, "reply", () => {
      for (const replyQueue of this.#unflushed.splice(0)) replyQueue.flushNow();
    });
  }

  /**
   * Returns a router to the same shards whose listings of keys cover only some of them. Redis Cluster
   * clients ask all masters and combine the replies.
   */
  askingOnly(coverageOf: CoverageOf): Router {
    return new Router({ ...this.#options, coverageOf });
  }

  #replyQueueOf(caller: Caller): ReplyQueue {
    // Only the router writes this field.
    return (caller.routing ??= new ReplyQueue(caller, this)) as ReplyQueue;
  }

  // RequestHandler

  submit(caller: Caller, tag: number, request: HandlerRequest): void {
    const replyQueue = this.#replyQueueOf(caller);
    const index = replyQueue.nextIndex;
    try {
      this.#route(caller, tag, request);
    } catch (error) {
      if (replyQueue.nextIndex !== index) return replyQueue.abort(error);
      // Nothing was sent, so the caller's other requests go on.
      replyQueue.settle(replyQueue.take(tag, slotNone), new InternalError(error, "definite"));
    }
  }

  #route(caller: Caller, tag: number, request: HandlerRequest): void {
    switch (request.type) {
      case "add":
      case "onceAdd":
        return this.#add(caller, tag, request);
      case "write":
        return this.#write(caller, tag, request.command);
      case "localReply":
        return this.#localReply(caller, tag);
      case "read":
        return this.#readAmongReads(caller, tag, request.operation, this.#read);
      case "readInOrder":
        return this.#readInOrder(caller, tag, request);
      case "readAfter":
        return this.#readAfter(caller, tag, request.position, request.operation);
    }
  }

  #add(caller: Caller, tag: number, request: AddRequest | OnceAddRequest): void {
    const { database, bytes, start, end } = request.type === "add" ? request : request.add;
    const replyQueue = this.#replyQueueOf(caller);
    const slot = keySlot(bytes, start, end);
    const index = replyQueue.take(tag, slot);
    if (replyQueue.admits(slot)) replyQueue.send(this.#handlerOf(database, slot), index, request);
    else this.#park(replyQueue, index, slot, commandOf(request));
  }

  #write(caller: Caller, tag: number, command: Command): void {
    const replyQueue = this.#replyQueueOf(caller);
    const inner = command.type === "once" ? command.command : command;
    // Decisions of one customer must not wait for each other. Those with one id keep their order in its wait queue.
    if (isOnOneKey(inner) && isOnCustomer(inner) && !isDecision(command))
      return this.#onCustomer(replyQueue, tag, command.type === "once" ? command : inner, this.#submitShare);
    if (isOnOneKey(command)) {
      const slot = keySlot(command.key);
      const shard = shardOfKey(this.#presentMap(), command.database, slot);
      return this.#writeTo(shard, replyQueue, replyQueue.take(tag, slot), slot, command);
    }
    if (isWhole(command)) {
      this.#spreadInOrder(replyQueue, tag, command);
      return;
    }
    invariant(
      !isStep(command) && !isSlotChange(command),
      `the router was given a command for a shard: ${command.type}`,
    );
    const reach = reachOf(this.#presentMap(), command);
    // A batch takes only holds whose counters are in the slot of their id.
    if (command.type !== "session") {
      if (reach.isWhole) return this.#alone(replyQueue, replyQueue.take(tag, slotNone), command);
      const onHolds = operationsOf(command).filter(isHoldCommand);
      if (onHolds.length > 0) return this.#writeOnHolds(replyQueue, tag, command, reach, onHolds);
    }
    const only = onlyShard(reach);
    if (replyQueue.hasCrossShard && command.type === "runScript" && isSmallScript(command)) {
      if (this.#joinsPipeline("scripts", replyQueue, tag, command, reach)) return;
    }
    if (only !== undefined) {
      const slot = slotOf(reach);
      // The next transfer of a pipeline is likely to be over shards, and must not wait for this one.
      if (slot === slotMany && (replyQueue.hasCrossShard || (this.map.shards.length > 1 && commutes(command))))
        return this.#crossWithin(replyQueue, tag, command, reach.slots);
      this.#writeTo(only, replyQueue, replyQueue.take(tag, slot), slot, command);
    } else if (command.type === "session") {
      this.#writeSession(replyQueue, tag, command);
    } else {
      this.#cross(replyQueue, replyQueue.take(tag, slotNone), command, reach.slots);
    }
  }

  /** Adds a command to the caller's open pipeline, or starts one if it spans shards. Returns false if it does neither. */
  #joinsPipeline(kind: PipelineKind, replyQueue: ReplyQueue, tag: number, command: Operation, reach: Reach): boolean {
    let pipeline = this.#pipelines.get(replyQueue);
    if (pipeline?.takes(kind) !== true) {
      if (onlyShard(reach) !== undefined) return false;
      pipeline = new SharedPipeline(kind, replyQueue, this.#transactions);
      this.#pipelines.set(replyQueue, pipeline);
    }
    pipeline.add(replyQueue.take(tag, slotNone), reach.slots, this.#parked.keep(command));
    return true;
  }

  /** Routes a command that changes counters which it does not name: see {@link slotsWithHolds}. */
  #writeOnHolds(
    replyQueue: ReplyQueue,
    tag: number,
    command: TransactionalCommand,
    reach: Reach,
    names: readonly KeyName[],
  ): void {
    if (names.length > holdsCheckedMax) return this.#alone(replyQueue, replyQueue.take(tag, slotNone), command);
    const holds: KnownHold[] = [];
    const unknown: KeyName[] = [];
    let bytes = 0;
    for (const name of names) {
      const handler = this.#handlerOf(name.database, keySlot(name.key));
      const head = handler.machine?.read(askHold(name));
      bytes += head === undefined ? 0 : outcomeBytes(head);
      if (bytes > holdBytesCheckedMax) return this.#alone(replyQueue, replyQueue.take(tag, slotNone), command);
      const hold = lastingHold(head, handler.stampNowMs());
      if (hold === undefined) unknown.push(name);
      else holds.push(hold);
    }
    const slots = slotsWithHolds(reach.slots, holds);
    if (unknown.length > 0)
      return this.#askForHolds(replyQueue, replyQueue.take(tag, slotNone), command, slots, unknown);
    const slot = slotOf({ slots });
    // The map shows a split before the replica has divided its holds into parts.
    const isDivided = slots.some((each) => this.#presentMap().shardOf(each) !== reach.shards[0]);
    // A retry must take the same path as the first request, whatever is known about the hold by then.
    const needsCoordinator = command.type === "once" || isDivided || holds.some(({ parts }) => parts.length > 0);
    const only = needsCoordinator || (slot === slotMany && replyQueue.hasCrossShard) ? undefined : onlyShard(reach);
    if (only === undefined) this.#cross(replyQueue, replyQueue.take(tag, slotNone), command, slots);
    else this.#writeTo(only, replyQueue, replyQueue.take(tag, slot), slot, command);
  }

  /**
   * Reads holds that this node does not know from their shards, and then routes the command. Later commands wait for
   * the answers, but the reads of a pipeline travel together.
   */
  #askForHolds(
    replyQueue: ReplyQueue,
    index: number,
    command: TransactionalCommand,
    known: readonly number[],
    names: readonly KeyName[],
  ): void {
    const take = this.#parked.keep(command);
    const cross = replyQueue.crossLater(commutes(command));
    const ofHolds = queuesOf(command, []);
    const finish = (answers: readonly ShardAnswer[]): void => {
      const holds = answers.flatMap(({ shard, outcome }) =>
        outcome instanceof QuipuError ? [] : (lastingHold(outcome, this.#shards.handler(shard).stampNowMs()) ?? []),
      );
      if (holds.length === names.length) {
        const slots = slotsWithHolds(known, holds);
        const begin = (): void => this.#run(replyQueue, index, take(), slots);
        return cross([...slots, ...ofHolds], () => replyQueue.sendInTurn(index, begin));
      }
      const copy = take();
      // If a shard does not answer, fail now, so that the caller's commands on its holds do not time out one after
      // another.
      const failure = answers.map(({ outcome }) => outcome).find((outcome) => outcome instanceof QuipuError);
      if (failure === undefined || failure instanceof ReturnedError) this.#alone(replyQueue, index, copy);
      else replyQueue.fail(index, failure);
      cross([], () => replyQueue.crossed([]));
    };
    const requests = names.map(({ database, key }) => ({
      shard: shardOfKey(this.#presentMap(), database, keySlot(key)),
      request: askHold({ database, key: key.slice() }),
    }));
    new Gathering(requests, guarded(replyQueue, finish), () => replyQueue.flush()).ask(
      replyQueue.user,
      (shard, from, request) => this.#read(shard, from, 0, request),
    );
  }

  #localReply(caller: Caller, tag: number): void {
    const replyQueue = this.#replyQueueOf(caller);
    replyQueue.localReply(replyQueue.take(tag, slotNone));
    replyQueue.flush();
  }

  #readInOrder(caller: Caller, tag: number, request: ReadRequest): void {
    const { operation, ifReserved } = request;
    const replyQueue = this.#replyQueueOf(caller);
    if (isWhole(operation)) return this.#spreadInOrder(replyQueue, tag, operation);
    if (isOnCustomer(operation)) {
      return this.#onCustomer(replyQueue, tag, operation, (shard, from, own) =>
        this.#presentHandler(shard).submit(from, 0, { type: "readInOrder", operation: own, ifReserved }),
      );
    }
    const reach = reachOf(this.#presentMap(), operation);
    const only = onlyShard(reach);
    if (only === undefined) return this.#cross(replyQueue, replyQueue.take(tag, slotNone), operation, reach.slots);
    const slot = slotOf(reach);
    const index = replyQueue.take(tag, slot);
    if (replyQueue.admits(slot)) return replyQueue.send(this.#presentHandler(only), index, request);
    this.#parked.park(replyQueue, slot, operation, (copy) =>
      replyQueue.sendInTurn(index, () =>
        resend(this.#routes, replyQueue, index, { type: "readInOrder", operation: copy, ifReserved }),
      ),
    );
  }

  readonly #read: SubmitRead = (shard, caller, tag, operation) => {
    this.#presentHandler(shard).submit(caller, tag, { type: "read", operation });
  };

  /**
   * Routes a `session` or `stale` read. Each shard answers independently, because these modes do not promise one moment
   * for all keys.
   */
  #readAfter(caller: Caller, tag: number, position: Lsn | ShardPositions, operation: ReadOperation): void {
    // The caller may have seen a split or a merge that this node does not know yet. Read linearizably: at the log's
    // tail, the node knows it.
    if (typeof position !== "number" && !this.#knowsAll(position)) {
      return this.#readAmongReads(caller, tag, operation, this.#read);
    }
    const submit: SubmitRead = (shard, from, fromTag, of) => {
      const after = typeof position === "number" ? position : (position.get(shard) ?? lsn(0));
      this.#presentHandler(shard).submit(from, fromTag, { type: "readAfter", position: after, operation: of });
    };
    // A script also has several keys, but it cannot be divided.
    const isDivisible = operation.type === "getMany" || operation.type === "exists";
    const { slots, shards } = reachOf(this.#presentMap(), operation);
    if (!isDivisible || shards.length <= 1) return this.#readAmongReads(caller, tag, operation, submit);
    const replyQueue = this.#replyQueueOf(caller);
    const index = replyQueue.take(tag, slotNone);
    const begin = (): void => {
      const shares = readShares(this.#presentMap(), operation);
      const join = (answers: readonly ShardAnswer[]): OutcomeValue | QuipuError => {
        replyQueue.crossed(slots);
        return joinAnswers(answers, false, (outcomes) => joinReads(shares, outcomes));
      };
      this.#gather(replyQueue, index, shares, (shard, from, request) => submit(shard, from, 0, request), join, begin);
    };
    replyQueue.cross(slots, () => replyQueue.sendInTurn(index, begin));
  }

  #knowsAll(positions: ShardPositions): boolean {
    const map = this.#presentMap();
    return [...positions].every(([shard, position]) =>
      // The target of a merge that this node has seen has all changes of the source.
      this.#handlers[shard] === undefined
        ? map.hasEnded(shard)
        : !map.merges.some(({ target }) => target === shard) && this.#shards.isBeyondLog?.(shard, position) !== true,
    );
  }

  /** Always undefined: only a single log can have a tail that is known without asking. */
  readableNow(): undefined {
    return undefined;
  }

  get machine(): undefined {
    return undefined;
  }

  get machines(): readonly CounterMachine[] {
    const { shards } = this.#presentMap();
    return shards.map((shard) => this.#handlers[shard]?.machine).filter((machine) => machine !== undefined);
  }

  get mapEpoch(): number {
    return this.map.epoch;
  }

  get summaries(): readonly ShardSummary[] {
    return this.#presentMap().shards.map((shard) => summaryOf(this.#handlers[shard] as ShardHandler));
  }

  searchElsewhere(search: ShardSearch): Promise<readonly SearchResult[]> {
    const { shards } = this.#presentMap();
    return Promise.all(shards.flatMap((shard) => this.#handlers[shard]?.search?.(search) ?? []));
  }

  /** Exact for a caller with one request in progress; 0 for a request that several shards executed. */
  get deliveringLsn(): Lsn {
    const slot = this.deliveringSlot;
    return slot < 0 ? lsn(0) : this.#handlerOf(0, slot).deliveringLsn;
  }

  get deliveringShard(): number {
    const slot = this.deliveringSlot;
    return slot < 0 ? systemShard : this.#presentMap().shardOf(slot);
  }

  get deliveringTimes(): RecordTimes | undefined {
    const slot = this.deliveringSlot;
    return slot < 0 ? undefined : this.#handlerOf(0, slot).deliveringTimes;
  }

  /** A shard that is overloaded refuses its own commands; the others continue. */
  get overloaded(): boolean {
    return this.#parked.areTooMany;
  }

  /** The earliest time of all shards, so that a time computed from it is not far ahead for any of them. */
  stampNowMs(): number {
    let earliest = Infinity;
    for (const shard of this.#presentMap().shards)
      earliest = Math.min(earliest, (this.#handlers[shard] as ShardHandler).stampNowMs());
    return earliest;
  }

  // ReplyQueueOwner

  get map(): ShardMap {
    return this.#shards.map;
  }

  flushInTurn(replyQueue: ReplyQueue): void {
    this.#unflushed.push(replyQueue);
    this.#replying.request();
  }

  /**
   * Resends the requests that were in flight to a shard when it was split. The map must be the new one already. `slots`
   * are those of the shard before the split.
   */
  sendAgain(returned: readonly ReturnedRequest[], slots: SlotSet): void {
    sendAgain(this.#routes, returned, slots);
  }

  /** Returns the function that resends parts of the command at `index`, if their shards are split meanwhile. */
  #askAgain(replyQueue: ReplyQueue, index: number): AskAgain {
    const options = {
      map: () => this.#presentMap(),
      submit: (shard: number, from: Caller, request: HandlerRequest<Lsn>) =>
        this.#presentHandler(shard).submit(from, 0, request),
      transactions: this.#transactions,
      user: replyQueue.user,
    };
    return askingAgain(options, (ask) => replyQueue.sendInTurn(index, ask));
  }

  readonly #routes: Routes = {
    map: () => this.#presentMap(),
    replyQueueOf: (caller) => this.#replyQueueOf(caller),
    owner: this,
    submit: (caller, tag, request) => this.submit(caller, tag, request),
    toShard: (shard, replyQueue, index, request) => replyQueue.send(this.#presentHandler(shard), index, request),
    toEveryShard: (replyQueue, index, operation) => this.#spread(replyQueue, index, operation, this.#inOrder),
    asShares: (replyQueue, index, command) => {
      const shares = sessionShares(this.#presentMap(), command);
      if (shares === undefined) this.#refuse(replyQueue, index, severalKeysInBatch);
      else this.#writeShares(replyQueue, index, shares);
    },
    asTransaction: (replyQueue, index, command) => this.#runAlone(replyQueue, index, command),
  };

  // Shards and their handlers

  #presentMap(): ShardMap {
    const { map } = this.#shards;
    if (map === this.#map) return map;
    const handlers: Record<number, ShardHandler> = {};
    for (const shard of map.shards) handlers[shard] = this.#shards.handler(shard);
    this.#handlers = handlers;
    this.#map = map;
    return map;
  }

  #handlerOf(database: number, slot: number): ShardHandler {
    return this.#presentHandler(shardOfKey(this.#presentMap(), database, slot));
  }

  /**
   * Returns the shard's present handler. A command may have waited since its shard was chosen, and the replica may have
   * moved meanwhile.
   */
  #presentHandler(shard: number): ShardHandler {
    this.#presentMap();
    return this.#handlers[shard] as ShardHandler;
  }

  #writeTo(shard: number, replyQueue: ReplyQueue, index: number, slot: number, command: Command): void {
    if (replyQueue.admits(slot)) replyQueue.send(this.#presentHandler(shard), index, { type: "write", command });
    else this.#park(replyQueue, index, slot, command);
  }

  /** Parks a command. It is routed again when it begins, because its shard may be split until then. */
  #park(replyQueue: ReplyQueue, index: number, slot: number, command: Command): void {
    this.#parked.park(replyQueue, slot, command, (copy) =>
      replyQueue.sendInTurn(index, () => resend(this.#routes, replyQueue, index, { type: "write", command: copy })),
    );
  }

  /**
   * Routes a read whose caller has only reads in progress. Those with a common key keep their order, so that a later
   * one never returns an older value.
   */
  #readAmongReads(caller: Caller, tag: number, operation: ReadOperation, submit: SubmitRead): void {
    const replyQueue = this.#replyQueueOf(caller);
    if (isWhole(operation)) {
      const alone = replyQueue.take(tag, slotNone);
      return replyQueue.sendAlone(alone, () =>
        this.#spread(replyQueue, alone, operation, (shard, from, of) => submit(shard, from, 0, of as ReadOperation)),
      );
    }
    if (isOnCustomer(operation))
      return this.#onCustomer(replyQueue, tag, operation, (shard, from, own) => submit(shard, from, 0, own));
    const reach = reachOf(this.#presentMap(), operation);
    if (replyQueue.hasCrossShard && isSmallRead(operation)) {
      if (this.#joinsPipeline("reads", replyQueue, tag, operation, reach)) return;
    }
    const only = onlyShard(reach);
    if (only === undefined) return this.#cross(replyQueue, replyQueue.take(tag, slotNone), operation, reach.slots);
    const slot = slotOf(reach);
    const index = replyQueue.take(tag, slot);
    if (!replyQueue.admits(slot)) {
      replyQueue.park(slot, () =>
        replyQueue.sendInTurn(index, () => this.#readLater(replyQueue, index, operation, submit)),
      );
    } else if (replyQueue.mayOvertake(index)) this.#readLater(replyQueue, index, operation, submit);
    else submit(only, replyQueue, index, operation);
  }

  /** Sends a read that could not go to its shard at once. The shard may be split or moved by now. */
  #readLater(replyQueue: ReplyQueue, index: number, operation: ReadOperation, submit: SubmitRead): void {
    const only = onlyShard(reachOf(this.#presentMap(), operation));
    if (only === undefined) replyQueue.sendAlone(index, () => this.#runAlone(replyQueue, index, operation));
    else if (!replyQueue.mayOvertake(index)) submit(only, replyQueue, index, operation);
    else replyQueue.sendAlone(index, () => this.#readLater(replyQueue, index, operation, submit));
  }

  // Commands over several shards

  #cross(replyQueue: ReplyQueue, index: number, command: TransactionalCommand, slots: readonly number[]): void {
    this.#whenCrossing(replyQueue, index, command, slots, (own) => this.#run(replyQueue, index, own, slots));
  }

  /** Calls `run` when the command has the turn on its slots. */
  #whenCrossing<Own extends Command>(
    replyQueue: ReplyQueue,
    index: number,
    command: Own,
    slots: readonly number[],
    run: (command: Own) => void,
  ): void {
    let take = (): Own => command;
    let hasBegun = false;
    const begin = (): void => {
      hasBegun = true;
      run(take());
    };
    replyQueue.cross(queuesOf(command, slots), () => replyQueue.sendInTurn(index, begin), commutes(command));
    // The command may have views of a buffer that the caller uses again after this call.
    if (!hasBegun) take = this.#parked.keep(command);
  }

  /** Runs a command that may touch any key, with no other command of its caller in progress. */
  #alone(replyQueue: ReplyQueue, index: number, command: TransactionalCommand): void {
    const take = this.#parked.keep(command);
    replyQueue.sendAlone(index, () => this.#runAlone(replyQueue, index, take()));
  }

  #runAlone(replyQueue: ReplyQueue, index: number, command: TransactionalCommand): void {
    const hasWhole = command.type === "transaction" && command.operations.some(isWhole);
    const divided = hasWhole ? divideMulti(new Copier().copy(command)) : undefined;
    // The coordinator refuses what cannot be divided.
    if (divided === undefined) return this.#run(replyQueue, index, command);
    const routes: MultiWays = {
      toEveryShard: (operations, answered) => {
        const { requests, combine } = spreadTogether(operations, (operation) => this.#spreadOf(replyQueue, operation));
        const finish = guarded(replyQueue, (answers) => {
          if (answers.some(({ outcome }) => outcome instanceof ReturnedError))
            routes.toEveryShard(operations, answered);
          else answered(joinAnswers(answers, !operations.every(isRead), combine));
        });
        new Gathering(requests, finish, () => undefined, this.#askAgain(replyQueue, index)).ask(
          replyQueue.user,
          this.#submitShare,
        );
      },
      asTransaction: (onKeys, answered) => this.#transactions.run(onKeys, answered, replyQueue.user),
    };
    this.#afterFreezes(replyQueue, index, () =>
      runDivided(divided, routes, (result) => replyQueue.settle(index, result)),
    );
  }

  /**
   * Begins a command on all shards once no source of a merge is frozen. A flush of the target makes the merge begin again,
   * so a client that repeats its flush would otherwise keep the source frozen for ever.
   */
  #afterFreezes(replyQueue: ReplyQueue, index: number, begin: () => void): void {
    const { merges, shards } = this.#presentMap();
    const request = { type: "databaseSize", database: 0 } as const;
    const requests = merges.flatMap(({ source }) => (shards.includes(source) ? [{ shard: source, request }] : []));
    if (requests.length === 0) return begin();
    const finish = guarded(replyQueue, (answers) => {
      const failure = answers.map(({ outcome }) => outcome).find((outcome) => outcome instanceof QuipuError);
      if (failure === undefined || failure instanceof ReturnedError) replyQueue.sendInTurn(index, begin);
      else replyQueue.fail(index, failure);
    });
    new Gathering(requests, finish, () => replyQueue.flush()).ask(replyQueue.user, (shard, from, read) =>
      this.#read(shard, from, 0, read),
    );
  }

  #refuse(replyQueue: ReplyQueue, index: number, why: string): void {
    replyQueue.settle(index, new QuipuError("INVALID_ARGUMENT", why));
  }

  /**
   * Runs a command on several slots of one shard while cross-shard commands are in progress. It waits only in the wait
   * queues of its slots. As a `slotMany` command, it would wait until no cross-shard command is in progress, and delay
   * all later commands.
   */
  #crossWithin(replyQueue: ReplyQueue, tag: number, command: Command, slots: readonly number[]): void {
    const index = replyQueue.take(tag, slotNone);
    // The shard may be split by the time that the command runs.
    this.#whenCrossing(replyQueue, index, command, slots, (own) =>
      this.#askAgain(replyQueue, index)(
        { type: "write", command: own },
        noSlots,
        settling(replyQueue, index, queuesOf(own, slots)),
      ),
    );
  }

  /**
   * Sends a command on a customer while its caller has nothing else in progress on that slot. The command does not name
   * its keys, so the wait queues of the shard cannot keep the order.
   */
  #onCustomer<Own extends Request>(
    replyQueue: ReplyQueue,
    tag: number,
    command: Own,
    submit: (shard: number, from: Caller, command: Own) => void,
  ): void {
    const index = replyQueue.take(tag, slotNone);
    const { slots } = reachOf(this.#presentMap(), command);
    const join = ([answer]: readonly ShardAnswer[]): OutcomeValue | QuipuError => {
      replyQueue.crossed(slots);
      return (answer as ShardAnswer).outcome;
    };
    const send = (request: Own): void => {
      const shard = this.#presentMap().shardOf(slots[0] as number);
      this.#gather(replyQueue, index, [{ shard, request }], submit, join, () => send(request));
    };
    this.#whenCrossing(replyQueue, index, command, slots, send);
  }

  #run(replyQueue: ReplyQueue, index: number, command: TransactionalCommand, slots?: readonly number[]): void {
    const settle = settling(replyQueue, index, slots && queuesOf(command, slots));
    this.#transactions.run(command, settle, replyQueue.user, slots);
  }

  readonly #inOrder: Submit = (shard, caller, operation) => {
    const handler = this.#handlers[shard] as ShardHandler;
    if (isRead(operation)) handler.submit(caller, 0, { type: "readInOrder", operation });
    else handler.submit(caller, 0, { type: "write", command: operation });
  };

  #spreadInOrder(replyQueue: ReplyQueue, tag: number, operation: DatabaseOperation): void {
    // A merge makes a shard run the command again, which must not come after the caller's next one.
    if (operation.type === "flush" || this.map.merges.length > 0) {
      const take = this.#parked.keep(operation);
      const alone = replyQueue.take(tag, slotNone);
      return replyQueue.sendAlone(alone, () => {
        const copy = take();
        this.#afterFreezes(replyQueue, alone, () => this.#spread(replyQueue, alone, copy, this.#inOrder));
      });
    }
    const index = replyQueue.take(tag, slotMany);
    if (replyQueue.admits(slotMany)) this.#spread(replyQueue, index, operation, this.#inOrder);
    else {
      this.#parked.park(replyQueue, slotMany, operation, (copy) =>
        replyQueue.sendInTurn(index, () => this.#spread(replyQueue, index, copy, this.#inOrder)),
      );
    }
  }

  #spread(replyQueue: ReplyQueue, index: number, operation: DatabaseOperation, submit: Submit): void {
    const { requests, combine } = this.#spreadOf(replyQueue, operation);
    const join = (answers: readonly ShardAnswer[]): OutcomeValue | QuipuError =>
      joinAnswers(answers, !isRead(operation), combine);
    this.#gather(replyQueue, index, requests, submit, join, () => this.#spread(replyQueue, index, operation, submit));
  }

  #spreadOf({ client }: Caller, operation: DatabaseOperation): Spread {
    const sizeOf = (shard: number): number => this.#sizeOf(shard, operation.database ?? 0);
    const map = this.#presentMap();
    if (operation.type !== "adoptRules")
      return spreadCovered(map, this.#options.coverageOf?.(client), operation, sizeOf);
    // The copies for all shards may not fit into the log's queue together, so a retry leaves out those that have the rules.
    const { version } = operation.list;
    const lacking = map.shards.filter((shard) => (this.#handlers[shard]?.machine?.rules.list.version ?? 0) < version);
    return spread(map, lacking.length > 0 ? lacking : [0], operation, sizeOf);
  }

  /** Returns the number of keys as this node knows it: good enough to guess how many shards a SCAN needs. */
  #sizeOf(shard: number, database: number): number {
    const handler = this.#handlers[shard] as ShardHandler;
    const size = handler.machine?.read({ type: "databaseSize", database });
    if (size?.type === "integer") return Number(size.value);
    return summaryOf(handler).databases.find((each) => each.database === database)?.keys ?? 0;
  }

  #writeSession(replyQueue: ReplyQueue, tag: number, command: SessionCommand): void {
    const shares = sessionShares(this.#presentMap(), command);
    if (shares === undefined) return this.#refuse(replyQueue, replyQueue.take(tag, slotNone), severalKeysInBatch);
    const index = replyQueue.take(tag, slotMany);
    if (replyQueue.admits(slotMany)) this.#writeShares(replyQueue, index, shares);
    else {
      this.#parked.park(replyQueue, slotMany, command, (copy) =>
        replyQueue.sendInTurn(index, () => this.#routes.asShares(replyQueue, index, copy)),
      );
    }
  }

  readonly #submitShare = (shard: number, from: Caller, command: Command): void =>
    this.#presentHandler(shard).submit(from, 0, { type: "write", command });

  #writeShares(replyQueue: ReplyQueue, index: number, shares: readonly Share<SessionCommand>[]): void {
    replyQueue.beforeWrite(slotMany);
    this.#gather(replyQueue, index, shares, this.#submitShare, (answers) => joinShares(shares, answers));
  }

  /** Sends each request to its shard, and makes one reply of the answers. */
  #gather<Request>(
    replyQueue: ReplyQueue,
    index: number,
    requests: readonly { readonly shard: number; readonly request: Request }[],
    submit: (shard: number, from: Caller, request: Request) => void,
    join: (answers: readonly ShardAnswer[]) => OutcomeValue | QuipuError,
    again?: () => void,
  ): void {
    const finish = guarded(replyQueue, (answers) => {
      // One of the shards was split.
      if (again !== undefined && answers.some(({ outcome }) => outcome instanceof ReturnedError)) return again();
      const joined = join(answers);
      if (joined instanceof QuipuError) replyQueue.fail(index, joined);
      else replyQueue.deliver(index, joined);
    });
    new Gathering(requests, finish, () => replyQueue.flush(), this.#askAgain(replyQueue, index)).ask(
      replyQueue.user,
      submit,
    );
  }
}

/** Returns the callback that answers a command, and first gives up the slots that it has crossed, if any. */
function settling(replyQueue: ReplyQueue, index: number, slots: readonly number[] | undefined): Settle {
  return (result) => {
    if (slots !== undefined) replyQueue.crossed(slots);
    replyQueue.settle(index, result);
  };
}

type Finish = (answers: readonly ShardAnswer[]) => void;

/**
 * Wraps `finish` so that an exception aborts the reply queue, and does not reach the replica that gives the last
 * answer.
 */
function guarded(replyQueue: ReplyQueue, finish: Finish): Finish {
  return (answers) => {
    try {
      finish(answers);
    } catch (error) {
      replyQueue.abort(error);
    }
  };
}
