/**
 * Ends the parts of holds over several shards (hold-shares.ts). Only the log time of the primary shard ends a hold. So
 * when a part is due, its shard asks the primary shard: either the hold has ended, or the part asks again later. Every
 * node with a replica of the shard does this, its leader first. It is harmless if several do.
 */
import type { Clock, Random } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import type { KeyName, Operation, TransactionCommand } from "@quipu/state";
import { Controller, type ControllerMonitor } from "../common/controller.ts";
import { askHold, knownHoldOf } from "./hold-shares.ts";
import { itemsOf } from "./outcome-parts.ts";
import type { Steps } from "./steps.ts";

/**
 * The interval between checks. The amounts of a part can stay held for this long, plus two rounds of the log, after
 * those of the primary shard.
 */
const checkIntervalMs = 300;
/** The maximum number of parts of one shard in one record. The next check handles the rest. */
const partsMax = 2_000;
/** The number of checks for which a node waits per rank, so that nodes of lower rank go first. */
const checksPerRank = 4;

interface OverduePart {
  readonly name: KeyName;
  readonly primary: KeyName;
}

export interface HoldPartsOptions {
  readonly steps: Steps;
  readonly clock: Clock;
  readonly random: Random;
  /** Returns this node's rank among the nodes that maintain the shard: 0 for its leader. */
  readonly rankOf: (shard: number) => number;
  /** Gets the failures of the background work. */
  readonly monitor?: ControllerMonitor | undefined;
}

export class HoldParts {
  readonly #options: HoldPartsOptions;
  readonly #loop: Controller;
  /** By shard: the number of consecutive checks that found overdue parts. */
  readonly #seen = new Map<number, number>();

  constructor(options: HoldPartsOptions) {
    this.#options = options;
    this.#loop = new Controller(options, {
      name: "holds over shards",
      intervalMs: checkIntervalMs,
      reconcile: () => this.#reconcile(),
    });
  }

  close(): Promise<void> {
    return this.#loop.close();
  }

  async #reconcile(): Promise<void> {
    const { steps, rankOf } = this.#options;
    const asked: Promise<void>[] = [];
    for (const shard of steps.map.shards) {
      const parts = overdueOf(steps, shard);
      const seen = parts.length === 0 ? 0 : (this.#seen.get(shard) ?? 0) + 1;
      this.#seen.set(shard, seen);
      if (seen > rankOf(shard) * checksPerRank) asked.push(this.#follow(parts));
    }
    await Promise.all(asked);
  }

  /** Asks the primary shards about their holds, with one record for each shard, and passes the answers to the parts. */
  async #follow(parts: readonly OverduePart[]): Promise<void> {
    const { steps } = this.#options;
    const byShard = new Map<number, OverduePart[]>();
    for (const part of parts) {
      const shard = steps.shardOf(keySlot(part.primary.key));
      byShard.set(shard, [...(byShard.get(shard) ?? []), part]);
    }
    await Promise.all([...byShard.values()].map((together) => this.#followOne(together)));
  }

  async #followOne(parts: readonly OverduePart[]): Promise<void> {
    const { steps } = this.#options;
    const [first] = parts;
    if (first === undefined) return;
    // The reads are sent as a transaction, so that they wait while another transaction settles the hold.
    const heads = itemsOf(
      await steps.ask(keySlot(first.primary.key), each(parts.map(({ primary }) => askHold(primary)))),
    );
    const answers = parts.flatMap(({ name }, at): Operation[] => {
      const head = heads[at];
      if (head === undefined || head.type === "error") return [];
      const hold = knownHoldOf(head);
      return [{ type: "followPrimary", ...name, isOpen: hold?.isOpen ?? false, endsAtMs: hold?.endsAtMs ?? 0 }];
    });
    if (answers.length > 0) await steps.ask(keySlot(first.name.key), each(answers));
  }
}

function overdueOf(steps: Steps, shard: number): readonly OverduePart[] {
  const parts: OverduePart[] = [];
  for (const part of steps.handlerOfShard(shard).machine?.overdueHoldParts ?? []) {
    if (parts.push(part) === partsMax) break;
  }
  return parts;
}

function each(operations: readonly Operation[]): TransactionCommand {
  return { type: "transaction", watches: [], conditions: [], atomicity: "each", operations };
}
