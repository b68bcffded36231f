/**
 * Defines five projects of tests, among which scripts/test.ts chooses. `npm test` runs `quick` and `isolated`. `slow` has the
 * files `*.slow.test.ts`. The others are `*.deep.test.ts`: `processes` starts real servers and services, and
 * `simulations` runs on simulated time.
 */
import path from "node:path";
import { defineConfig, type Plugin, type ViteUserConfig } from "vitest/config";

const slow = "packages/*/test/**/*.slow.test.ts";
const deep = "packages/*/test/**/*.deep.test.ts";
const simulations = "packages/{backup,client,cluster,consensus,log,shard,simulator,state}/test/**/*.deep.test.ts";

/**
 * Each of these gets a process of its own. The first replaces methods of the product's classes, and the next four the
 * global timers. Tracing slows every later promise down.
 */
const isolated = [
  "packages/cli/test/commands-at-a-node.test.ts",
  "packages/page/test/gather.test.ts",
  "packages/platform/test/ports.test.ts",
  "packages/server/test/{embedded-memory,open-stream,traces}.test.ts",
];

const aTenth = { TEST_EFFORT: process.env["TEST_EFFORT"] ?? "0.1" };
const shared = { ...aTenth, TEST_SHARES_PROCESS: "1" };
const patient = { testTimeout: 240_000, hookTimeout: 240_000 };
/** A simulation ends by its own clock. It gets only the processor time that other tests leave (scripts/test.ts). */
const unhurried = { testTimeout: 30 * 60_000, hookTimeout: 240_000 };

/** Resolves a test's import of `../src/name.ts` to `../dist/name.js`. The page is built for browsers only. */
const importsFromDist: Plugin = {
  name: "imports from dist",
  enforce: "pre",
  resolveId(specifier, importer) {
    if (importer === undefined || !specifier.startsWith(".")) return undefined;
    const file = path.resolve(path.dirname(importer), specifier);
    const built = file.replace(/(\/packages\/(?!page\/)[^/]+)\/src\/(.+)\.ts$/, "$1/dist/$2.js");
    return built === file ? undefined : built;
  },
};

/**
 * scripts/test.ts has just built the product, and Node.js loads that many times faster than vitest translates the sources.
 * Vitest alone (in an editor, in watch mode) runs on the sources, and needs no build.
 */
const product: ViteUserConfig =
  process.env["TEST_BUILT"] === "1"
    ? { plugins: [importsFromDist] }
    : { resolve: { conditions: ["@quipu/source"] }, ssr: { resolve: { conditions: ["@quipu/source"] } } };

export default defineConfig({
  ...product,
  test: {
    // Many times what each needs: tests wait for what happens, and a machine may be busy with other work.
    testTimeout: 120_000,
    hookTimeout: 120_000,
    globalSetup: ["scripts/test/global-setup.ts"],
    setupFiles: ["scripts/test/setup.ts"],
    server: { deps: { external: [/\/packages\/[^/]+\/dist\//] } },
    pool: "forks",
    execArgv: [
      // As in the quipu command: simulations make much garbage, and are a tenth faster with a large young generation.
      "--max-semi-space-size=64",
      // Tests change their code paths all the time, so V8 compiles again and again. With less inlining, simulations need a fifth less CPU.
      "--max-inlined-bytecode-size-cumulative=200",
      // Most code is hot only for one file. If V8 waits ten times as long before it optimizes, tests need a tenth less CPU.
      // Later versions of V8 do not have this option.
      ...(process.versions.node.startsWith("20.") ? ["--interrupt-budget=700000"] : []),
    ],
    // The files of a worker share its modules. Otherwise each would load the 500 modules of the product again, which
    // takes four times as long as its tests. So a test leaves no global state behind.
    isolate: false,
    projects: [
      {
        extends: true,
        test: {
          name: "quick",
          include: ["packages/*/test/**/*.test.ts", "scripts/test/*.test.ts"],
          exclude: [slow, deep, ...isolated],
          env: shared,
        },
      },
      { extends: true, test: { name: "isolated", include: isolated, isolate: true, env: aTenth } },
      { extends: true, test: { name: "slow", include: [slow], env: shared } },
      // Loading the product takes little beside these tests, and no client of one file can disturb the next.
      {
        extends: true,
        test: { name: "processes", include: [deep], exclude: [simulations], isolate: true, ...patient },
      },
      { extends: true, test: { name: "simulations", include: [simulations], ...unhurried } },
    ],
  },
});
