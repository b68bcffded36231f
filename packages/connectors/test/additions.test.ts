/** An import resends each batch of additions under the same number until it is answered. */
import path from "node:path";
import { QuipuError } from "@quipu/core";
import { ReplyError, type ReplyValue, RespReplyParser, RespWriter } from "@quipu/protocol";
import { afterTest, openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { connect } from "quipudb-client";
import { expect, test } from "vitest";
import { Additions } from "../src/import-export/additions.ts";
import { Creations } from "../src/import-export/creations.ts";
import type { Entry } from "../src/import-export/entry.ts";
import { type Addition, ImportDirectory } from "../src/import-export/import-directory.ts";
import { openFirst } from "../src/links/resp-link.ts";
import { type BatchLink, SessionLink } from "../src/links/session-link.ts";

const root = temporaryDirectory();
let directories = 0;

async function openDirectory(name = `${directories++}`): Promise<ImportDirectory> {
  const directory = await ImportDirectory.open(path.join(root, name), { database: "0 to 0", match: "" });
  afterTest(() => directory.close());
  return directory;
}

const list = (count: number): readonly Addition[] =>
  Array.from({ length: count }, (_, index) => ({ key: `key ${index}`, delta: "1", total: "1" }));

/** Answers each batch with the next of `replies`; an error as reply is a lost connection. */
class FakeServer {
  readonly sent: string[] = [];
  links = 0;
  readonly #replies: (ReplyValue | Error)[];

  constructor(replies: (ReplyValue | Error)[]) {
    this.#replies = replies;
  }

  readonly open = async (): Promise<BatchLink> => {
    this.links += 1;
    return {
      ask: async (_, write) => {
        const out = new RespWriter();
        write(out);
        const parser = new RespReplyParser();
        parser.feed(out.take());
        parser.next();
        const words = (parser.value as readonly Uint8Array[]).map((word) => Buffer.from(word).toString());
        if (words[0] === "Q.SESSION") return [[Buffer.from("session"), Date.now() + 7 * 24 * 3_600_000]];
        this.sent.push(words.join(" "));
        const reply = this.#replies.shift() ?? null;
        if (reply instanceof Error) throw reply;
        return [reply];
      },
      close: () => undefined,
    };
  };
}

const noPause = async (): Promise<void> => undefined;

test("a batch is repeated unchanged until the server answers", async () => {
  const lost = new QuipuError("CONNECTION_LOST", "cut");
  const server = new FakeServer([new ReplyError("NOQUORUM none"), lost, ["1-0", 1, [7]]]);
  const additions = await Additions.open(await openDirectory(), new SessionLink(server.open, noPause));
  const job = await additions.begin(0, list(1));
  expect(await additions.make(job)).toEqual([undefined]);
  expect(server.sent).toHaveLength(3);
  expect(new Set(server.sent).size).toBe(1);
  expect(server.links).toBe(2);
});

test("nothing is repeated after the end of the import", async () => {
  const server = new FakeServer([new ReplyError("NOQUORUM none")]);
  const link = new SessionLink(server.open, () => link.close());
  const additions = await Additions.open(await openDirectory(), link);
  await expect(additions.make(await additions.begin(0, list(1)))).rejects.toThrow("the import has ended");
  expect(server.sent).toHaveLength(1);
});

test("what the server has forgotten, or refuses, is a problem; other errors end the import", async () => {
  const server = new FakeServer([
    new ReplyError("SESSIONEXPIRED over"),
    ["1-0", 0, [new ReplyError("OUTOFBOUNDS no"), 5]],
    new ReplyError("NOPERM no"),
  ]);
  const additions = await Additions.open(await openDirectory(), new SessionLink(server.open, noPause));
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
  const link = (): SessionLink => new SessionLink(() => openFirst(`quipu://127.0.0.1:${port}`), noPause);
  const firstLink = link();
  const first = await Additions.open(directory, firstLink);
  const wanted = list(1300);
  // Part 2 is complete, and part 1 is not: its replies must stay on the server.
  const job = await first.begin(1, wanted);
  expect(await first.make(job)).toEqual(wanted.map(() => undefined));
  const other = await first.begin(2, [{ key: "other", delta: "5", total: "5", expiresAtMs: 4_000_000_000_000 }]);
  await first.make(other);
  await first.finish(2);
  await firstLink.close();
  const secondLink = link();
  const second = await Additions.open(directory, secondLink);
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
  const forbidden = [Buffer.from("1-0"), 0, [new ReplyError("NOPERM user shop may not change key 0")]];
  const server = new FakeServer([forbidden, new QuipuError("CONNECTION_LOST", "cut"), forbidden]);
  const additions = await Additions.open(await openDirectory(), new SessionLink(server.open, async () => undefined));
  for (const isMade of [false, true])
    expect(await additions.make(await additions.begin(1, list(1)))).toMatchObject([{ isMade }]);
});

test("creations are numbered batches, too: each is repeated until it is answered, and then forgotten", async () => {
  const lost = new QuipuError("CONNECTION_LOST", "cut");
  const server = new FakeServer([lost, ["1-0", 1, [null, Buffer.from("7")]], new ReplyError("SESSIONEXPIRED over")]);
  const creations = new Creations(new SessionLink(server.open, noPause));
  const entry = (key: string, expiresAtMs: number | null): Entry => ({
    ...{ key: Buffer.from(key), value: Buffer.from("5") },
    expiresAtMs,
  });
  expect(await creations.make([entry("a", null), entry("b", 9_000)])).toEqual([null, Buffer.from("7")]);
  expect(await creations.make([entry("c", null)])).toBeUndefined();
  const first = "Q.BATCH session 1 1 *5 SET a 5 NX GET *7 SET b 5 NX GET PXAT 9000";
  expect(server.sent).toEqual([first, first, "Q.BATCH session 2 2 *5 SET c 5 NX GET"]);
});
