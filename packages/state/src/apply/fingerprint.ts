/**
 * Computes the fingerprint of a request, by which an idempotency key tells a repeated request from a different one. It
 * never changes.
 */
import { ByteWriter } from "@quipu/core";
import { ContentHash } from "@quipu/tables/common/hash";
import type { TransactionOnce } from "@quipu/tables/common/transaction-id";
import type { Operation } from "../operations/operations.ts";
import { writeCommand } from "../record/codec.ts";
import { type OnceCommand, operationsOf } from "../record/command.ts";

/** Kind of the content hash of a request. */
const fingerprintKind = 0x66; // f

const noLock = { type: "locked", database: 0, key: new Uint8Array(0), value: 0 } as const;

/** True if the fingerprint ignores parts of the command, so that it cannot be computed from the encoded bytes. */
export function hasIgnoredParts(command: OnceCommand["command"]): boolean {
  return isFenced(command) || operationsOf(command).some((operation) => asAsked(operation) !== operation);
}

/** EVAL and EVALSHA of one script are the same request. */
function asAsked(operation: Operation): Operation {
  const isScript = operation.type === "runScript" || operation.type === "readScript";
  return isScript && operation.source !== null ? { ...operation, source: null } : operation;
}

function commandAsAsked(command: OnceCommand["command"]): OnceCommand["command"] {
  if (command.type !== "transaction") return asAsked(command);
  return { ...command, operations: command.operations.map(asAsked) };
}

function isFenced(command: OnceCommand["command"]): boolean {
  return command.type === "transaction" && command.conditions.some(({ type }) => type === "locked");
}

/**
 * Replaces lock conditions with a constant. The next holder of a lock may repeat a request of the previous holder,
 * which failed before it got the reply, so the request must be the same under another token. It must also be the same
 * under another lock: the name of a lock can identify the database that stores the requests, and a restored database is
 * in a different place.
 */
function withoutLocks(command: OnceCommand["command"]): OnceCommand["command"] {
  if (command.type !== "transaction" || !isFenced(command)) return command;
  const conditions = command.conditions.map((each) => (each.type === "locked" ? noLock : each));
  return { ...command, conditions };
}

/**
 * Returns the fingerprint that the state machine computes for this command inside a `once`. A single addition is the
 * exception.
 */
export function fingerprintOf(command: OnceCommand["command"]): TransactionOnce["fingerprint"] {
  const writer = new ByteWriter();
  writeCommand(writer, commandAsAsked(withoutLocks(command)));
  const hash = new ContentHash();
  hash.start(fingerprintKind);
  hash.bytes(writer.bytes());
  hash.finish();
  return { low: hash.low >>> 0, high: hash.high >>> 0 };
}
