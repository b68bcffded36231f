/** Finds the slots and shards that a command needs. */
import type { Lsn } from "@quipu/core";
import { keySlot, type ShardMap } from "@quipu/routing";
import {
  type Command,
  type DatabaseOperation,
  eachKey,
  isOnDatabase,
  type OnceCommand,
  type Operation,
  operationsOf,
  type SlotChange,
  systemDatabase,
  type TransactionCommand,
  type TransactionStep,
} from "@quipu/state";
import type { HandlerRequest } from "../requests/caller.ts";
import { slotMany } from "./cross-shard-order.ts";

/** The shard that holds the cluster's own data, such as its users, whatever the slots of the keys are. */
export const systemShard = 0;

/** The commands that clients can send. Transaction steps, splits and merges go directly to a shard. */
export type Request = Exclude<Command, SlotChange | TransactionStep>;

export interface Reach {
  /** The distinct slots of the keys that the command names. */
  readonly slots: readonly number[];
  /** The distinct shards of those keys. */
  readonly shards: readonly number[];
  /** True if the command is on a whole database (DBSIZE, FLUSHALL), and so on every shard. */
  readonly isWhole: boolean;
}

export function isWhole(command: Command): command is DatabaseOperation {
  return isOnDatabase(command) && command.database !== systemDatabase;
}

/** An operation that changes one key. Commands on holds may change others. */
export type KeyOperation = Exclude<
  Extract<Operation, { readonly key: Uint8Array }>,
  { readonly type: "rename" | "hold" | "settle" | "release" | "extend" }
>;

export function isOnOneKey(command: Command): command is KeyOperation {
  if (!("key" in command)) return false;
  return !onSeveral.has(command.type);
}

const onSeveral: ReadonlySet<string> = new Set(["rename", "hold", "settle", "release", "extend"]);

/** Returns the only shard that a command needs, or undefined if it needs several. */
export function onlyShard({ shards, isWhole: hasWhole }: Reach): number | undefined {
  // Without keys, every shard gives the same answer.
  return hasWhole || shards.length > 1 ? undefined : (shards[0] ?? systemShard);
}

/** Returns the slot in whose wait queue the command waits, or `slotMany`. */
export function slotOf({ slots }: Pick<Reach, "slots">): number {
  return slots.length === 1 ? (slots[0] as number) : slotMany;
}

export function shardOfKey(map: ShardMap, database: number, slot: number): number {
  return database === systemDatabase ? systemShard : map.shardOf(slot);
}

export function reachOf(map: ShardMap, command: Request): Reach {
  const slots = new Set<number>();
  const shards = new Set<number>();
  const addKey = (database: number, key: Uint8Array): void => {
    const slot = keySlot(key);
    slots.add(slot);
    shards.add(shardOfKey(map, database, slot));
  };
  let hasWhole = false;
  for (const operation of operationsOf(command)) {
    if (eachKey(operation, addKey)) continue;
    if (operation.database === systemDatabase) shards.add(systemShard);
    else hasWhole = true;
  }
  // Without keys, the reply is stored in slot 0, which a split may have moved.
  if (command.type === "once" && shards.size === 0) {
    slots.add(0);
    shards.add(map.shardOf(0));
  }
  for (const { database, key } of preconditionsOf(command)) addKey(database, key);
  return { slots: [...slots], shards: [...shards], isWhole: hasWhole };
}

function preconditionsOf(command: Request): readonly { readonly database: number; readonly key: Uint8Array }[] {
  if (command.type === "once") return preconditionsOf(command.command);
  return command.type === "transaction" ? [...command.watches, ...command.conditions] : [];
}

// Converts the requests of a handler into commands, and classifies them.

export type TransactionalCommand = Operation | TransactionCommand | OnceCommand;

/** Returns the command of a request. For the requests of the hot path, it is built with views of the same bytes. */
export function commandOf(request: Exclude<HandlerRequest<Lsn>, { readonly type: "localReply" }>): Request {
  if (request.type === "write") return request.command as Request;
  if (request.type === "add") {
    const { database, bytes, start, end, delta } = request;
    return { type: "add", database, key: bytes.subarray(start, end), delta };
  }
  if (request.type === "onceAdd") {
    const { id, retentionMs, bornAtMs, add } = request;
    const name = id.bytes.subarray(id.start, id.end);
    const command = commandOf(add) as Operation;
    return { type: "once", id: name, retentionMs, bornAtMs, forgetsRefusals: true, command };
  }
  return request.operation;
}
