/**
 * Takes a lock for a client, and waits in the lock's wait queue if necessary. The RESP and HTTP servers share this
 * code.
 *
 * The wait queue is part of the replicated state (docs/design/state-machine.md#locks). The record that frees the lock
 * also answers the waiter, so nobody polls. If a node or a shard fails meanwhile, the wait is resumed with the same
 * place in the queue.
 */
import { type Clock, QuipuError, sleep, withTimeout } from "@quipu/core";
import { type RequestHandler, submit } from "@quipu/shard";
import { defaultLimits, type OnceCommand, type Operation, type OutcomeValue } from "@quipu/state";
import { errorOf } from "../common/outcome-values.ts";

export type TakeLock = Extract<Operation, { readonly type: "lock" }>;

export interface LockClient {
  readonly handler: RequestHandler;
  readonly clock: Pick<Clock, "monotonicMs" | "setTimer">;
  /** Calls `left` if the client disconnects. Returns a function that removes the listener. */
  readonly onLeave: (left: () => void) => () => void;
  /** False if the user was removed during the wait, or has lost the right to this lock. */
  readonly mayLock: (name: Uint8Array) => boolean;
  /** Returns the error for clients while the node is sick or full. */
  readonly aside: () => QuipuError | undefined;
}

/** True if the command may have to wait for the lock. */
export function isWaitingLock(operation: Operation): operation is TakeLock {
  return operation.type === "lock" && operation.waitMs > 0;
}

/** The pause between two attempts while the log accepts no commands. */
const outagePauseMs = 100;
/** The interval at which a waiter checks that its node has not stepped aside. */
const asideCheckMs = 500;

/**
 * Resolves to the fencing token, or to undefined if the wait timed out. A client that disconnects leaves the wait
 * queue, unless its request has an idempotency key: then it keeps its place for a few seconds, so that it can repeat
 * the request.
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
    // If this fails, the place in the queue or the lease expires by itself.
    if (token !== undefined && once === undefined)
      submit(handler, { type: "unlock", ...name, token }).catch(() => undefined);
  };
  const stop = onLeave(leave);
  try {
    const { outcome } = await submit(handler, once === undefined ? request : { ...once, command: request });
    token = tokenOf(outcome);
    if (token === undefined) return undefined;
    if (hasLeft) leave();
    // A repeated request gets its original token, which may have lost the lock since.
    else if (outcome.type === "array" || once !== undefined) {
      return (await untilHeld(client, { ...name, token }, () => hasLeft)) ? token : undefined;
    }
    return token;
  } finally {
    stop();
  }
}

/** Returns the token in an outcome of `lock`, whether it already holds the lock or is waiting. */
function tokenOf(outcome: OutcomeValue): number | undefined {
  if (outcome.type === "error") throw errorOf(outcome);
  const token = outcome.type === "array" ? outcome.items[0] : outcome;
  return token?.type === "integer" ? Number(token.value) : undefined;
}

interface LockContender {
  readonly database: number;
  readonly key: Uint8Array;
  readonly token: number;
}

/**
 * Waits for a request that is already in the wait queue. Resolves to true when it has the lock, and to false if it has
 * neither the lock nor a place in the queue. A client that disconnects keeps its place for a few seconds.
 */
export async function awaitTurn(client: LockClient, contender: LockContender): Promise<boolean> {
  let hasLeft = false;
  const stop = client.onLeave(() => {
    hasLeft = true;
  });
  try {
    return await untilHeld(client, contender, () => hasLeft);
  } finally {
    stop();
  }
}

async function untilHeld(client: LockClient, contender: LockContender, hasLeft: () => boolean): Promise<boolean> {
  const { handler, clock } = client;
  let answeredMs = clock.monotonicMs();
  while (!hasLeft()) {
    try {
      const { outcome } = await unlessAside(client, submit(handler, { type: "awaitLock", ...contender }));
      answeredMs = clock.monotonicMs();
      if (!client.mayLock(contender.key)) {
        // The handler still has the user's old rights, so it can unlock. If that fails, the place in the queue or the
        // lease expires by itself.
        await submit(handler, { type: "unlock", ...contender }).catch(() => undefined);
        throw new QuipuError("NOT_PERMITTED", "the user lost permission for this lock while waiting for it");
      }
      if (outcome.type === "error") throw errorOf(outcome);
      if (outcome.type === "nil") return false;
      if (outcome.type === "integer" && outcome.value === 1) return true;
    } catch (error) {
      if (!(error instanceof QuipuError)) throw error;
      if (error.code === "NOT_PERMITTED") throw error;
      // After this time, the place in the queue has expired.
      const isLate = clock.monotonicMs() > answeredMs + defaultLimits.lockAbsenceMs;
      const isOver = isLate || error.code === "SHUTTING_DOWN" || client.aside() !== undefined;
      if (isOver) throw doubtful(contender.token, error);
      await sleep(clock, outagePauseMs);
    }
  }
  return false;
}

/** A sick node may never answer, and the client has only seconds to claim its place at another one. */
async function unlessAside<Answer extends object>(
  { clock, aside }: LockClient,
  answer: Promise<Answer>,
): Promise<Answer> {
  for (;;) {
    const answered = await withTimeout(clock, asideCheckMs, answer);
    if (answered !== undefined) return answered;
    const refusal = aside();
    if (refusal !== undefined) throw refusal;
  }
}

function doubtful(token: number, cause: QuipuError): QuipuError {
  const text = `the server does not know whether token ${token} acquired the lock (${cause.message}); try to renew it`;
  return new QuipuError("INDOUBT", text, { cause });
}
