/** The workflows and the shell scripts around them pass actionlint and ShellCheck. */
import { spawnSync } from "node:child_process";
import path from "node:path";
import { toolPath, toolsMissing } from "@quipu/processes";
import { expect, test } from "vitest";

const options = { cwd: path.resolve(import.meta.dirname, "../.."), encoding: "utf8" } as const;
const isMissing = toolsMissing("actionlint", "shellcheck") !== undefined;

test.skipIf(isMissing)("actionlint accepts the workflows", () => {
  const { status, stdout, stderr } = spawnSync(
    toolPath("actionlint"),
    ["-shellcheck", toolPath("shellcheck")],
    options,
  );
  expect({ status, output: stdout + stderr }).toEqual({ status: 0, output: "" });
});

test.skipIf(isMissing)("ShellCheck accepts the scripts of CI, of an installation and of the chart", () => {
  const scripts = [".ci/run", "bin/quipu", "scripts/install-peers.sh", "scripts/prepare.sh", "deploy/helm/provider.sh"];
  const { status, stdout, stderr } = spawnSync(toolPath("shellcheck"), scripts, options);
  expect({ status, output: stdout + stderr }).toEqual({ status: 0, output: "" });
});
