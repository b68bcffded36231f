/** Types the shell commands of a page of the docs into one shell, and compares their output with the page. */
import { spawn } from "node:child_process";
import { once } from "node:events";
import type { Turn } from "@quipu/testkit/fixtures/guide-page";
import { expect, onTestFinished, vi } from "vitest";

const endOfCommand = "<end of command>\n";
const waitMsMax = 30_000;

export function blocksIn(page: string, language: string): readonly string[] {
  return [...page.matchAll(new RegExp(`^\`\`\`${language}\\n(.*?)^\`\`\``, "gms"))].map(([, block = ""]) => block);
}

/** A command starts in the first column, and the comments below it are its output. */
export function turnsOf(block: string): readonly Turn[] {
  return block.split(/^(?=\w)/m).map((turn) => {
    const [command = "", ...reply] = turn.trimEnd().split(/\n# ?/);
    return { command, reply: reply.join("\n") };
  });
}

/** Starts a shell. Returns a function that types a command and waits for the reply, which " ..." may cut short. */
export function openShell(
  directory: string,
  environment: Readonly<Record<string, string>>,
): (turn: Turn) => Promise<void> {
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

/** Gives the admissions of a JavaScript program more than their default second, which a busy machine can miss. */
export function withPatience(program: string): string {
  return `${program.replace("quipu.plans()", "patient(quipu.plans())")}
function patient(api) {
  const admit = api.admit.bind(api);
  api.admit = (customer, use, options) => admit(customer, use, { ...options, timeoutMs: ${waitMsMax} });
  return api;
}`;
}
