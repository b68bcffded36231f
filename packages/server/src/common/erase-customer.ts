/** Erases a customer of any size, in as many commands as it takes (docs/design/books.md#erasing). */
import { QuipuError } from "@quipu/core";
import { type Answer, type RequestHandler, submit } from "@quipu/shard";
import { type Erase, firstEraseStep, isPastChecks, type OnceCommand } from "@quipu/state";
import { errorOf, fieldsOf, numberOf } from "./outcome-values.ts";

/** The keys of each page after the first: some milliseconds. */
const stepKeysMax = 512;

/** Does {@link eraseInSteps} with a handler. All steps have the same idempotency key. */
export function eraseCustomer(
  handler: RequestHandler,
  first: Erase,
  once?: Omit<OnceCommand, "command">,
): Promise<Answer> {
  return eraseInSteps(first, (command) => submit(handler, once === undefined ? command : { ...once, command }));
}

/** Resolves to the answer of the last command. Throws INDOUBT if it is interrupted when a part may be gone. */
export async function eraseInSteps<Reply extends Pick<Answer, "outcome">>(
  first: Erase,
  send: (command: Erase) => Promise<Reply>,
): Promise<Reply> {
  for (let command = first; ;) {
    const answer = await send(command).catch((error: unknown) => {
      throw error instanceof QuipuError && isPastChecks(command) ? interrupted(error) : error;
    });
    const [{ outcome }, { step = firstEraseStep }] = [answer, command];
    if (outcome.type === "array") {
      const { cursor = outcome, erased = outcome } = fieldsOf("eraseStep", outcome);
      const count = Math.min(step.count, stepKeysMax);
      command = { ...first, step: { cursor: numberOf(cursor), erased: numberOf(erased), count } };
    } else if (outcome.type !== "error") return answer;
    // The keys of the page have many windows.
    else if (outcome.code === "TOO_MANY_STEPS" && step.count > 1)
      command = { ...first, step: { ...step, count: step.count >> 1 } };
    else if (isPastChecks(command)) throw interrupted(errorOf(outcome));
    else return answer;
  }
}

function interrupted({ code }: QuipuError): QuipuError {
  return new QuipuError(
    "INDOUBT",
    `the erase was interrupted by ${code}, so the customer may be partly erased; retry it`,
  );
}
