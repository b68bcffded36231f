/**
 * Tracks this member's own appends and seals. They wait until a leader is known, are proposed here or forwarded to the
 * leader, and end when this member delivers the entries at their positions.
 *
 * A later call never gets a lower position than an earlier one: an operation given to the leader of one term can only
 * end up below one given to the leader of a later term.
 */
import type { LogIndex, MemberId, Term } from "@quipu/consensus";
import { QuipuError } from "@quipu/core";
import { type ForwardedOperation, type ForwardOutcome, type ForwardReply, peerEntriesMax } from "@quipu/protocol";
import type { Appended } from "../../loglet.ts";
import { Forwarder } from "../../rpc/forwarder.ts";
import type { Delivery } from "./delivery.ts";
import { forwardStream } from "./forward-receiver.ts";
import type { GroupHost } from "./group-host.ts";
import {
  appendedAt,
  closedError,
  inputOf,
  noLeaderError,
  type Operation,
  outcomeOf,
  type Proposal,
  refusedError,
  sealedError,
  unknownError,
} from "./operation.ts";

interface Placed extends Proposal {
  readonly operation: Operation;
}

/** The leader of one term. */
interface Leader {
  readonly member: MemberId;
  readonly term: Term;
}

export class Appends {
  readonly #host: GroupHost;
  readonly #delivery: Delivery;
  /** Has the operations that no leader has placed yet. */
  readonly #forwarder: Forwarder<Operation, ForwardedOperation, ForwardOutcome, Leader>;
  /** The last term whose leader has answered that it has stepped down. */
  #deposedTerm: Term | undefined;
  /** Operations in the log of some leader. A later leader may still replace them. */
  #placed: Placed[] = [];
  /** Seals that did not succeed and will be proposed again. */
  readonly #sealsAgain: Operation[] = [];
  /** Count and size of all operations in these lists and in the forwarder. */
  #count = 0;
  #bytes = 0;
  /** The tick in which this leader last refused proposals because it is transferring its leadership. */
  #blockedTicks = -1;

  constructor(host: GroupHost, delivery: Delivery) {
    this.#host = host;
    this.#delivery = delivery;
    const { settings, random } = host;
    this.#forwarder = new Forwarder({
      mode: forwardStream(settings),
      random,
      nowMs: () => host.nowTicks * settings.tickMs,
      routeOf: () => this.#route(),
      timeoutMsOf: ({ deadlineTicks }) => (deadlineTicks - host.nowTicks) * settings.tickMs,
      send: ({ member, term }, rpc) => host.hub.send(member, { type: "forward", group: host.group, term, rpc }),
      offerHere: (operation) => this.#propose(operation),
      onReply: (operation, outcome, { term }) => this.#onOutcome(operation, outcome, term),
      onLost: (operation, why) => this.#lose(operation, `the leader ${why}`),
      onRefused: ({ term }) => (this.#deposedTerm = term),
    });
  }

  get isIdle(): boolean {
    return this.#count === 0;
  }

  append(records: readonly Uint8Array[]): Promise<Appended> {
    let bytes = 0;
    for (const record of records) bytes += record.length;
    const refusal = this.#refusal(records.length, bytes);
    if (refusal !== undefined) return Promise.reject(refusal);
    return this.#begin({ kind: "append", records }, bytes);
  }

  async seal(): Promise<void> {
    if (this.#delivery.sealedAt !== undefined) return;
    if (this.#count >= this.#host.settings.appendsMax) throw overloaded("too many appends in flight");
    await this.#begin({ kind: "seal" }, 0);
  }

  /** Gives waiting operations to the leader. Must run inside a job. */
  pump(): void {
    if (this.#forwarder.leader?.term !== this.#host.leadership.term) this.#forwarder.leave("changed");
    this.#forwarder.pump();
    const { sealedAt } = this.#delivery;
    if (sealedAt !== undefined) this.#endWaiting(sealedAt);
  }

  onReply(from: MemberId, reply: ForwardReply): void {
    this.#forwarder.receive(from, reply.rpc);
    this.pump();
  }

  /** Called when more of the log was delivered, or the log begins at a later position. Must run inside a job. */
  onDelivered(): void {
    const { delivered, sealedAt } = this.#delivery;
    if (sealedAt !== undefined) this.#endWaiting(sealedAt);
    if (this.#placed.length === 0) return;
    // A later leader may have a shorter log, which nobody fills up to the positions that an earlier one gave out.
    const lastTerm = this.#host.entry(delivered as LogIndex)?.term ?? 0;
    const open: Placed[] = [];
    const ended: Placed[] = [];
    for (const placed of this.#placed) {
      const hasEnded =
        placed.last <= delivered || placed.term < lastTerm || (sealedAt !== undefined && placed.last >= sealedAt);
      (hasEnded ? ended : open).push(placed);
    }
    if (ended.length === 0) return;
    this.#placed = open;
    for (const placed of ended) this.#settle(placed, sealedAt);
  }

  tick(): void {
    const { nowTicks, isAbandoned } = this.#host;
    if (isAbandoned) return this.#endAll(sealedError, () => unknownError("the log has moved on to its next segment"));
    const late = ({ deadlineTicks }: Operation): boolean => deadlineTicks <= nowTicks;
    this.#forwarder.tick();
    for (const placed of this.#placed.filter(({ operation }) => late(operation))) {
      this.#placed.splice(this.#placed.indexOf(placed), 1);
      this.#end(placed.operation).reject(unknownError("it was not committed in time"));
    }
    for (const operation of this.#sealsAgain.splice(0)) {
      if (late(operation)) this.#end(operation).reject(unknownError("the seal was not committed in time"));
      else this.#forwarder.push(operation);
    }
    // The list is in call order, so the oldest operation expires first.
    while (this.#forwarder.next !== undefined && late(this.#forwarder.next)) {
      const { leader } = this.#host.leadership;
      const error =
        leader === undefined
          ? noLeaderError("the append timed out")
          : overloaded("the append timed out because the leader accepted none; nothing was changed, retry later");
      this.#end(this.#forwarder.shift() as Operation).reject(error);
    }
    this.pump();
  }

  close(): void {
    this.#endAll(closedError, () => closedError("unknown"));
  }

  /** Rejects all operations: with `inDoubt` if a leader may have them, and otherwise with `refused`. */
  #endAll(refused: () => QuipuError, inDoubt: () => QuipuError): void {
    const forwarded = this.#forwarder.takeUnanswered();
    for (const operation of [...this.#forwarder.takeWaiting(), ...this.#sealsAgain.splice(0)])
      this.#end(operation).reject(refused());
    for (const operation of [...this.#placed.splice(0).map((placed) => placed.operation), ...forwarded])
      this.#end(operation).reject(inDoubt());
  }

  #refusal(records: number, bytes: number): QuipuError | undefined {
    const { settings, refusal } = this.#host;
    if (this.#delivery.sealedAt !== undefined || this.#host.isAbandoned) return sealedError();
    if (bytes > settings.appendBytesMax || records > peerEntriesMax) {
      return new QuipuError(
        "VALUE_TOO_LARGE",
        `an append of ${records} records, ${bytes} bytes, does not fit in one message`,
      );
    }
    if (this.#count >= settings.appendsMax || this.#bytes + bytes > settings.appendsBytesMax) {
      return overloaded(`${this.#count} appends of ${this.#bytes} bytes are in flight`);
    }
    if (refusal === undefined) return undefined;
    return new QuipuError("DISK_FULL", "this node's disk is full: writes are rejected, but reads still work");
  }

  #begin(content: Operation["content"], bytes: number): Promise<Appended> {
    return new Promise((resolve, reject) => {
      const deadlineTicks = this.#host.nowTicks + this.#host.settings.appendDeadlineTicks;
      this.#count++;
      this.#bytes += bytes;
      this.#forwarder.push({ content, bytes, deadlineTicks, resolve, reject });
      this.#host.run(() => this.pump());
    });
  }

  /** Removes the operation from the totals; the caller then settles it. */
  #end(operation: Operation): Operation {
    this.#count--;
    this.#bytes -= operation.bytes;
    return operation;
  }

  #route(): Leader | "here" | undefined {
    const { role, term, leader } = this.#host.leadership;
    if (this.#delivery.sealedAt !== undefined) return undefined;
    if (role === "leader") return this.#blockedTicks === this.#host.nowTicks ? undefined : "here";
    // A term has only one leader. If it has stepped down, wait for the next one to announce itself.
    return leader === undefined || term === this.#deposedTerm ? undefined : { member: leader, term };
  }

  /** A core answers a proposal in the same step. */
  #propose(operation: Operation): void {
    this.#host.ask(
      (request) => inputOf(operation.content, request),
      (answer) => {
        const outcome = outcomeOf(answer);
        if (outcome === undefined) return void (this.#blockedTicks = this.#host.nowTicks);
        this.#forwarder.shift();
        if (outcome.kind === "proposed") this.#place(operation, outcome);
        else this.#refuse(operation, outcome.reason);
      },
    );
  }

  #onOutcome(operation: Operation, outcome: ForwardOutcome, term: Term): void {
    if (outcome.kind === "refused") this.#refuse(operation, outcome.reason);
    else if (outcome.term === term && fits(operation, outcome)) this.#place(operation, outcome);
    else this.#lose(operation, "the leader's response does not match it");
  }

  #place(operation: Operation, { term, first, last }: Proposal): void {
    if (this.#host.failpoint === "append-acknowledged-when-proposed" && operation.content.kind === "append") {
      this.#end(operation).resolve(appendedAt({ first, last }));
      return;
    }
    // Sorted by position, so that they end in call order although answers overtake each other.
    let before = this.#placed.length;
    while (before > 0 && (this.#placed[before - 1]?.first ?? 0) > first) before--;
    this.#placed.splice(before, 0, { operation, term, first, last });
    // The answer may arrive after the entries were committed.
    if (last <= this.#delivery.delivered) this.onDelivered();
  }

  #settle({ operation, term, first, last }: Placed, sealedAt: LogIndex | undefined): void {
    if (operation.content.kind === "seal") {
      if (sealedAt === undefined) this.#again(operation);
      else this.#end(operation).resolve(appendedAt({ first, last }));
      return;
    }
    // Entries after a seal are void, and this member's later appends are after the seal too, so all go to the next
    // segment, in order. If another leader sealed the log, it may have accepted later appends before the seal, so this
    // one must not be retried after them.
    if (sealedAt !== undefined && first > sealedAt && this.#host.entry(sealedAt)?.term === term) {
      this.#end(operation).reject(sealedError());
      return;
    }
    if (
      last <= this.#delivery.delivered &&
      this.#isOurs(term, first, last) &&
      (sealedAt === undefined || last < sealedAt)
    ) {
      this.#end(operation).resolve(appendedAt({ first, last }));
    } else {
      this.#end(operation).reject(unknownError("another leader's entries replaced it"));
    }
  }

  /**
   * True if the entries from `first` to `last` are those proposed in `term`. A term has one leader, which puts one
   * entry at each index. In Raft an entry implies all entries before it, so checking `last` is enough. In Multi-Paxos
   * each slot is chosen independently: a leader that failed may have left any subset of them.
   */
  #isOurs(term: Term, first: LogIndex, last: LogIndex): boolean {
    for (let index = this.#host.engine === "raft" ? last : first; index <= last; index++) {
      if (this.#host.entry(index)?.term !== term) return false;
    }
    return true;
  }

  #refuse(operation: Operation, reason: "sealed" | "overloaded" | "refused"): void {
    // The log is already sealed, and this member will learn of it soon.
    if (operation.content.kind === "seal" && reason === "sealed") this.#again(operation);
    else this.#end(operation).reject(refusedError(reason));
  }

  #lose(operation: Operation, why: string): void {
    if (operation.content.kind === "seal" && operation.deadlineTicks > this.#host.nowTicks) this.#again(operation);
    else this.#end(operation).reject(unknownError(why));
  }

  /** Retries a seal, which is idempotent. It waits for the next tick, because nothing changes before. */
  #again(operation: Operation): void {
    this.#sealsAgain.push(operation);
  }

  /** The log is sealed, so waiting appends are certainly not in it. */
  #endWaiting(sealedAt: LogIndex): void {
    for (const operation of [...this.#forwarder.takeWaiting(), ...this.#sealsAgain.splice(0)]) {
      const ended = this.#end(operation);
      if (operation.content.kind === "append") ended.reject(sealedError());
      else ended.resolve(appendedAt({ first: sealedAt, last: sealedAt }));
    }
  }
}

function fits({ content }: Operation, { first, last }: Proposal): boolean {
  return last - first + 1 === (content.kind === "seal" ? 1 : content.records.length);
}

function overloaded(why: string): QuipuError {
  return new QuipuError("OVERLOADED", why);
}
