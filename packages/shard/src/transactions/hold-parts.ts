/**
 * Ends the parts of holds over several shards (hold-shares.ts). Only the log time of the primary ends a hold. So when the
 * time of a part has come, its shard asks the primary: the hold has ended, or the part asks again later. Every node with a
 * replica of the shard does this, its leader first; the answers are harmless if several do.
 */
import type { Clock, Random } from "@quipu/core";
import { keySlot } from "@quipu/routing";
import type { KeyName, Operation, TransactionCommand } from "@quipu/state";
import { Recurring } from "../common/recurring.ts";
import { askHold, knownHoldOf } from "./hold-shares.ts";
import { itemsOf } from "./outcome-parts.ts";
import type { Steps } from "./steps.ts";

/** So much longer than the primary's own amounts can the others stay held, and two rounds of the log. */
const lookMs = 300;
/** Parts of one shard in one record. The next look takes the rest. */
const partsMax = 2_000;
/** Looks that each further node leaves to those before it. */
const looksPerRank = 4;

interface OverduePart {
  readonly name: KeyName;
  readonly primary: KeyName;
}

export interface HoldPartsOptions {
  readonly steps: Steps;
  readonly clock: Clock;
  readonly random: Random;
  /** The position of this node among those that look after the shard: 0 for its leader. */
  readonly rankOf: (shard: number) => number;
}

export class HoldParts {
  readonly #options: HoldPartsOptions;
  readonly #looks: Recurring;
  /** By shard: how often in a row it had overdue parts. */
  readonly #seen = new Map<number, number>();

  constructor(options: HoldPartsOptions) {
    this.#options = options;
    const { clock, random } = options;
    this.#looks = new Recurring({ clock, random, everyMs: lookMs, run: () => this.#look() });
  }

  close(): Promise<void> {
    return this.#looks.close();
  }

  async #look(): Promise<void> {
    const { steps, rankOf } = this.#options;
    const asked: Promise<void>[] = [];
    for (const shard of steps.map.shards) {
      const parts = overdueOf(steps, shard);
      const seen = parts.length === 0 ? 0 : (this.#seen.get(shard) ?? 0) + 1;
      this.#seen.set(shard, seen);
      if (seen > rankOf(shard) * looksPerRank) asked.push(this.#follow(parts));
    }
    await Promise.all(asked);
  }

  /** Asks the primaries, one record for each of their shards, and tells the parts. */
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
    // In a transaction, the reads wait while another one settles the hold.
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
