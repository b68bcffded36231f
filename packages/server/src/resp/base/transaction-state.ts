/** The state of MULTI and WATCH on one connection. */
import { createHash } from "node:crypto";
import type { Operation, Watch } from "@quipu/state";
import type { CommandArguments } from "@quipu/state/redis";
import type { PlannedReply } from "./planned-reply.ts";
import type { SubscriptionKind } from "./subscribers.ts";

export interface QueuedCommand<Entry> {
  readonly entry: Entry;
  readonly args: CommandArguments;
}

/** The transaction for EXEC, as far as it is planned. */
export interface TransactionPlan {
  readonly operations: Operation[];
  /** One reply for each queued command. */
  readonly replies: PlannedReply[];
  /** The watched keys. An UNWATCH inside the transaction does not change them. */
  readonly watches: readonly Watch[];
  /** The connection's database before a SELECT inside the transaction. */
  readonly databaseBefore: number;
  /** Size of the replies that are complete. */
  replyBytes: number;
  /** The total length of the script texts that the transaction's EVALSHAs carry. */
  scriptBytes: number;
  /** The total length of the script texts of the transaction's SCRIPT LOADs. */
  loadedScriptBytes: number;
  /** True once a SCRIPT FLUSH was planned in the transaction. */
  flushesScripts: boolean;
}

export class TransactionState<Entry> {
  /** True between MULTI and EXEC. */
  isOpen = false;
  /** True if a queued command was refused. EXEC then replies EXECABORT. */
  isBroken = false;
  queued: QueuedCommand<Entry>[] = [];
  queuedBytes = 0;
  queuedWords = 0;
  queuedKeys = 0;
  #queuedHeldBytes = 0;
  watches: Watch[] = [];
  /** Number of keys whose versions WATCH does not know yet. EXEC waits for them. */
  watchesPending = 0;
  /** The plan of an EXEC that will be submitted soon. */
  plan: TransactionPlan | undefined;
  /**
   * True while a command is in progress for which later ones wait, such as a lock, a change of rules, or an EXEC with a
   * SELECT (their database depends on its success).
   */
  isBlocking = false;
  /** True while the client has subscriptions. In RESP2, only a few commands are allowed then. */
  isSubscribed = false;
  /** The number of subscriptions of each kind. */
  readonly subscriptions: Record<SubscriptionKind, number> = { channel: 0, pattern: 0, sharded: 0 };
  /**
   * True while a client waits for a lock or an event. Its socket is then read continuously, so that a disconnect is
   * noticed.
   */
  isListening = false;
  /** The database and the hash of each watched key. */
  readonly #watched = new Set<string>();

  /** Approximate memory of the queue and the watches. */
  get heldBytes(): number {
    const planned = this.#queuedHeldBytes + (this.plan?.replyBytes ?? 0);
    return this.watches.reduce((sum, { key }) => sum + wordBytes + key.length, planned);
  }

  begin(): void {
    this.isOpen = true;
    this.isBroken = false;
    this.queued = [];
    this.queuedBytes = 0;
    this.queuedWords = 0;
    this.queuedKeys = 0;
    this.#queuedHeldBytes = 0;
    this.plan = undefined;
  }

  /** Queues a command. `bytes` is its approximate size in the log. */
  queue(entry: Entry, args: CommandArguments, bytes: number, keys: number): void {
    this.queued.push({ entry, args });
    this.queuedBytes += bytes;
    this.queuedWords += args.length;
    this.queuedKeys += keys;
    this.#queuedHeldBytes += heldBytesOf(args);
  }

  /** Ends the transaction and its watches, for EXEC, DISCARD and RESET. */
  end(): void {
    this.begin();
    this.isOpen = false;
    this.unwatch();
  }

  watch(watch: Watch): void {
    // The first version of a key counts. Redis also ignores a second WATCH.
    // Keys are compared by their hashes, because a thousand long ones may differ only in their last bytes.
    const name = `${watch.database} ${createHash("sha256").update(watch.key).digest("base64")}`;
    if (this.#watched.has(name)) return;
    this.#watched.add(name);
    this.watches.push(watch);
  }

  unwatch(): void {
    this.watches = [];
    if (this.#watched.size > 0) this.#watched.clear();
  }
}

export function bytesOf(args: CommandArguments): number {
  return args.reduce((sum, argument) => sum + argument.length, 0);
}

/** The memory overhead of one word, whatever its length. */
const wordBytes = 200;

/** Memory that words take while they are stored. */
export function heldBytesOf(args: CommandArguments): number {
  return bytesOf(args) + args.length * wordBytes;
}
