/**
 * A cell from which another one has taken over accepts no changes any more (decision 0048). The other one says so; then it is in the replicated
 * state, so that each node knows it, also after a start.
 */
import { machinesOf, type WriteGate } from "@quipu/cluster";
import { type Clock, QuipuError } from "@quipu/core";
import { z } from "zod";
import type { CellAnswer, CellRequest } from "../cell/cell-requests.ts";
import type { Closers } from "../closers.ts";
import type { NodeCore } from "../node-core.ts";
import { SystemEntry } from "../system-entry.ts";

interface Successor {
  /** The cell that was replaced. A restored copy of its state has another id, and is not meant. */
  readonly cell: string;
  /** When the other one took over. Null: this one accepts changes again. */
  readonly sinceMs: number | null;
}

const entry = new SystemEntry<Successor>("successor", z.object({ cell: z.string(), sinceMs: z.number().nullable() }));

/** How often each node looks whether there is a successor. */
const lookMs = 100;
/** Within this time, all nodes that can commit something know it. */
export const knownToAllMs = 1_000;

export class SuccessorWatch {
  readonly #core: NodeCore;
  readonly #gate: WriteGate;
  #sinceMs: number | undefined;

  constructor(core: NodeCore, gate: WriteGate) {
    this.#core = core;
    this.#gate = gate;
  }

  /** When another cell took over, by the wall clock. Undefined: none has. */
  get sinceMs(): number | undefined {
    return this.#sinceMs;
  }

  /** Clients have changed nothing after this moment. Infinity: they still can. */
  get lastChangeMs(): number {
    return (this.#sinceMs ?? Infinity) + knownToAllMs;
  }

  /** Begins when the node serves, before its ports are open. */
  follow(clock: Pick<Clock, "setTimer">, closers: Closers): void {
    const look = (): void => {
      cancel = clock.setTimer(lookMs, look);
      this.#look();
    };
    let cancel = (): void => undefined;
    look();
    closers.add("the watch for a successor", () => cancel());
  }

  #look(): void {
    const [first] = machinesOf(this.#core.door);
    const successor = first === undefined ? undefined : entry.knownTo(first);
    const isReplaced = (successor?.sinceMs ?? null) !== null && successor?.cell === this.#core.backup?.cellId;
    if (isReplaced === (this.#gate.replaced !== undefined)) return;
    this.#sinceMs = isReplaced ? (successor?.sinceMs ?? 0) : undefined;
    this.#gate.replaced = this.#sinceMs === undefined ? undefined : replaced(this.#sinceMs);
  }

  /** What concerns the successor. Undefined: the request is for the core. */
  operate(request: CellRequest): Promise<CellAnswer> | undefined {
    if (request.type === "retire") return this.#retire(request.cell);
    if (request.type === "promoteReplica" && this.#gate.replaced !== undefined) return this.#resume(request.force);
    return undefined;
  }

  async #retire(cell: string): Promise<CellAnswer> {
    const own = this.#core.backup?.cellId ?? undefined;
    if (own === undefined) throw new QuipuError("OVERLOADED", "this node does not serve at present");
    if (own !== cell) throw new QuipuError("CONFLICT", `this node belongs to cell ${own}, not to ${cell}`);
    const isKnown = this.#gate.replaced !== undefined;
    if (!isKnown) await this.#write({ cell, sinceMs: Date.now() });
    return { text: "this cell accepts no changes any more, because another one has taken over" };
  }

  async #resume(force: boolean): Promise<CellAnswer> {
    if (!force) throw this.#gate.replaced ?? new QuipuError("OVERLOADED", "retry");
    await this.#write({ cell: this.#core.backup?.cellId ?? "", sinceMs: null });
    return { text: "this cell accepts changes again; make sure that the other one does not" };
  }

  async #write(successor: Successor): Promise<void> {
    await entry.change(this.#core.door, () => successor, successor);
    this.#look();
  }
}

function replaced(sinceMs: number): QuipuError {
  const since = new Date(sinceMs).toISOString();
  const text = `another cell has taken over from this one at ${since}: send changes there`;
  return new QuipuError("READ_ONLY", `${text}. If that was a mistake: quipu cell promote-replica --force`);
}
