/** The address of the Redis from which an import reads. */
import { freePort } from "@quipu/processes";
import { openTestServer } from "@quipu/testkit/fixtures/resp-server";
import { Pipeline } from "quipudb-client/pipeline";
import { expect, test } from "vitest";
import { parseRedisAddress } from "../src/import-export/redis-source.ts";

test("a server that cannot be used is named, with what to do", async () => {
  const port = await freePort();
  const open = (text: string): Promise<Pipeline> => Pipeline.open(parseRedisAddress(text));
  await expect(open(`redis://:secret@127.0.0.1:${port}`)).rejects.toThrow(
    `redis://127.0.0.1:${port}: no server is listening there; check the address`,
  );
  const { port: secured } = await openTestServer({}, { adminSecret: "s".repeat(32) });
  await expect(open(`redis://127.0.0.1:${secured}`)).rejects.toThrow(
    /rejected PING: NOAUTH.*put the password in the address/,
  );
  await expect(open(`redis://:secret@127.0.0.1:${secured}`)).rejects.toThrow(/^(?!.*secret).*rejected AUTH: WRONGPASS/);
});

test.each([
  [
    "redis://:se%40cret@host:6380/3",
    { endpoints: [{ host: "host", port: 6380 }], token: "se@cret", database: 3, isTls: false },
  ],
  ["rediss://anna:x@[::1]", { endpoints: [{ host: "::1", port: 6379 }], user: "anna", isTls: true }],
  [
    "redis://:x@a:1,[::1]:2,c",
    {
      endpoints: [
        { host: "a", port: 1 },
        { host: "::1", port: 2 },
        { host: "c", port: 6379 },
      ],
      token: "x",
    },
  ],
])("%s", (text, expected) => {
  expect(parseRedisAddress(text)).toMatchObject(expected);
});

test.each(["redis://", "redis://host/x", "http://host", "host:6379", "redis://:secret%@host"])("not %s", (text) => {
  // The password must not be in the message.
  expect(() => parseRedisAddress(text)).toThrow(/^(?!.*secret).*$/);
});
