/** A request that the source may have forgotten doesn't run again after an import, whatever retention the target has. */
import path from "node:path";
import { adminSecret, openSecured, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";
import { exportTo, fill, quipu, run } from "./export-fixtures.ts";

const keys = Array.from({ length: 24 }, (_, at) => `stock:${at}`);

/** Sends a request of this age for each key, and returns the different replies. */
async function repliesAt(server: SecuredServer, ageMs: number) {
  const requests = keys.map((key) => `Q.ONCE pay-${ageMs} AT ${Date.now() - ageMs} INCR ${key}`);
  const replies = await run(await server.client(adminSecret), [...requests, "quit"]);
  return [...new Set(replies.slice(0, -1).map(([, reply]) => String(reply).split(" ")[0]))];
}

test.each([
  ["the source had a short one", ["Q.RULE SET stock: RETENTION 1h", "Q.RULE DEL stock:"], [], 2],
  ["the target has a longer one", [], ["Q.RULE SET stock: RETENTION 168h"], 48],
])("%s, also after a split and a restart", async (_, atSource, atCopy, hours) => {
  const root = temporaryDirectory();
  const [file, flags] = [path.join(root, "all.jsonl"), { data: path.join(root, "copy"), shards: 2 }];
  const [source, copy] = await Promise.all([openSecured(), openSecured(flags)]);
  await fill(await source.client(adminSecret), atSource);
  await fill(await copy.client(adminSecret), [...atCopy, "quit"]);
  const expectRefusals = async (server: SecuredServer) =>
    expect(await repliesAt(server, hours * 3_600_000)).toEqual(["-IDEMPOTENCYEXPIRED"]);
  await expectRefusals(source);

  await exportTo(source, file);
  expect(await quipu(copy, `import ${file}`)).toMatchObject({ code: 0 });
  await expectRefusals(copy);
  expect(await quipu(copy, "shards split 0")).toMatchObject({ code: 0 });
  await expectRefusals(copy);
  await copy.stop();
  const restarted = await openSecured(flags);
  await expectRefusals(restarted);
  expect(await repliesAt(restarted, 60_000)).toEqual(["1"]);
  await restarted.stop();
});
