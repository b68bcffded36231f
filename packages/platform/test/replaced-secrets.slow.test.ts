/** New secrets and certificates lose no frame between nodes, and end the connections that only the old ones allow. */
import { once } from "node:events";
import { cpSync, mkdtempSync, writeFileSync } from "node:fs";
import type { AddressInfo } from "node:net";
import path from "node:path";
import { setImmediate } from "node:timers/promises";
import { connect, type TLSSocket } from "node:tls";
import { longRestMs } from "@quipu/shard";
import { type TestCertificates, testCertificates } from "@quipu/testkit/fixtures/certificates";
import { introduce, startNode, type TestNode } from "@quipu/testkit/fixtures/peer-nodes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { watchedSecrets } from "@quipu/testkit/fixtures/watched-secrets";
import { beforeAll, expect, onTestFinished, test } from "vitest";
import { secretCheckMs } from "../src/secrets/secret-watch.ts";
import { CertificateFiles } from "../src/tls/certificate-files.ts";
import { createClientListener } from "../src/tls/tls-listener.ts";

const root = temporaryDirectory();
const [oldSecret, newSecret] = ["the old secret of the cluster", "the new secret of the cluster"];
let [old, next] = [] as unknown as [TestCertificates, TestCertificates];
beforeAll(async () => {
  old = await testCertificates(path.join(root, "old"), "any");
  next = await testCertificates(path.join(root, "new"), "any");
});

class Secrets {
  values: readonly string[];
  #listener = (): void => undefined;

  constructor(...values: readonly string[]) {
    this.values = values;
  }

  onRenewal(listener: () => void): () => void {
    this.#listener = listener;
    return () => undefined;
  }

  set(...values: readonly string[]): void {
    this.values = values;
    this.#listener();
  }
}

/** Returns files with a certificate of `issuer` that trust both authorities. */
function trustingBoth(issuer: TestCertificates): CertificateFiles {
  const directory = mkdtempSync(path.join(root, "node-"));
  cpSync(issuer.directory("any"), directory, { recursive: true });
  writeFileSync(path.join(directory, "ca.crt"), old.read("any", "ca.crt") + next.read("any", "ca.crt"));
  return new CertificateFiles(directory, "--tls", { certificate: true, ca: true });
}

async function dropOldAuthority(files: CertificateFiles): Promise<void> {
  writeFileSync(files.paths.ca as string, next.read("any", "ca.crt"));
  await watchedSecrets(files).check();
}

async function link(n1: TestNode, n2: TestNode): Promise<void> {
  introduce({ n1, n2 });
  await until(() => n1.transport.network.peers().includes(2) && n2.transport.network.peers().includes(1));
}

test("no frame is lost while nodes change their secrets, one after the other or at the same moment", async () => {
  const [first, second] = [new Secrets(oldSecret), new Secrets(oldSecret)];
  const n1 = await startNode("n1", { member: 1, secrets: first });
  const n2 = await startNode("n2", { member: 2, secrets: second });
  await link(n1, n2);
  let sent = 0;
  const steps = [
    () => first.set(newSecret, oldSecret),
    () => second.set(oldSecret, newSecret),
    () => [first, second].forEach((secrets) => secrets.set(oldSecret, newSecret)),
    () => first.set(newSecret),
    () => second.set(newSecret),
  ];
  for (const step of steps) {
    const [ups1, ups2] = [n1.ups, n2.ups];
    step();
    // Large frames are still on their way when the new connection opens.
    for (; n1.ups === ups1 || n2.ups === ups2; sent++) {
      const frame = new Uint8Array(sent % 500 < 10 ? 1_000_000 : 1);
      n1.transport.network.send(2, frame);
      n2.transport.network.send(1, frame);
      await setImmediate();
    }
  }
  await expect.poll(() => [n1.frames.length, n2.frames.length]).toEqual([sent, sent]);
  expect([...n1.lines, ...n2.lines].filter(({ text }) => /lost|cannot reach/.test(text))).toEqual([]);
});

test.each(["secret", "authority"])("a node that has only the old %s loses its open links", async (what) => {
  const [secrets, tls] = [new Secrets(oldSecret, newSecret), trustingBoth(next)];
  const n1 = await startNode("n1", { member: 1, secrets, tls, settings: { handshakeMs: 400, beatMs: 20 } });
  // It would keep them by itself.
  const own = { secrets: new Secrets(oldSecret), tls: trustingBoth(old), settings: { handshakeMs: 600_000 } };
  const n2 = await startNode("n2", { member: 2, ...own });
  await link(n1, n2);
  if (what === "secret") secrets.set(newSecret);
  else await dropOldAuthority(tls);
  await until(() => n1.reachable.get("n2") === false && n2.reachable.get("n1") === false);
  await until(() => n1.lines.some(({ fields }) => String(fields["reason"]).startsWith("did not reconnect")));
});

test("clients of a removed authority are disconnected, and cannot resume their sessions; others stay", async () => {
  const files = trustingBoth(next);
  const echo = (socket: NodeJS.ReadWriteStream): void => void socket.on("error", () => undefined).pipe(socket);
  const server = createClientListener({}, { files, requiresClientCertificate: true }, "", () => true, echo);
  await once(server.listen(0, "127.0.0.1"), "listening");
  onTestFinished(() => void server.close());
  const open = (issuer: TestCertificates, session?: Buffer): TLSSocket => {
    const own = { cert: issuer.read("any", "tls.crt"), key: issuer.read("any", "tls.key"), ca: files.ca, session };
    const socket = connect({ host: "127.0.0.1", port: (server.address() as AddressInfo).port, ...own });
    onTestFinished(() => void socket.destroy());
    return socket.on("error", () => undefined);
  };
  const isServed = (socket: TLSSocket): Promise<boolean> =>
    new Promise((resolve) => {
      if (socket.closed) return resolve(false);
      socket.once("data", () => resolve(true)).once("close", () => resolve(false));
      socket.write("x");
    });
  const [ofOld, ofNew] = [open(old), open(next)];
  const issued = once(ofOld, "session");
  expect([await isServed(ofOld), await isServed(ofNew)]).toEqual([true, true]);
  const [session] = (await issued) as [Buffer];
  const resumed = open(old, session);
  expect([await isServed(resumed), resumed.isSessionReused()]).toEqual([true, true]);
  await dropOldAuthority(files);
  expect([
    await isServed(ofOld),
    await isServed(resumed),
    await isServed(open(old, session)),
    await isServed(open(old)),
  ]).not.toContain(true);
  expect([await isServed(ofNew), await isServed(open(next))]).toEqual([true, true]);
});

test("a resting node reads its files only with its other rare work, and wakes for a change", async () => {
  const files = trustingBoth(next);
  const watch = watchedSecrets(files);
  const { clock, monitor } = watch;
  while (!monitor.activity.isResting) monitor.activity.endRound(true);
  await watch.check(1);
  expect([clock.runOut(secretCheckMs), clock.runOut(longRestMs)]).toEqual([0, 1]);
  await setImmediate();
  expect(monitor.activity.isResting).toBe(true);
  writeFileSync(files.paths.ca as string, next.read("any", "ca.crt"));
  clock.runOut(longRestMs);
  await setImmediate();
  await watch.check(1);
  expect(files.ca).toBe(next.read("any", "ca.crt"));
});
