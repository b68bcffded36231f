/** `npm run demo -- --leases`, at a small size. */
import { expect, onTestFinished, test } from "vitest";
import { DemoResources } from "../src/demo.ts";
import { Arena, faultsOf } from "../src/leases/run.ts";

test(
  "no limit is passed when clients are killed and paused, and the leader is killed",
  { timeout: 240_000 },
  async () => {
    const resources = new DemoResources();
    onTestFinished(() => resources.dispose());
    const arena = await Arena.open(resources, () => undefined);
    const contest = {
      prefix: "api:",
      isLocal: true,
      clients: 4,
      perSecond: 200,
      seconds: 10,
      limit: 6_500,
      rate: 100_000,
      faults: "all",
    } as const;
    const result = await arena.run(contest);
    await arena.close();
    expect(faultsOf(contest, result)).toEqual([]);
    expect(result.waited).toBeLessThan(1);
    expect(result.unconfirmed).toBeGreaterThan(0);
  },
);
