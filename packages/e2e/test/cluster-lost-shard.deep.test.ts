/** Real processes: two of five nodes are lost with the majority of one shard, and the operator follows each advice. */
import path from "node:path";
import { ChildServer, LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { connect } from "quipudb-client";
import { expect, onTestFinished, test } from "vitest";

/** Long enough for a busy machine. */
const startTimeoutMs = 60_000;
const patiently = { timeout: startTimeoutMs, interval: 500 };
/** Of two shards, the hash tag `a` is on shard 1, and `b` on shard 0. */
const [stock, invoice, other] = ["stock:{a}", "invoice:{a}", "stock:{b}"];

test("a shard without a majority waits while the others serve, and is recovered", { timeout: 400_000 }, async () => {
  const root = temporaryDirectory();
  const directory = path.join(root, "cluster");
  const cluster = await LocalCluster.start({ directory, nodes: 5, startTimeoutMs, extraArguments: ["--shards", "2"] });
  onTestFinished(() => cluster.killNow());
  const [one, three] = [cluster.node("n1").server, cluster.node("n3").server];
  const run = async (command: string): Promise<string> => {
    const { code, stdout, stderr } = await runCli([...command.split(" ").slice(1), "--endpoint", one.httpUrl]);
    return `${code}: ${stdout}${stderr}`;
  };
  const succeeds = (command: string): Promise<void> => expect.poll(() => run(command), patiently).toMatch(/^0: /);
  await succeeds("quipu cluster planner off");
  await succeeds("quipu shards move 1 --to n4,n5,n3");
  const client = await connect(one.url);
  onTestFinished(() => client.close().catch(() => undefined));
  await client.setRule("invoice:", { onlyUp: true });
  for (const key of [stock, invoice, other]) await client.counter(key).add(5n);
  await succeeds(`quipu backup create --to ${path.join(root, "earlier")}`);
  const extraArguments = [one, three].flatMap(({ httpUrl }) => ["--standby-of", httpUrl]);
  const standby = await ChildServer.start({
    dataDirectory: path.join(root, "standby"),
    startTimeoutMs,
    extraArguments,
  });
  onTestFinished(() => standby.killNow());

  await expect.poll(() => RawConnection.askOnce(three.respPort, "GET", invoice).then(String), patiently).toBe("5");
  for (const name of ["n4", "n5"]) await cluster.node(name).server.stop("SIGKILL");
  expect(await client.counter(other).add(1n)).toBe(6n);
  await three.stop("SIGKILL");
  await three.restart();
  expect(await RawConnection.askOnce(three.respPort, "INCR", other)).toBe(7);
  await expect.poll(() => run("quipu status"), patiently).toContain("shard 1 has no majority. Start n4, n5");
  expect(await run(`quipu backup create --to ${path.join(root, "backups")}`)).toMatch(/^[1-9]\d*: .*shard 1/s);
  // If no copy were left, only the backup would help.
  const dataDirectory = path.join(root, "restored");
  expect(
    await runCli(["restore", "--from", path.join(root, "earlier"), "--data", dataDirectory, "--skip", "0"]),
  ).toMatchObject({
    code: 0,
  });
  const restored = await ChildServer.start({ dataDirectory, startTimeoutMs });
  onTestFinished(() => restored.killNow());
  expect(await RawConnection.askOnce(restored.respPort, "INCR", stock)).toBe(6);
  await restored.stop("SIGKILL");
  const [advice = ""] = /quipu shards recover \d+/.exec(await run("quipu status")) ?? [];
  await expect
    .poll(() => run(advice), patiently)
    .toMatch(/^[1-9]\d*: .*on n3.*Partly applied.*run this command again with --accept-data-loss/s);
  expect(await run(`${advice} --accept-data-loss --skip 1000`)).toMatch(
    /^0: shard 1 was recovered.*quipu shards move 1 --to n3,/,
  );

  // The session has ended on this shard, and the SDK takes a new one.
  expect(await client.counter(stock).add(1n)).toBe(6n);
  expect(await client.counter(invoice).add(1n)).toBe(1_006n);
  await expect
    .poll(() => RawConnection.askOnce(standby.respPort, "GET", invoice).then(String, String), patiently)
    .toBe("1006");
  await succeeds("quipu shards move 1 --to n3,n1,n2");
  for (const name of ["n4", "n5"])
    for (const step of ["drain", "remove"]) await succeeds(`quipu cluster ${step} ${name}`);
  await expect.poll(() => run("quipu status"), patiently).toContain("The cluster is healthy: all 3 nodes are ready");
  await succeeds(`quipu backup create --to ${path.join(root, "backups")}`);
});
