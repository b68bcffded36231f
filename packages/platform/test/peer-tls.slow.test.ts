/** Links over TLS, with certificates that openssl creates for the test. */
import path from "node:path";
import { execFileSync } from "node:child_process";
import { readFileSync } from "node:fs";
import { addressOf, introduce, startNode, type TestNode } from "@quipu/testkit/fixtures/peer-nodes";
import { RawClient } from "@quipu/testkit/fixtures/resp-client";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { until } from "@quipu/testkit/fixtures/until";
import { describe, expect, onTestFinished, test } from "vitest";
import type { PeerTlsSettings } from "../src/peers/peer-transport.ts";

function hasOpenssl(): boolean {
  try {
    execFileSync("openssl", ["version"], { stdio: "ignore" });
    return true;
  } catch {
    return false;
  }
}

/** Creates a new authority for each call, and one certificate of it. */
function certificates(directory: string, name: string): PeerTlsSettings {
  const file = (suffix: string): string => path.join(directory, `${name}-${suffix}.pem`);
  const run = (...words: string[]): unknown => execFileSync("openssl", words, { stdio: "ignore" });
  const newKey = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:prime256v1", "-nodes"];
  run(
    "req",
    "-x509",
    ...newKey,
    "-keyout",
    file("ca-key"),
    "-out",
    file("ca"),
    "-subj",
    `/CN=${name} CA`,
    "-days",
    "2",
  );
  run("req", ...newKey, "-keyout", file("key"), "-out", file("request"), "-subj", `/CN=${name}`);
  const signing = ["-CA", file("ca"), "-CAkey", file("ca-key"), "-set_serial", "1", "-days", "1"];
  run("x509", "-req", "-in", file("request"), "-out", file("certificate"), ...signing);
  const read = (suffix: string): string => readFileSync(file(suffix), "utf8");
  return { key: read("key"), certificate: read("certificate"), ca: read("ca") };
}

describe.skipIf(!hasOpenssl())("TLS between nodes", () => {
  const directory = temporaryDirectory();

  test("unfinished handshakes make room for a node, and are closed when their time is over", async () => {
    const tls = certificates(directory, "crowded");
    const patient = await startNode("n1", { tls, member: 1, settings: { unauthenticatedMax: 4, handshakeMs: 60_000 } });
    const strangers = await Promise.all(Array.from({ length: 10 }, () => RawClient.open(patient.transport.port)));
    onTestFinished(() => strangers.forEach((client) => client.destroy()));
    await until(() => strangers.filter(({ isClosed }) => isClosed).length === 6);
    const n2 = await startNode("n2", { tls, member: 2 });
    introduce({ n1: patient, n2 });
    await until(() => n2.transport.network.peers().includes(1));
    const hasty = await startNode("n3", { tls, settings: { handshakeMs: 20 } });
    strangers.push(await RawClient.open(hasty.transport.port));
    expect(await strangers.at(-1)?.closed()).toBe("");
  });

  test("frames pass in both directions; other authorities and connections without TLS are refused", async () => {
    const tls = certificates(directory, "cluster");
    const n1 = await startNode("n1", { tls, member: 1 });
    const n2 = await startNode("n2", { tls, member: 2 });
    introduce({ n1, n2 });
    await until(() => n1.transport.network.peers().includes(2) && n2.transport.network.peers().includes(1));
    const large = new Uint8Array(1_000_000).fill(7);
    n1.transport.network.send(2, large);
    n2.transport.network.send(1, Uint8Array.of(5));
    await until(() => n2.frames.length === 1 && n1.frames.length === 1);
    expect(Buffer.compare(n2.frames[0]?.bytes ?? Buffer.alloc(0), large)).toBe(0);

    const peers = new Map([["n1", addressOf(n1)]]);
    const foreign = await startNode("n3", { tls: certificates(directory, "other"), peers });
    const plain = await startNode("n4", { peers });
    await until(() => foreign.status("n1")?.problem !== undefined && plain.status("n1")?.problem !== undefined);
    await until(() => n1.lines.some(({ fields }) => String(fields["reason"]).startsWith("TLS: ")));
    expect(foreign.reachable.get("n1")).toBeUndefined();
    expect(plain.reachable.get("n1")).toBeUndefined();
    expect(n1.reachable.get("n2")).toBe(true);
  });

  test("if only one of two nodes uses TLS, both say so", async () => {
    const n1 = await startNode("n1", { tls: certificates(directory, "only") });
    const n2 = await startNode("n2");
    introduce({ n1, n2 });
    const says = (node: TestNode, reason: RegExp): boolean =>
      node.lines.some(({ fields }) => reason.test(String(fields["reason"])));
    await until(() => says(n1, /^this node uses TLS/) && says(n2, /^the other node uses TLS/));
  });

  test("a node without TLS that dials one with TLS learns why it is refused", async () => {
    const n1 = await startNode("n1", { tls: certificates(directory, "dialled") });
    const plain = await startNode("n2", { peers: new Map([["n1", addressOf(n1)]]) });
    await until(() => plain.status("n1")?.problem !== undefined);
    expect(plain.status("n1")?.problem).toMatch(/^the other node uses TLS.*--tls/);
    expect(plain.status("n1")?.problemKind).toBe("refused");
  });

  test("a cluster is switched to TLS node by node, and no two nodes lose each other for good", async () => {
    const tls = certificates(directory, "switched");
    const optional = { ...tls, isOptional: true };
    // Each step restarts one node with the next setting.
    const steps = [
      [undefined, undefined],
      [optional, undefined],
      [optional, optional],
      [tls, optional],
      [tls, tls],
    ] as const;
    for (const [first, second] of steps) {
      const n1 = await startNode("n1", first === undefined ? {} : { tls: first });
      const n2 = await startNode("n2", second === undefined ? {} : { tls: second });
      introduce({ n1, n2 });
      await until(() => n1.reachable.get("n2") === true && n2.reachable.get("n1") === true);
      await Promise.all([n1.transport.close(), n2.transport.close()]);
    }
  });
});
