/** A node with a cluster secret never creates a cluster by itself, so all nodes can have the same flags. */
import { rmSync } from "node:fs";
import { silentLog } from "@quipu/platform/process/log";
import { freePorts } from "@quipu/processes";
import { temporaryDirectory } from "@quipu/testkit/fixtures/temporary";
import { RawConnection } from "@quipu/testkit/raw-connection";
import { expect, onTestFinished, test } from "vitest";
import { askCluster } from "../src/admin/endpoint.ts";
import { loadConfiguration } from "../src/config/load.ts";
import { openNode, type QuipuServer } from "../src/node/node.ts";

const patience = { timeout: 50_000, interval: 100 };
const secret = { "cluster-secret": "a secret of more than sixteen bytes", advertise: "127.0.0.1" };

class Machine {
  readonly data = temporaryDirectory();
  readonly address: string;
  readonly #ports: { readonly "resp-port": number; readonly "http-port": number; readonly "peer-port": number };
  stop = (): Promise<void> => Promise.resolve();

  constructor([resp = 0, http = 0, peer = 0]: readonly number[]) {
    this.#ports = { "resp-port": resp, "http-port": http, "peer-port": peer };
    this.address = `127.0.0.1:${peer}`;
    onTestFinished(() => this.stop());
  }

  /** Resolves when the node serves. */
  start(more: object): Promise<QuipuServer> {
    const flags = { data: this.data, "cluster-port": 0, ...this.#ports, ...more };
    const [configuration, abortion] = [loadConfiguration({ flags, environment: {} }), new AbortController()];
    const onFatal = (error: unknown): void => expect.unreachable(String(error));
    const opening = openNode({ configuration, log: silentLog, onFatal, signal: abortion.signal });
    const opened = opening.catch(() => undefined);
    this.stop = async () => {
      if (abortion.signal.aborted) return;
      abortion.abort();
      await (await opened)?.close();
    };
    return opening;
  }

  async waitsFor(text: string): Promise<void> {
    const readiness = async (): Promise<string> => (await fetch(`${this.#http}/readyz`)).text();
    await expect.poll(readiness, patience).toContain(text);
  }

  init(): Promise<unknown> {
    return askCluster(this.#http, { type: "init" }, {});
  }

  nextInvoice(): Promise<unknown> {
    return RawConnection.askOnce(this.#ports["resp-port"], "INCR", "invoice");
  }

  get #http(): string {
    return `http://127.0.0.1:${this.#ports["http-port"]}`;
  }
}

const machine = async (): Promise<Machine> => new Machine(await freePorts(3));

test("the first node, back with an empty disk, waits or rejoins", { timeout: 120_000 }, async () => {
  const all = [await machine(), await machine(), await machine()] as const;
  const [first, second] = all;
  const flags = { ...secret, join: all.map(({ address }) => address).join() };
  const starting = all.map((each) => each.start(flags));
  await first.waitsFor("quipu cluster init");
  await first.init();
  expect(await first.nextInvoice()).toBe(1);
  const nodes = await Promise.all(starting);
  await expect(second.init()).rejects.toThrow("already belongs to cluster");
  const voters = (): unknown => nodes[1]?.status().cluster?.nodes.map(({ membership }) => membership);
  await expect.poll(voters, patience).toEqual(["voter", "voter", "voter"]);

  await first.stop();
  rmSync(first.data, { recursive: true });
  void first.start(secret);
  await first.waitsFor("expects a node at this address");
  await expect(first.init()).rejects.toThrow("no cluster was created");
  await first.stop();
  expect((await first.start(flags)).status().cluster?.name).toBe("n1");
  expect(await first.nextInvoice()).toBe(2);
});

test.each(["cannot list", "a list of one"])("an empty node with %s waits for init", async (kind) => {
  const one = await machine();
  const list = kind === "cannot list" ? {} : { name: "n1", "cluster-peers": `n1=${one.address}` };
  const serving = one.start({ ...secret, ...list }).then(() => "it serves");
  expect(await Promise.race([serving, one.waitsFor("quipu cluster init")])).toBeUndefined();
});

test("a single server is opened with the same flags, unless another one has data", { timeout: 120_000 }, async () => {
  const [one, two] = [await machine(), await machine()];
  for (const each of [one, two]) {
    await each.start({});
    await each.nextInvoice();
    await each.stop();
  }
  const flags = { ...secret, join: `${one.address},${two.address}` };
  void one.start(flags);
  await one.waitsFor("a response from every node in --join");
  await expect(two.start(flags)).rejects.toThrow("both contain data");
  await one.stop();
  rmSync(two.data, { recursive: true });
  await Promise.all([one.start(flags), two.start(flags)]);
  expect(await two.nextInvoice()).toBe(2);
});
