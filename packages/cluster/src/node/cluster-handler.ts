/**
 * Provides the request handler for a node's clients. With one shard, that is the shard itself. With several, it is a
 * router with a transaction coordinator, which is created at the start or at the first split. The handler of decisions
 * stands in front of either.
 */
import { membersOf } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import {
  type Admitted,
  Coordinator,
  type CoordinatorOptions,
  DecisionHandler,
  type DecisionListener,
  Decisions,
  type RequestHandler,
  Router,
  type TransactionRunner,
  type WriteGate,
} from "@quipu/shard";
import type { CommitProtocol } from "@quipu/state";
import type { ClusterNode } from "./cluster-node.ts";

export interface ClusterHandlerOptions {
  /** The node, which must already be serving. */
  readonly node: ClusterNode;
  readonly clock: Clock;
  readonly random: Random;
  readonly protocol: CommitProtocol;
  /** Replaces default limits of the coordinator. */
  readonly limits?: CoordinatorOptions["limits"];
  /** The node's write gate, which can refuse writes. */
  readonly gate?: WriteGate;
  /** Called after the first split, with the request handler that clients must use from then on. */
  readonly onHandler?: (handler: RequestHandler) => void;
  readonly onDecision?: DecisionListener | undefined;
}

export class ClusterHandler {
  readonly #options: ClusterHandlerOptions;
  readonly #handler: DecisionHandler;
  #transactions: Coordinator | undefined;

  constructor(options: ClusterHandlerOptions) {
    this.#options = options;
    const { node, clock, random, onDecision } = options;
    const { shards, monitor } = node;
    const ranked = { rankOf: (shard: number) => rankOf(node, shard) };
    this.#handler = new DecisionHandler(
      node.handler,
      new Decisions({
        shards,
        clock,
        random,
        monitor,
        onDecision,
        ...ranked,
        askLeader: (...asked) => node.askLeader(...asked),
      }),
    );
    let router = shards.map.isUndivided ? undefined : this.#route();
    node.openShards?.returns.add(([returned, slots]) => {
      if (router === undefined) {
        router = this.#route();
        options.onHandler?.(this.#handler);
      }
      router.sendAgain(returned, slots);
    });
  }

  #route(): Router {
    const { node, clock, random, protocol, limits = {} } = this.#options;
    const { shards } = node;
    const { identity, member } = node.status;
    const transactions = new Coordinator({
      shards,
      clock,
      random,
      // Each start raises the incarnation, so that transaction numbers are never reused after a restart.
      identity: { node: member, incarnation: identity.incarnation },
      protocol,
      limits,
      gate: this.#options.gate,
      monitor: node.monitor,
      rankOf: (shard) => rankOf(node, shard),
    });
    const router = new Router({ shards, transactions: this.#behindGate(transactions), clock });
    this.#transactions = transactions;
    this.#handler.routeThrough(router);
    return router;
  }

  /**
   * Applies the write gate to new transactions. This has to happen here, because the shards let the steps of
   * transactions pass.
   */
  #behindGate(transactions: TransactionRunner): TransactionRunner {
    const { gate, clock } = this.#options;
    if (gate === undefined) return transactions;
    return {
      run(command, settle, user) {
        const refusal = gate.refusalOf({ type: "write", command });
        if (refusal !== undefined) return queueMicrotask(() => settle(refusal));
        const sinceMs = clock.monotonicMs();
        const running: Admitted = { owesSince: (ms) => sinceMs <= ms };
        gate.admitted.add(running);
        const end: typeof settle = (result) => {
          gate.admitted.delete(running);
          settle(result);
        };
        transactions.run(command, end, user);
      },
    };
  }

  /** Stops the background work, and fails the transactions in progress. */
  close(): void {
    void this.#handler.close();
    this.#transactions?.close();
  }

  /** The current request handler. */
  get handler(): RequestHandler {
    return this.#handler;
  }

  /** The transaction coordinator. Undefined while there is only one shard, where a transaction is a single record. */
  get transactions(): Coordinator | undefined {
    return this.#transactions;
  }
}

/**
 * Returns this node's rank for resolving a shard's abandoned transactions. The shard's leader has rank 0, and the other
 * members follow in a ring.
 */
function rankOf(node: ClusterNode, shard: number): number {
  const { view } = node;
  const members = view === undefined ? [] : [...membersOf(view.configuration)].sort((left, right) => left - right);
  const leader = node.leadershipOf(shard).leader;
  const first = leader === undefined ? 0 : Math.max(0, members.indexOf(leader));
  return (Math.max(0, members.indexOf(node.member)) - first + members.length) % Math.max(1, members.length);
}
