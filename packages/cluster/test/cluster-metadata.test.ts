/** The metadata store of a cluster, on a log in memory. */
import { crc32 } from "node:zlib";
import { SeededRandom } from "@quipu/core";
import { type Loglet, memoryEngine, memoryMetadataStore, type MetadataStore } from "@quipu/log";
import { ManualClock } from "@quipu/shard/testing";
import { expect, test } from "vitest";
import { ClusterMetadata, type ClusterMetadataOptions } from "../src/metadata/cluster-metadata.ts";

const value = (text: string): Uint8Array => new TextEncoder().encode(text);

function openOn(log: Loglet, file: MetadataStore, seed: number): Promise<ClusterMetadata> {
  const link = { send: () => undefined, handle: () => undefined };
  const random = new SeededRandom(seed);
  const onFatal = (error: unknown): void => {
    throw error;
  };
  return ClusterMetadata.open({ log, file, key: "state", link, clock: new ManualClock(), random, onFatal });
}

test("a conflict is reported only after this node has stored the newer value", async () => {
  const engine = memoryEngine();
  const parameters = await engine.prepare();
  const inner = memoryMetadataStore();
  let letGo: () => void = () => undefined;
  const disk = new Promise<void>((resolve) => (letGo = resolve));
  const slow: MetadataStore = {
    get: (key) => inner.get(key),
    compareAndSet: (...change) => disk.then(() => inner.compareAndSet(...change)),
  };
  const one = await openOn(await engine.open(parameters), memoryMetadataStore(), 1);
  const two = await openOn(await engine.open(parameters), slow, 2);
  expect(await one.compareAndSet("chain", 0, value("a"))).toBe(true);
  let answer: boolean | undefined;
  const asked = two.compareAndSet("chain", 0, value("b")).then((isDone) => (answer = isDone));
  for (let turn = 0; turn < 200; turn++) await Promise.resolve();
  expect(answer).toBeUndefined();
  letGo();
  expect(await asked).toBe(false);
  expect(new TextDecoder().decode(two.known("chain")?.value)).toBe("a");
});

test("a member stops if it is sent a state of a later format, instead of asking again forever", async () => {
  const engine = memoryEngine();
  let [needState, transfer] = [(_source: number, _atLeast: number): void => undefined, 0];
  const replication = { onSnapshotNeeded: (handler: typeof needState) => (needState = handler) };
  const handlers = new Map<string, (from: number, message: object) => void>();
  const fatal: unknown[] = [];
  await ClusterMetadata.open({
    log: Object.assign(await engine.open(await engine.prepare()), { replication }),
    file: memoryMetadataStore(),
    link: {
      send: (_to: number, request: { readonly transfer: number }) => ({ transfer } = request),
      handle: handlers.set.bind(handlers),
    },
    random: new SeededRandom(1),
    onFatal: (error: unknown) => fatal.push(error),
  } as unknown as ClusterMetadataOptions);
  needState(2, 1);
  const data = Uint8Array.of(2);
  handlers.get("snapshotChunk")?.(2, { transfer, data, checksum: crc32(data) });
  expect(fatal).toMatchObject([{ code: "VERSION_TOO_OLD" }]);
});
