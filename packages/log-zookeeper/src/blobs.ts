/** Blobs: one node each, distributed over buckets by a hash of the name, so that no list of names becomes too long. */
import { invariant } from "@quipu/core";
import type { BlobStore } from "@quipu/log";
import type { Client } from "./client.ts";
import { blobBuckets, blobPath, type Layout, noValue, unescapeName } from "./layout.ts";
import { code } from "./wire/protocol.ts";

/** Other clients may put or remove the same blob concurrently, but losing this often indicates another problem. */
const putAttemptsMax = 10;

export class ZooKeeperBlobs implements BlobStore {
  readonly #client: () => Promise<Client>;
  readonly #layout: Layout;
  readonly #valueBytesMax: number;

  /** `client` resolves when the prefix is known to belong to Quipu. */
  constructor(client: () => Promise<Client>, layout: Layout, valueBytesMax: number) {
    this.#client = client;
    this.#layout = layout;
    this.#valueBytesMax = valueBytesMax;
  }

  async put(name: string, bytes: Uint8Array): Promise<void> {
    invariant(bytes.length <= this.#valueBytesMax, `a blob of ${bytes.length} bytes`);
    const client = await this.#client();
    const { bucket, path } = blobPath(this.#layout, name);
    for (let attempt = 0; attempt < putAttemptsMax; attempt++) {
      const created = await client.createWithRetry(path, bytes);
      if (created === code.ok) return;
      if (created === code.noNode) {
        const made = await client.createWithRetry(bucket, noValue);
        if (made === code.noNode) throw client.error("LOG_CORRUPT", `${this.#layout.blobs} is missing`);
      } else if ((await client.setWithRetry(path, bytes)) === code.ok) return;
    }
    throw client.error("LOG_CORRUPT", `${path} keeps appearing and disappearing: another client changes it`);
  }

  async get(name: string): Promise<Uint8Array | undefined> {
    const client = await this.#client();
    const { path } = blobPath(this.#layout, name);
    const [node] = await client.readLatest(this.#layout.format, [path]);
    return node?.value;
  }

  async remove(name: string): Promise<void> {
    const client = await this.#client();
    const { path } = blobPath(this.#layout, name);
    const [removed] = await client.removeEach([path]);
    if (removed === code.ok || removed === code.noNode) return;
    throw client.error("LOG_CORRUPT", `${path} has child nodes that Quipu did not create`);
  }

  async list(prefix: string): Promise<readonly string[]> {
    const client = await this.#client();
    const buckets = blobBuckets(this.#layout);
    const found = await client.listLatest(this.#layout.format, buckets);
    const names = found.flatMap((children, place) =>
      (children ?? []).map((child) => {
        const name = unescapeName(child);
        if (name !== undefined) return name;
        throw client.error("LOG_CORRUPT", `${buckets[place]}/${child} is not a blob of Quipu`);
      }),
    );
    return names.filter((name) => name.startsWith(prefix)).sort();
  }
}
