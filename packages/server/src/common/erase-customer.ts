/** Erases a customer of any size: with one command, or else in steps (docs/design/books.md#erasing). */
import { QuipuError } from "@quipu/core";
import { type Answer, type RequestHandler, submit } from "@quipu/shard";
import { type Erase, isPastChecks, type OnceCommand } from "@quipu/state";
import { errorOf, fieldsOf, numberOf } from "./outcome-values.ts";

/** The keys of a step: some milliseconds. Steps are halved if they take too much, because their keys have many windows. */
const stepKeysMax = 512;

/** Resolves to the answer of the last command. Throws INDOUBT if it is interrupted when a part may be gone. */
export async function eraseCustomer(
  handler: RequestHandler,
  whole: Erase,
  once?: Omit<OnceCommand, "command">,
): Promise<Answer> {
  for (let command = whole; ;) {
    const answer = await submit(handler, once === undefined ? command : { ...once, command }).catch(
      (error: unknown) => {
        throw error instanceof QuipuError && isPastChecks(command) ? interrupted(error) : error;
      },
    );
    const { outcome } = answer;
    const { cursor = 0, erased = 0, count = 2 * stepKeysMax } = command.step ?? {};
    if (outcome.type === "array") {
      const next = fieldsOf("eraseStep", outcome);
      command = {
        ...whole,
        step: { cursor: numberOf(next.cursor ?? outcome), erased: numberOf(next.erased ?? outcome), count },
      };
    } else if (outcome.type !== "error") return answer;
    else if (outcome.code === "TOO_MANY_STEPS" && count > 1)
      command = { ...whole, step: { cursor, erased, count: count / 2 } };
    else if (isPastChecks(command)) throw interrupted(errorOf(outcome));
    else return answer;
  }
}

function interrupted({ code }: QuipuError): QuipuError {
  return new QuipuError(
    "INDOUBT",
    `erasing was interrupted by ${code}, and a part of the customer may be gone; repeat it`,
  );
}
