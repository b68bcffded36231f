/** Runs the command line and RESP commands against servers with users, for the tests of the complete export. */
import { runCli } from "@quipu/testkit/fixtures/run-cli";
import { adminSecret, type Client, type SecuredServer } from "@quipu/testkit/fixtures/secured-server";
import { expect } from "vitest";

export const quipu = (server: SecuredServer, words: string, token = adminSecret) =>
  runCli([...words.split(" "), "--endpoint", `http://127.0.0.1:${server.httpPort}`], { QUIPU_TOKEN: token });

export async function exportTo(server: SecuredServer, file: string) {
  const { code, stderr } = await quipu(server, `export ${file}`);
  expect(code, stderr).toBe(0);
}

export async function run(client: Client, lines: readonly string[]) {
  const replies = [];
  for (const line of lines) replies.push([line, await client(...line.split(" "))] as const);
  return replies;
}

export async function fill(client: Client, lines: readonly string[]) {
  for (const [line, reply] of await run(client, lines)) expect(String(reply), line).not.toMatch(/^-[A-Z]/);
}
