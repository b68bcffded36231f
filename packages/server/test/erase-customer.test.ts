/** What the caller learns if erasing a large customer is interrupted. */
import { QuipuError } from "@quipu/core";
import type { Caller, RequestHandler } from "@quipu/shard";
import type { OutcomeValue } from "@quipu/state";
import { expect, test } from "vitest";
import { eraseCustomer } from "../src/common/erase-customer.ts";

/** Erases with a handler that gives these answers in turn. */
function eraseWith(...answers: (OutcomeValue | QuipuError)[]): Promise<unknown> {
  const submit = (caller: Caller, tag: number): void => {
    const answer = answers.shift() as OutcomeValue | QuipuError;
    if (answer instanceof QuipuError) caller.fail(tag, answer);
    else caller.deliver(tag, answer);
  };
  const handler = { submit } as Pick<RequestHandler, "submit"> as RequestHandler;
  return eraseCustomer(handler, { type: "erase", database: 0, key: Buffer.from("{a}") });
}

const goOnAt = (cursor: number): OutcomeValue => ({
  type: "array",
  items: [cursor, 0].map((value) => ({ type: "integer", value })),
});

test("an error is definite only while nothing has been removed", async () => {
  const [tooLarge, busy] = [
    { type: "error", code: "TOO_MANY_STEPS" },
    { type: "error", code: "ABORTED" },
  ] as const;
  const refused = new QuipuError("OVERLOADED", "full");
  expect(await eraseWith(tooLarge, goOnAt(7), busy)).toMatchObject({ outcome: busy });
  await expect(eraseWith(tooLarge, goOnAt(7), refused)).rejects.toBe(refused);
  for (const error of [busy, refused]) {
    const erasing = eraseWith(tooLarge, goOnAt(2 ** 32), goOnAt(2 ** 32 + 7), error);
    await expect(erasing).rejects.toMatchObject({ code: "INDOUBT", outcome: "unknown" });
  }
});
