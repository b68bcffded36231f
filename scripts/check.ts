/**
 * `npm run check` checks format, layering, the reference pages, the types of the source, lint (of Python too), dead code and the reports in api/. It writes only build output;
 * `npm run fix` repairs what the tools can repair. Each step prints one line with its time, and the output of its tool
 * if it fails. `npm run check -- lint types` runs only these steps.
 */
import { execFile } from "node:child_process";
import path from "node:path";
import { toolPath } from "../packages/processes/src/tools.ts";

interface Step {
  readonly name: string;
  readonly command: readonly string[];
}

const root = path.resolve(import.meta.dirname, "..");

/** The steps of a stage run side by side. Types come first, because the second stage reads the declarations in dist. */
const stages: readonly (readonly Step[])[] = [
  [
    { name: "format", command: ["oxfmt", "--check"] },
    { name: "tidy", command: ["tsx", "scripts/tidy.ts"] },
    { name: "types", command: ["tsc", "-b", "tsconfig.scripts.json"] },
  ],
  [
    { name: "lint", command: ["oxlint", "--type-aware", "--deny-warnings", "--report-unused-disable-directives"] },
    { name: "python", command: [toolPath("ruff"), "check", "--no-cache"] },
    { name: "dead code", command: ["knip"] },
    { name: "reference", command: ["tsx", "--conditions=@quipu/source", "scripts/reference.ts", "--check"] },
  ],
];
const steps = stages.flat();

/** Runs one step; true if it passed. */
function run(step: Step): Promise<boolean> {
  const [tool = "", ...args] = step.command;
  const started = performance.now();
  // A failing lint can print tens of thousands of lines.
  const options = { cwd: root, maxBuffer: 64 * 1024 * 1024 };
  return new Promise((resolve) => {
    execFile(path.resolve(root, "node_modules", ".bin", tool), args, options, (error, stdout, stderr) => {
      const seconds = ((performance.now() - started) / 1000).toFixed(1);
      console.log(`${error === null ? "ok    " : "FAILED"} ${step.name.padEnd(10)} ${seconds.padStart(5)} s`);
      if (error !== null) console.log(`${stdout}${stderr}`.trimEnd() || error.message);
      resolve(error === null);
    });
  });
}

const wanted = process.argv.slice(2);
const unknown = wanted.filter((name) => !steps.some((step) => step.name === name));
if (unknown.length > 0) {
  console.error(`no such step: ${unknown.join(", ")}; there are: ${steps.map((step) => step.name).join(", ")}`);
  process.exit(2);
}
const failed: Step[] = [];
for (const stage of stages) {
  const chosen = stage.filter((step) => wanted.length === 0 || wanted.includes(step.name));
  const passed = await Promise.all(chosen.map(run));
  failed.push(...chosen.filter((_, at) => !passed[at]));
}
if (failed.length > 0) {
  console.log(
    `check failed: ${failed.map((step) => step.name).join(", ")} (npm run fix repairs format, reference and some lint)`,
  );
  process.exitCode = 1;
}
