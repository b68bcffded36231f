/**
 * Lets a forwarding service handle each request at most once, although the network may repeat and reorder messages: a
 * refusal is final only if no copy of the request can be accepted later. A ticket is valid for one process of the
 * service's node, so that a new process accepts no request meant for an earlier one.
 */
import type { MemberId } from "@quipu/consensus";
import type { Random } from "@quipu/core";
import { randomIdEnd } from "@quipu/protocol";

/**
 * The number of requests that may overtake one request. A request that arrives even later is treated as a duplicate.
 */
const windowMax = 4096;

interface KnownForwarder {
  readonly ticket: number;
  /** The number of the request with which the forwarding node asked for the ticket. */
  readonly openedBy: number;
  /** Requests up to this number are treated as duplicates. */
  floor: number;
  /** Requests above the floor that were handled. */
  readonly handled: Set<number>;
}

export class KnownForwarders {
  readonly #max: number;
  #lastTicket: number;
  /** The forwarding nodes, in the order of their last request. */
  readonly #forwarders = new Map<MemberId, KnownForwarder>();

  constructor(random: Random, max: number) {
    this.#max = max;
    // 0 means "no ticket".
    this.#lastTicket = random.uint32() * 0x8000 + 1;
  }

  open(member: MemberId, request: number): number {
    const known = this.#forwarders.get(member);
    if (known?.openedBy === request) return known.ticket;
    this.#lastTicket = (this.#lastTicket % (randomIdEnd - 1)) + 1;
    this.#keep(member, { ticket: this.#lastTicket, openedBy: request, floor: request, handled: new Set() });
    return this.#lastTicket;
  }

  /** Checks and records a request. Returns "unknown" if this process has not issued the ticket, or has forgotten it. */
  admit(member: MemberId, ticket: number, request: number): "new" | "repeated" | "unknown" {
    const forwarder = this.#forwarders.get(member);
    if (forwarder === undefined || forwarder.ticket !== ticket) return "unknown";
    if (request <= forwarder.floor || forwarder.handled.has(request)) return "repeated";
    forwarder.handled.add(request);
    if (forwarder.handled.size > windowMax) {
      // Sets keep the order of insertion, which is nearly that of the numbers.
      const [oldest] = forwarder.handled;
      forwarder.handled.delete(oldest as number);
      forwarder.floor = Math.max(forwarder.floor, oldest as number);
    }
    this.#keep(member, forwarder);
    return "new";
  }

  #keep(member: MemberId, forwarder: KnownForwarder): void {
    this.#forwarders.delete(member);
    this.#forwarders.set(member, forwarder);
    const [oldest] = this.#forwarders.keys();
    if (this.#forwarders.size > this.#max && oldest !== undefined) this.#forwarders.delete(oldest);
  }
}
