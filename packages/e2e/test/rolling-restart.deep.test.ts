/** Nodes are restarted one by one behind a load balancer that knows nothing but /readyz, and never retries. */
import { setTimeout as pause } from "node:timers/promises";
import { LocalCluster } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test, vi } from "vitest";

const directory = temporaryDirectory();
const probeIntervalMs = 500;

test("HTTP clients see no error", { timeout: 180_000 }, async () => {
  const cluster = await LocalCluster.start({ directory, nodes: 3, startTimeoutMs: 60_000 });
  onTestFinished(() => cluster.killNow());
  /** The number of probes that each node has passed in a row. */
  const passed = new Map(cluster.nodes.map(({ server }) => [server.httpUrl, 0]));
  const [errors, state] = [[] as string[], { added: 0, isOver: false }];
  const probe = async (url: string): Promise<void> => {
    for (; !state.isOver; await pause(probeIntervalMs)) {
      const response = await fetch(`${url}/readyz`).catch(() => undefined);
      await response?.arrayBuffer();
      passed.set(url, response?.ok === true ? (passed.get(url) ?? 0) + 1 : 0);
    }
  };
  const add = async (): Promise<void> => {
    for (let turn = 0; !state.isOver; turn++) {
      const ready = [...passed].flatMap(([url, count]) => (count > 0 ? url : []));
      const request = { method: "POST", headers: { "content-type": "application/json" }, body: '{"delta":"1"}' };
      const response = await fetch(`${ready[turn % ready.length]}/v1/counters/rolled:add`, request).catch(String);
      const text = typeof response === "string" ? response : await response.text();
      if (typeof response !== "string" && response.ok) state.added += 1;
      else errors.push(text);
    }
  };
  const untilProbed = (): Promise<void> =>
    vi.waitFor(() => expect(Math.min(...passed.values())).toBeGreaterThanOrEqual(3), { timeout: 60_000 });
  const probing = [...passed.keys()].map(probe);
  await untilProbed();
  const adding = [add(), add()];
  for (const { server } of cluster.nodes) {
    await server.stop("SIGTERM");
    await server.restart();
    await untilProbed();
  }
  state.isOver = true;
  await Promise.all([...probing, ...adding]);
  expect(errors.slice(0, 3)).toEqual([]);
  const counter = await fetch(`${cluster.node("n1").server.httpUrl}/v1/counters/rolled`);
  expect(await counter.json()).toMatchObject({ value: String(state.added) });
});
