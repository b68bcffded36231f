/** The commands of docs/tutorial.md, typed into one shell in order, print what the page shows. */
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { freePorts } from "@quipu/processes";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { blocksIn, openShell, turnsOf, withPatience } from "./page-shell.ts";

const repository = path.resolve(import.meta.dirname, "../../..");
const directory = temporaryDirectory();

test.skipIf(!hasRedis())("the tutorial works as written", { timeout: 120_000 }, async () => {
  const [respPort, httpPort] = (await freePorts(2)).map(String) as [string, string];
  const page = readFileSync(path.join(repository, "docs/tutorial.md"), "utf8").replaceAll(/\b73(?:79|80)\b/g, (port) =>
    port === "7379" ? respPort : httpPort,
  );
  // The workspace stands in for the installation, which takes too long here. packages.deep.test.ts installs the tarballs.
  symlinkSync(path.join(repository, "node_modules"), path.join(directory, "node_modules"));
  writeFileSync(path.join(directory, "ask.mjs"), withPatience(blocksIn(page, "js").join("")));
  writeFileSync(path.join(directory, "plans.yaml"), blocksIn(page, "yaml").join(""));

  const type = openShell(directory, {
    QUIPU_RESP_PORT: respPort,
    QUIPU_HTTP_PORT: httpPort,
    QUIPU_CLUSTER_PORT: "0",
    QUIPU_ENDPOINT: `http://127.0.0.1:${httpPort}`,
  });
  const turns = blocksIn(page, "sh").flatMap(turnsOf);
  expect(turns.length).toBeGreaterThan(20);
  for (const turn of turns) await type(turn);
});
