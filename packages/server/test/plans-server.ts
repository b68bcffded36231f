/** A server with five shards, for tests of plans. */
import type { Clock, PlanChanges, PlansFile } from "@quipu/core";
import { decodeUtf8, ReplyError, type ReplyValue } from "@quipu/protocol";
import { afterTest } from "@quipu/testkit/fixtures/resp-server";
import { openShardedServer } from "@quipu/testkit/fixtures/sharded-server";
import { Pipeline } from "quipudb-client/pipeline";

export const plansFile = {
  default: "free",
  plans: {
    free: { monthly: { meter: "tokens", included: 100, every: "period" } },
    pro: {
      monthly: { meter: "tokens", included: 1000, then: "credit", every: "period" },
      trial: { meter: "tokens", max: 10, every: "day", enforce: false },
    },
  },
} as const satisfies PlansFile;

export interface PlansServer {
  /** Resolves to the reply with text for bytes, or rejects with its error. A single string is split at spaces. */
  readonly run: (...words: readonly string[]) => Promise<unknown>;
  readonly apply: (file: unknown, ...flags: readonly string[]) => Promise<PlanChanges>;
}

function plain(reply: ReplyValue): unknown {
  if (reply instanceof ReplyError) throw reply;
  return reply instanceof Uint8Array ? decodeUtf8(reply) : Array.isArray(reply) ? reply.map(plain) : reply;
}

export async function openPlansServer(clock?: Clock): Promise<PlansServer> {
  const { port } = await openShardedServer(clock);
  const link = await Pipeline.open(`quipu://127.0.0.1:${port}`);
  afterTest(() => link.close());
  const run: PlansServer["run"] = async (...words) =>
    plain(await link.run(...(words.length === 1 ? (words[0] as string).split(" ") : words)));
  const apply: PlansServer["apply"] = async (file, ...flags) =>
    JSON.parse((await run("Q.PLANS", "APPLY", JSON.stringify(file), ...flags)) as string) as PlanChanges;
  return { run, apply };
}
