/** Pastes every example of `/docs` into a shell. */
import { execFile } from "node:child_process";
import { promisify } from "node:util";
import { adminSecret, openSecured } from "@quipu/testkit/fixtures/secured-server";
import { expect, test } from "vitest";

const characters: Record<string, string> = { quot: '"', amp: "&", lt: "<", gt: ">" };

test("each example works alone and twice, and leaves the data of the tutorial as it is", async () => {
  const server = await openSecured();
  const admin = await server.client(adminSecret);
  await admin("Q.RULE", "SET", "stock:", "MIN", "0", "MAX", "9");
  await admin("SET", "visits", "7");
  await server.add("shop", { write: ["stock:"] });
  const others = async () => {
    const lists = await Promise.all(
      ["rules", "users", "counters"].map((name) => server.ask(adminSecret, "GET", `/v1/${name}`)),
    );
    const rows = lists.flatMap(([, body]) => Object.values(body as object).flat());
    return rows
      .map((row) => JSON.stringify(row, (name, value) => (name === "position" ? 0 : value)))
      .filter((row) => !row.includes("docs-example"));
  };
  const before = await others();
  const page = (await server.ask(undefined, "GET", "/docs"))[1] as string;
  const sections = [...page.matchAll(/<section id="([a-z]\w+)">.*?(?:<pre>(.*?)<\/pre>)?<\/section>/gs)];
  const lacking = sections.filter(([, , example]) => example === undefined).map(([, id]) => id);
  expect(new Set(lacking)).toEqual(new Set(["changeCluster", "getCounterHistory", "resolveTransaction"]));

  const paste = async ([section = "", id, example = ""]: readonly string[]) => {
    const lines = example.replaceAll(/&(\w+);/g, (_, name) => characters[name] ?? "");
    if (section.includes("idempotency-key")) expect(lines).toContain("Idempotency-Key");
    const script = `curl() { command curl --noproxy '*' -w '%{stderr}<%{http_code}>' "$@"; }\n${lines}\n${lines}\ntrue`;
    const env = { PATH: process.env["PATH"], QUIPU_TOKEN: adminSecret };
    const { stdout, stderr } = await promisify(execFile)("sh", ["-c", script], { env });
    expect(stderr.match(/<\d+>/g), `${id}: ${stdout}`).toEqual(
      Array(2 * (lines.split("curl ").length - 1)).fill(expect.stringMatching(/^<20[04]>$/)),
    );
  };
  const examples = sections.filter(([, , example]) => example !== undefined);
  const streams = examples.filter(([, id]) => id?.startsWith("watch"));
  const inTurn = async () => {
    for (const each of examples.toReversed()) if (!streams.includes(each)) await paste(each);
  };
  await Promise.all([inTurn(), ...streams.map(paste)]);
  expect(await others()).toEqual(before);
}, 60_000);
