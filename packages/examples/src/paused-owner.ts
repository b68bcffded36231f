/**
 * The classic accident with locks: a worker takes the lock, reads a value, and is paused for longer than it has the
 * lock. Another worker gets the lock and writes. Then the first one continues, and writes what it has computed before.
 */
import { type ChildProcess, spawn } from "node:child_process";
import { once } from "node:events";
import path from "node:path";
import { createInterface } from "node:readline";
import { ChildServer } from "@quipu/connectors/local-cluster/local-cluster";
import { type LocalService, startRedis } from "@quipu/processes";
import { delay } from "@quipu/testkit/delay";
import { RawConnection } from "@quipu/testkit/raw-connection";
import type { DemoResources } from "./demo.ts";

export interface PausedOwnerResult {
  /** The final credit with the plain lock. `fenced` is that with the fenced lock, and `expected` the correct one. */
  readonly plain: number;
  readonly fenced: number;
  readonly expected: number;
}

const credit = 1_000;
const payments = { anna: 250, ben: 400 } as const;
const leaseMs = 2_000;

type Name = keyof typeof payments;

interface Scene {
  readonly port: number;
  readonly kind: "plain" | "fenced";
  readonly say: (text: string) => void;
}

export async function runPausedOwner(
  output: { write(text: string): unknown },
  resources: DemoResources,
): Promise<PausedOwnerResult> {
  const say = (text: string): void => void output.write(`${text}\n`);
  const server = await ChildServer.start({
    dataDirectory: path.join(resources.directory, "alone"),
    extraArguments: ["--log-level", "error"],
  });
  let redis: LocalService | undefined;
  try {
    // Redis may not be installed. Quipu then runs the same commands, with the same result.
    redis = await startRedis().catch(() => undefined);
    const [port] = redis?.ports ?? [];
    say(`A lock with an expiry (SET account … NX PX ${leaseMs}), on ${redis === undefined ? "Quipu" : "Redis"}:`);
    const plain = await play({ port: port ?? server.respPort, kind: "plain", say }, resources);
    say(`\nA Quipu lock (Q.LOCK account ${leaseMs}), with writes fenced by its token (Q.FENCE):`);
    const fenced = await play({ port: server.respPort, kind: "fenced", say }, resources);
    return { plain, fenced, expected: credit - payments.anna - payments.ben };
  } finally {
    await redis?.stop();
    server.killNow();
  }
}

/** Resolves to the credit at the end. */
async function play(scene: Scene, resources: DemoResources): Promise<number> {
  await RawConnection.askOnce(scene.port, "SET", "credit", String(credit));
  const anna = work("anna", scene, resources);
  await anna.hasRead;
  anna.process.kill("SIGSTOP");
  scene.say("  anna  is paused, as if by a slow disk or a long garbage collection");
  const ben = work("ben", scene, resources);
  await ben.ended;
  // Wait, so that anna's output does not mix with ben's.
  await delay(100);
  scene.say("  anna  resumes, unaware of the pause");
  anna.process.kill("SIGCONT");
  await anna.ended;
  return Number(await RawConnection.askOnce(scene.port, "GET", "credit"));
}

interface Work {
  readonly process: ChildProcess;
  readonly hasRead: Promise<void>;
  readonly ended: Promise<unknown>;
}

function work(name: Name, { port, kind, say }: Scene, resources: DemoResources): Work {
  const script = path.join(import.meta.dirname, `worker${path.extname(import.meta.filename)}`);
  const runtime = ["--conditions=@quipu/source", "--import", "tsx", script];
  const words = [String(port), kind, String(payments[name]), String(leaseMs)];
  const child = spawn(process.execPath, [...runtime, ...words], { stdio: ["ignore", "pipe", "inherit"] });
  resources.children.push(child);
  const lines = createInterface({ input: child.stdout });
  lines.on("line", (line) => say(`  ${name.padEnd(5)} ${line}`));
  return { process: child, hasRead: once(lines, "line").then(() => undefined), ended: once(child, "close") };
}
