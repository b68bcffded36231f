/** Runs the seeds that a soak sends, one at a time. The argument names the suite: `simulator` or `generated`. */
import type { ClusterSwarm } from "@quipu/simulator";
import type { Verdict } from "./child.ts";

export interface SeedRequest {
  readonly seed: number;
  readonly swarm?: Partial<ClusterSwarm>;
}

interface Runner {
  run(request: SeedRequest): Promise<string | undefined>;
  stop?(): Promise<void> | undefined;
}

async function simulator(): Promise<Runner> {
  const { ClusterSimulation } = await import("@quipu/simulator");
  return { run: async (request) => (await new ClusterSimulation(request).run()).failure?.message };
}

async function generated(): Promise<Runner> {
  const { generate } = await import("../../packages/e2e/test/fuzz/generator.ts");
  const { startRedisPeer } = await import("../../packages/e2e/test/fuzz/redis-peer.ts");
  const { runScenario } = await import("../../packages/e2e/test/fuzz/run.ts");
  const redis = await startRedisPeer();
  return {
    run: async ({ seed }) => (await runScenario(generate(seed), { redis }))?.failure.kind,
    stop: () => redis?.stop(),
  };
}

const started = process.argv[2] === "simulator" ? simulator() : generated();

async function end(): Promise<void> {
  await (await started).stop?.();
  // An orderly exit also writes the coverage.
  process.exit(0);
}

process.on("message", (request: SeedRequest | "end") => {
  if (request === "end") return void end();
  void started.then(async (runner) => process.send?.({ failure: await runner.run(request) } satisfies Verdict));
});
for (const event of ["disconnect", "SIGINT"]) process.on(event, () => void end());
