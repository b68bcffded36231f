/** Long answers over HTTP: a client may take its time between two pieces, but a silent server causes a timeout. */
import { createServer, type ServerResponse } from "node:http";
import type { AddressInfo } from "node:net";
import { afterEach, expect, test, vi } from "vitest";
import { openStream, requestDocument } from "../src/admin/endpoint.ts";

afterEach(() => void vi.useRealTimers());

test("only the time in which the client waits counts as silence", async () => {
  let response: ServerResponse | undefined;
  const server = createServer((_, answer) => {
    response = answer;
    answer.write("first");
  });
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  try {
    vi.useFakeTimers({ toFake: ["setTimeout", "clearTimeout"] });
    const { port } = server.address() as AddressInfo;
    const stream = await openStream(`http://127.0.0.1:${port}`, "/", {}, 20_000);
    const pieces = stream[Symbol.asyncIterator]();
    const next = async (): Promise<string> => Buffer.from((await pieces.next()).value ?? []).toString();
    vi.advanceTimersByTime(60_000);
    expect(await next()).toBe("first");
    // Meanwhile, the client stores what it has of another shard.
    vi.advanceTimersByTime(60_000);
    response?.write("second");
    expect(await next()).toBe("second");
    const silent = expect(next()).rejects.toMatchObject({ code: "CONNECTION_LOST" });
    await vi.advanceTimersByTimeAsync(20_000);
    await silent;
  } finally {
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  }
});

test("a document that breaks off is an error, and leaves a change in doubt", async () => {
  const server = createServer((_, answer) => void answer.write('{"users":', () => answer.socket?.end()));
  await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
  try {
    const url = `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
    await expect(requestDocument(url, "GET", "/", {})).rejects.toMatchObject({ code: "CONNECTION_LOST" });
    await expect(requestDocument(url, "PUT", "/", {}, {})).rejects.toMatchObject({ code: "INDOUBT" });
  } finally {
    server.closeAllConnections();
    await new Promise((resolve) => server.close(resolve));
  }
});
