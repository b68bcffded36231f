/**
 * The steps that run a row once, even if it comes from a backup that was made before it was refused and retried.
 *
 * Quipu repeats a refusal for a minute, so a retry needs another idempotency key, and then forgets it, so the old key
 * would run again. Therefore each key follows from the one before, and Quipu gets a note of each refused key, which it
 * remembers as long as a success (docs/design/interfaces.md#outbox).
 */
import { hash } from "node:crypto";
import { ReplyError, type ReplyValue } from "@quipu/protocol";
import type { Fence } from "quipudb-client";
import type { CommandRow, RefusedRow } from "./row.ts";
import type { Access } from "./waves.ts";

export type Refusal = Pick<RefusedRow, "error" | "reply">;

export type Attempt =
  /** Asks whether `key` has a note. */
  | { readonly step: "findNote"; readonly key: string }
  /** Asks for the reply under `key`, which has a note, without running the command. */
  | { readonly step: "findReply"; readonly key: string }
  | { readonly step: "run"; readonly key: string }
  /** After FENCED, asks whether the table's lock is still held. If so, the command's own fence has refused it. */
  | { readonly step: "checkLock"; readonly key: string; readonly refusal: Refusal }
  | { readonly step: "writeNote"; readonly key: string; readonly refusal: Refusal };

export function firstAttempt({ once, mayHaveBeenRefused }: CommandRow): Attempt {
  return { step: mayHaveBeenRefused ? "findNote" : "run", key: once };
}

/** Returns the key for the retry after `key` was refused: a UUID of version 8. */
export function nextKey(key: string): string {
  return hash("sha256", key).replace(/^(.{8})(.{4}).(.{3}).(.{3})(.{12}).*/, "$1-$2-8$3-8$4-$5");
}

type Words = readonly (string | Uint8Array)[];

/** With this time, `Q.ONCE` repeats a stored reply, and otherwise fails without running or storing anything. */
const longAgo = ["AT", "0"];

/** Returns the request for a step. `command` is the command of the row, with its fence. */
export function requestOf({ step, key }: Attempt, row: CommandRow, command: Words, access: Access, lock: Fence): Words {
  if (step === "checkLock") return ["Q.FENCE", lock.name, String(lock.token), "EXISTS", lock.name];
  if (step === "run") return ["Q.ONCE", key, "AT", String(row.sentAtMs), ...command];
  if (step === "findReply") return ["Q.ONCE", key, ...longAgo, ...command];
  // A note is the stored reply to a read. That names the keys of the command, and so gets their RETENTION.
  const keys = access.length === 0 ? ["quipu_outbox:"] : access.map((use) => Buffer.from(use.key, "latin1"));
  return ["Q.ONCE", `${key} refused`, ...(step === "findNote" ? longAgo : []), "EXISTS", ...keys];
}

/** Returns the step that follows a search, or undefined if `reply` is the result of the row's command. */
export function afterSearch({ step, key }: Attempt, reply: ReplyValue): Attempt | undefined {
  if (step === "findNote") return { step: reply instanceof ReplyError ? "run" : "findReply", key };
  // Quipu forgets a refusal early only if it has changed nothing.
  const isForgotten = step === "findReply" && reply instanceof ReplyError && reply.code === "IDEMPOTENCYEXPIRED";
  return isForgotten ? { step: "findNote", key: nextKey(key) } : undefined;
}
