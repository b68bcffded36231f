/** The example programs that run against a server of your own. They use only the SDK. */
import type { Program } from "@quipu/cli/command-line";
import { benchCommand } from "./bench.ts";
import { replayCommand } from "./replay.ts";

export const examples: Program = {
  name: "npm run example --",
  description: "Example programs that use a running Quipu server.",
  examples: ["npm run example -- replay access.log --field path", "npm run example -- bench --seconds 3"],
  commands: new Map([
    ["replay", () => Promise.resolve(replayCommand())],
    ["bench", () => Promise.resolve(benchCommand())],
  ]),
};
