/** The options of `quipu lock`. */
import { expect, test } from "vitest";
import { lockCommand } from "../src/commands/lock.ts";

test("--shared and --permits exclude each other", async () => {
  const command = lockCommand()
    .exitOverride()
    .configureOutput({ writeErr: () => undefined });
  const words = ["job", "--permits", "2", "--shared", "--", "true"];
  await expect(command.parseAsync(words, { from: "user" })).rejects.toThrow("cannot be used with option");
});
