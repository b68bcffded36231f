/** The nodes that `quipu dev` starts. */
import { mkdirSync } from "node:fs";
import path from "node:path";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { LocalCluster } from "../src/local-cluster/local-cluster.ts";

test("nodes that joined in an earlier run are started again, and their names are not given to others", async () => {
  const directory = temporaryDirectory();
  for (const name of ["n1", "n2", "n3", "n10", "n5"]) mkdirSync(path.join(directory, name));
  const cluster = await LocalCluster.prepare({ directory, nodes: 3 });
  await cluster.prepareJoiner();
  expect(cluster.nodes.map(({ name }) => name)).toEqual(["n1", "n2", "n3", "n5", "n10", "n11"]);
});
