/**
 * Takes a lock for a client, and waits in line for it. The Redis protocol and HTTP share this.
 *
 * The place in line is part of the replicated state (decision 0049). The record that frees the lock brings the answer, so nobody polls. If a
 * node or a shard fails meanwhile, the same place is asked for again.
 */
import { type Clock, QuipuError } from "@quipu/core";
import type { RequestHandler } from "@quipu/shard";
import { defaultLimits, type Operation, type OnceCommand, type OutcomeValue } from "@quipu/state";
import { errorOf } from "../common/outcome-error.ts";
import { submit } from "../common/promise-caller.ts";

export type TakeLock = Extract<Operation, { readonly type: "lock" }>;

export interface LockClient {
  readonly handler: RequestHandler;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Calls `left` if the client goes away. Returns a function that ends this. */
  readonly onLeave: (left: () => void) => () => void;
  /** False if the user was removed while it waits, or has lost the right to this lock. */
  readonly mayLock: (name: Uint8Array) => boolean;
}

/** True if the command may have to wait in line. */
export function isWaitingLock(operation: Operation): operation is TakeLock {
  return operation.type === "lock" && operation.waitMs > 0;
}

/** Between two questions, while the log accepts none. */
const outagePauseMs = 100;

/**
 * Resolves to the fencing token; undefined: the client has not got the lock in its time. If the client goes away, it leaves the line, unless
 * its request has an idempotency key: then it may repeat the request and keeps its place for some seconds.
 */
export async function takeWaitedLock(
  client: LockClient,
  request: TakeLock,
  once?: Omit<OnceCommand, "command">,
): Promise<number | undefined> {
  const { handler, onLeave } = client;
  const name = { database: request.database, key: request.key.slice() };
  let hasLeft = false;
  let token: number | undefined;
  const leave = (): void => {
    hasLeft = true;
    // If this fails, the place in line or the lease ends by itself.
    if (token !== undefined && once === undefined)
      submit(handler, { type: "unlock", ...name, token }).catch(() => undefined);
  };
  const stop = onLeave(leave);
  try {
    const { outcome } = await submit(handler, once === undefined ? request : { ...once, command: request });
    token = tokenOf(outcome);
    if (token === undefined) return undefined;
    if (hasLeft) leave();
    // A repeated request gets the token of the first time, which may have lost the lock since.
    else if (outcome.type === "array" || once !== undefined) {
      return (await untilHeld(client, { ...name, token }, () => hasLeft)) ? token : undefined;
    }
    return token;
  } finally {
    stop();
  }
}

/** The token in an outcome of `lock`, whether it holds the lock already or waits. */
function tokenOf(outcome: OutcomeValue): number | undefined {
  if (outcome.type === "error") throw errorOf(outcome);
  const token = outcome.type === "array" ? outcome.items[0] : outcome;
  return token?.type === "integer" ? Number(token.value) : undefined;
}

interface LockPlace {
  readonly database: number;
  readonly key: Uint8Array;
  readonly token: number;
}

/**
 * Waits for a request that is in line already. Resolves to true when it has the lock; false: it has neither the lock nor a place in line. A
 * client that goes away keeps its place for some seconds.
 */
export async function awaitPlace(client: LockClient, place: LockPlace): Promise<boolean> {
  let hasLeft = false;
  const stop = client.onLeave(() => {
    hasLeft = true;
  });
  try {
    return await untilHeld(client, place, () => hasLeft);
  } finally {
    stop();
  }
}

async function untilHeld(client: LockClient, place: LockPlace, hasLeft: () => boolean): Promise<boolean> {
  const { handler, clock } = client;
  let answeredMs = clock.monotonicMs();
  while (!hasLeft()) {
    try {
      const { outcome } = await submit(handler, { type: "awaitLock", ...place });
      answeredMs = clock.monotonicMs();
      if (!client.mayLock(place.key)) {
        // The door has the rights from before. If this fails, the place in line or the lease ends by itself.
        await submit(handler, { type: "unlock", ...place }).catch(() => undefined);
        throw new QuipuError("NOT_PERMITTED", "the user has lost the right to this lock while it waited");
      }
      if (outcome.type === "error") throw errorOf(outcome);
      if (outcome.type === "nil") return false;
      if (outcome.type === "integer" && outcome.value === 1) return true;
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      if (error.code === "NOT_PERMITTED") throw error;
      // After this time the place in line is gone.
      const isLate = clock.monotonicMs() > answeredMs + defaultLimits.lockAbsenceMs;
      if (isLate || error.code === "SHUTTING_DOWN") throw doubtful(place.token, error);
      await new Promise<void>((resolve) => void clock.setTimer(outagePauseMs, resolve));
    }
  }
  return false;
}

function doubtful(token: number, cause: QuipuError): QuipuError {
  const text = `the server does not know whether token ${token} got the lock (${cause.message}); try to renew it`;
  return new QuipuError("INDOUBT", text, { cause });
}
