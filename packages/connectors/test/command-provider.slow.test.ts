/** The user's own command as a provider of nodes. */
import path from "node:path";
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from "node:fs";
import { tmpdir } from "node:os";
import { NodeClock } from "@quipu/platform/ports/node-clock";
import { afterAll, describe, expect, test } from "vitest";
import { type CommandLimits, CommandProvider } from "../src/provisioner/command-provider.ts";

const directory = mkdtempSync(path.join(tmpdir(), "quipu-provider-"));
afterAll(() => rmSync(directory, { recursive: true }));

function provider(script: string, limits?: Partial<CommandLimits>): CommandProvider {
  const file = path.join(directory, "provider");
  writeFileSync(file, `#!/bin/sh\n${script}\n`, { mode: 0o755 });
  return new CommandProvider(file, new NodeClock(), limits);
}

describe("COMMAND add", () => {
  test("may print the name of the new node, or nothing", async () => {
    expect(await provider("echo n7").add()).toBe("n7");
    expect(await provider("exit 0").add()).toBeUndefined();
  });

  test("that prints anything else is refused", async () => {
    await expect(provider("echo machine started").add()).rejects.toThrow(
      /add printed "machine started": it must print the new node's name, or nothing$/,
    );
  });

  test("that fails is told with the last line that it wrote", async () => {
    await expect(provider("echo trying >&2; echo no quota >&2; exit 3").add()).rejects.toThrow(
      /provider add failed \(exit code 3\): no quota$/,
    );
    await expect(new CommandProvider("/nowhere/provider", new NodeClock()).add()).rejects.toThrow(/exit code 127/);
  });

  test("that hangs is stopped, with everything that it has started", async () => {
    await expect(provider("sleep 600 & sleep 600", { msMax: 200 }).add()).rejects.toThrow(
      /did not finish within 0 s and was stopped$/,
    );
  });

  test("that is ended in the midst may have started a machine: the next call waits", async () => {
    const stopped = provider("sleep 600", { msMax: 200 }).add();
    await expect(stopped).rejects.toMatchObject({ pauseMs: 600_000 });
    await expect(provider("kill -TERM $$").add()).rejects.toMatchObject({ pauseMs: 600_000 });
    await expect(provider("exit 1").add()).rejects.toMatchObject({ pauseMs: 0 });
  });

  test("that hangs can clean up first, and is killed if it does not end then", async () => {
    const seen = path.join(directory, "cleaned");
    const tidy = provider(`trap 'echo yes > ${seen}; exit 1' TERM; echo > ${seen}; sleep 600 & wait`, { msMax: 500 });
    await expect(tidy.add()).rejects.toThrow(/was stopped$/);
    expect(readFileSync(seen, "utf8")).toBe("yes\n");
    const deaf = provider("trap '' TERM; while :; do sleep 1; done", { msMax: 200, graceMs: 200 });
    await expect(deaf.add()).rejects.toThrow(/was stopped$/);
  });

  test("may start the node in the background: the call ends with the command, and the node runs on", async () => {
    const file = path.join(directory, "node");
    // It holds the output of the command open, as a server does.
    const limits = { msMax: 2_000, graceMs: 100 };
    const background = provider(`sleep 600 & echo $! > ${file}; echo n7`, limits);
    expect(await background.add()).toBe("n7");
    const pid = Number(readFileSync(file, "utf8"));
    try {
      expect(background.running).toBeUndefined();
      background.interrupt();
      // The time limit of the first call passes meanwhile.
      await expect(provider("exec sleep 600", limits).add()).rejects.toThrow(/was stopped$/);
      expect(process.kill(pid, 0)).toBe(true);
    } finally {
      process.kill(pid, "SIGKILL");
    }
  });
});

test("COMMAND remove gets the name as one word, whatever is in it", async () => {
  const seen = path.join(directory, "seen");
  await provider(`printf '%s|' "$@" > ${seen}`).remove("n1; touch x");
  await expect(provider(`cat ${seen} >&2; exit 1`).remove("n2")).rejects.toThrow(/remove\|n1; touch x\|$/);
});
