/** A server with five shards, for tests of plans. */
// oxlint-disable unicorn/no-thenable -- The plans file has this field.
import type { PlanChanges, PlansFile } from "@quipu/core";
import { NodeClock } from "@quipu/platform/ports/node-clock";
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

/** It starts on January 10, 2027, and jumps when a test says so. */
class JumpingClock extends NodeClock {
  readonly #startMs = Date.parse("2027-01-10") - super.monotonicMs();
  jumpedMs = 0;

  override monotonicMs(): number {
    return super.monotonicMs() + this.jumpedMs;
  }

  override wallMs(): number {
    return Math.floor(this.#startMs + this.monotonicMs());
  }

  override asleepMs(): number {
    return 0;
  }
}

export interface PlansServer {
  /** Moves the time forward, to one that `Date.parse` reads, and lets every shard notice. */
  readonly jumpTo: (time: string) => Promise<void>;
  /** Resolves to the reply with text for bytes, or rejects with its error. A single string is split at spaces. */
  readonly run: (...words: readonly string[]) => Promise<unknown>;
  readonly apply: (file: unknown, ...flags: readonly string[]) => Promise<PlanChanges>;
}

function plain(reply: ReplyValue): unknown {
  if (reply instanceof ReplyError) throw new Error(reply.text);
  return reply instanceof Uint8Array ? decodeUtf8(reply) : Array.isArray(reply) ? reply.map(plain) : reply;
}

export async function openPlansServer(): Promise<PlansServer> {
  const clock = new JumpingClock();
  const { port } = await openShardedServer(clock);
  const link = await Pipeline.open(`quipu://127.0.0.1:${port}`);
  afterTest(() => link.close());
  const run: PlansServer["run"] = async (...words) =>
    plain(await link.run(...(words.length === 1 ? (words[0] as string).split(" ") : words)));
  const apply: PlansServer["apply"] = async (file, ...flags) =>
    JSON.parse((await run("Q.PLANS", "APPLY", JSON.stringify(file), ...flags)) as string) as PlanChanges;
  const jumpTo: PlansServer["jumpTo"] = async (time) => {
    clock.jumpedMs += Date.parse(time) - clock.wallMs();
    await run(`Q.RULE SET time: MAX ${clock.wallMs()}`);
  };
  return { run, apply, jumpTo };
}
