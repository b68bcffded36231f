/**
 * Makes requests take turns with each other and with the connections of the Redis protocol. Otherwise the node would parse,
 * check and answer the requests of all connections before it reads a socket again.
 */
import type { Clock } from "@quipu/core";
import type { FastifyRequest } from "fastify";
import { Turns, type TurnTaker } from "../common/turns.ts";

/** Calls `work` in the request's turn, and charges its time. Never calls it if the client leaves before. */
export type InTurn = (request: FastifyRequest, work: () => void) => void;

const resolved = Promise.resolve();

/** Only tests have no `shared` turns. */
export function requestTurns(shared: Turns | undefined, clock: Pick<Clock, "monotonicMs" | "endOfTurn">): InTurn {
  const turns = shared ?? new Turns(clock);
  const run = (work: () => void, done?: () => void): void => {
    const beganMs = clock.monotonicMs();
    work();
    const charge = (): void => {
      turns.spendOnRequest(clock.monotonicMs() - beganMs);
      done?.();
    };
    // Handlers go on in microtasks. A tick that a microtask has queued comes after all of them.
    void resolved.then(() => process.nextTick(charge));
  };
  return (request, work) => {
    if (!turns.isOver) return run(work);
    const { socket } = request.raw;
    if (socket.destroyed) return;
    const leave = (): void => turns.leave(taker);
    const taker: TurnTaker = {
      takeTurn() {
        socket.off("close", leave);
        return new Promise((resolve) => run(work, resolve));
      },
    };
    socket.once("close", leave);
    turns.wait(taker, request.user?.name);
  };
}
