/** A node's decisions under plans: their routes to shards and leaders, their ids, and the limit on those in progress. */
import { type Clock, type QuipuError, type Random, TurnTask } from "@quipu/core";
import { keySlot, type ShardMap } from "@quipu/routing";
import { type Admit, type OutcomeValue, type Report, sharedNameOf } from "@quipu/state";
import type { ControllerMonitor } from "../common/controller.ts";
import type { ShardHandler } from "../requests/caller.ts";
import type { ShardSet } from "../requests/shard-set.ts";
import { ParkedCommands } from "../router/parked-commands.ts";
import { HoldParts } from "../transactions/hold-parts.ts";
import { defaultCoordinatorLimits } from "../transactions/limits.ts";
import { Steps } from "../transactions/steps.ts";

export type Decision = Admit | Report;

/** Gets each decision that a client gets, but no error. It is called in the middle of a record, and must not throw. */
export type DecisionListener = (operation: Decision, decision: OutcomeValue) => void;

/** Sends a decision to the shard's leader. Returns undefined if this node should write it, for example as the leader. */
type AskLeader = (
  shard: number,
  decision: Decision,
  user: string | undefined,
) => Promise<OutcomeValue | QuipuError> | undefined;

export interface DecisionsOptions {
  readonly shards: ShardSet;
  readonly clock: Clock;
  readonly random: Random;
  /** Returns this node's rank among the nodes that maintain the shard: 0 for its leader. */
  readonly rankOf?: (shard: number) => number;
  readonly monitor?: ControllerMonitor | undefined;
  readonly onDecision?: DecisionListener | undefined;
  readonly askLeader?: AskLeader;
}

/** Decisions under shared limits that a node has in progress: about one second of its maximum load. */
const sharedMax = 32_768;

const encoder = new TextEncoder();

export class Decisions {
  readonly parked: ParkedCommands = new ParkedCommands();
  readonly onDecision: DecisionListener | undefined;
  /** The number of decisions under shared limits that have no answer yet. */
  sharedCount = 0;
  readonly #shards: ShardSet;
  readonly #random: Random;
  readonly #askLeader: AskLeader | undefined;
  readonly #replying: TurnTask;
  readonly #unflushed = new Set<{ flush(): void }>();
  /** With several shards, the coordinator has its own. */
  readonly #holdParts: HoldParts | undefined;
  #idPrefix: string | undefined;
  #lastId = 0;

  constructor({ shards, clock, random, rankOf = () => 0, monitor, onDecision, askLeader }: DecisionsOptions) {
    this.#askLeader = askLeader;
    this.#shards = shards;
    this.#random = random;
    this.onDecision = onDecision;
    this.#replying = new TurnTask(clock, "reply", () => {
      const callers = [...this.#unflushed];
      this.#unflushed.clear();
      for (const caller of callers) caller.flush();
    });
    if (!shards.map.isUndivided) return;
    const steps = new Steps(shards, clock, defaultCoordinatorLimits);
    this.#holdParts = new HoldParts({ steps, clock, random, rankOf, monitor });
  }

  get hasTooManyShared(): boolean {
    return this.sharedCount >= sharedMax;
  }

  get map(): ShardMap {
    return this.#shards.map;
  }

  handlerOf(slot: number): ShardHandler {
    return this.#shards.handler(this.map.shardOf(slot));
  }

  askLeader(decision: Decision, user: string | undefined): ReturnType<AskLeader> {
    return this.#askLeader?.(this.map.shardOf(keySlot(decision.key)), decision, user);
  }

  /**
   * Returns the name of the customer's shared limits, if its plans have any. The rules of this node may be out of date, so
   * the customer's shard has the last word.
   */
  sharedNameOf({ database, key }: Decision): Uint8Array | undefined {
    const book = this.#shards.handler(0).machine?.rules.inherited(database, key).book;
    const isCustomer = book?.shared.terms[0] !== undefined && key.indexOf(0x7b) === book.prefix.length; // {
    return isCustomer ? sharedNameOf(key) : undefined;
  }

  /** It is random, because the nodes of a restored cluster have the identities of those that wrote its state. */
  uniqueId(): Uint8Array {
    this.#idPrefix ??= [0, 1, 2].map(() => this.#random.uint32().toString(36)).join("-");
    return encoder.encode(`${this.#idPrefix}-${(++this.#lastId).toString(36)}`);
  }

  /** Flushes a caller at the end of this turn, because more of its decisions may end until then. */
  flushInTurn(caller: { flush(): void }): void {
    this.#unflushed.add(caller);
    this.#replying.request();
  }

  /** Stops ending the overdue tickets and parts of the only shard. */
  async close(): Promise<void> {
    await this.#holdParts?.close();
  }
}
