/** A reader of events in a cluster of real processes, while the node that serves it is killed again and again. */
import { LocalCluster, type LocalNode } from "@quipu/connectors/local-cluster/local-cluster";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { afterEach, expect, test } from "vitest";
import { EventStream } from "@quipu/testkit/fixtures/event-stream";

/** Long enough for a busy machine. */
const timeoutMs = 60_000;
const clusters: LocalCluster[] = [];
afterEach(() => {
  for (const cluster of clusters.splice(0)) cluster.killNow();
});

test("nothing is missed and nothing comes twice", { timeout: 300_000 }, async () => {
  const cluster = await LocalCluster.prepare({ directory: temporaryDirectory(), nodes: 3, startTimeoutMs: timeoutMs });
  clusters.push(cluster);
  await cluster.startNodes();
  const nodes = cluster.nodes as readonly LocalNode[];
  const node = (at: number): LocalNode => nodes[at % nodes.length] as LocalNode;
  const keys = Array.from({ length: 5 }, (_, i) => `stock:${i}`);
  const counts = new Map<string, number>();
  const countAll = async (through: LocalNode): Promise<void> => {
    for (const key of keys) {
      const reply = await RawConnection.askOnce(through.server.respPort, "INCR", key);
      if (typeof reply !== "number") throw new Error(`INCR: ${JSON.stringify(reply)}`);
      counts.set(key, reply);
    }
  };
  const streams: EventStream[] = [];
  const lastOf = (key: string): unknown =>
    streams.flatMap(({ events }) => events).findLast(({ data }) => data["key"] === key)?.data["value"];
  const isUpToDate = (): boolean => keys.every((key) => lastOf(key) === String(counts.get(key)));
  for (let round = 0; round < 3; round++) {
    const serving = node(round);
    const id = streams.at(-1)?.lastId;
    const stream = await EventStream.open(
      `${serving.server.httpUrl}/v1/events?prefix=stock:`,
      id === undefined ? {} : { "last-event-id": id },
    );
    streams.push(stream);
    await countAll(node(round + 1));
    await until(isUpToDate, timeoutMs);
    await serving.server.stop("SIGKILL");
    await until(() => stream.hasEnded, timeoutMs);
    // Nobody watches.
    await until(async () => {
      try {
        await countAll(node(round + 1));
        return true;
      } catch {
        return false;
      }
    }, timeoutMs);
    await serving.server.restart();
  }
  const last = await EventStream.open(`${node(0).server.httpUrl}/v1/events?prefix=stock:`, {
    "last-event-id": streams.at(-1)?.lastId ?? "",
  });
  streams.push(last);
  await until(isUpToDate, timeoutMs);
  const events = streams.flatMap((stream) => stream.events);
  expect(events.filter(({ event }) => event === "gap")).toEqual([]);
  for (const key of keys) {
    const values = events.filter(({ data }) => data["key"] === key).map(({ data }) => Number(data["value"]));
    expect(values).toEqual([...new Set(values)].toSorted((left, right) => left - right));
  }
  last.close();
});
