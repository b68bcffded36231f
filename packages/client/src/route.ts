/**
 * Chooses the link for a session's batches. It uses one link at a time, so that they arrive in order. It changes links
 * when nothing is in flight, when the current link refuses or is overdue, and regularly during continuous use.
 * It takes the link to its leader whenever that is healthy, and any other if not.
 */
import type { Link } from "./link.ts";
import type { Pool } from "./pool.ts";

/**
 * A busy session stays on a link for this long. Then it waits for the batches in flight (one round trip) and chooses
 * again, so that load spreads, and a node that returned gets its share.
 */
export const stayMs = 1000;

export class Route {
  /** The name of the node that leads the shards of this session's keys, if it is known. */
  leader: string | undefined = undefined;
  readonly #pool: Pool;
  #link: Link | undefined = undefined;
  #chosenAtMs = 0;
  /** Links that have refused temporarily since the last success. */
  readonly #avoid = new Set<Link>();

  constructor(pool: Pool) {
    this.#pool = pool;
  }

  /** The link that was chosen last. */
  get link(): Link | undefined {
    return this.#link;
  }

  /** True if the link was lost, so that batches in flight will not be answered there. */
  get isCut(): boolean {
    return this.#link !== undefined && this.#link.connection === undefined;
  }

  /**
   * Returns the link to send on now. Undefined if there is none, or if the batches in flight must be answered first.
   */
  choose(inProgress: boolean, nowMs: number): Link | undefined {
    const link = this.#link;
    const toLeader = this.leader === undefined ? undefined : this.#pool.linkTo(this.leader, this.#avoid, nowMs);
    if (toLeader !== undefined && toLeader === link) return link;
    if (inProgress && link?.connection !== undefined) {
      if (!this.#pool.balanced || link.suspect || nowMs - this.#chosenAtMs < stayMs) return link;
      if (this.#pool.hasHealthy(new Set([...this.#avoid, link]), nowMs)) return undefined;
    }
    this.#link = toLeader ?? this.#pool.pick(this.#avoid, nowMs, link);
    this.#chosenAtMs = nowMs;
    return this.#link;
  }

  succeeded(): void {
    if (this.#avoid.size > 0) this.#avoid.clear();
  }

  /** Records a temporary refusal by the link. Returns true if another link is worth trying at once. */
  refused(link: Link, nowMs: number): boolean {
    if (!this.#pool.balanced) return false;
    this.#avoid.add(link);
    if (this.#pool.hasHealthy(this.#avoid, nowMs)) return true;
    this.#avoid.clear();
    return false;
  }

  /** Records that a reply is overdue on the current link. Returns true if another link should be used in addition. */
  overdue(repetitions: number, nowMs: number): boolean {
    if (this.#link !== undefined) this.#link.suspect = true;
    return this.#pool.hasAnswering(this.#avoid) && this.#pool.budget.affords(repetitions, nowMs);
  }
}
