/**
 * Tests run on the TypeScript sources of every package (export condition `@quipu/source`), in five projects. `npm test`
 * runs `quick` and `fake-time`. The others are `*.deep.test.ts`: `processes` starts real servers and services, `simulations` runs many seeds
 * and mutations on simulated time, and only `npm run test:all` runs `long`.
 */
import { defineConfig } from "vitest/config";
import { runSeed } from "./packages/processes/src/testing/seeds.ts";

// Workers inherit it, so git is asked once.
if (!process.env["TEST_SEED"]) console.log(`TEST_SEED=${(process.env["TEST_SEED"] = runSeed())}`);
const aTenth = { TEST_EFFORT: process.env["TEST_EFFORT"] ?? "0.1" };

const deep = "packages/*/test/**/*.deep.test.ts";
const simulations = "packages/{cluster,log,simulator}/test/**/*.deep.test.ts";

/**
 * They replace the global timers, so each gets a process of its own. In a shared one, a client that an earlier file has left goes on with the fake
 * time, and the test may never end.
 */
const fakeTime = ["packages/page/test/gather.test.ts", "packages/server/test/{open-stream,ports}.test.ts"];

/** With them, CI would take more than 45 minutes on two slow cores. Each takes minutes, and shorter tests cover the same code. */
const long = [
  "packages/log-postgresql/test/conformance.deep.test.ts",
  "packages/server/test/{cell-damaged-files,cell-links,directory-lost,fronts-switch}.deep.test.ts",
  "packages/simulator/test/{alone-fresh,cell-fresh-1,moving-shards}.deep.test.ts",
];

const patient = { testTimeout: 240_000, hookTimeout: 240_000 };
/** A simulation ends by its own clock. It gets only the processor time that other tests leave (scripts/test.ts). All seeds take hours. */
const unhurried = { testTimeout: process.env["TEST_ALL"] === "1" ? 0 : 30 * 60_000, hookTimeout: 240_000 };

export default defineConfig({
  resolve: { conditions: ["@quipu/source"] },
  ssr: { resolve: { conditions: ["@quipu/source"] } },
  test: {
    // Many times what each needs: tests wait for what happens, and a machine may be busy with other work.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    setupFiles: ["scripts/test-setup.ts"],
    pool: "forks",
    execArgv: [
      // As in the quipu command: simulations make much garbage, and are a tenth faster with a large young generation.
      "--max-semi-space-size=64",
      // Tests change their code paths all the time, so V8 compiles again and again. With less inlining, simulations need a fifth less CPU.
      "--max-inlined-bytecode-size-cumulative=200",
    ],
    // The files of a worker share its modules. Otherwise each would load the 500 modules of the product again, which
    // takes four times as long as its tests. So a test leaves no global state behind.
    isolate: false,
    projects: [
      {
        extends: true,
        test: { name: "quick", include: ["packages/*/test/**/*.test.ts"], exclude: [deep, ...fakeTime], env: aTenth },
      },
      { extends: true, test: { name: "fake-time", include: fakeTime, isolate: true } },
      { extends: true, test: { name: "processes", include: [deep], exclude: [simulations, ...long], ...patient } },
      { extends: true, test: { name: "simulations", include: [simulations], exclude: long, ...unhurried } },
      { extends: true, test: { name: "long", include: long, ...unhurried } },
    ],
  },
});
