/** Usage of the command line, run in this process: help, hints, exit codes. */
import { type AddressInfo, createServer } from "node:net";
import { freePort } from "@quipu/processes";
import { respAddressOf } from "quipudb/admin/endpoint";
import { describe, expect, test, vi } from "vitest";
import { runCommandLine } from "../src/command-line.ts";

async function run(words: readonly string[]): Promise<{ code: number; stdout: string; stderr: string }> {
  let stdout = "";
  let stderr = "";
  const code = await runCommandLine(words, {
    stdout: (text) => void (stdout += text),
    stderr: (text) => void (stderr += text),
  });
  return { code, stdout, stderr };
}

describe("usage", () => {
  test.each([[[]], [["start"]], [["status"]], [["history"]]])("quipu %j --help has examples", async (words) => {
    const help = await run([...words, "--help"]);
    expect(help.code).toBe(0);
    expect(help.stdout).toContain("Examples:");
    // A time in ms says nothing to people.
    expect(help.stdout).not.toMatch(/default: \d{10}/);
    expect(help.stdout).toContain(`Usage: quipu${words.length > 0 ? ` ${words[0]}` : ""}`);
  });

  test("--version", async () => {
    expect(await run(["--version"])).toMatchObject({ code: 0, stdout: expect.stringMatching(/^\d+\.\d+\.\d+\n$/) });
  });

  test.each([
    [
      "an unknown flag",
      ["start", "--dta", "x"],
      /unknown option '--dta'[\s\S]*Did you mean --data\?[\s\S]*start --help/,
    ],
    ["an unknown command", ["stat"], /unknown command 'stat'[\s\S]*Did you mean/],
    ["an invalid choice", ["status", "--output", "xml"], /table, json/],
    ["an invalid number", ["dev", "--nodes", "many"], /--nodes.*many.* is invalid/],
    ["no data directory", ["start"], /--data is required/],
    ["a port out of range", ["start", "--data", "x", "--resp-port", "70000"], /--resp-port: "70000"/],
    ["a public bind", ["start", "--data", "x", "--bind", "0.0.0.0"], /QUIPU_ADMIN_SECRET[\s\S]*PUBLIC_BIND_REFUSED/],
    ["a missing file", ["rules", "apply", "no-such-file"], /cannot read no-such-file/],
    ["an invalid endpoint", ["status", "--endpoint", "nonsense"], /not a valid address/],
    ...["quipu://admin:hush@h:1", "https://admin:hush@127.0.0.1:1", "//admin:hu/sh@h"].map((url) => [
      `the token in ${url}`,
      ["status", "--endpoint", url],
      /^(?!.*hu.?sh).*QUIPU_TOKEN/s,
    ]),
    ["a token in --standby-of", ["start", "--standby-of", "http://a:hush@127.0.0.1:1"], /^(?!.*hush).*QUIPU_TOKEN/s],
  ])("%s: a hint and exit code 2", async (_name, args, message) => {
    const result = await run(args);
    expect(result.stderr).toMatch(message);
    expect(result).toMatchObject({ code: 2, stdout: "" });
  });

  test("an unknown variable: a hint and exit code 2", async () => {
    vi.stubEnv("QUIPU_RESP_PROT", "1");
    const result = await run(["start", "--data", "x"]);
    vi.unstubAllEnvs();
    expect(result).toMatchObject({ code: 2, stderr: expect.stringContaining("did you mean QUIPU_RESP_PORT?") });
  });

  test("without a server: exit code 1 and a hint", async () => {
    const result = await run(["status", "--endpoint", `http://127.0.0.1:${await freePort()}`]);
    expect(result).toMatchObject({ code: 1, stderr: expect.stringContaining("quipu start --data DIR") });
  });

  test("a port that does not speak HTTP: exit code 1 and the right port", async () => {
    const server = createServer((socket) =>
      socket
        .on("error", () => undefined)
        .resume()
        .end("-ERR unknown command 'GET'\r\n"),
    );
    await new Promise<void>((resolve) => server.listen(0, "127.0.0.1", resolve));
    const { port } = server.address() as AddressInfo;
    const result = await run(["status", "--endpoint", `http://127.0.0.1:${port}`]);
    expect(result).toMatchObject({ code: 1, stderr: expect.stringContaining("needs the HTTP port, by default 7380") });
    await new Promise((resolve) => server.close(resolve));
  });
});

test.each([
  ["quipu://a:1", "quipu://:s%40cret@a:1"],
  ["quipu://a:1,b:2", "quipu://:s%40cret@a:1,b:2"],
  ["quipu://anna@a", "quipu://anna:s%40cret@a"],
  ["quipu://:own@a,b", "quipu://:own@a,b"],
])("QUIPU_TOKEN is used for %s", async (endpoint, address) => {
  expect(await respAddressOf(endpoint, { QUIPU_TOKEN: "s@cret" })).toBe(address);
  expect(await respAddressOf(endpoint, {})).toBe(endpoint);
});
