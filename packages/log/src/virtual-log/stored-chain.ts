/** Loads the chain of a virtual log from its metadata store, or creates it. */
import { invariant, lsn, QuipuError } from "@quipu/core";
import type { Chain, MetadataStore, Register } from "../loglet.ts";
import { decodeChain, encodeChain, bootstrappedChain, isNamed } from "./chain.ts";
import type { VirtualLogOptions } from "./options.ts";

/** Loads the newest chain. Returns undefined if the log has not been bootstrapped yet. */
export async function load({ metadata, key }: VirtualLogOptions): Promise<Chain | undefined> {
  const stored = await metadata.get(key);
  return stored === undefined ? undefined : decodeChain(key, stored.version, stored.value);
}

/** Creates the first chain of a log. If several nodes do, the first one wins. */
export async function found(options: VirtualLogOptions): Promise<Chain> {
  const { metadata, key, engines, initialEngine, bootstrap } = options;
  if (bootstrap === "waits") return decodeStored(key, await appears(metadata, key));
  const engine = engines[initialEngine];
  if (engine === undefined) throw new QuipuError("INVALID_CONFIGURATION", `there is no log engine "${initialEngine}"`);
  const first = bootstrap ?? { engine: initialEngine, parameters: await engine.prepare() };
  const chain = bootstrappedChain(lsn(1), first);
  if (await metadata.compareAndSet(key, 0, encodeChain(chain))) return chain;
  const stored = await load(options);
  invariant(stored !== undefined, `the chain ${key} is missing`);
  // A metadata store may report its own change as another writer's. So check the chain itself.
  if (bootstrap === undefined && !isNamed(stored, first)) await engine.discard(first.parameters);
  return stored;
}

/** Resolves when other nodes have bootstrapped the log and this node knows its chain. */
function appears(metadata: MetadataStore, key: string): Promise<Register> {
  return new Promise((resolve) => {
    const look = (): void => {
      const known = metadata.known?.(key);
      if (known === undefined) return;
      subscription?.close();
      resolve(known);
    };
    const subscription = metadata.watch?.(look);
    look();
  });
}

function decodeStored(key: string, { version, value }: Register): Chain {
  return decodeChain(key, version, value);
}

/** Ignores a QuipuError, after which the caller retries later. Rethrows anything else, such as a broken invariant. */
export function unlessBroken(error: unknown): void {
  if (!(error instanceof QuipuError)) throw error;
}
