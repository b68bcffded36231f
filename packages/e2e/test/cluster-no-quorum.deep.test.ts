/** Real processes, two of three killed: what clients and operators see at the remaining node. */
import { connect } from "node:net";
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, test } from "vitest";

const timeoutMs = 600_000;
const startTimeoutMs = 180_000;

/** Returns the reply to an inline command, however long it takes. */
function ask(port: number, command: string): Promise<string> {
  return new Promise((resolve, reject) => {
    const socket = connect(port, "127.0.0.1", () => socket.write(`${command}\r\n`));
    socket.once("error", reject).once("data", (reply) => {
      resolve(String(reply));
      socket.destroy();
    });
  });
}

test("without a majority, every request that needs one gets NOQUORUM", { timeout: timeoutMs }, async () => {
  const cluster = await LocalCluster.start({ directory: temporaryDirectory(), nodes: 3, startTimeoutMs });
  try {
    const [left, ...others] = cluster.nodes as readonly [LocalNode, ...LocalNode[]];
    const { respPort, httpUrl } = left.server;
    expect(await ask(respPort, "INCR stock")).toBe(":1\r\n");
    for (const { server } of others) await server.stop("SIGKILL");
    // A leader without a majority steps down within seconds. The outcome of writes that it accepted before is unknown.
    await new Promise((resolve) => setTimeout(resolve, 5_000));

    const http = (path: string, init?: RequestInit): Promise<{ code: string; outcome: string }> =>
      fetch(`${httpUrl}${path}`, init).then(
        (response) => response.json() as Promise<{ code: string; outcome: string }>,
      );
    const post = (body: object): RequestInit => ({
      method: "POST",
      headers: { "Content-Type": "application/json" },
      body: JSON.stringify(body),
    });
    const commands = ["INCR stock", "GET stock", "MSET stock 1 sold 2"];
    const answers = await Promise.all(commands.map((command) => ask(respPort, command)));
    for (const answer of answers) expect(answer).toMatch(/^-NOQUORUM /u);
    const problems = await Promise.all([
      http("/v1/counters/stock:add", post({ delta: "1" })),
      http("/v1/counters/stock"),
      http("/v1/cluster/requests", post({ type: "promote", name: "n2" })),
    ]);
    for (const problem of problems) expect(problem).toMatchObject({ code: "NOQUORUM", outcome: "definite" });
  } finally {
    cluster.killNow();
  }
});
