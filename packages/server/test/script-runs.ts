/** Runs many scripts on a server, each on the same few keys. */
import type { RawClient } from "@quipu/testkit/fixtures/resp-client";

const keys = ["n", "text", "big", "decimal", "none", "hash"];
const args = ["7", "an argument"];
const beforeEach = [
  ["FLUSHALL"],
  ["MSET", "n", "5", "text", "abc", "big", "9223372036854775807", "decimal", "1.5"],
  ["HSET", "hash", "one", "1", "two", "b"],
];
const scriptsPerBatch = 100;

function command(words: readonly string[]): string {
  return `*${words.length}\r\n${words.map((word) => `$${word.length}\r\n${word}\r\n`).join("")}`;
}

/** The reply to each script, as it came. */
export async function repliesTo(client: RawClient, scripts: readonly string[]): Promise<readonly string[]> {
  const prepare = beforeEach.map(command).join("");
  const [begin, end] = ["<begin-of-reply>", "<end-of-reply>"];
  const replies: string[] = [];
  for (let at = 0; at < scripts.length; at += scriptsPerBatch) {
    const batch = scripts.slice(at, at + scriptsPerBatch);
    for (const script of batch) {
      const evaluate = command(["EVAL", script, String(keys.length), ...keys, ...args]);
      client.send(prepare + command(["ECHO", begin]) + evaluate + command(["ECHO", end]));
    }
    client.send(command(["ECHO", "<end-of-batch>"]));
    const text = await client.takeThrough("<end-of-batch>\r\n");
    for (const part of text.split(`${begin}\r\n`).slice(1))
      replies.push(part.slice(0, part.indexOf(`$${end.length}\r\n${end}`)));
  }
  return replies;
}
