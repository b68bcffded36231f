/** Runs HTTP requests that map to one Redis command, such as those on holds and locks. */
import { type RequestHandler, submit } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import type { FastifyRequest } from "fastify";
import { onceOf, parseIdempotencyKey } from "../common/idempotency-key.ts";
import { errorOf } from "../common/outcome-values.ts";
import { planCommand } from "./counter-commands.ts";
import { fencesOf, onlyOutcome, withFences } from "./fence.ts";
import { handlerOf } from "./request-user.ts";

/**
 * Runs a command with the request's fence, and only once if it has an idempotency key. Throws if the outcome is an
 * error.
 */
export async function runCommand(
  request: FastifyRequest,
  replica: RequestHandler,
  database: number,
  words: readonly (string | Uint8Array)[],
): Promise<OutcomeValue> {
  const { operation } = planCommand(database, words);
  const { "idempotency-key": header, "quipu-fence": fence } = request.headers;
  const fences = typeof fence === "string" ? fencesOf({ "quipu-fence": fence }, database) : [];
  const fenced = withFences(operation, fences);
  const command = typeof header === "string" ? { ...onceOf(parseIdempotencyKey(header)), command: fenced } : fenced;
  const { outcome } = await submit(handlerOf(request, replica), command);
  if (outcome.type === "error") throw errorOf(outcome);
  return onlyOutcome(outcome, fences);
}
