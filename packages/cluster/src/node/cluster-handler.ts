/**
 * What clients of a node ask: the only shard itself, or a router in front of several shards, with a coordinator of transactions. The router
 * comes when the only shard is split.
 */
import { membersOf } from "@quipu/consensus";
import type { Clock, Random } from "@quipu/core";
import {
  type Admitted,
  Coordinator,
  type RequestHandler,
  Router,
  type TransactionRunner,
  type WriteGate,
} from "@quipu/shard";
import type { CommitProtocol } from "@quipu/state";
import type { ClusterNode } from "./cluster-node.ts";

export interface ClusterHandlerOptions {
  /** It serves. */
  readonly node: ClusterNode;
  readonly clock: Clock;
  readonly random: Random;
  readonly protocol: CommitProtocol;
  /** Of the node. */
  readonly gate?: WriteGate;
  /** Clients use another door from now on. */
  readonly onHandler?: (handler: RequestHandler) => void;
}

export class ClusterHandler {
  readonly #options: ClusterHandlerOptions;
  #handler: RequestHandler;
  #transactions: Coordinator | undefined;

  constructor(options: ClusterHandlerOptions) {
    this.#options = options;
    const { node } = options;
    this.#handler = node.handler;
    if (node.shards.map.shards.length > 1) this.#route();
    else if (node.openShards !== undefined) {
      node.openShards.sendAgain = (takenBack, slots): void => {
        const router = this.#route();
        options.onHandler?.(router);
        router.sendAgain(takenBack, slots);
      };
    }
  }

  #route(): Router {
    const { node, clock, random, protocol } = this.#options;
    const { shards } = node;
    const { identity, member } = node.status;
    const transactions = new Coordinator({
      shards,
      clock,
      random,
      // Each start raises the incarnation, so that no two lives of the node use the same transaction numbers.
      identity: { node: member, incarnation: identity.incarnation },
      protocol,
      rankOf: (shard) => rankOf(node, shard),
    });
    const router = new Router({ shards, transactions: this.#behindGate(transactions), clock });
    this.#transactions = transactions;
    this.#handler = router;
    if (node.openShards !== undefined) {
      node.openShards.sendAgain = (takenBack, slots): void => router.sendAgain(takenBack, slots);
    }
    return router;
  }

  /** The shards let parts of transactions pass, so new ones are refused here. */
  #behindGate(transactions: TransactionRunner): TransactionRunner {
    const { gate, clock } = this.#options;
    if (gate === undefined) return transactions;
    return {
      run(command, answer, fail, user) {
        const refusal = gate.refusalOf({ type: "write", command });
        if (refusal !== undefined) return queueMicrotask(() => fail(refusal));
        const sinceMs = clock.monotonicMs();
        const running: Admitted = { owesSince: (ms) => sinceMs <= ms };
        gate.admitted.add(running);
        const ending =
          <Result>(tell: (result: Result) => void) =>
          (result: Result): void => {
            gate.admitted.delete(running);
            tell(result);
          };
        transactions.run(command, ending(answer), ending(fail), user);
      },
    };
  }

  /** The present one. */
  get handler(): RequestHandler {
    return this.#handler;
  }

  /** Undefined while there is only one shard: a transaction is one record there. */
  get transactions(): Coordinator | undefined {
    return this.#transactions;
  }
}

/** The leader of a shard looks after its abandoned transactions first, then the members behind it, in a ring. */
function rankOf(node: ClusterNode, shard: number): number {
  const { view } = node;
  const members = view === undefined ? [] : [...membersOf(view.configuration)].sort((left, right) => left - right);
  const leader = node.leadershipOf(shard).leader;
  const first = leader === undefined ? 0 : Math.max(0, members.indexOf(leader));
  return (Math.max(0, members.indexOf(node.member)) - first + members.length) % Math.max(1, members.length);
}
