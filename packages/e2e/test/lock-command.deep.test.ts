/** `quipu lock` with real processes and signals. */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import { existsSync, readFileSync, writeFileSync } from "node:fs";
import path from "node:path";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { type CliResult, runCli } from "@quipu/testkit/fixtures/run-cli";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { afterAll, beforeAll, expect, onTestFinished, test } from "vitest";

const directory = temporaryDirectory();
const quipu = path.resolve(import.meta.dirname, "../../server/bin/quipu");
/** On a busy machine, a command takes long to start. */
const startMsMax = 60_000;
let server: ChildServer;
let endpoint: string;

beforeAll(async () => {
  const extraArguments = ["--log-level", "warn"];
  server = await ChildServer.start({ dataDirectory: path.join(directory, "data"), extraArguments });
  endpoint = server.httpUrl;
});
afterAll(() => server.killNow());

const lock = (...words: readonly string[]): Promise<CliResult> => runCli(["lock", "--endpoint", endpoint, ...words]);

/** Resolves when the command has written `file`. */
async function started(file: string, ...words: readonly string[]): Promise<ChildProcess> {
  const child = spawn(quipu, ["lock", "--endpoint", endpoint, ...words], { stdio: ["ignore", "inherit", "ignore"] });
  await until(() => existsSync(file) && readFileSync(file, "utf8").endsWith("\n"), startMsMax);
  return child;
}

function isAlive(pid: number): boolean {
  try {
    // A zombie that nobody waits for counts as ended.
    return !/^State:\s+Z/m.test(readFileSync(`/proc/${pid}/status`, "utf8"));
  } catch {
    return false;
  }
}

test("the command has the token, and its exit code becomes that of quipu lock", async () => {
  const script = 'echo "$QUIPU_LOCK_NAME $QUIPU_LOCK_TOKEN"; exit 7';
  expect(await lock("job", "--", "sh", "-c", script)).toEqual({ code: 7, stdout: "job 1\n", stderr: "" });
  expect(await lock("job", "--", "true")).toMatchObject({ code: 0 });
  expect(await lock("job", "--", "no-such-command")).toMatchObject({ code: 2 });
});

test("a second command waits for the first, or does not run; signals reach the command", async () => {
  const file = path.join(directory, "trapped");
  const script = `trap 'exit 9' TERM; echo ready > ${file}; while :; do sleep 0.05; done`;
  const child = await started(file, "busy", "--owner", "first", "--", "sh", "-c", script);
  const refused = await lock("busy", "--wait", "0s", "--", "true");
  expect(refused).toMatchObject({ code: 1, stderr: "quipu: the lock busy is held by another client [ABORTED]\n" });
  const listed = await runCli(["locks", "--endpoint", endpoint, "bus*"]);
  expect(listed.stdout).toMatch(/busy +\d+ +first +held/);
  const next = lock("busy", "--", "echo", "my turn");
  child.kill("SIGTERM");
  expect(await once(child, "exit")).toEqual([9, null]);
  expect(await next).toMatchObject({ code: 0, stdout: "my turn\n" });
});

test.each([
  ["without a terminal", (line: string) => ["sh", "-c", line]],
  ["in a terminal", (line: string) => ["script", "-qec", `${line}; sleep 600`, "/dev/null"]],
])("%s: if quipu lock is killed, the command ends with all that it has started", async (name, inside) => {
  const file = path.join(directory, name.replaceAll(" ", "-"));
  writeFileSync(`${file}.sh`, `setsid sleep 600 & a=$!; sleep 600 & echo $PPID $$ $a $! > ${file}; wait`);
  const [program = "", ...words] = inside(`${quipu} lock '${name}' --endpoint ${endpoint} -- sh ${file}.sh`);
  const outer = spawn(program, words, { stdio: ["pipe", "ignore", "ignore"] });
  onTestFinished(() => void outer.kill("SIGKILL"));
  await until(() => existsSync(file) && readFileSync(file, "utf8").endsWith("\n"), startMsMax);
  const pids = readFileSync(file, "utf8").split(" ").map(Number);
  onTestFinished(() => pids.filter(isAlive).forEach((pid) => process.kill(pid, "SIGKILL")));
  process.kill(pids[0] as number, "SIGKILL");
  await until(() => !pids.some(isAlive));
});

test("if quipu lock is killed, so is a process with a group and an environment of its own", async () => {
  const file = path.join(directory, "own-group");
  // timeout begins a process group.
  const script = `env -i timeout 600 sh -c 'echo $PPID $$ > ${file}; exec sleep 600' & wait`;
  const child = await started(file, "own-group", "--", "sh", "-c", script);
  const pids = readFileSync(file, "utf8").split(" ").map(Number);
  onTestFinished(() => pids.filter(isAlive).forEach((pid) => process.kill(pid, "SIGKILL")));
  child.kill("SIGKILL");
  await until(() => !pids.some(isAlive));
});

test.each(["setsid", "env -i"])("a process that the command leaves behind keeps the lock: %s", async (prefix) => {
  const script = `${prefix} sleep 600 >/dev/null 2>&1 & echo $!; exit 3`;
  const words = ["lock", "left", "--endpoint", endpoint, "--", "sh", "-c", script];
  const child = spawn(quipu, words, { stdio: ["ignore", "pipe", "pipe"] });
  const exited = once(child, "exit");
  const told = Promise.race([once(child.stderr, "data"), exited]);
  const left = Number(String(await once(child.stdout, "data")));
  try {
    expect(String(await told)).toContain(`holding the lock left until its child processes exit: ${left}`);
    expect(await lock("left", "--wait", "0s", "--", "true")).toMatchObject({ code: 1 });
  } finally {
    process.kill(left, "SIGKILL");
  }
  expect(await exited).toEqual([3, null]);
});

test("if the lock is lost, the command ends with all that it has started", async () => {
  const file = path.join(directory, "pids");
  const script = `trap '' TERM; sleep 600 & echo $! > ${file}; wait; wait`;
  const child = await started(file, "lost", "--for", "1s", "--", "sh", "-c", script);
  const grandchild = Number(readFileSync(file, "utf8"));
  server.killNow();
  expect(await once(child, "exit")).toEqual([1, null]);
  await until(() => !isAlive(grandchild));
});
