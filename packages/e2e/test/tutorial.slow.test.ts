/** The commands of docs/tutorial.md, typed into one shell in order, print what the page shows. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import { readFileSync, symlinkSync, writeFileSync } from "node:fs";
import path from "node:path";
import { freePorts } from "@quipu/processes";
import type { Turn } from "@quipu/testkit/fixtures/guide-page";
import { hasRedis } from "@quipu/testkit/fixtures/has-redis";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { expect, onTestFinished, test, vi } from "vitest";

const repository = path.resolve(import.meta.dirname, "../../..");
const directory = temporaryDirectory();
const endOfCommand = "<end of command>\n";
const waitMsMax = 30_000;

function blocksIn(page: string, language: string): readonly string[] {
  return [...page.matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, "gms"))].map(([, block = ""]) => block);
}

/** A command starts in the first column, and the comments below it are its output. */
function turnsIn(block: string): readonly Turn[] {
  return block.split(/^(?=\w)/m).map((turn) => {
    const [command = "", ...reply] = turn.trimEnd().split("\n# ");
    return { command, reply: reply.join("\n") };
  });
}

/** Starts a shell. Returns a function that types a command and waits for the reply, which " ..." may cut short. */
function openShell(environment: Readonly<Record<string, string>>): (turn: Turn) => Promise<void> {
  const shell = spawn("bash", { cwd: directory, env: { ...process.env, ...environment }, detached: true });
  const closed = once(shell, "close");
  onTestFinished(async () => {
    // The process group includes the server.
    if (shell.pid !== undefined) process.kill(-shell.pid, "SIGKILL");
    await closed;
  });
  let [output, errors] = ["", ""];
  shell.stdout.setEncoding("utf8").on("data", (text: string) => (output += text));
  shell.stderr.setEncoding("utf8").on("data", (text: string) => (errors += text));
  // Without a terminal, redis-cli prints bare values.
  shell.stdin.write('redis-cli() { command redis-cli --no-raw "$@"; }\n');
  return async ({ command, reply }) => {
    [output, errors] = ["", ""];
    shell.stdin.write(`${command}\nprintf '${endOfCommand}'\n`);
    const expected = reply.replace(/ \.\.\.$/, "");
    const check = (): void => {
      const shown = output.replace(endOfCommand, "").trimEnd();
      expect(expected === reply ? shown : shown.slice(0, expected.length), `${command}\n${errors}`).toBe(expected);
    };
    await vi.waitFor(() => expect(output, command).toContain(endOfCommand), waitMsMax);
    await (command.endsWith("&") ? vi.waitFor(check, waitMsMax) : check());
  };
}

test.skipIf(!hasRedis())("the tutorial works as written", { timeout: 120_000 }, async () => {
  const [respPort, httpPort] = (await freePorts(2)).map(String) as [string, string];
  const page = readFileSync(path.join(repository, "docs/tutorial.md"), "utf8").replaceAll(/\b73(?:79|80)\b/g, (port) =>
    port === "7379" ? respPort : httpPort,
  );
  // The workspace stands in for the installation, which takes too long here. packages.deep.test.ts installs the tarballs.
  const [installation, ...blocks] = blocksIn(page, "sh");
  expect(installation).toContain("npm install");
  symlinkSync(path.join(repository, "node_modules"), path.join(directory, "node_modules"));
  writeFileSync(path.join(directory, "sell.mjs"), blocksIn(page, "js").join(""));

  const type = openShell({
    QUIPU_RESP_PORT: respPort,
    QUIPU_HTTP_PORT: httpPort,
    QUIPU_CLUSTER_PORT: "0",
    QUIPU_ENDPOINT: `http://127.0.0.1:${httpPort}`,
  });
  const turns = blocks.flatMap(turnsIn);
  expect(turns.length).toBeGreaterThan(20);
  for (const turn of turns) await type(turn);
});
