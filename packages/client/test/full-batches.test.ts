/** A full batch does not wait for the end of the turn, so that the server works while the callers fill the next one. */
import { SeededRandom } from "@quipu/core";
import { connect } from "quipudb-client";
import type { ConnectSocket } from "quipudb-client/internal";
import { VirtualClock } from "quipudb-client/testing";
import { expect, test } from "vitest";
import { FakeCluster } from "./fake-cluster.ts";

test("32 holds fill a batch, which leaves with the next call", async () => {
  const clock = new VirtualClock();
  const cluster = new FakeCluster(clock, new SeededRandom(1), 1);
  let sent = "";
  const connectSocket: ConnectSocket = (endpoint, events) => {
    const socket = cluster.connectSocket(endpoint, events);
    const write = (bytes: Uint8Array): void => {
      sent += new TextDecoder().decode(bytes);
      socket.write(bytes);
    };
    return { write, destroy: () => socket.destroy() };
  };
  const ports = { clock, random: new SeededRandom(2), connectSocket };
  const client = await clock.until(connect(cluster.url, { ports }));
  for (let count = 0; count < 40; count++) void client.hold({ "{a}": 1 }, { forMs: 1_000 });
  expect(sent.match(/Q\.HOLD/g)).toHaveLength(32);
});
