/** An import resends each batch of additions under the same number until it is answered. */
import { mkdirSync, writeFileSync } from "node:fs";
import path from "node:path";
import { RespReplyParser } from "@quipu/protocol";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { type Client, type CommandWords, connect } from "quipudb-client";
import type { ConnectSocket } from "quipudb-client/internal";
import { expect, test } from "vitest";
import { Additions } from "../src/import-export/additions.ts";
import { creationOf } from "../src/import-export/create-entry.ts";
import { type Addition, ImportDirectory } from "../src/import-export/import-directory.ts";

const root = temporaryDirectory();
let directories = 0;

async function openDirectory(name = `${directories++}`): Promise<ImportDirectory> {
  const directory = await ImportDirectory.open(path.join(root, name), { database: "0 to 0", match: "" });
  afterTest(() => directory.close());
  return directory;
}

const list = (count: number): readonly Addition[] =>
  Array.from({ length: count }, (_, index) => ({ key: `key ${index}`, delta: "1", total: "1" }));

/** A server behind the SDK's sockets. It answers each batch with the next of `replies`; `lost` ends the connection. */
class FakeServer {
  readonly sent: string[] = [];
  links = 0;
  readonly #replies: string[];

  constructor(replies: string[]) {
    this.#replies = replies;
  }

  async connect(): Promise<Client> {
    const client = await connect("quipu://fake", { initialBackoffMs: 1, ports: { connectSocket: this.#open } });
    afterTest(() => client.close());
    return client;
  }

  async additions(): Promise<Additions> {
    return Additions.open(await openDirectory(), (await this.connect()).bulk);
  }

  readonly #open: ConnectSocket = (_endpoint, events) => {
    this.links += 1;
    const parser = new RespReplyParser();
    const destroy = (): void => queueMicrotask(() => events.closed(undefined));
    queueMicrotask(() => events.opened());
    const write = (bytes: Uint8Array): void => {
      parser.feed(bytes);
      while (parser.next() === "reply") {
        const reply = this.#answer((parser.value as readonly Uint8Array[]).map((word) => Buffer.from(word).toString()));
        if (reply === lost) destroy();
        else queueMicrotask(() => events.received(Buffer.from(reply)));
      }
    };
    return { write, destroy };
  };

  #answer(words: readonly string[]): string {
    if (words[0] === "HELLO" || words[0] === "Q.LINEAGE") return "+OK\r\n";
    if (words[0] === "Q.SESSION") return `*2\r\n$7\r\nsession\r\n:${Date.now() + Number(words[1])}\r\n`;
    this.sent.push(words.join(" "));
    return this.#replies.shift() ?? lost;
  }
}

const lost = "lost";
const refused = (text: string): string => `-${text}\r\n`;
const answered = (...replies: string[]): string =>
  `*3\r\n+1-0\r\n:0\r\n*${replies.length}\r\n${replies.join("\r\n")}\r\n`;

test("a batch is repeated unchanged until the server answers", async () => {
  const server = new FakeServer([refused("TRYAGAIN reserved"), refused("NOQUORUM none"), lost, answered(":7")]);
  const additions = await server.additions();
  const job = await additions.begin(0, list(1));
  expect(await additions.make(job)).toEqual([undefined]);
  expect(server.sent).toHaveLength(4);
  expect(new Set(server.sent).size).toBe(1);
  expect(server.links).toBe(2);
});

test("what the server has forgotten, or refuses, is a problem; other errors end the import", async () => {
  const server = new FakeServer([
    refused("SESSIONEXPIRED over"),
    answered("-OUTOFBOUNDS no", ":5"),
    refused("NOPERM no"),
  ]);
  const additions = await server.additions();
  const job = await additions.begin(0, list(2));
  const forgotten = { why: expect.stringContaining("may be missing"), isMade: true };
  expect(await additions.make(job)).toEqual([forgotten, forgotten]);
  expect(await additions.make(job)).toEqual([{ why: "OUTOFBOUNDS no", isMade: false }, undefined]);
  await expect(additions.make(job)).rejects.toMatchObject({ code: "NOT_PERMITTED" });
});

test("thousands are added once, however often they are sent, also by another process", async () => {
  const { port } = await openTestServer();
  const client = await connect(`quipu://127.0.0.1:${port}`);
  afterTest(() => client.close());
  const directory = await openDirectory("shared");
  const link = (): Promise<Client> => connect(`quipu://127.0.0.1:${port}`);
  const firstLink = await link();
  const first = await Additions.open(directory, firstLink.bulk);
  const wanted = list(1300);
  // Part 2 is complete, and part 1 is not: its replies must stay on the server.
  const job = await first.begin(1, wanted);
  expect(await first.make(job)).toEqual(wanted.map(() => undefined));
  const other = await first.begin(2, [{ key: "other", delta: "5", total: "5", expiresAtMs: 4_000_000_000_000 }]);
  await first.make(other);
  await first.finish(2);
  await firstLink.close();
  const secondLink = await link();
  const second = await Additions.open(directory, secondLink.bulk);
  expect(second.unfinished(2)).toBeUndefined();
  const again = second.unfinished(1);
  expect(again).toEqual(job);
  const next = await second.begin(3, [{ key: "other", delta: "1", total: "6" }]);
  expect(await second.make(next)).toEqual([undefined]);
  expect(await second.make(again ?? next)).toEqual(wanted.map(() => undefined));
  await second.finish(1);
  await secondLink.close();
  expect(new Set(await client.getMany(wanted.map(({ key }) => key)))).toEqual(new Set([1n]));
  expect(await client.counter("other").info()).toMatchObject({ value: 6n, expiresAtMs: 4_000_000_000_000 });
});

test("an addition that is forbidden at its repetition may have been made", async () => {
  const forbidden = answered("-NOPERM user shop may not change key 0");
  const additions = await new FakeServer([forbidden, lost, forbidden]).additions();
  for (const isMade of [false, true])
    expect(await additions.make(await additions.begin(1, list(1)))).toMatchObject([{ isMade }]);
});

test("creations share a numbered batch, which is repeated until it is answered; each has its own result", async () => {
  const server = new FakeServer([lost, answered("_", "$1\r\n7", "-OUTOFBOUNDS no")]);
  const { bulk } = await server.connect();
  const creation = (key: string, expiresAtMs: number | null = null): CommandWords =>
    creationOf({ key: Buffer.from(key), value: Buffer.from("5"), expiresAtMs });
  const results = await bulk.runAll([creation("a"), creation("k".repeat(70_000)), creation("b", 9_000), creation("c")]);
  expect(results).toMatchObject([null, { code: "KEY_TOO_LARGE" }, { 0: 55, length: 1 }, { code: "OUT_OF_BOUNDS" }]);
  const batch = "Q.BATCH session 1 1 *5 SET a 5 NX GET *7 SET b 5 NX GET PXAT 9000 *5 SET c 5 NX GET";
  expect(server.sent).toEqual([batch, batch]);
});

test("a directory that a later version wrote is refused", async () => {
  mkdirSync(path.join(root, "later"));
  writeFileSync(path.join(root, "later", "import.json"), JSON.stringify({ format: 2 }));
  await expect(openDirectory("later")).rejects.toMatchObject({ code: "VERSION_TOO_OLD" });
});
